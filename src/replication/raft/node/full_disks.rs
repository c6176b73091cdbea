//! Tracks which brokers report a full disk in their heartbeats, and which refuse entries for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_base::ids::{BrokerId, PartitionId, ReplicaId};
use ottla_base::sync::Mutex;

/// The groups in which replicas have refused entries for lack of space, each with their brokers.
pub type Refusals = BTreeMap<PartitionId, BTreeSet<BrokerId>>;

/// The disk-full status of each broker, including this one.
#[derive(Debug, Default)]
pub struct FullDisks {
    by_broker: Mutex<BTreeMap<BrokerId, bool>>,
    /// Lets the write path skip the lock while no disk is full.
    is_any_full: AtomicBool,
    refusals: Mutex<Refusals>,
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

    /// Returns whether a disk is full, and the followers that are not leave an entry from `leader`
    /// without a majority in any of the voter sets. Only those for which `can_write` holds count.
    pub fn block_majority_of(
        &self,
        leader: BrokerId,
        voters: impl FnOnce() -> Vec<BTreeSet<ReplicaId>>,
        can_write: impl Fn(BrokerId) -> bool,
    ) -> bool {
        let is_blocked = |voters: &BTreeSet<ReplicaId>| {
            let mut followers = voters.iter().map(|it| it.broker).filter(|it| *it != leader);
            let counts = |it: &&ReplicaId| {
                it.broker == leader || (!self.is_full(it.broker) && can_write(it.broker))
            };
            followers.any(|it| self.is_full(it))
                && 2 * voters.iter().filter(counts).count() <= voters.len()
        };
        self.is_any_full.load(Ordering::Relaxed) && voters().iter().any(is_blocked)
    }

    /// Like [`Self::block_majority_of`], if all followers are online.
    pub fn block_majority(
        &self,
        leader: BrokerId,
        voters: impl FnOnce() -> Vec<BTreeSet<ReplicaId>>,
    ) -> bool {
        self.block_majority_of(leader, voters, |_| true)
    }

    pub(crate) fn note_refusal(&self, group: PartitionId, by: BrokerId) {
        self.refusals.lock().entry(group).or_default().insert(by);
    }

    /// Returns the refusals of local replicas, and those that local leaders have received, since the
    /// last call. A leader repeats a refused request several times a second.
    pub fn take_refusals(&self) -> Refusals {
        std::mem::take(&mut self.refusals.lock())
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
