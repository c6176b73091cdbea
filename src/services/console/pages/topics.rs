//! The page that lists all topics with their size, traffic and lag, and the form that creates one.
//!
//! Only the sort column is fetched for all topics. Everything else is fetched for one page of them.

use std::collections::BTreeMap;

use maud::{Markup, html};
use ottla_admin_client::AdminError;
use ottla_admin_client::activity::{self, TopicActivity, Traffic};
use ottla_admin_client::cluster_status::topic_names;
use ottla_admin_client::configs::{humanize, suggest_topic_config};
use ottla_client::{Client, ClientError};
use ottla_notation::value;
use ottla_protocol::messages::CreateTopicsRequest;
use ottla_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::value::Text;
use ottla_state::metadata::names::is_internal;

use super::tabs::timeout_ms;
use crate::config_input;
use crate::dialog::dialog;
use crate::lag::{ClusterQuery, Offsets, name_of};
use crate::page_request::{PageRequest, PageResult, done, link, page_with_actions};
use crate::show;
use crate::show::{
    UNKNOWN, bytes, checkbox, count, count_if_known, counted, group_link, input, per_second,
    rounded, span,
};
use crate::table::{Column, Table};

/// Up to this many topics are requested by name. For more, requesting all is cheaper.
const NAMED_MAX: usize = 1000;
const RETENTION: &str = "retention.ms";

/// A topic's row. A figure is `None` until it has been fetched, or if no broker reports it.
#[derive(Default)]
struct Row {
    name: Text,
    activity: Option<TopicActivity>,
    has_size: bool,
    has_rates: bool,
    partitions: Option<usize>,
    replicas: Option<usize>,
    leaderless: usize,
    under_replicated: usize,
    messages: Option<f64>,
    /// The lag of the group that is furthest behind.
    lag: Option<f64>,
    /// The groups that have committed offsets in the topic, with their lag, highest first.
    groups: Vec<(Option<i64>, String)>,
}

impl Row {
    fn set_activity(&mut self, activity: Option<TopicActivity>) {
        self.messages = activity.as_ref().map(|it| it.messages as f64);
        self.lag = activity.as_ref().and_then(|it| Some(it.lag? as f64));
        self.activity = activity;
    }

    /// A provisional leader has no epoch, but neither has the leader of a view.
    fn set_metadata(&mut self, topic: &MetadataResponseTopic, is_view: bool) {
        let partitions = || topic.partitions.iter();
        self.partitions = Some(topic.partitions.len());
        self.replicas = partitions().next().map(|it| it.replica_nodes.len());
        self.leaderless = partitions()
            .filter(|it| it.leader_id < 0 || (it.leader_epoch < 0 && !is_view))
            .count();
        self.under_replicated = partitions()
            .filter(|it| it.isr_nodes.len() < it.replica_nodes.len())
            .count();
    }

    fn size(&self) -> Option<f64> {
        let activity = self.activity.as_ref().filter(|_| self.has_size);
        activity.map(|it| it.size_bytes as f64)
    }

    fn traffic(&self) -> Option<Traffic> {
        let activity = self.activity.as_ref().filter(|_| self.has_rates);
        activity.map(|it| it.traffic)
    }

    /// Returns the cleanup policy, which is empty if the user may not describe configs.
    fn policy(&self) -> &str {
        self.activity.as_ref().map_or("", |it| &it.cleanup_policy)
    }

    /// Returns the retention in milliseconds. It is infinite if records are never deleted by age.
    fn retention(&self) -> Option<f64> {
        let retention_ms = self.activity.as_ref()?.retention_ms;
        match self.policy() {
            "" => None,
            policy if retention_ms < 0 || !policy.contains("delete") => Some(f64::INFINITY),
            _ => Some(retention_ms as f64),
        }
    }
}

