//! Tracks which brokers report a full disk in their heartbeats.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_base::ids::{BrokerId, ReplicaId};
use ottla_base::sync::Mutex;

/// The disk-full status of each broker, including this one. Brokers on older versions do not report
/// a status and have no entry.
#[derive(Debug, Default)]
pub struct FullDisks {
    by_broker: Mutex<BTreeMap<BrokerId, bool>>,
    /// Lets the write path skip the lock while no disk is full.
    is_any_full: AtomicBool,
}

impl FullDisks {
    pub fn set(&self, broker: BrokerId, is_full: Option<bool>) {
        let mut all = self.by_broker.lock();
        let before = match is_full {
            Some(is_full) => all.insert(broker, is_full),
            None => all.remove(&broker),
        };
        if before != is_full {
            self.is_any_full
                .store(all.values().any(|it| *it), Ordering::Relaxed);
        }
    }

    /// Returns whether followers with full disks would prevent an entry from `leader` from reaching
    /// a majority in any of the voter sets.
    pub fn block_majority(
        &self,
        leader: BrokerId,
        voters: impl FnOnce() -> Vec<BTreeSet<ReplicaId>>,
    ) -> bool {
        let is_blocked = |voters: &BTreeSet<ReplicaId>| {
            2 * voters
                .iter()
                .filter(|it| it.broker == leader || !self.is_full(it.broker))
                .count()
                <= voters.len()
        };
        self.is_any_full.load(Ordering::Relaxed) && voters().iter().any(is_blocked)
    }

    /// Returns whether a broker's disk is full, or `None` if that is unknown.
    pub fn get(&self, broker: BrokerId) -> Option<bool> {
        self.by_broker.lock().get(&broker).copied()
    }

    pub fn is_full(&self, broker: BrokerId) -> bool {
        self.get(broker) == Some(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster_kit::replica;

    #[test]
    fn full_disks_on_both_followers_of_three_voters_block_the_majority() {
        let disks = FullDisks::default();
        let blocks =
            |leader| disks.block_majority(BrokerId(leader), || vec![[1, 2, 3].map(replica).into()]);
        disks.set(BrokerId(2), Some(true));
        assert!(!blocks(1));
        disks.set(BrokerId(3), Some(true));
        assert_eq!(
            [1, 2].map(blocks),
            [true, false],
            "the leader's own disk is checked separately"
        );
        disks.set(BrokerId(3), None);
        assert!(!blocks(1));
    }
}
