//! Tracks lagging followers in the groups that this broker leads. The result is reported to clients
//! and operators, and does not affect what is committed.
//!
//! A follower is lagging if it is missing an entry that the leader had at the previous check.
//! Comparing against the current log end would not work, because under load every follower is
//! missing the newest entries.

use std::collections::BTreeMap;

use ottla_base::ids::{BrokerId, PartitionId, RaftIndex};

use crate::transport::groups::{Behind, ReplicaHandle};

/// The follower lag as of the last check, for the groups that are awake or have lagging followers.
#[derive(Debug, Default)]
pub(super) struct Lag {
    groups: BTreeMap<PartitionId, Behind>,
}

impl Lag {
    /// Checks a group that this broker leads, and returns the brokers of its lagging followers.
    pub(super) fn update(
        &mut self,
        group: PartitionId,
        leader: &dyn ReplicaHandle,
    ) -> Vec<BrokerId> {
        let is_hibernating = leader.is_hibernating();
        // A hibernating leader appends nothing, so its followers should have everything.
        let mark: Option<RaftIndex> = match is_hibernating {
            true => leader.behind(None).last,
            false => self.groups.get(&group).and_then(|before| before.last),
        };
        let behind = leader.behind(mark);
        let brokers: Vec<BrokerId> = behind.voters.iter().map(|(broker, _)| *broker).collect();
        if is_hibernating && brokers.is_empty() {
            self.groups.remove(&group);
        } else {
            self.groups.insert(group, behind);
        }
        brokers
    }

    pub(super) fn remove(&mut self, group: PartitionId) {
        self.groups.remove(&group);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Returns, for each broker, the number of groups in which it is lagging and its maximum lag in
    /// entries.
    pub(super) fn by_broker(&self) -> BTreeMap<BrokerId, (usize, u64)> {
        let mut brokers: BTreeMap<BrokerId, (usize, u64)> = BTreeMap::new();
        for (broker, missing) in self.groups.values().flat_map(|behind| &behind.voters) {
            let (groups, most) = brokers.entry(*broker).or_default();
            (*groups, *most) = (*groups + 1, (*most).max(*missing));
        }
        brokers
    }
}
