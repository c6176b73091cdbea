//! The failure detector's state for a group with a local replica.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, Term};

use super::voters::Voters;

/// How long a group counts as in use after a client's last request for it.
pub(crate) const IN_USE_FOR: Duration = Duration::from_secs(30);

/// What decides when a group's elections start, and its pace of heartbeats.
#[derive(Debug, Default)]
pub(super) struct Group {
    /// Whether the entry that removed the replica from the voters may be uncommitted.
    pub(super) may_be_voter: bool,
    /// The assigned brokers in order of leader preference.
    pub(super) order: Vec<BrokerId>,
    pub(super) in_use_until: Duration,
    /// Until when writes wait for this replica to be elected.
    pub(super) awaited_until: Duration,
    pub(super) is_coordinator: bool,
    /// The number of groups that were created together with this one, or 0 if it is not new.
    pub(super) created_with: u32,
}

impl Group {
    /// Returns the other brokers that this group makes neighbors of `me`. Every broker has a
    /// replica of the controller, so only its voters are neighbors of each other.
    pub(super) fn neighbors(
        &self,
        id: PartitionId,
        voters: &Voters,
        me: BrokerId,
    ) -> BTreeSet<BrokerId> {
        if id == PartitionId::CONTROLLER && !voters.contains(me) {
            return BTreeSet::new();
        }
        let all = voters.iter().chain(self.order.iter().copied());
        all.filter(|broker| *broker != me).collect()
    }

    /// Returns the number of live voters that campaign before `me`. Taking turns avoids split
    /// votes. Voters without a preference follow in a different order in each group, which spreads
    /// the leaders.
    pub(super) fn rank(
        &self,
        id: PartitionId,
        voters: &Voters,
        me: BrokerId,
        is_alive: impl Fn(BrokerId) -> bool,
    ) -> u32 {
        let mut others: BTreeSet<BrokerId> = voters
            .iter()
            .filter(|broker| *broker == me || is_alive(*broker))
            .collect();
        let preferred = self.order.iter().copied();
        let preferred: Vec<BrokerId> = preferred.filter(|broker| others.remove(broker)).collect();

        let first = usize::try_from(id.partition.0).unwrap_or(0) % others.len().max(1);
        let rotated = others.iter().cycle().skip(first).take(others.len());
        let before = preferred.iter().chain(rotated).take_while(|it| **it != me);
        u32::try_from(before.count()).expect("a group has few voters")
    }
}

/// What is known about the leaders of a group, whether or not it has a local replica.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    /// The highest term in which the group is known to have had a leader. Clients are never sent
    /// back to an earlier leader.
    pub(super) latest_term: Option<Term>,
    /// The peers that claim the group, whether or not they are reachable.
    pub(super) claimants: Vec<BrokerId>,
}
