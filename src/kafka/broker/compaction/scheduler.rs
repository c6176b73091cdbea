//! Periodically checks compacted partitions. Active partitions are checked in every round. Idle
//! ones are checked less often, because their records can still become eligible for compaction as
//! they age.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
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
/// The number of idle partitions that a check of all partitions visits per round. With thousands of
/// them, that check takes longer than its interval.
const FULL_CHECK_SLICE: usize = 128;
const MAX_CONCURRENT_CHECKS: usize = 64;

/// Returns the next slice of a check of all partitions, and advances `cursor`, which is `None`
/// between two checks.
fn next_slice<T>(
    known: &BTreeMap<PartitionId, T>,
    cursor: &mut Option<Bound<PartitionId>>,
) -> Vec<PartitionId> {
    let Some(start) = *cursor else {
        return Vec::new();
    };
    let mut ids = known.range((start, Bound::Unbounded)).map(|(id, _)| *id);
    let slice = ids.by_ref().take(FULL_CHECK_SLICE).collect();
    *cursor = ids.next().map(Bound::Included);
    slice
}

/// Checks compacted partitions until `stop` becomes true.
pub(crate) async fn run(cleaner: Arc<Cleaner>, tuning: Tuning, mut stop: watch::Receiver<bool>) {
    let (partitions, mut ticks) = (&cleaner.partitions, interval(tuning.compaction_round));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut known, mut round) = (BTreeMap::<PartitionId, CompactionCheckState>::new(), 0);
    let (mut unsettled, mut cursor) = (BTreeSet::new(), None);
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
            if round == 0 {
                cursor.get_or_insert(Bound::Unbounded);
            }
            due.append(&mut unsettled);
            due.extend(next_slice(&known, &mut cursor));
        }

        let mut visits = Vec::new();
        for id in due {
            unsettled.remove(&id);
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
        let mut checks = futures::stream::iter(visits)
            .map(CompactionCheck::run)
            .buffer_unordered(MAX_CONCURRENT_CHECKS);
        while let Some((id, state)) = checks.next().await {
            if !state.is_settled {
                unsettled.insert(id);
            }
            known.insert(id, state);
        }

        // Adding up the figures visits every partition, so do it less often if there are many.
        let is_cheap = known.len() <= FULL_CHECK_SLICE * ROUNDS_PER_FULL_CHECK as usize;
        if (is_round && (is_cheap || round == 0)) || known.is_empty() {
            let figures = known.values().map(|last| last.figures);
            partitions
                .metrics
                .compaction
                .show(figures.fold(CompactionStats::default(), CompactionStats::with));
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn a_check_of_all_partitions_visits_each_once_in_bounded_slices() {
        let id = |index| PartitionId {
            topic: TopicId([1; 16]),
            partition: PartitionIndex(index),
        };
        let known: BTreeMap<_, _> = (0..300).map(|index| (id(index), ())).collect();
        let mut cursor = Some(Bound::Unbounded);
        let slices = [(); 4].map(|()| next_slice(&known, &mut cursor));
        assert_eq!(slices.each_ref().map(Vec::len), [128, 128, 44, 0]);
        assert!(slices.iter().flatten().eq(known.keys()));
    }
}
