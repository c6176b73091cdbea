//! Per-broker totals over the target replicas of all partitions. They are derived state, updated as
//! records are applied, so that placement and balancing do not have to scan the partitions.

use std::collections::BTreeMap;

use ottla_base::ids::{BrokerId, ReplicaId};

/// The highest replication factor for which neighbors are tracked and bounded. The number of pairs
/// in a partition grows with the square of its replication factor.
pub(super) const BOUNDED_REPLICAS_MAX: usize = 5;

/// The totals. Entries that would be zero are omitted, so equal assignments give equal totals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ReplicaCounts {
    held: BTreeMap<BrokerId, usize>,
    led: BTreeMap<BrokerId, usize>,
    /// The number of partitions that each pair of brokers shares, with the lower id first.
    shared: BTreeMap<(BrokerId, BrokerId), usize>,
    total: usize,
}

impl ReplicaCounts {
    /// Returns the number of replicas on `broker`.
    pub(super) fn held(&self, broker: BrokerId) -> usize {
        self.held.get(&broker).copied().unwrap_or(0)
    }

    /// Returns the number of partitions whose preferred leader is on `broker`.
    pub(super) fn led(&self, broker: BrokerId) -> usize {
        self.led.get(&broker).copied().unwrap_or(0)
    }

    /// Returns the number of replicas on all brokers.
    pub(super) const fn total(&self) -> usize {
        self.total
    }

    /// Iterates over the pairs of neighbors, each with the number of partitions that it shares.
    pub(super) fn neighbors(&self) -> impl Iterator<Item = ((BrokerId, BrokerId), usize)> {
        self.shared.iter().map(|(pair, count)| (*pair, *count))
    }

    /// Counts the replicas of one partition.
    pub(super) fn add(&mut self, replicas: &[ReplicaId]) {
        self.total += replicas.len();
        self.update(replicas, true);
    }

    /// Reverts [`Self::add`].
    pub(super) fn remove(&mut self, replicas: &[ReplicaId]) {
        self.total -= replicas.len();
        self.update(replicas, false);
    }

    fn update(&mut self, replicas: &[ReplicaId], is_added: bool) {
        if let Some(leader) = replicas.first() {
            adjust(&mut self.led, leader.broker, is_added);
        }
        for (at, ReplicaId { broker, .. }) in replicas.iter().copied().enumerate() {
            adjust(&mut self.held, broker, is_added);
            if replicas.len() <= BOUNDED_REPLICAS_MAX {
                for other in &replicas[..at] {
                    let pair = (broker.min(other.broker), broker.max(other.broker));
                    adjust(&mut self.shared, pair, is_added);
                }
            }
        }
    }
}

/// Increments or decrements the count of `key`, and removes a count that reaches zero.
pub(super) fn adjust<K: Ord + Copy>(counts: &mut BTreeMap<K, usize>, key: K, is_added: bool) {
    let count = counts.entry(key).or_default();
    *count = if is_added { *count + 1 } else { *count - 1 };
    if *count == 0 {
        counts.remove(&key);
    }
}
