//! Detects partitions that librdkafka keeps routing to the wrong broker (`replication-timing.md`).
//!
//! If its view of the leader changes from A to B and back before it has moved the partition, it
//! takes B for a preferred replica. Only another leader change makes it leave B.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_base::ids::PartitionId;
use tokio::time::Instant;

/// A working client follows a leader change well within this time.
const MISROUTED_AFTER: Duration = Duration::from_secs(2);
/// How often the rejections are cleared, because most clients recover by themselves.
const RESET_INTERVAL: Duration = Duration::from_secs(60);
const PARTITIONS_MAX: usize = 1024;

#[derive(Debug)]
struct Rejections {
    epoch: i32,
    first: Instant,
    last: Instant,
}

/// The requests that were rejected on one connection because another broker is the leader.
#[derive(Debug, Default)]
pub(crate) struct Misrouting {
    partitions: BTreeMap<PartitionId, Rejections>,
    reset_at: Option<Instant>,
}

impl Misrouting {
    pub(crate) fn expire(&mut self, now: Instant) {
        if self.reset_at.is_none_or(|at| at <= now) {
            self.partitions.clear();
            self.reset_at = Some(now + RESET_INTERVAL);
        }
    }

    pub(crate) fn record(&mut self, id: PartitionId, epoch: i32, now: Instant) {
        self.expire(now);
        if let Some(known) = self.partitions.get_mut(&id).filter(|it| it.epoch == epoch) {
            known.last = now;
        } else if self.partitions.len() < PARTITIONS_MAX {
            let (first, last) = (now, now);
            self.partitions
                .insert(id, Rejections { epoch, first, last });
        }
    }

    /// Returns whether the client ignores the leader of this epoch, and if so, starts over.
    pub(crate) fn take(&mut self, id: PartitionId, epoch: i32) -> bool {
        let is_misrouted =
            |it: &Rejections| it.epoch == epoch && it.first + MISROUTED_AFTER <= it.last;
        self.partitions.get(&id).is_some_and(is_misrouted) && self.partitions.remove(&id).is_some()
    }
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::{PartitionIndex, TopicId};

    use super::*;

    fn partition(index: usize) -> PartitionId {
        PartitionId {
            topic: TopicId([1; 16]),
            partition: PartitionIndex(index.try_into().unwrap()),
        }
    }

    #[test]
    fn only_lasting_rejections_in_one_epoch_count() {
        let (mut routing, id, start) = (Misrouting::default(), partition(0), Instant::now());
        routing.record(id, 1, start);
        routing.record(id, 1, start + MISROUTED_AFTER / 2);
        assert!(!routing.take(id, 1));
        routing.record(id, 2, start + MISROUTED_AFTER);
        assert!(!routing.take(id, 2));
        routing.record(id, 2, start + MISROUTED_AFTER * 2);
        assert!(!routing.take(id, 3));
        assert!(routing.take(id, 2));
        assert!(!routing.take(id, 2));
    }

    #[test]
    fn a_partition_beyond_the_limit_is_detected_after_the_reset() {
        let (mut routing, start) = (Misrouting::default(), Instant::now());
        for index in 0..PARTITIONS_MAX {
            routing.record(partition(index), 1, start);
        }
        let id = partition(PARTITIONS_MAX);
        for (at, is_detected) in [(start, false), (start + RESET_INTERVAL, true)] {
            routing.record(id, 1, at);
            routing.record(id, 1, at + MISROUTED_AFTER);
            assert_eq!(routing.take(id, 1), is_detected);
        }
    }
}
