//! The overview page: cluster health, throughput, the busiest topics and the brokers.

use std::collections::BTreeMap;

use maud::{Markup, html};
use ottla_admin_client::activity::{self, TopicActivities, TopicActivity};
use ottla_admin_client::cluster_status::add_storage;
use ottla_admin_client::health::{Broker, Health};
use ottla_admin_client::tenants::health_of_all;
use ottla_client::{Client, ClientError};
use ottla_metrics::report::{BrokerReport, KEPT_MS, Rates};
use ottla_protocol::messages::DescribeLogDirsRequest;
use ottla_state::metadata::names::is_internal;

use super::partitions;
use crate::chart;
use crate::lag::ClusterQuery;
use crate::page_request::{PageRequest, PageResult, link, page};
use crate::show;
use crate::show::{
    UNKNOWN, bytes, bytes_per_second, count, counted, per_second, span, stat, state, topic_link,
};
use crate::table::{Column, Table};

const BUSIEST_MAX: usize = 5;
/// The maximum number of unhealthy partitions listed on this page.
const NAMED_MAX: usize = 10;
/// The interval at which brokers sample their rates. The brokers are not synchronized with each
/// other.
const STEP_MS: i64 = 10_000;
/// The disk usage ratio at which a disk is highlighted as nearly full.
const NEARLY_FULL: f64 = 0.9;

/// A disk's usable and total bytes.
type Disk = (i64, i64);

pub(crate) async fn show(visit: &PageRequest, client: &mut Client) -> PageResult {
    let topics = visit.with_client(async |client| Ok(activity::topics(client, None).await?));
    let cluster = Box::pin(async {
        let mut health = health_of_all(client, NAMED_MAX).await?;
        add_storage(client, &mut health).await;

        let mut query = ClusterQuery::new(client);
        query.restrict_to(&health.responsive_brokers());
        let (disks, reports) = (disks(&mut query).await, query.reports().await);
        Ok::<_, ClientError>((health, disks, reports, query.gaps))
    });
    let (cluster, topics) = tokio::join!(cluster, topics);
    let ((health, disks, reports, gaps), mut topics) = (cluster?, topics?);
    topics.topics.retain(|name, _| !is_internal(name));

    let now_ms = reports.values().map(|it| it.time_ms).max().unwrap_or(0);
    let rates = |of: fn(&Rates) -> f64| -> Vec<(i64, f64)> {
        let by_age = summed(&reports, of).into_iter();
        by_age.map(|(age, sum)| (now_ms - age, sum)).collect()
    };
    let throughput = [
        ("Produced", rates(|it| it.produced_bytes)),
        ("Consumed", rates(|it| it.fetched_bytes)),
    ];
    let body = html! {
        div #overview data-live {
            p.health { (health_summary(&health)) }
            (advice(&health))
            (show::gaps(&gaps))
            (totals(&health, &topics))
            div.charts hidden[reports.is_empty()] {
                (chart::line("Throughput", &throughput, bytes_per_second))
                (chart::line("Requests", &[("Requests", rates(|it| it.requests))], per_second))
            }
            @if !reports.is_empty() && reports.len() < health.brokers.len() {
                p.quiet { "The charts exclude unreachable and stalled brokers, including their past samples." }
            }
            // On an unhealthy cluster, the brokers matter more than the traffic.
            @if health.is_healthy() { (busiest(&topics)) }
            h2 { "Brokers" }
            (brokers(&health, &disks, &reports))
            (partitions::unhealthy_partitions(&health, NAMED_MAX))
            @if !health.is_healthy() { (busiest(&topics)) }
        }
    };
    page("Overview", body)
}

async fn disks(query: &mut ClusterQuery<'_>) -> BTreeMap<i32, Disk> {
    let no_topics = || DescribeLogDirsRequest {
        topics: Some(Vec::new()),
    };
    let brokers = query.brokers().into_iter();
    let requests = brokers.map(|broker| (broker, no_topics())).collect();
    let mut disks = BTreeMap::new();
    for (broker, response) in query.query_brokers(requests).await {
        let known = response.results.iter().filter(|it| it.total_bytes > 0);
        disks.extend(known.map(|it| (broker, (it.usable_bytes, it.total_bytes))));
    }
    disks
}

