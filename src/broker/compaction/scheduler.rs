//! Periodically checks compacted partitions. Active partitions are checked in every round. Idle
//! ones are checked less often, because their records can still become eligible for compaction as
//! they age.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::StreamExt as _;
use ottla_base::ids::PartitionId;
use ottla_metrics::CompactionStats;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

use super::check::{CompactionCheck, CompactionCheckState};
use super::cleaner::Cleaner;
use crate::env::Tuning;
use crate::tasks::stopped;

/// The number of rounds between checks of all partitions. The resulting interval matches Kafka's
/// `log.cleaner.backoff.ms`.
const ROUNDS_PER_FULL_CHECK: u32 = 15;
const MAX_CONCURRENT_CHECKS: usize = 64;

/// Checks compacted partitions until `stop` becomes true.
pub(crate) async fn run(cleaner: Arc<Cleaner>, tuning: Tuning, mut stop: watch::Receiver<bool>) {
    let (partitions, mut ticks) = (&cleaner.partitions, interval(tuning.compaction_round));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut known, mut round) = (BTreeMap::<PartitionId, CompactionCheckState>::new(), 0);
    loop {
        let is_round = tokio::select! {
            biased;
            () = stopped(&mut stop) => return,
            _ = ticks.tick(), if !known.is_empty() => true,
            () = partitions.compaction_due.added.notified() => false,
        };

        let mut due = partitions.compaction_due.take();
        if is_round {
            round = (round + 1) % ROUNDS_PER_FULL_CHECK;
            due.extend(
                known
                    .iter()
                    .filter(|(_, last)| round == 0 || !last.is_settled)
                    .map(|(id, _)| *id),
            );
        }

        let mut visits = Vec::new();
        for id in due {
            let last = known.remove(&id).unwrap_or_default();
            match partitions
                .replicas
                .get(id)
                .filter(|replica| replica.is_compacted())
            {
                Some(replica) => visits.push(CompactionCheck {
                    cleaner: Arc::clone(&cleaner),
                    replica,
                    cut_patience: tuning.cut_patience,
                    last,
                }),
                None => cleaner.clear_failure(id),
            }
        }
        known.extend(
            futures::stream::iter(visits)
                .map(CompactionCheck::run)
                .buffer_unordered(MAX_CONCURRENT_CHECKS)
                .collect::<Vec<_>>()
                .await,
        );

        if is_round || known.is_empty() {
            let figures = known.values().map(|last| last.figures);
            partitions
                .metrics
                .compaction
                .show(figures.fold(CompactionStats::default(), CompactionStats::with));
        }
    }
}