#[rustfmt::skip]
fn columns<'a>() -> Vec<Column<'a, Row>> {
    vec![
        Column::text("name", "Topic", |it: &Row| &it.name).with_cell(name_cell),
        Column::number("partitions", "Partitions", |it| Some(it.partitions? as f64), rounded),
        Column::number("replicas", "Replicas", |it| Some(it.replicas? as f64), rounded),
        Column::text("policy", "Policy", Row::policy).with_cell(policy_cell),
        Column::number("retention", "Retention", Row::retention, rounded).with_cell(retention_cell),
        Column::number("size", "Size", Row::size, bytes),
        Column::number("messages", "Messages", |it| it.messages, rounded),
        Column::number("in", "Produced", |it: &Row| Some(it.traffic()?.produced_records), per_second),
        Column::number("out", "Consumed", |it: &Row| Some(it.traffic()?.fetched_records), per_second),
        Column::number("lag", "Lag", |it: &Row| it.lag, rounded).with_cell(lag_cell),
    ]
}

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let table = Table::sortable("Topics", visit, columns());
    let offsets = visit.with_client(async |client| {
        let mut query = ClusterQuery::new(client);
        let groups = query.groups().await;
        Ok((query.offsets(&groups, &|_| true).await, query.gaps))
    });
    let (listed, offsets) = tokio::join!(Box::pin(list(visit, client, &table)), offsets);
    let (mut listed, (offsets, mut gaps)) = (listed?, offsets?);

    let mut query = ClusterQuery::new(client);
    query.gaps.append(&mut gaps);
    add_lags(&mut query, &mut listed, &offsets).await;
    // The page was selected by sampled lag, which is now exact.
    table.sort(&mut listed.rows);

    let empty = match visit.field("find").trim() {
        "" => "No topics found. Create one here, or produce to a new topic.",
        _ => "No topics found.",
    };
    let body = html! {
        (visit.search_form("Name contains", &checkbox("Include internal topics", "internal", visit.has("internal"))))
        div #topics data-live {
            (show::gaps(&query.gaps))
            (table.render(&listed.rows, empty))
            (listed.pager)
            @if !listed.is_complete { p.quiet { "Sizes and rates may be too low, because not all brokers reported them." } }
        }
    };
    page_with_actions("Topics", create_dialog(visit), body)
}

/// One page of the topic list.
struct Listed {
    rows: Vec<Row>,
    metadata: Vec<MetadataResponseTopic>,
    pager: Markup,
    /// Whether all brokers reported their activity.
    is_complete: bool,
}

/// Selects the topics of the requested page, and fetches their activity and metadata.
async fn list(
    visit: &PageRequest,
    client: &mut Client,
    table: &Table<'_, Row>,
) -> Result<Listed, ClientError> {
    let (is_found, has_internal) = (visit.name_filter(), visit.has("internal"));
    let names = topic_names(client).await?.into_iter();
    let mut rows: Vec<Row> = names
        .filter(|name| (has_internal || !is_internal(name)) && is_found(name))
        .map(|name| Row {
            name,
            ..Row::default()
        })
        .collect();

    let mut is_complete = None;
    match table.sorted_by() {
        "name" => {}
        "partitions" | "replicas" => drop(add_metadata(client, &mut rows).await?),
        _ => is_complete = Some(add_activity(client, &mut rows).await?),
    }
    table.sort(&mut rows);
    let (range, pager) = visit.page_range(rows.len());
    let mut rows: Vec<Row> = rows.drain(range).collect();

    let is_complete = match is_complete {
        Some(is_complete) => is_complete,
        None => add_activity(client, &mut rows).await?,
    };
    let metadata = add_metadata(client, &mut rows).await?;
    // A topic may have been deleted meanwhile.
    rows.retain(|row| row.replicas.is_some());
    Ok(Listed {
        rows,
        metadata,
        pager,
        is_complete,
    })
}

