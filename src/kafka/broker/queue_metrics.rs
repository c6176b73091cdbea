//! Collects the share group metrics on each scrape of `/metrics`.

use std::sync::Arc;

use ottla_controller::ControllerHandle;
use ottla_metrics::{Metrics, QueueOutcomeStats, QueueStats, QueueStatsByName};
use ottla_protocol::value::Text;
use ottla_queue::Queues;
use ottla_replica::ReplicaSet;
use ottla_rpc::queue_calls::QueueStatus;
use ottla_state::metadata::PartitionScope;
use ottla_state::queues::Outcome;

use crate::partitions::Partitions;

/// The maximum number of (group, topic) pairs exported. Pairs with a problem or a loss come first,
/// so that their alerts fire.
const MAX_EXPORTED_PAIRS: usize = 1000;

/// Collects the share group metrics.
pub(super) struct QueueMetricsCollector {
    controller: Arc<ControllerHandle>,
    replicas: Arc<ReplicaSet>,
    queues: Arc<Queues>,
    metrics: Arc<Metrics>,
}

impl QueueMetricsCollector {
    pub(super) fn of(partitions: &Partitions) -> Self {
        Self {
            controller: Arc::clone(&partitions.controller),
            replicas: Arc::clone(&partitions.replicas),
            queues: Arc::clone(&partitions.queues),
            metrics: Arc::clone(&partitions.metrics),
        }
    }

    /// Updates the metrics from the partitions that this broker leads.
    pub(super) async fn count(&self) {
        let Self {
            controller,
            replicas,
            queues,
            metrics,
        } = self;
        let subscriptions: Vec<_> =
            controller.read(|it| it.queues().subscriptions().cloned().collect());

        let mut all: Vec<(Text, Text, QueueStats)> = Vec::new();
        for (group, topic) in subscriptions {
            let mut stats = None;
            for id in replicas.ids_in(&PartitionScope::topic(topic)) {
                if let Ok(status) = queues.status(&group, id).await {
                    add(stats.get_or_insert_default(), &status);
                }
                tokio::task::coop::consume_budget().await;
            }
            all.extend(stats.and_then(|stats| Some((group, controller.topic_name(topic)?, stats))));
        }

        all.sort_by_key(|(.., it)| (!has_problem(it), !has_discards(it)));
        let exported = all.into_iter().take(MAX_EXPORTED_PAIRS);
        let labeled =
            exported.map(|(group, topic, stats)| ((group.to_string(), topic.to_string()), stats));
        metrics.show_queues(labeled.collect::<QueueStatsByName>());
    }
}

fn has_problem(stats: &QueueStats) -> bool {
    stats.is_blocked || stats.is_look_ahead_full || stats.holds_retention || stats.lost > 0
}

fn has_discards(stats: &QueueStats) -> bool {
    stats
        .outcomes
        .iter()
        .flatten()
        .any(|it| it.is_discard && it.records > 0)
}

fn add(stats: &mut QueueStats, status: &QueueStatus) {
    stats.waiting +=
        (status.lag - status.in_flight - status.delayed - status.pending_dead_letters).max(0);
    stats.in_flight += status.in_flight;
    stats.delayed += status.delayed;
    stats.pending_dead_letters += status.pending_dead_letters;
    stats.is_blocked |= status.dead_letter_problem.is_some();
    stats.is_look_ahead_full |= status.is_look_ahead_full;
    stats.oldest_age_ms = stats.oldest_age_ms.max(status.oldest_age_ms.unwrap_or(0));
    stats.dead_letters += status.dead_letters;
    stats.lost += status.lost;
    stats.pending += status.lag.max(0);
    stats.blocked += status.blocked;
    stats.waiting_partitions += i64::from(status.wait_reason.is_some());
    stats.holds_retention |= status.holds_retention;

    if !status.outcomes.is_empty() {
        let zero = |it: Outcome| QueueOutcomeStats {
            name: it.name(),
            is_discard: it.is_discard(),
            records: 0,
        };
        let sums = stats.outcomes.get_or_insert_with(|| Outcome::ALL.map(zero));
        for (sum, records) in sums.iter_mut().zip(&status.outcomes) {
            sum.records += records;
        }
    }
}
