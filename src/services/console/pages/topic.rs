//! The pages for a topic's partitions and consumer groups, and the changes to a topic.

use std::collections::BTreeMap;

use maud::html;
use ottla_admin_client::AdminError;
use ottla_admin_client::impact;
use ottla_admin_client::topic_backup::{deletion_note, fetch_keep_deleted_ms, prepare_deletion};
use ottla_admin_client::topics::{check_keeps_groups, delete_topics_by_id};
use ottla_client::{Client, ClientError};
use ottla_http_server::guard::Access;
use ottla_notation::value;
use ottla_protocol::messages::create_partitions::CreatePartitionsTopic;
use ottla_protocol::messages::describe_log_dirs::DescribableLogDirTopic;
use ottla_protocol::messages::metadata::MetadataResponsePartition;
use ottla_protocol::messages::{CreatePartitionsRequest, DescribeLogDirsRequest};

use super::tabs::{Tab, requested_topic, timeout_ms, topic_page};
use super::{messages, topic_activity};
use crate::confirmation::{Confirmation, PlanResult};
use crate::lag::{ClusterQuery, PartitionBounds};
use crate::page_request::{PageRequest, PageResult, done, link, page};
use crate::show;
use crate::show::{UNKNOWN, bytes, count, count_if_known, counted, group_link, list, state, table};
use crate::table::{Column, Table};

const GROUPS_MAX: usize = 100;

/// Opens a topic on its messages. If they cannot be read, for lack of permission or because the
/// topic is damaged, it opens on its partitions, so that the other tabs stay reachable.
pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    // Only the list of partitions has numbered pages.
    if visit.access == Access::Full && !visit.has("page") {
        match Box::pin(messages::show(visit, client)).await {
            Ok(page) => return Ok(page),
            Err(_) => client.set_reads_committed(false),
        }
    }
    partitions(visit, client).await
}

/// Shows only the topic's activity, with which the script refreshes the other pages.
pub(crate) async fn activity(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (name, topic) = requested_topic(visit, client).await?;
    // The requests to a broker that hangs time out first, so the others' figures are shown.
    let timeout = 3 * client.timeout();
    let body = topic_activity::render(client, &topic, timeout).await;
    page(format!("Topic {name}"), body)
}

pub(crate) async fn partitions(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (name, topic) = requested_topic(visit, client).await?;
    let (partitions, pager) = visit.paginate(&topic.partitions);
    let mut survey = ClusterQuery::new(client);
    let bounds = survey.bounds(std::slice::from_ref(&topic)).await;
    let sizes = sizes(&mut survey, &name, partitions).await;

    let rows = partition_table(&name, &bounds, &sizes).render(partitions, "");
    let body = html! {
        div #topic data-live {
            (show::gaps(&survey.gaps))
            p.quiet { (counted(topic.partitions.len(), "partition")) " with " (count_if_known(bounds.records(&topic))) " offsets from start to end." }
            (rows)
            (pager)
        }
    };
    topic_page(visit, client, &topic, Tab::Partitions, &body).await
}

pub(crate) async fn consumers(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (name, topic) = requested_topic(visit, client).await?;
    let mut survey = ClusterQuery::new(client);
    let groups = survey.groups().await;
    let offsets = survey.offsets(&groups, &|topic| topic == name).await;
    let bounds = survey.bounds(std::slice::from_ref(&topic)).await;

    let mut readers: Vec<_> = offsets
        .iter()
        .map(|(group, offsets)| (bounds.lag(offsets), group, offsets.len()))
        .collect();
    readers.sort_by_key(|(lag, ..)| std::cmp::Reverse(*lag));
    let rows = html! {
        @for (lag, group, partitions) in readers.iter().take(GROUPS_MAX) {
            tr { td { (group_link(group)) } td.num { (count(partitions)) } td.num { (count_if_known(*lag)) } }
        }
    };
    let body = html! {
        div #topic data-live {
            (show::gaps(&survey.gaps))
            (table("Groups", &["Group", "#Partitions", "#Lag"], &rows, "No consumer group has committed an offset in this topic."))
            @if readers.len() > GROUPS_MAX { p.quiet { "And " (count(readers.len() - GROUPS_MAX)) " more, with less lag." } }
        }
    };
    topic_page(visit, client, &topic, Tab::Consumers, &body).await
}

