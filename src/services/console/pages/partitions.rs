//! The page for leaderless and under-replicated partitions, and for reassignments.

use maud::{Markup, html};
use ottla_admin_client::AdminError;
use ottla_admin_client::health::{Health, Partition};
use ottla_admin_client::impact;
use ottla_admin_client::tenants::health_of_all;
use ottla_client::{Client, ClientError};
use ottla_config::lenient;
use ottla_notation::value;
use ottla_protocol::messages::AlterPartitionReassignmentsRequest;
use ottla_protocol::messages::alter_partition_reassignments::{
    ReassignablePartition, ReassignableTopic,
};

use super::tabs::{requested_topic, timeout_ms};
use crate::confirmation::{Confirmation, PlanResult};
use crate::page_request::{PageRequest, PageResult, done, link, page};
use crate::show::{count, counted, input, list, sentence, state, table};

const NAMED_MAX: usize = 200;

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let health = health_of_all(client, NAMED_MAX).await?;
    let moves = html! {
        @for it in health.moving.iter().take(NAMED_MAX) {
            @let hidden = [("topic", it.topic.as_str()), ("partition", &it.partition.to_string()), ("cancel", "on")];
            tr {
                td { (partitions_link(&it.topic)) } td.num { (it.partition) } td { (list(&it.adding)) } td { (list(&it.removing)) }
                td { (visit.form("/partitions/move", &hidden, &html! { button { "Cancel" } })) }
            }
        }
    };
    let controls = html! {
        (input("Topic", "topic", visit.field("topic"), ""))
        (input("Partition", "partition", visit.field("partition"), "0"))
        (input("Brokers, preferred leader first", "brokers", visit.field("brokers"), "2, 3, 4"))
        button.primary { "Reassign" }
    };

    let all = counted(health.partitions, "partition");
    let lacking = health.leaderless.len() + health.under_replicated.len();
    let body = html! {
        div #partitions data-live {
            p.health {
                @if lacking == 0 { (state(true, &format!("{all}, none leaderless or under-replicated."))) }
                @else { (state(false, &format!("{all}, {} of them leaderless or under-replicated.", count(lacking)))) }
            }
            @if let Some(caveat) = health.caveat() { p.warning { (sentence(caveat)) } }
            h2 { "Reassignments: " (count(health.moving.len())) }
            (table("Reassignments", &["Topic", "#Partition", "To brokers", "From brokers", "Action"], &moves, "No reassignments in progress."))
        }
        (visit.form("/partitions/move", &[], &controls))
        div #troubles data-live { (unhealthy_partitions(&health, NAMED_MAX)) }
    };
    page("Partitions", body)
}

/// Links to a topic's partitions, which matter more here than its messages.
fn partitions_link(topic: &str) -> Markup {
    html! { a href=(link("/topic/partitions", &[("topic", topic)])) { (topic) } }
}

/// Renders the leaderless and the under-replicated partitions, listing at most `named_max` of each.
pub(super) fn unhealthy_partitions(health: &Health, named_max: usize) -> Markup {
    let rows = |all: &[Partition]| {
        // List internal topics last. Their names sort first, so they would otherwise fill the list.
        let (internal, others): (Vec<_>, Vec<_>) =
            all.iter().partition(|it| it.topic.starts_with("__"));
        html! {
            @for [topic, partition, leader, replicas, in_sync, missing] in others.into_iter().chain(internal).take(named_max).map(Partition::row) {
                tr { td { (partitions_link(&topic)) } td.num { (partition) } td { (leader) } td { (replicas) } td { (in_sync) } td { (missing) } }
            }
        }
    };
    html! {
        @for (what, all) in [("Leaderless", &health.leaderless), ("Under-replicated", &health.under_replicated)] {
            @if !all.is_empty() {
                h2 { (what) ": " (count(all.len())) " of " (counted(health.partitions, "partition")) }
                (table(what, &["Topic", "#Partition", "Leader", "Replicas", "In sync", "Missing broker"], &rows(all), ""))
                @if all.len() > named_max { p.quiet { "And " (count(all.len() - named_max)) " more." } }
            }
        }
    }
}

pub(crate) async fn reassign<'a>(visit: &'a PageRequest, client: &'a mut Client) -> PlanResult<'a> {
    let (topic, partition_index) = (
        visit.read("topic", value::topic)?,
        visit.required_number("partition")?,
    );
    let ids = |text: &str| {
        lenient::list(text)
            .into_iter()
            .map(value::number(0, i32::MAX))
            .collect()
    };
    let replicas: Option<Vec<i32>> = (!visit.has("cancel"))
        .then(|| visit.read("brokers", ids))
        .transpose()?;
    let notice = match &replicas {
        None => format!("The reassignment of partition {partition_index} of {topic} was canceled."),
        Some(none) if none.is_empty() => {
            return Err(AdminError::Usage(
                "brokers: specify at least one".to_owned(),
            ));
        }
        Some(brokers) => format!(
            "Reassigning partition {partition_index} of {topic} to broker {}.",
            list(brokers)
        ),
    };

    // Reassigning does not require the permission to describe the topic.
    let (_, metadata) = requested_topic(visit, client).await.unwrap_or_default();
    let current = metadata
        .partitions
        .iter()
        .find(|it| it.partition_index == partition_index);
    let before = current.map_or(0, |it| it.replica_nodes.len());
    let effect = replicas.as_ref().filter(|it| it.len() < before).map(|it| {
        let (after, brokers) = (it.len(), list(it));
        format!(
            "reduce partition {partition_index} of {topic} from {before} replicas to {after}, on \
             broker {brokers}"
        )
    });
    let impact = impact::of_effects(client, Vec::from_iter(effect)).await;
    let confirmation = Confirmation::new("Reassign", "/partitions".to_owned(), impact);

    Ok(confirmation.plan(async move {
        let partitions = vec![ReassignablePartition {
            partition_index,
            replicas,
        }];
        let topics = vec![ReassignableTopic {
            name: topic.as_str().into(),
            partitions,
        }];
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: timeout_ms(client),
            topics,
            ..Default::default()
        };
        let (response, what) = (
            client.call_controller(&request).await?,
            format!("reassigning partition {partition_index} of {topic}"),
        );
        ClientError::check(
            &what,
            response.error_code,
            response.error_message.as_deref(),
        )?;
        for it in response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions)
        {
            ClientError::check(&what, it.error_code, it.error_message.as_deref())?;
        }
        done(notice, "/partitions".to_owned())
    }))
}