fn totals(health: &Health, activity: &TopicActivities) -> Markup {
    let sum =
        |of: fn(&TopicActivity) -> f64| activity.topics.values().fold(0.0, |sum, it| sum + of(it));
    let rate = |of: fn(&TopicActivity) -> f64| {
        html! { (per_second(sum(of)).trim_end_matches("/s")) " " small { "msg/s" } }
    };
    let up = health.brokers.values().filter(|it| it.is_up).count();
    html! {
        div.stats {
            (stat("Brokers online", html! { (up) " " small { "of " (health.brokers.len()) } }))
            (stat("Topics", count(activity.topics.len())))
            @if activity.has_sizes { (stat("Size of one replica", bytes(sum(|it| it.size_bytes as f64)))) }
            (stat("Messages", show::rounded(sum(|it| it.messages as f64))))
            @if activity.has_rates {
                (stat("Produced", rate(|it| it.traffic.produced_records)))
                (stat("Consumed", rate(|it| it.traffic.fetched_records)))
            }
        }
    }
}

/// Renders the topics with the most bytes produced and consumed per second.
fn busiest(activity: &TopicActivities) -> Markup {
    type Row<'a> = (&'a String, &'a TopicActivity);
    let load = |(_, it): &Row| it.traffic.bytes();
    let mut rows: Vec<Row> = activity.topics.iter().filter(|it| load(it) > 0.0).collect();
    rows.sort_by(|a, b| load(b).total_cmp(&load(a)));
    rows.truncate(BUSIEST_MAX);

    let highest = rows.first().map_or(1.0, load);
    let figure = |heading, of: fn(&TopicActivity) -> String| {
        Column::plain(heading, move |(_, it): &Row| html! { (of(it)) }).with_class("num")
    };
    let throughput = |it: &Row| html! { (bytes_per_second(load(it))) (meter(load(it) / highest)) };
    let columns = vec![
        Column::plain("Topic", |(name, _): &Row| topic_link(name)),
        Column::plain("Throughput", throughput).with_class("num"),
        figure("Produced", |it| per_second(it.traffic.produced_records)),
        figure("Consumed", |it| per_second(it.traffic.fetched_records)),
        figure("Size", |it| bytes(it.size_bytes as f64)),
        figure("Messages", |it| count(it.messages)),
        figure("Lag", |it| it.lag.map_or_else(|| "–".to_owned(), count)),
    ];
    let table = Table::fixed("Busiest topics", columns);
    html! {
        @if activity.has_rates {
            div.section-title { h2 { "Busiest topics" } a href="/topics?sort=in" { "All topics" } }
            (table.render(&rows, "No topic has traffic now."))
        }
    }
}

/// Renders a bar that is filled to `share`, from 0 to 1. It only repeats a number beside it.
fn meter(share: f64) -> Markup {
    let width = format!("{:.0}%", share.clamp(0.0, 1.0) * 100.0);
    html! { svg.meter aria-hidden="true" { rect width=(width) height="100%" {} } }
}

fn health_summary(health: &Health) -> Markup {
    let (brokers, partitions) = (
        counted(health.brokers.len(), "broker"),
        counted(health.partitions, "partition"),
    );
    let mut problems = health.problems();
    if health.has_failing_backups() {
        problems.push("backups are failing".to_owned());
    }
    match problems.is_empty() {
        true => state(
            true,
            &format!("The cluster is healthy: {brokers}, {partitions}."),
        ),
        false => state(
            false,
            &format!("The cluster is not healthy: {}.", problems.join("; ")),
        ),
    }
}

/// Renders suggested next steps for the operator.
fn advice(health: &Health) -> Markup {
    let away: Vec<i32> = health
        .brokers
        .iter()
        .filter(|(_, broker)| !broker.is_up && broker.conditions().is_empty())
        .map(|(id, _)| *id)
        .collect();
    html! {
        @if !away.is_empty() {
            p {
                "Restart broker " (show::list(&away)) ": it catches up automatically. "
                @if health.leaderless.is_empty() { "Meanwhile, other brokers lead its partitions." }
                @else { "Until then, leaderless partitions cannot be written or read." }
                " If the broker is running, run " code { "ottla doctor" } " on its machine to find the cause."
            }
        }
        @for warning in health.warnings() { p.warning { (show::with_code(&show::sentence(&warning))) } }
        @if health.has_failing_backups() { p { "See " a href="/backups" { "why backups are failing" } "." } }
        @if health.topics == 0 { p { "There are no topics yet. " a href="/topics" { "Create one" } "." } }
        @if let Some(warning) = health.warning(NAMED_MAX) { p.warning { (warning.trim_end().replace('\n', ": ")) } }
        @if let Some(levels) = health.levels.filter(|it| it.now < it.newest) {
            p { "The cluster version is " (levels.now) ". Once all brokers are upgraded, run " code { "ottla cluster upgrade --apply" } " to raise it, which is irreversible." }
        }
    }
}

