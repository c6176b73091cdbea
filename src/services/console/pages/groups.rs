//! The page that lists all groups with their lag.

use std::collections::BTreeSet;

use maud::{Markup, html};
use ottla_admin_client::activity::group_lags;
use ottla_client::Client;
use ottla_protocol::messages::OttlaDescribeQueuesRequest;
use ottla_protocol::messages::list_groups::ListedGroup;
use ottla_state::groups::share::SHARE;
use tokio::time::{Duration, Instant};

use crate::lag::ClusterQuery;
use crate::page_request::{PageRequest, PageResult, page};
use crate::show;
use crate::show::{UNKNOWN, count, group_link, group_state, queue_link, rounded, topic_link};
use crate::table::{Column, Table};

const TOPICS_NAMED_MAX: usize = 3;
/// How long the lag of share groups is fetched. Each takes a request.
const QUEUES_TIME: Duration = Duration::from_secs(1);

struct Row {
    group: ListedGroup,
    coordinator: i32,
    lag: Option<f64>,
    /// The topics that the group reads.
    topics: BTreeSet<String>,
}

#[rustfmt::skip]
fn columns<'a>() -> Vec<Column<'a, Row>> {
    vec![
        Column::text("name", "Group", |it: &Row| &it.group.group_id).with_cell(name_cell),
        Column::number("lag", "Lag", |it: &Row| it.lag, rounded).with_cell(lag_cell),
        Column::text("state", "State", |it: &Row| &it.group.group_state).with_cell(|it| group_state(&it.group.group_state)),
        Column::text("protocol", "Protocol", |it: &Row| &it.group.group_type),
        Column::number("coordinator", "Coordinator", |it| Some(it.coordinator.into()), |id| id.to_string()),
        Column::plain("Topics", topics_cell).with_class("double"),
    ]
}

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let table = Table::sortable("Groups", visit, columns());
    // Sampled lag selects the page. Exact lag is too expensive to compute for all groups.
    let sampled = match table.sorted_by() {
        "lag" => group_lags(client).await?,
        _ => Default::default(),
    };
    let (mut query, is_found) = (ClusterQuery::new(client), visit.name_filter());
    let groups = query.groups().await.into_iter();
    let mut all: Vec<Row> = groups
        .filter(|(_, group)| is_found(&group.group_id))
        .map(|(coordinator, group)| Row {
            lag: sampled.get(group.group_id.as_str()).map(|lag| *lag as f64),
            group,
            coordinator,
            topics: BTreeSet::new(),
        })
        .collect();
    let is_by_lag = table.sorted_by() == "lag";
    if is_by_lag {
        add_queue_lags(&mut query, &mut all).await;
    }
    table.sort(&mut all);
    let (range, pager) = visit.page_range(all.len());
    let rows = &mut all[range];
    if !is_by_lag {
        add_queue_lags(&mut query, rows).await;
    }

    let shown: Vec<_> = rows
        .iter()
        .map(|it| (it.coordinator, it.group.clone()))
        .collect();
    let offsets = query.offsets(&shown, &|_| true).await;
    let topics = offsets
        .values()
        .flat_map(|offsets| offsets.keys())
        .map(|(topic, _)| topic.as_str());
    let bounds = query.bounds_by_name(topics.collect()).await?;
    for row in rows.iter_mut().filter(|it| it.group.group_type != SHARE) {
        let offsets = offsets.get(row.group.group_id.as_str());
        row.lag = offsets.and_then(|it| Some(bounds.lag(it)? as f64));
        let partitions = offsets.into_iter().flat_map(|it| it.keys());
        row.topics = partitions.map(|(topic, _)| topic.clone()).collect();
    }
    table.sort(rows);

    let body = html! {
        (visit.search_form("Name contains", &html! {}))
        div #groups data-live {
            (show::gaps(&query.gaps))
            (table.render(rows, "No groups found. A consumer with a group.id creates one."))
            (pager)
        }
    };
    page("Groups", body)
}

/// Fetches the lag and the topics of the share groups in `rows`, which have no committed offsets.
async fn add_queue_lags(query: &mut ClusterQuery<'_>, rows: &mut [Row]) {
    let until = Instant::now() + QUEUES_TIME;
    for row in rows.iter_mut().filter(|it| it.group.group_type == SHARE) {
        if Instant::now() > until {
            let gap = "describing all share groups takes too long";
            return query.gaps.push(gap.to_owned());
        }
        let group_id = row.group.group_id.clone();
        let request = (row.coordinator, OttlaDescribeQueuesRequest { group_id });
        for (_, response) in query.query_brokers(vec![request]).await {
            let partitions = || response.partitions.iter();
            let lag: i64 = partitions().map(|it| it.lag.max(0)).sum();
            let is_known = partitions().all(|it| !it.error_code.is_error());
            row.lag = (is_known && !response.error_code.is_error()).then_some(lag as f64);
            row.topics = partitions().map(|it| it.topic.to_string()).collect();
        }
    }
}

fn name_cell(row: &Row) -> Markup {
    match row.group.group_type == SHARE {
        true => queue_link(&row.group.group_id),
        false => group_link(&row.group.group_id),
    }
}

fn lag_cell(row: &Row) -> Markup {
    match row.lag {
        Some(lag) => html! { (rounded(lag)) },
        None if row.topics.is_empty() => html! { span.quiet title="No committed offsets" { "–" } },
        None => html! { (UNKNOWN) },
    }
}

fn topics_cell(row: &Row) -> Markup {
    let more = row.topics.len().saturating_sub(TOPICS_NAMED_MAX);
    html! {
        @for (at, topic) in row.topics.iter().take(TOPICS_NAMED_MAX).enumerate() { @if at > 0 { ", " } (topic_link(topic)) }
        @if more > 0 { span.quiet { " and " (count(more)) " more" } }
    }
}
