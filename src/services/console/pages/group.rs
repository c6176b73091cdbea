//! The page for one group: its lag history, its members, and the offset and owner of each partition.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, html};
use ottla_admin_client::AdminError;
use ottla_admin_client::group_description::{Assignment, Member, StreamsMember, describe_group};
use ottla_admin_client::group_offsets::{Partition, committed};
use ottla_admin_client::impact;
use ottla_client::{Client, ClientError};
use ottla_metrics::report::LagSample;
use ottla_notation::units::now_ms;
use ottla_protocol::messages::DeleteGroupsRequest;
use ottla_state::metadata::names::OFFSETS_TOPIC;

use crate::chart;
use crate::confirmation::{Confirmation, PlanResult};
use crate::lag::{ClusterQuery, PartitionBounds};
use crate::page_request::{PageRequest, PageResult, done, link, page_with_actions};
use crate::show;
use crate::show::{count, count_if_known, counted, group_state, list, rounded, stat, topic_link};
use crate::table::{Column, Table};

const MEMBERS_MAX: usize = 100;

/// A partition that the group has an offset in, or that is assigned to one of its members.
struct Row {
    topic: String,
    partition: i32,
    committed: Option<i64>,
    end: Option<i64>,
    lag: Option<i64>,
    /// The client id and the member id of the member that the partition is assigned to.
    owner: Option<(String, String)>,
}

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let name = visit.field("group");
    check_creates_nothing(client, name).await?;
    let (group, offsets) = (
        describe_group(client, name).await?,
        committed(client, name).await?,
    );
    let owners = owners(&group.members);
    let topics = offsets.keys().chain(owners.keys());
    let mut survey = ClusterQuery::new(client);
    let bounds = survey
        .bounds_by_name(topics.map(|(topic, _)| topic.as_str()).collect())
        .await?;
    let (lag, samples) = (bounds.lag(&offsets), history(&mut survey, name).await);

    // A sample covers only the partitions that have a replica on the coordinator's broker. Skip
    // incomplete samples.
    let whole = samples
        .iter()
        .filter(|sample| usize::try_from(sample.partitions).is_ok_and(|it| it >= offsets.len()));
    let now_ms = now_ms();
    let mut points: Vec<_> = whole
        .map(|sample| (sample.time_ms.min(now_ms), sample.lag as f64))
        .collect();
    let is_partial = points.is_empty() && !samples.is_empty();
    points.extend(lag.map(|lag| (now_ms, lag as f64)));

    let table = Table::sortable("Offsets", visit, columns());
    let mut rows = rows(&offsets, &owners, &bounds);
    table.sort(&mut rows);
    let (shown, pager) = visit.paginate(&rows);
    let protocol = html! { (group.kind.name()) @if let Some(it) = group.assignor() { " " small { bdi { (it) } } } };
    let body = html! {
        div #group data-live {
            (show::gaps(&survey.gaps))
            div.stats {
                (stat("State", group_state(&group.state)))
                (stat("Lag", count_if_known(lag)))
                (stat("Members", count(group.members.len())))
                (stat("Protocol", protocol))
                (stat("Coordinator", format!("Broker {}", group.coordinator)))
            }
            @if !group.missing_topics.is_empty() { p { "Missing topics: " bdi { (group.missing_topics.join(", ")) } } }
            div.charts { (chart::line("Lag", &[("Lag", points)], rounded)) }
            @if is_partial { p.quiet { "Earlier samples are omitted because they cover only some of these partitions." } }
            h2 { "Offsets" }
            (table.render(shown, "No committed offsets."))
            (pager)
            h2 { "Members" }
            (members(&group.members))
        }
    };
    page_with_actions(format!("Group {name}"), actions(visit, name), body)
}

fn actions(visit: &PageRequest, name: &str) -> Markup {
    html! {
        a.button href=(link("/group/reset", &[("group", name)])) { "Reset offsets" }
        (visit.form("/group/delete", &[("group", name)], &html! { button.danger { "Delete group" } }))
    }
}

/// Returns the member that each partition is assigned to.
fn owners(members: &[Member]) -> BTreeMap<Partition, &Member> {
    let mut owners = BTreeMap::new();
    for member in members {
        if let Assignment::Partitions(topics) = &member.share {
            for (topic, partitions) in topics {
                owners.extend(partitions.iter().map(|it| ((topic.clone(), *it), member)));
            }
        }
    }
    owners
}