fn brokers(
    health: &Health,
    disks: &BTreeMap<i32, Disk>,
    reports: &BTreeMap<i32, BrokerReport>,
) -> Markup {
    type Row<'a> = (&'a i32, &'a Broker);
    let name = |(id, _): &Row| {
        html! { a href=(link("/broker", &[("broker", &id.to_string())])) { "Broker " (id) } }
    };
    let state = |(id, it): &Row| {
        html! {
            @if it.is_unreachable() { span.badge.danger { "unreachable" } }
            @else if it.is_up { span.badge.ok { "up" } } @else { span.badge.danger { "offline" } }
            @for condition in it.conditions() { " " span.badge.danger { (condition) } }
            @if health.controller == Some(**id) { " " span.badge { "controller" } }
            @if it.is_drained { " " span.badge.warn { @if it.replicas == 0 { "drained" } @else { "draining" } } }
        }
    };
    let address = |(_, it): &Row| {
        html! { (it.address.as_deref().unwrap_or(UNKNOWN)) @if let Some(rack) = &it.rack { ", rack " (rack) } }
    };
    let space = |(id, _): &Row| {
        disks
            .get(*id)
            .map_or_else(|| html! { (UNKNOWN) }, |it| disk(*it))
    };
    let reported = |heading, of: fn(&BrokerReport) -> String| {
        let cell = move |(id, _): &Row| html! { (reports.get(*id).map_or_else(|| UNKNOWN.to_owned(), of)) };
        Column::plain(heading, cell).with_class("nowrap")
    };
    let columns = vec![
        Column::plain("Broker", name),
        Column::plain("State", state).with_class("badges nowrap"),
        Column::plain("Address", address).with_class("double"),
        Column::plain("Leaders", |(_, it): &Row| html! { (count(it.leaders)) }).with_class("num"),
        Column::plain("Replicas", |(_, it): &Row| html! { (count(it.replicas)) }).with_class("num"),
        Column::plain("Disk", space).with_class("double nowrap"),
        reported("Version", |it| it.version.clone()),
        reported("Up for", |it| {
            span(it.time_ms.saturating_sub(it.started_ms))
        }),
    ];
    let rows: Vec<Row> = health.brokers.iter().collect();
    let table = Table::fixed("Brokers", columns);
    table.render(&rows, "")
}

fn disk((usable, total): Disk) -> Markup {
    let words = format!("{} free of {}", bytes(usable as f64), bytes(total as f64));
    let used = 1.0 - usable as f64 / total as f64;
    html! { (meter(used)) @if used >= NEARLY_FULL { (state(false, &words)) } @else { (words) } }
}

/// Sums the brokers' rates, aligning samples by age so that the brokers' clocks need not agree.
fn summed(reports: &BTreeMap<i32, BrokerReport>, of: fn(&Rates) -> f64) -> Vec<(i64, f64)> {
    let mut sums: BTreeMap<i64, f64> = BTreeMap::new();
    for report in reports.values() {
        let step = |sample: &Rates| {
            report
                .time_ms
                .saturating_sub(sample.time_ms)
                .clamp(0, KEPT_MS)
                / STEP_MS
        };
        // A sample also covers the time until the next sample, which may be slightly late.
        let mut newer = 0;
        for sample in report.rates.iter().rev() {
            for step in newer.max(step(sample) - 1)..=step(sample) {
                *sums.entry(step).or_default() += of(sample);
            }
            newer = step(sample) + 1;
        }
    }
    sums.into_iter()
        .rev()
        .map(|(step, sum)| (step * STEP_MS, sum))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_summed_across_brokers_despite_clock_skew() {
        let report = |time_ms: i64, ages: &[i64], requests| {
            let rates = ages
                .iter()
                .map(|age| Rates {
                    time_ms: time_ms - age,
                    requests,
                    ..Rates::default()
                })
                .collect();
            BrokerReport {
                time_ms,
                rates,
                ..BrokerReport::default()
            }
        };
        let late = report(9_000_000, &[30_010, 20_005, 9_999], 10.0);
        let reports = [
            (1, report(50_000, &[33_000, 23_000, 13_000, 3_000], 1.0)),
            (2, late),
        ]
        .into();
        assert_eq!(
            summed(&reports, |it| it.requests),
            [(30_000, 11.0), (20_000, 11.0), (10_000, 11.0), (0, 11.0)]
        );
    }
}
