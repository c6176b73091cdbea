//! The page that lists all topics with their consumer groups.

use std::collections::BTreeSet;

use maud::{Markup, html};
use ottla_admin::cluster_status::topic_names;
use ottla_client::{Client, ClientError};
use ottla_command::value;
use ottla_protocol::messages::CreateTopicsRequest;
use ottla_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_state::metadata::names::is_internal;

use super::tabs::timeout_ms;
use crate::lag::{ClusterQuery, Offsets, PartitionBounds, in_topic, name_of};
use crate::page_request::{PageRequest, PageResult, done, link, page};
use crate::show;
use crate::show::{
    checkbox, count, count_if_known, counted, group_link, input, state, table, topic_link,
};

/// The maximum number of groups listed per topic. The groups with the highest lag are shown.
const GROUPS_NAMED_MAX: usize = 3;

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (mut all, is_found) = (topic_names(client).await?, visit.name_filter());
    all.retain(|name| (visit.has("internal") || !is_internal(name)) && is_found(name));
    let (shown, pager) = visit.paginate(&all);
    let shown: Vec<&str> = shown.iter().map(|name| &**name).collect();
    let mut topics = client.metadata(Some(&shown), false).await?.topics;
    // A topic may have been deleted meanwhile.
    topics.retain(|topic| !topic.partitions.is_empty());
    topics.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    let topics = &topics[..];
    let (names, mut survey) = (
        topics.iter().map(name_of).collect::<BTreeSet<_>>(),
        ClusterQuery::new(client),
    );
    let groups = survey.groups().await;
    let offsets = survey
        .offsets(&groups, &|topic| names.contains(topic))
        .await;
    let bounds = survey.bounds(topics).await;

    let rows = html! {
        @for topic in topics {
            tr {
                td { (topic_link(name_of(topic))) }
                td { (health(topic)) }
                td.n { (count(topic.partitions.len())) }
                td.n { (topic.partitions.first().map_or(0, |it| it.replica_nodes.len())) }
                td.n { (count_if_known(bounds.records(topic))) }
                td { (readers(name_of(topic), &offsets, &bounds)) }
            }
        }
    };
    let controls = html! {
        (input("Name", "topic", "", ""))
        (input("Partitions", "partitions", "", "the default"))
        (input("Replicas", "replicas", "", "the default"))
        (checkbox("Compacted: keeps the last value of each key", "compacted", false))
        button { "Create" }
    };
    let columns = [
        "Topic",
        "State",
        "#Partitions",
        "#Replicas",
        "#Offsets",
        "Groups and their lag",
    ];
    let body = html! {
        (visit.search_form("Name contains", &checkbox("Include internal topics", "internal", visit.has("internal"))))
        (visit.collapsed_form("Create a topic", "/topics/create", &[], &controls))
        div #topics data-live {
            (show::gaps(&survey.gaps))
            (table("Topics", &columns, &rows, "No topics found."))
            (pager)
        }
    };
    page("Topics", body)
}

fn health(topic: &MetadataResponseTopic) -> Markup {
    let leaderless = topic
        .partitions
        .iter()
        .filter(|it| it.leader_id < 0 || it.leader_epoch < 0)
        .count();
    let lacking = topic
        .partitions
        .iter()
        .filter(|it| it.isr_nodes.len() < it.replica_nodes.len())
        .count();
    match (leaderless, lacking) {
        (0, 0) => state(true, "healthy"),
        (0, _) => state(
            false,
            &format!("{} under-replicated", counted(lacking, "partition")),
        ),
        _ => state(
            false,
            &format!("{} without a leader", counted(leaderless, "partition")),
        ),
    }
}

fn readers(topic: &str, offsets: &Offsets, bounds: &PartitionBounds) -> Markup {
    let reading = offsets
        .iter()
        .filter(|(_, offsets)| in_topic(offsets, topic).next().is_some());
    let mut lags: Vec<_> = reading
        .map(|(group, offsets)| (bounds.lag(in_topic(offsets, topic)), group))
        .collect();
    lags.sort_by_key(|(lag, _)| std::cmp::Reverse(*lag));
    html! {
        @for (lag, group) in lags.iter().take(GROUPS_NAMED_MAX) { div { (group_link(group)) " " (count_if_known(*lag)) " behind" } }
        @if lags.len() > GROUPS_NAMED_MAX { div.quiet { "and " (count(lags.len() - GROUPS_NAMED_MAX)) " more" } }
    }
}

pub(crate) async fn create(visit: &PageRequest, client: &mut Client) -> PageResult {
    let name = visit.read("topic", value::topic)?;
    let compact = CreatableTopicConfig {
        name: "cleanup.policy".into(),
        value: Some("compact".into()),
    };
    let topic = CreatableTopic {
        name: name.as_str().into(),
        num_partitions: visit.number("partitions")?.unwrap_or(-1),
        replication_factor: visit.number("replicas")?.unwrap_or(-1),
        assignments: Vec::new(),
        configs: visit
            .has("compacted")
            .then_some(compact)
            .into_iter()
            .collect(),
    };
    let request = CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: timeout_ms(client),
        validate_only: false,
    };
    for it in client.call_controller(&request).await?.topics {
        ClientError::check(
            &format!("creating topic {name}"),
            it.error_code,
            it.error_message.as_deref(),
        )?;
    }
    done(
        format!("Topic {name} was created."),
        link("/topic", &[("topic", &name)]),
    )
}
