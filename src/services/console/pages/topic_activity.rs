//! Renders a topic's size, rates and policy, and the chart of its rates.

use std::time::Duration;

use maud::{Markup, html};
use ottla_admin_client::activity::{self, TopicActivities, TopicActivity, Traffic};
use ottla_client::Client;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use tokio::time::{Instant, timeout_at};

use crate::chart;
use crate::lag::name_of;
use crate::page_request::link;
use crate::show::{UNKNOWN, bytes, bytes_per_second, count, counted, per_second, span};

/// Fetches and renders the activity. What has not arrived within `timeout` is shown as unknown.
pub(super) async fn render(
    client: &mut Client,
    topic: &MetadataResponseTopic,
    timeout: Duration,
) -> Markup {
    let (name, deadline) = (name_of(topic), Instant::now() + timeout);
    let current = timeout_at(deadline, activity::topics(client, Some(&[name]))).await;
    let history = match current {
        Ok(_) => timeout_at(deadline, activity::topic_history(client, name))
            .await
            .ok(),
        Err(_) => None,
    };
    let is_late = history.is_none();
    let current = current.ok().and_then(Result::ok);
    let history = history.and_then(Result::ok).unwrap_or_default();

    let figures = current.as_ref().and_then(|it| it.topics.get(name));
    let is_partial = figures.is_some_and(|it| it.is_partial);
    // A new topic's chart starts at its first traffic, not minutes before the topic existed.
    let is_active = |(_, it): &(i64, Traffic)| it.produced_records + it.fetched_records > 0.0;
    let first_active = history.iter().position(is_active).unwrap_or(0);
    let history = &history[first_active.saturating_sub(1)..];
    let series = |rate: fn(&Traffic) -> f64| -> Vec<(i64, f64)> {
        history.iter().map(|(at, it)| (*at, rate(it))).collect()
    };
    let series = [
        ("Produced", series(|it| it.produced_records)),
        ("Consumed", series(|it| it.fetched_records)),
    ];
    html! {
        div #activity data-url=(link("/topic/activity", &[("topic", name)])) data-late[is_late] {
            (stats(topic, current.as_ref()))
            (chart::line("Message rate", &series, per_second))
            @if is_partial { p.warning { "Some brokers did not report their partitions, so these figures may be too low." } }
        }
    }
}

fn stats(topic: &MetadataResponseTopic, all: Option<&TopicActivities>) -> Markup {
    let figures = all.and_then(|it| it.topics.get(name_of(topic)));
    let size = figures.filter(|_| all.is_some_and(|it| it.has_sizes));
    let traffic = figures.filter(|_| all.is_some_and(|it| it.has_rates));
    // The policy is empty for a user who may not describe the topic's configs.
    let configs = figures.filter(|it| !it.cleanup_policy.is_empty());
    let replicas = topic
        .partitions
        .first()
        .map_or(0, |it| it.replica_nodes.len());
    let partitions = (
        count(topic.partitions.len()),
        counted(replicas, "replica") + " each",
    );
    html! {
        div.stats {
            (stat("Messages", figures.map(|it| (count(it.messages), messages_note(it)))))
            (stat("Size", size.map(|it| (bytes(it.size_bytes as f64), "of one replica".to_owned()))))
            (stat("Partitions", Some(partitions)))
            (stat("Produced", traffic.map(|it| rates(it.traffic.produced_records, it.traffic.produced_bytes))))
            (stat("Consumed", traffic.map(|it| rates(it.traffic.fetched_records, it.traffic.fetched_bytes))))
            (stat("Cleanup policy", configs.map(|it| (it.cleanup_policy.replace(',', ", "), retention(it)))))
        }
    }
}

/// Renders a value with a note below it.
fn stat(label: &str, figure: Option<(String, String)>) -> Markup {
    let (value, note) = figure.unwrap_or_else(|| (UNKNOWN.to_owned(), String::new()));
    html! { div.stat { span { (label) } strong { (value) } small { (note) } } }
}

/// The count is the span of offsets, which includes the records that compaction has removed.
fn messages_note(figures: &TopicActivity) -> String {
    let is_compacted = figures.cleanup_policy.contains("compact");
    if is_compacted {
        "before compaction"
    } else {
        ""
    }
    .to_owned()
}

fn retention(figures: &TopicActivity) -> String {
    match figures.retention_ms {
        _ if !figures.cleanup_policy.contains("delete") => String::new(),
        ..0 | i64::MAX => "no time limit".to_owned(),
        ms => format!("after {}", span(ms)),
    }
}

fn rates(records: f64, size: f64) -> (String, String) {
    (per_second(records), bytes_per_second(size))
}
