//! The page for one group: its lag history, members and committed offsets.

use std::collections::BTreeMap;

use maud::{Markup, html};
use ottla_admin::group_description::{Assignment, Member, describe_group};
use ottla_admin::group_offsets::committed;
use ottla_client::{Client, ClientError};
use ottla_command::connect::Failure;
use ottla_command::host::units::now_ms;
use ottla_metrics::report::LagSample;
use ottla_protocol::messages::DeleteGroupsRequest;
use ottla_state::metadata::names::OFFSETS_TOPIC;

use crate::chart::chart;
use crate::lag::ClusterQuery;
use crate::page_request::{PageRequest, PageResult, done, link, page};
use crate::show;
use crate::show::{count, count_if_known, counted, input, list, table, topic_link};

const MEMBERS_MAX: usize = 100;

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let name = visit.field("group");
    check_creates_nothing(client, name).await?;
    let (group, offsets) = (
        describe_group(client, name).await?,
        committed(client, name).await?,
    );
    let mut survey = ClusterQuery::new(client);
    let bounds = survey
        .bounds_by_name(offsets.keys().map(|(topic, _)| topic.as_str()).collect())
        .await?;
    let (lag, samples) = (bounds.lag(&offsets), history(&mut survey, name).await);

    // A sample covers only the partitions that have a replica on the coordinator's broker. Skip
    // incomplete samples.
    let whole = samples
        .iter()
        .filter(|sample| usize::try_from(sample.partitions).is_ok_and(|it| it >= offsets.len()));
    let mut points: Vec<_> = whole
        .map(|sample| ((now_ms() - sample.time_ms).max(0), sample.lag as f64))
        .collect();
    let is_partial = points.is_empty() && !samples.is_empty();
    points.extend(lag.map(|lag| (0, lag as f64)));

    let all: Vec<_> = offsets.iter().collect();
    let (shown, pager) = visit.paginate(&all);
    let rows = html! {
        @for (key @ (topic, partition), offset) in shown {
            tr {
                td { (topic_link(topic)) } td.n { (partition) }
                td.n { a href=(link("/messages", &[("topic", topic), ("partition", &partition.to_string()), ("from", &offset.to_string())])) title="View the records from this offset" { (count(offset)) } }
                td.n { (count_if_known(bounds.of(topic, *partition).map(|(_, end)| end))) }
                td.n { (count_if_known(bounds.lag([(*key, *offset)]))) }
            }
        }
    };
    let delete = html! { (input("Type the group name to delete it and its offsets", "confirm", "", "")) button { "Delete" } };
    let body = html! {
        p { a href=(link("/group/reset", &[("group", name)])) { "Reset offsets" } }
        div #group data-live {
            (show::gaps(&survey.gaps))
            p {
                (group.state) ", with " (counted(group.members.len(), "member")) ". Protocol: " (group.kind.name())
                @if let Some(assignor) = group.assignor() { ", " bdi { (assignor) } } ". Coordinator: broker " (group.coordinator) "."
            }
            (chart("Lag", &points, |lag| count(lag.round()) + " records"))
            @if is_partial { p.quiet { "Earlier samples are omitted because they cover only some of these partitions." } }
            h2 { "Offsets" }
            (table("Offsets", &["Topic", "#Partition", "#Committed", "#End", "#Lag"], &rows, "No committed offsets."))
            (pager)
            h2 { "Members" }
            (members(&group.members))
        }
        (visit.collapsed_form("Delete this group", "/group/delete", &[("group", name)], &delete))
    };
    page(format!("Group {name}"), body)
}

/// Fails with `NoGroup` if the offsets topic does not exist yet. The first coordinator lookup
/// creates that topic, and viewing a page must not have side effects.
pub(super) async fn check_creates_nothing(client: &mut Client, group: &str) -> Result<(), Failure> {
    let topics = client.metadata(Some(&[OFFSETS_TOPIC]), false).await?.topics;
    // The user may not be authorized to describe the offsets topic. If any group exists, the topic
    // exists too.
    let is_there = topics.iter().any(|topic| !topic.error_code.is_error());
    let mut survey = ClusterQuery::new(client);
    let may_be_there = is_there || !survey.groups().await.is_empty() || !survey.gaps.is_empty();
    if may_be_there {
        Ok(())
    } else {
        Err(Failure::NoGroup(group.to_owned()))
    }
}

/// Returns the group's lag samples, oldest first. Queries all brokers, because the coordinator may
/// have moved.
async fn history(survey: &mut ClusterQuery<'_>, group: &str) -> Vec<LagSample> {
    let mut samples = BTreeMap::new();
    for broker in survey.brokers() {
        let told = survey.client.lag_history(broker, group).await;
        samples.extend(
            survey
                .ok_or_warn(broker, told)
                .into_iter()
                .flatten()
                .map(|sample| (sample.time_ms, sample)),
        );
    }
    samples.into_values().collect()
}

fn members(all: &[Member]) -> Markup {
    let rows = html! {
        @for member in all.iter().take(MEMBERS_MAX) {
            tr {
                td { bdi { (member.instance.as_ref().unwrap_or(&member.id)) } } td { bdi { (member.client) } } td { (member.host.trim_start_matches('/')) }
                td {
                    @match &member.share {
                        Assignment::Partitions(share) => @for (topic, partitions) in share { div { (topic_link(topic)) ": " (list(partitions)) } },
                        Assignment::Other(bytes) => { (counted(*bytes, "byte")) }
                    }
                }
            }
        }
    };
    html! {
        (table("Members", &["Member", "Client", "Host", "Partitions"], &rows, "No members."))
        @if all.len() > MEMBERS_MAX { p.quiet { "And " (count(all.len() - MEMBERS_MAX)) " more: " code { "ottla group members" } " shows all." } }
    }
}

pub(crate) async fn delete(visit: &PageRequest, client: &mut Client) -> PageResult {
    let name = visit.field("group");
    if visit.field("confirm").trim() != name.trim() {
        return Err(Failure::Usage(format!(
            "Nothing was deleted: type {name} to confirm."
        )));
    }
    let coordinator = client.coordinator(name).await?;
    for it in client
        .call_broker(
            coordinator,
            &DeleteGroupsRequest {
                groups_names: vec![name.into()],
            },
        )
        .await?
        .results
    {
        ClientError::check(
            &format!("deleting group {name}"),
            it.error_code,
            it.error_message.as_deref(),
        )?;
    }
    done(format!("Group {name} was deleted."), "/groups".to_owned())
}
