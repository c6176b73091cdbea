//! Tracks lagging followers in the groups that this broker leads. The result is reported to clients
//! and operators, and does not affect what is committed.
//!
//! A follower is lagging if it is missing an entry that the leader had at the previous check.
//! Comparing against the current log end would not work, because under load every follower is
//! missing the newest entries.

use std::collections::BTreeMap;

use ottla_base::ids::{BrokerId, PartitionId, RaftIndex};

use crate::transport::groups::{Behind, ReplicaHandle};

/// The follower lag of each group as of the last check.
#[derive(Debug, Default)]
pub(super) struct Lag {
    groups: BTreeMap<PartitionId, Behind>,
}

impl Lag {
    /// Updates the lag of the groups that this broker leads, and drops all other groups.
    pub(super) fn update<'a>(
        &mut self,
        led: impl Iterator<Item = (PartitionId, &'a dyn ReplicaHandle)>,
    ) {
        let looked = led.map(|(group, member)| {
            let mark: Option<RaftIndex> = self.groups.get(&group).and_then(|before| before.last);
            (group, member.behind(mark))
        });
        self.groups = looked.collect();
    }

    /// Returns the groups that have lagging followers, each with the brokers of those followers.
    pub(super) fn behind(&self) -> Vec<(PartitionId, Vec<BrokerId>)> {
        let behind = self
            .groups
            .iter()
            .filter(|(_, behind)| !behind.voters.is_empty());
        behind
            .map(|(group, behind)| {
                (
                    *group,
                    behind.voters.iter().map(|(broker, _)| *broker).collect(),
                )
            })
            .collect()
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
