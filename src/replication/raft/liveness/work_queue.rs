//! Groups that wait to be checked. A broker failure queues thousands of them at once.

use std::collections::BTreeSet;

use ottla_base::ids::PartitionId;

/// The number of idle groups that are checked at a time.
const BATCH_MAX: usize = 512;

/// A set of groups from which the urgent ones are taken at once and the others in batches.
#[derive(Debug, Default)]
pub(super) struct WorkQueue {
    urgent: BTreeSet<PartitionId>,
    idle: BTreeSet<PartitionId>,
}

impl WorkQueue {
    pub(super) fn push(&mut self, group: PartitionId, is_urgent: bool) {
        if is_urgent {
            self.urgent.insert(group);
        } else {
            self.idle.insert(group);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.urgent.is_empty() && self.idle.is_empty()
    }

    pub(super) fn take_batch(&mut self) -> Vec<PartitionId> {
        let idle = std::iter::from_fn(|| self.idle.pop_first()).take(BATCH_MAX);
        let urgent = std::mem::take(&mut self.urgent);
        urgent.into_iter().chain(idle).collect()
    }
}