fn partition_table<'a>(
    topic: &'a str,
    bounds: &'a PartitionBounds,
    sizes: &'a BTreeMap<i32, i64>,
) -> Table<'a, MetadataResponsePartition> {
    type Partition = MetadataResponsePartition;
    let number = move |it: &Partition| {
        let number = it.partition_index.to_string();
        let to = link("/messages", &[("topic", topic), ("partition", &number)]);
        html! { a href=(to) title="View messages" { (number) } }
    };
    let leader = |it: &Partition| html! { @if it.leader_id < 0 { (state(false, "none")) } @else { (it.leader_id) } };
    let replicas = move |it: &Partition| {
        let (number, brokers) = (it.partition_index.to_string(), list(&it.replica_nodes));
        let fields = [
            ("topic", topic),
            ("partition", &number),
            ("brokers", &brokers),
        ];
        html! { a href=(link("/partitions", &fields)) title="Reassign replicas" { (brokers) } }
    };
    let in_sync = |it: &Partition| {
        state(
            it.isr_nodes.len() >= it.replica_nodes.len(),
            &list(&it.isr_nodes),
        )
    };
    let offset = move |heading, pick: fn((i64, i64)) -> i64| {
        let cell = move |it: &Partition| html! { (count_if_known(bounds.of(topic, it.partition_index).map(pick))) };
        Column::plain(heading, cell).with_class("num")
    };
    let size = move |it: &Partition| {
        let size = sizes.get(&it.partition_index);
        html! { (size.map_or_else(|| UNKNOWN.to_owned(), |size| bytes(*size as f64))) }
    };

    let columns = vec![
        Column::plain("Partition", number).with_class("partition-number"),
        Column::plain("Leader", leader),
        Column::plain("Replicas", replicas),
        Column::plain("In sync", in_sync),
        offset("Start offset", |(start, _)| start),
        offset("End offset", |(_, end)| end),
        Column::plain("Size", size).with_class("num"),
    ];
    Table::fixed("Partitions", columns)
}

/// Returns the size of each partition on its leader's disk, in bytes.
async fn sizes(
    survey: &mut ClusterQuery<'_>,
    topic: &str,
    partitions: &[MetadataResponsePartition],
) -> BTreeMap<i32, i64> {
    let mut led: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
    partitions.iter().for_each(|it| {
        led.entry(it.leader_id)
            .or_default()
            .push(it.partition_index)
    });
    let request = |partitions| DescribeLogDirsRequest {
        topics: Some(vec![DescribableLogDirTopic {
            topic: topic.into(),
            partitions,
        }]),
    };
    let told = survey
        .query_brokers(
            led.into_iter()
                .map(|(leader, partitions)| (leader, request(partitions)))
                .collect(),
        )
        .await;
    let topics = told
        .iter()
        .flat_map(|(_, told)| &told.results)
        .flat_map(|directory| &directory.topics);
    topics
        .flat_map(|topic| &topic.partitions)
        .map(|it| (it.partition_index, it.partition_size))
        .collect()
}

pub(crate) async fn add_partitions<'a>(
    visit: &'a PageRequest,
    client: &'a mut Client,
) -> PlanResult<'a> {
    let count: i32 = visit.required_number("partitions")?;
    let (name, topic) = requested_topic(visit, client).await?;
    check_keeps_groups(&name)?;
    let before = topic.partitions.len();
    // The broker rejects any other count.
    let grows = usize::try_from(count).is_ok_and(|it| it > before);
    let effect = grows.then(|| {
        format!(
            "grow topic {name} from {before} to {count} partitions, which changes the partition \
             that each key maps to and cannot be undone"
        )
    });
    let impact = impact::of_effects(client, Vec::from_iter(effect)).await;
    let next = link("/topic/partitions", &[("topic", &name)]);
    let confirmation = Confirmation::new("Add", next.clone(), impact);

    Ok(confirmation.plan(async move {
        let topics = vec![CreatePartitionsTopic {
            name: name.as_str().into(),
            count,
            assignments: None,
        }];
        let request = CreatePartitionsRequest {
            topics,
            timeout_ms: timeout_ms(client),
            validate_only: false,
        };
        for it in client.call_controller(&request).await?.results {
            ClientError::check(
                &format!("adding partitions to topic {name}"),
                it.error_code,
                it.error_message.as_deref(),
            )?;
        }
        done(format!("Topic {name} now has {count} partitions."), next)
    }))
}

pub(crate) async fn delete<'a>(visit: &'a PageRequest, client: &'a mut Client) -> PlanResult<'a> {
    let name = visit.read("topic", value::topic)?;
    let mut impact = impact::of_topic_deletion(client, &[&name]).await;
    if impact.effects.is_empty() {
        return Err(AdminError::NotFound(format!(
            "Topic {name} does not exist."
        )));
    }
    let backup = match fetch_keep_deleted_ms(client, &name).await {
        Some(ms) => deletion_note(&name, ms),
        None => "the deletion cannot be undone".to_owned(),
    };
    impact.warnings.push(backup);
    let ids = impact.topic_ids.clone();
    let confirmation = Confirmation::new("Delete", link("/topic", &[("topic", &name)]), impact)
        .with_typed_name("topic", &name);

    Ok(confirmation.plan(async move {
        let notes = prepare_deletion(client, &name).await;
        for it in delete_topics_by_id(client, &[&name], &ids).await? {
            ClientError::check(
                &format!("deleting topic {name}"),
                it.error_code,
                it.error_message.as_deref(),
            )?;
        }

        let mut notice = vec![format!("Topic {name} was deleted.")];
        notice.extend(notes.iter().map(|note| show::sentence(note)));
        done(notice.join(" "), "/topics".to_owned())
    }))
}