fn rows(
    offsets: &BTreeMap<Partition, i64>,
    owners: &BTreeMap<Partition, &Member>,
    bounds: &PartitionBounds,
) -> Vec<Row> {
    let partitions: BTreeSet<&Partition> = offsets.keys().chain(owners.keys()).collect();
    let row = |key: &Partition| Row {
        topic: key.0.clone(),
        partition: key.1,
        committed: offsets.get(key).copied(),
        end: bounds.of(&key.0, key.1).map(|(_, end)| end),
        lag: offsets.get(key).and_then(|it| bounds.lag([(key, it)])),
        owner: owners
            .get(key)
            .map(|it| (it.client.clone(), member_name(it).to_owned())),
    };
    partitions.into_iter().map(row).collect()
}

#[rustfmt::skip]
fn columns<'a>() -> Vec<Column<'a, Row>> {
    vec![
        Column::text("topic", "Topic", |it: &Row| &it.topic).with_cell(|it| topic_link(&it.topic)),
        Column::number("partition", "Partition", |it: &Row| Some(it.partition.into()), rounded).with_cell(|it| html! { (it.partition) }),
        Column::number("committed", "Committed", |it: &Row| Some(it.committed? as f64), rounded).with_cell(committed_cell),
        Column::number("end", "End", |it: &Row| Some(it.end? as f64), rounded),
        Column::number("lag", "Lag", |it: &Row| Some(it.lag? as f64), rounded),
        Column::text("member", "Member", |it: &Row| it.owner.as_ref().map_or("", |it| &it.1)).with_cell(owner_cell).with_class("double"),
    ]
}

fn committed_cell(row: &Row) -> Markup {
    let Some(offset) = row.committed else {
        return html! { span.quiet { "none" } };
    };
    let (partition, from) = (row.partition.to_string(), offset.to_string());
    let fields = [
        ("topic", &*row.topic),
        ("partition", &partition),
        ("from", &from),
    ];
    html! { a href=(link("/messages", &fields)) title="View the records from this offset" { (count(offset)) } }
}

fn owner_cell(row: &Row) -> Markup {
    html! {
        @if let Some((client, id)) = &row.owner { bdi { (id) } small { "client " bdi { (client) } } }
        @else { span.quiet { "unassigned" } }
    }
}

/// Returns the instance id of a static member, and the member id of any other.
fn member_name(member: &Member) -> &str {
    member.instance.as_ref().unwrap_or(&member.id)
}

/// Fails with `NoGroup` if the offsets topic does not exist yet. The first coordinator lookup
/// creates that topic, and viewing a page must not have side effects.
pub(super) async fn check_creates_nothing(
    client: &mut Client,
    group: &str,
) -> Result<(), AdminError> {
    let topics = client.metadata(Some(&[OFFSETS_TOPIC]), false).await?.topics;
    // The user may not be authorized to describe the offsets topic. If any group exists, the topic
    // exists too.
    let is_there = topics.iter().any(|topic| !topic.error_code.is_error());
    let mut survey = ClusterQuery::new(client);
    let may_be_there = is_there || !survey.groups().await.is_empty() || !survey.gaps.is_empty();
    if may_be_there {
        Ok(())
    } else {
        Err(AdminError::NoGroup(group.to_owned()))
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
    let assignment = |member: &Member| {
        html! {
            @match &member.share {
                Assignment::Partitions(share) => @for (topic, partitions) in share { div { (topic_link(topic)) ": " (list(partitions)) } },
                Assignment::Other(bytes) => { (counted(*bytes, "byte")) }
            }
        }
    };
    let tasks = |member: &Member| {
        html! { @for (role, tasks) in member.streams.iter().flat_map(StreamsMember::roles) { div { (role) ": " bdi { (tasks) } } } }
    };
    let mut columns = vec![
        Column::text("member", "Member", member_name),
        Column::text("client", "Client", |it: &Member| &it.client).with_class("double"),
        Column::text("host", "Host", |it: &Member| {
            it.host.trim_start_matches('/')
        }),
        Column::plain("Partitions", assignment).with_class("whole"),
    ];
    if all.iter().any(|it| it.streams.is_some()) {
        columns.push(Column::plain("Tasks", tasks).with_class("whole"));
    }
    html! {
        (Table::fixed("Members", columns).render(&all[..all.len().min(MEMBERS_MAX)], "No members."))
        @if all.len() > MEMBERS_MAX { p.quiet { "And " (count(all.len() - MEMBERS_MAX)) " more: " code { "ottla group members" } " shows all." } }
    }
}

pub(crate) async fn delete<'a>(visit: &'a PageRequest, client: &'a mut Client) -> PlanResult<'a> {
    let name = visit.field("group");
    let impact = impact::of_group_deletion(client, &[name]).await;
    let details = html! { p { "This cannot be undone. The group must have no members." } };
    let confirmation = Confirmation::new("Delete", link("/group", &[("group", name)]), impact)
        .with_details(details)
        .with_typed_name("group", name);

    Ok(confirmation.plan(async move {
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
    }))
}
