//! The page for one topic: its consumer groups and partitions.

use std::collections::BTreeMap;

use maud::{Markup, html};
use ottla_admin::topics::delete_topics;
use ottla_client::{Client, ClientError};
use ottla_command::connect::Failure;
use ottla_command::value;
use ottla_protocol::messages::create_partitions::CreatePartitionsTopic;
use ottla_protocol::messages::describe_log_dirs::DescribableLogDirTopic;
use ottla_protocol::messages::metadata::MetadataResponsePartition;
use ottla_protocol::messages::{CreatePartitionsRequest, DescribeLogDirsRequest};

use super::tabs::{requested_topic, tabs, timeout_ms};
use crate::lag::{ClusterQuery, PartitionBounds};
use crate::page_request::{PageRequest, PageResult, done, link, page};
use crate::show;
use crate::show::{
    UNKNOWN, bytes, count, count_if_known, counted, group_link, input, list, state, table,
};

const GROUPS_MAX: usize = 100;

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (name, topic) = requested_topic(visit, client).await?;
    let (partitions, pager) = visit.paginate(&topic.partitions);
    let mut survey = ClusterQuery::new(client);
    let groups = survey.groups().await;
    let offsets = survey.offsets(&groups, &|topic| topic == name).await;
    let bounds = survey.bounds(std::slice::from_ref(&topic)).await;
    let sizes = sizes(&mut survey, &name, partitions).await;

    let mut readers: Vec<_> = offsets
        .iter()
        .map(|(group, offsets)| (bounds.lag(offsets), group, offsets.len()))
        .collect();
    readers.sort_by_key(|(lag, ..)| std::cmp::Reverse(*lag));
    let reading = html! {
        @for (lag, group, partitions) in readers.iter().take(GROUPS_MAX) {
            tr { td { (group_link(group)) } td.n { (count(partitions)) } td.n { (count_if_known(*lag)) } }
        }
    };
    let rows = html! { @for it in partitions { (row(&name, it, &bounds, sizes.get(&it.partition_index).copied())) } };
    let more = html! {
        p.warning { "Adding partitions changes which partition each key maps to, and cannot be undone." }
        (input("Total partitions", "partitions", "", &(topic.partitions.len() + 1).to_string())) button { "Add" }
    };
    let delete = html! { (input("Type the topic name to delete it and all its records", "confirm", "", "")) button { "Delete" } };

    let body = html! {
        (tabs(visit, &name))
        div #topic data-live {
            (show::gaps(&survey.gaps))
            p { (counted(topic.partitions.len(), "partition")) " with " (count_if_known(bounds.records(&topic))) " offsets from start to end." }
            h2 { "Groups" }
            (table("Groups", &["Group", "#Partitions", "#Lag"], &reading, "No group has committed an offset here."))
            @if readers.len() > GROUPS_MAX { p.quiet { "And " (count(readers.len() - GROUPS_MAX)) " more, with less lag." } }
            h2 { "Partitions" }
            (table("Partitions", &["#Partition", "Leader", "Replicas", "In sync", "#Start", "#End", "#Size"], &rows, ""))
            (pager)
        }
        (visit.collapsed_form("Add partitions", "/topic/partitions", &[("topic", &name)], &more))
        (visit.collapsed_form("Delete this topic", "/topic/delete", &[("topic", &name)], &delete))
    };
    page(format!("Topic {name}"), body)
}

fn row(
    topic: &str,
    it: &MetadataResponsePartition,
    bounds: &PartitionBounds,
    size: Option<i64>,
) -> Markup {
    let (number, replicas, range) = (
        it.partition_index.to_string(),
        list(&it.replica_nodes),
        bounds.of(topic, it.partition_index),
    );
    html! {
        tr {
            td.n { a href=(link("/messages", &[("topic", topic), ("partition", &number)])) title="View messages" { (number) } }
            td { @if it.leader_id < 0 { (state(false, "none")) } @else { (it.leader_id) } }
            td { a href=(link("/partitions", &[("topic", topic), ("partition", &number), ("brokers", &replicas)])) title="Reassign replicas" { (replicas) } }
            td { (state(it.isr_nodes.len() >= it.replica_nodes.len(), &list(&it.isr_nodes))) }
            td.n { (count_if_known(range.map(|(start, _)| start))) }
            td.n { (count_if_known(range.map(|(_, end)| end))) }
            td.n { (size.map_or_else(|| UNKNOWN.to_owned(), |size| bytes(size as f64))) }
        }
    }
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

pub(crate) async fn add_partitions(visit: &PageRequest, client: &mut Client) -> PageResult {
    let (name, count) = (
        visit.read("topic", value::topic)?,
        visit.required_number("partitions")?,
    );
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
    done(
        format!("Topic {name} now has {count} partitions."),
        link("/topic", &[("topic", &name)]),
    )
}

pub(crate) async fn delete(visit: &PageRequest, client: &mut Client) -> PageResult {
    let name = visit.read("topic", value::topic)?;
    if visit.field("confirm").trim() != name {
        return Err(Failure::Usage(format!(
            "Nothing was deleted: type {name} to confirm."
        )));
    }
    for it in delete_topics(client, &[&name]).await? {
        ClientError::check(
            &format!("deleting topic {name}"),
            it.error_code,
            it.error_message.as_deref(),
        )?;
    }
    done(format!("Topic {name} was deleted."), "/topics".to_owned())
}
