//! The rack rule, and the partitions that violate it. This is derived state, updated as records are
//! applied.
//!
//! With three or more racks, no rack may hold a majority of a group of three or more replicas. A
//! broker without a rack shares a rack with no other broker.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{BrokerId, PartitionId, ReplicaId};

/// The number of racks, and of replicas, from which the rule applies.
pub(super) const SPREAD_MIN: usize = 3;

/// Returns by how many replicas the largest rack exceeds half of a group with these racks.
pub(super) fn rack_excess<T: PartialEq>(
    racks: &(impl ExactSizeIterator<Item = Option<T>> + Clone),
) -> usize {
    if racks.len() < SPREAD_MIN {
        return 0;
    }
    let held = |rack: T| racks.clone().flatten().filter(|it| *it == rack).count();
    let most = racks.clone().flatten().map(held).max().unwrap_or(0);
    most.saturating_sub(racks.len() / 2)
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RackIndex {
    /// The rack of each broker that has one.
    pub(super) racks: BTreeMap<BrokerId, String>,
    pub(super) rack_count: usize,
    /// The violating partitions that the balancer may move.
    pub(super) automatic: BTreeSet<PartitionId>,
    /// The violating partitions that were assigned manually.
    pub(super) manual: BTreeSet<PartitionId>,
}

impl RackIndex {
    pub(super) const fn applies(&self) -> bool {
        self.rack_count >= SPREAD_MIN
    }

    pub(super) fn is_violated_by(&self, replicas: &[ReplicaId]) -> bool {
        self.applies() && rack_excess(&replicas.iter().map(|it| self.racks.get(&it.broker))) > 0
    }

    pub(super) fn set(&mut self, id: PartitionId, is_violating: bool, is_manual: bool) {
        self.automatic.remove(&id);
        self.manual.remove(&id);
        if is_violating && is_manual {
            self.manual.insert(id);
        } else if is_violating {
            self.automatic.insert(id);
        }
    }
}
