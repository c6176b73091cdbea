//! The failure detector's state for a group with a local replica.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, Term};

/// How long a group counts as in use after a client's last request for it.
pub(crate) const IN_USE_FOR: Duration = Duration::from_secs(30);

/// A vote that the local replica may have cast.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Vote {
    pub(super) term: Term,
    pub(super) candidate: BrokerId,
}

#[derive(Debug, Default)]
pub(super) struct Group {
    /// The brokers of the voters. There are two sets during joint consensus.
    pub(super) voters: Vec<BTreeSet<BrokerId>>,
    /// Whether the entry that removed the replica from `voters` may be uncommitted.
    pub(super) may_be_voter: bool,
    /// The assigned brokers in order of leader preference.
    pub(super) order: Vec<BrokerId>,
    pub(super) in_use_until: Duration,
    /// Until when writes wait for this replica to be elected.
    pub(super) awaited_until: Duration,
    pub(super) is_coordinator: bool,
    /// The number of groups that were created together with this one, or 0 if it is not new.
    pub(super) created_with: u32,
    /// Votes that the replica's core does not report yet. Claims of earlier terms are refused.
    pub(super) votes: Vec<Vote>,
}

impl Group {
    pub(super) fn has_voter(&self, broker: BrokerId) -> bool {
        self.voters.iter().any(|set| set.contains(&broker))
    }

    /// Returns whether `me` has the only voter. Returns `false` if the voters are unknown.
    pub(super) fn is_alone(&self, me: BrokerId) -> bool {
        let is_only_me = |set: &BTreeSet<BrokerId>| set.len() == 1 && set.contains(&me);
        !self.voters.is_empty() && self.voters.iter().all(is_only_me)
    }

    /// Returns the other brokers that this group makes neighbors of `me`. Every broker has a
    /// replica of the controller, so only its voters are neighbors of each other.
    pub(super) fn neighbors(&self, id: PartitionId, me: BrokerId) -> BTreeSet<BrokerId> {
        if id == PartitionId::CONTROLLER && !self.has_voter(me) {
            return BTreeSet::new();
        }
        let all = self.voters.iter().flatten().chain(&self.order).copied();
        all.filter(|broker| *broker != me).collect()
    }

    /// Returns the number of live voters that campaign before `me`. Taking turns avoids split
    /// votes. Voters without a preference follow in a different order in each group, which spreads
    /// the leaders.
    pub(super) fn rank(
        &self,
        id: PartitionId,
        me: BrokerId,
        is_alive: impl Fn(BrokerId) -> bool,
    ) -> u32 {
        let voters = self.voters.iter().flatten().copied();
        let mut others: BTreeSet<BrokerId> = voters
            .filter(|broker| *broker == me || is_alive(*broker))
            .collect();
        let preferred = self.order.iter().copied();
        let preferred: Vec<BrokerId> = preferred.filter(|broker| others.remove(broker)).collect();

        let first = usize::try_from(id.partition.0).unwrap_or(0) % others.len().max(1);
        let rotated = others.iter().cycle().skip(first).take(others.len());
        let before = preferred.iter().chain(rotated).take_while(|it| **it != me);
        u32::try_from(before.count()).expect("a group has few voters")
    }

    pub(super) fn has_majority(&self, counts: impl Fn(BrokerId) -> bool) -> bool {
        self.voters
            .iter()
            .all(|set| set.iter().filter(|broker| counts(**broker)).count() * 2 > set.len())
    }

    /// Returns the highest term in which the replica may have voted without its core reporting it.
    pub(super) fn voted(&self) -> Option<Term> {
        self.votes.iter().map(|vote| vote.term).max()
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
