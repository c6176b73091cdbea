//! The overview page: cluster health, throughput and brokers.

use std::collections::BTreeMap;

use maud::{Markup, html};
use ottla_admin::cluster_status::fetch_detailed_health;
use ottla_admin::health::Health;
use ottla_client::Client;
use ottla_metrics::report::{BrokerReport, KEPT_MS, Rates};
use ottla_protocol::messages::DescribeLogDirsRequest;

use super::partitions;
use crate::chart::chart;
use crate::lag::ClusterQuery;
use crate::page_request::{PageRequest, PageResult, link, page};
use crate::show;
use crate::show::{UNKNOWN, bytes, count, counted, span, state, table};

/// The maximum number of unhealthy partitions listed on this page.
const NAMED_MAX: usize = 10;
/// The interval at which brokers sample their rates. The brokers are not synchronized with each
/// other.
const STEP_MS: i64 = 10_000;
/// The disk usage ratio at which a disk is highlighted as nearly full.
const NEARLY_FULL: f64 = 0.9;

/// A disk's usable and total bytes.
type Disk = (i64, i64);

pub(crate) async fn show(_: &PageRequest, client: &mut Client) -> PageResult {
    let health = fetch_detailed_health(client, NAMED_MAX).await?;
    let mut survey = ClusterQuery::new(client);
    let no_topics = || DescribeLogDirsRequest {
        topics: Some(Vec::new()),
    };
    let requests = survey
        .brokers()
        .into_iter()
        .map(|broker| (broker, no_topics()))
        .collect();
    let mut disks = BTreeMap::new();
    for (broker, told) in survey.query_brokers(requests).await {
        disks.extend(
            told.results
                .iter()
                .filter(|it| it.total_bytes > 0)
                .map(|it| (broker, (it.usable_bytes, it.total_bytes))),
        );
    }
    let reports = survey.reports().await;

    let rates = |of: fn(&Rates) -> f64| summed(&reports, of);
    let body = html! {
        div #overview data-live {
            p.health { (health_summary(&health)) }
            (advice(&health))
            (show::gaps(&survey.gaps))
            div.charts hidden[reports.is_empty()] {
                (chart("Written", &rates(|it| it.produced_bytes), |it| bytes(it) + "/s"))
                (chart("Read", &rates(|it| it.fetched_bytes), |it| bytes(it) + "/s"))
                (chart("Requests", &rates(|it| it.requests), |it| count(it.round()) + "/s"))
            }
            @if !reports.is_empty() && reports.len() < health.brokers.len() {
                p.quiet { "The charts exclude unreachable brokers, including their past samples." }
            }
            h2 { "Brokers" }
            (brokers(&health, &disks, &reports))
            (partitions::unhealthy_partitions(&health, NAMED_MAX))
        }
    };
    page("Overview", body)
}

fn health_summary(health: &Health) -> Markup {
    let (brokers, partitions) = (
        counted(health.brokers.len(), "broker"),
        counted(health.partitions, "partition"),
    );
    match health.is_healthy() {
        true => state(
            true,
            &format!("The cluster is healthy: {brokers}, {partitions}."),
        ),
        false => state(
            false,
            &format!(
                "The cluster is not healthy: {}.",
                health.problems().join("; ")
            ),
        ),
    }
}

/// Renders suggested next steps for the operator.
fn advice(health: &Health) -> Markup {
    let away: Vec<i32> = health
        .brokers
        .iter()
        .filter(|(_, broker)| !broker.is_up)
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
        @if health.topics == 0 { p { "There are no topics yet. " a href="/topics" { "Create one" } "." } }
        @if let Some(warning) = health.warning(NAMED_MAX) { p.warning { (warning.trim_end().replace('\n', ": ")) } }
        @if let Some(levels) = health.levels.filter(|it| it.now < it.newest) {
            p { "The cluster version is " (levels.now) ". Once all brokers are upgraded, run " code { "ottla cluster upgrade" } " to raise it." }
        }
    }
}

fn brokers(
    health: &Health,
    disks: &BTreeMap<i32, Disk>,
    reports: &BTreeMap<i32, BrokerReport>,
) -> Markup {
    let rows = html! {
        @for (id, broker) in &health.brokers {
            @let report = reports.get(id);
            tr {
                td { a href=(link("/broker", &[("broker", &id.to_string())])) { "Broker " (id) } }
                td {
                    (state(broker.is_up, if broker.is_up { "up" } else { "offline" }))
                    @if health.controller == Some(*id) { ", controller" }
                    @if broker.is_drained { @if broker.replicas == 0 { ", drained" } @else { ", draining" } }
                }
                td { (broker.address.as_deref().unwrap_or(UNKNOWN)) @if let Some(rack) = &broker.rack { ", rack " (rack) } }
                td.n { (count(broker.leaders)) }
                td.n { (count(broker.replicas)) }
                td { @if let Some(known) = disks.get(id) { (disk(*known)) } @else { (UNKNOWN) } }
                td { (report.map_or(UNKNOWN, |it| &it.version)) }
                td { @if let Some(it) = report { (span(it.time_ms.saturating_sub(it.started_ms))) } @else { (UNKNOWN) } }
            }
        }
    };
    table(
        "Brokers",
        &[
            "Broker",
            "State",
            "Address",
            "#Leaders",
            "#Replicas",
            "Disk",
            "Version",
            "Up for",
        ],
        &rows,
        "",
    )
}

fn disk((usable, total): Disk) -> Markup {
    let words = format!("{} free of {}", bytes(usable as f64), bytes(total as f64));
    html! { @if 1.0 - usable as f64 / total as f64 >= NEARLY_FULL { (state(false, &words)) } @else { (words) } }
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