/// Returns the names to request for these rows, or `None` to request all topics.
fn requested_names(rows: &[Row]) -> Option<Vec<&str>> {
    (rows.len() <= NAMED_MAX).then(|| rows.iter().map(|row| row.name.as_str()).collect())
}

/// Fetches the rows' activity, and returns whether all brokers reported it.
async fn add_activity(client: &mut Client, rows: &mut [Row]) -> Result<bool, ClientError> {
    if rows.is_empty() {
        return Ok(true);
    }
    let mut all = activity::topics(client, requested_names(rows).as_deref()).await?;
    for row in rows {
        row.set_activity(all.topics.remove(row.name.as_str()));
        (row.has_size, row.has_rates) = (all.has_sizes, all.has_rates);
    }
    Ok(all.is_complete)
}

async fn add_metadata(
    client: &mut Client,
    rows: &mut [Row],
) -> Result<Vec<MetadataResponseTopic>, ClientError> {
    let names = requested_names(rows);
    let topics = client.metadata(names.as_deref(), false).await?.topics;
    let views = match topics
        .iter()
        .flat_map(|it| &it.partitions)
        .any(|it| it.leader_id >= 0 && it.leader_epoch < 0)
    {
        true => ottla_admin_client::tenants::own_views(client)
            .await
            .unwrap_or_default(),
        false => Vec::new(),
    };
    let by_name: BTreeMap<&str, _> = topics.iter().map(|it| (name_of(it), it)).collect();
    for row in rows {
        if let Some(topic) = by_name.get(row.name.as_str()) {
            row.set_metadata(topic, views.iter().any(|it| it == row.name.as_str()));
        }
    }
    Ok(topics)
}

/// Computes the exact lag of each group in the listed topics.
async fn add_lags(query: &mut ClusterQuery<'_>, listed: &mut Listed, offsets: &Offsets) {
    let mut readers: BTreeMap<&str, BTreeMap<&str, Vec<_>>> = BTreeMap::new();
    readers.extend(
        listed
            .metadata
            .iter()
            .map(|it| (name_of(it), BTreeMap::new())),
    );
    for (group, offsets) in offsets {
        for offset @ ((topic, _), _) in offsets {
            if let Some(groups) = readers.get_mut(topic.as_str()) {
                groups.entry(group.as_str()).or_default().push(offset);
            }
        }
    }

    // Listing offsets wakes idle partitions, so it is done only where the activity is not enough.
    let needs_bounds = |topic: &&MetadataResponseTopic| {
        let is_uncounted = |row: &Row| row.messages.is_none() && row.name == name_of(topic);
        !readers[name_of(topic)].is_empty() || listed.rows.iter().any(is_uncounted)
    };
    let topics: Vec<_> = listed
        .metadata
        .iter()
        .filter(needs_bounds)
        .cloned()
        .collect();
    let bounds = query.bounds(&topics).await;

    for row in &mut listed.rows {
        let groups = readers.remove(row.name.as_str()).unwrap_or_default();
        row.groups = groups
            .into_iter()
            .map(|(group, offsets)| (bounds.lag(offsets), group.to_owned()))
            .collect();
        row.groups.sort_by_key(|(lag, _)| std::cmp::Reverse(*lag));
        row.lag = row.groups.first().and_then(|it| Some(it.0? as f64));
        let topic = topics.iter().find(|it| row.name == name_of(it));
        let messages = topic.and_then(|it| bounds.records(it));
        row.messages = messages.map(|it| it as f64).or(row.messages);
    }
}

fn name_cell(row: &Row) -> Markup {
    html! {
        a href=(link("/topic", &[("topic", &row.name)])) {
            // Browsers do not break lines at dots by themselves.
            @for (at, part) in row.name.split_inclusive('.').enumerate() { @if at > 0 { wbr; } (part) }
        }
        @if row.leaderless > 0 {
            small { span.badge.danger { (counted(row.leaderless, "partition")) " without a leader" } }
        } @else if row.under_replicated > 0 {
            small { span.badge.warn { (counted(row.under_replicated, "partition")) " under-replicated" } }
        }
    }
}

