//! Collects the leaderless groups that clients have asked for, to tell the brokers of their replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId};

use crate::transport::elections::GROUPS_MAX;

/// A group is requested at most once in this period.
const REPEAT_AFTER: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(super) struct ElectionRequests {
    /// The groups that were requested in the period that ends at `until`.
    recent: BTreeSet<PartitionId>,
    until: Duration,
    unsent: BTreeMap<BrokerId, Vec<PartitionId>>,
}

impl ElectionRequests {
    /// Queues a request for each of `brokers`. Returns `false` if it was dropped as a repetition or
    /// because there are too many, in which case the client's next attempt repeats it.
    pub(super) fn add(
        &mut self,
        group: PartitionId,
        brokers: impl Iterator<Item = BrokerId>,
        now: Duration,
    ) -> bool {
        if now >= self.until && self.unsent.is_empty() {
            (self.recent, self.until) = (BTreeSet::new(), now + REPEAT_AFTER);
        }
        let is_new = self.recent.len() < GROUPS_MAX && self.recent.insert(group);
        for broker in brokers.filter(|_| is_new) {
            self.unsent.entry(broker).or_default().push(group);
        }
        is_new
    }

    pub(super) fn take(&mut self) -> BTreeMap<BrokerId, Vec<PartitionId>> {
        std::mem::take(&mut self.unsent)
    }
}