fn policy_cell(row: &Row) -> Markup {
    match row.policy() {
        "" => html! { span.quiet { (UNKNOWN) } },
        policy => html! { span.badge.accent[policy.contains("compact")] { (policy) } },
    }
}

fn retention_cell(row: &Row) -> Markup {
    match row.retention().zip(row.activity.as_ref()) {
        None => html! { span.quiet { (UNKNOWN) } },
        Some((retention, _)) if retention.is_infinite() => html! { "forever" },
        Some((_, it)) => {
            let ms = it.retention_ms;
            html! { (humanize(RETENTION, &ms.to_string()).unwrap_or_else(|| span(ms))) }
        }
    }
}

fn lag_cell(row: &Row) -> Markup {
    html! {
        @if let [(lag, group), others @ ..] = &row.groups[..] {
            (count_if_known(*lag))
            small { (group_link(group)) @if !others.is_empty() { " +" (count(others.len())) } }
        } @else {
            span.quiet title="No group has committed an offset" { "–" }
        }
    }
}

fn create_dialog(visit: &PageRequest) -> Markup {
    let controls = html! {
        (input("Name", "topic", "", ""))
        div.field-row {
            (input("Partitions", "partitions", "", "default"))
            (input("Replicas", "replicas", "", "default"))
            (input("Retention", "retention", "", "such as 7d"))
        }
        (checkbox("Compacted: keeps the last value of each key", "compacted", false))
        label {
            "Other configs, one per line"
            textarea name="configs" rows="3" spellcheck="false" placeholder="retention.bytes=1GiB" {}
        }
        button.primary { "Create" }
    };
    let form = visit.form("/topics/create", &[], &controls);
    dialog("Create topic", "primary", form)
}

/// Parses lines of `name=value`, whose values may have units.
fn parse_configs(text: &str) -> Result<Vec<(String, String)>, String> {
    let parse = |line: &str| {
        let (name, typed) = line
            .split_once('=')
            .ok_or_else(|| format!("expected name=value, not {line:?}"))?;
        let name = value::name(name.trim())?;
        if let Some(known) = suggest_topic_config(&name) {
            return Err(format!(
                "{name} is not a topic config. Did you mean {known}?"
            ));
        }
        let value = config_input::parse(&name, typed)?;
        Ok((name, value))
    };
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    lines.map(parse).collect()
}

/// Returns the configs of the create form. A config may be set only once.
fn requested_configs(visit: &PageRequest) -> Result<Vec<CreatableTopicConfig>, AdminError> {
    let mut typed = visit.read("configs", parse_configs)?;
    let retention = visit.field("retention").trim();
    if !retention.is_empty() {
        let value = config_input::parse(RETENTION, retention).map_err(AdminError::Usage)?;
        typed.push((RETENTION.to_owned(), value));
    }
    if visit.has("compacted") {
        typed.push(("cleanup.policy".to_owned(), "compact".to_owned()));
    }

    typed.sort();
    if let Some(pair) = typed.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        let name = &pair[0].0;
        return Err(AdminError::Usage(format!(
            "{name} is set twice: remove one."
        )));
    }
    let config = |(name, value): (String, String)| CreatableTopicConfig {
        name: name.into(),
        value: Some(value.into()),
    };
    Ok(typed.into_iter().map(config).collect())
}

pub(crate) async fn create(visit: &PageRequest, client: &mut Client) -> PageResult {
    let name = visit.read("topic", value::topic)?;
    let topic = CreatableTopic {
        name: name.as_str().into(),
        num_partitions: visit.number("partitions")?.unwrap_or(-1),
        replication_factor: visit.number("replicas")?.unwrap_or(-1),
        assignments: Vec::new(),
        configs: requested_configs(visit)?,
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
