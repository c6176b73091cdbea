//! The brokers of a group's voters.

use std::collections::BTreeSet;

use ottla_base::ids::BrokerId;

/// There are two sets during joint consensus, and none while the voters are unknown.
#[derive(Debug)]
pub(super) struct Voters(Vec<BTreeSet<BrokerId>>);

pub(super) static UNKNOWN: Voters = Voters(Vec::new());

impl Voters {
    pub(super) const fn new(sets: Vec<BTreeSet<BrokerId>>) -> Self {
        Self(sets)
    }

    pub(super) const fn are_known(&self) -> bool {
        !self.0.is_empty()
    }

    /// Returns the voters. One that is in both sets appears twice.
    pub(super) fn iter(&self) -> impl Iterator<Item = BrokerId> {
        self.0.iter().flatten().copied()
    }

    pub(super) fn contains(&self, broker: BrokerId) -> bool {
        self.0.iter().any(|set| set.contains(&broker))
    }

    /// Returns whether `broker` is known to be the only voter.
    pub(super) fn is_alone(&self, broker: BrokerId) -> bool {
        let is_only = |set: &BTreeSet<BrokerId>| set.len() == 1 && set.contains(&broker);
        self.are_known() && self.0.iter().all(is_only)
    }

    /// Returns whether a majority of each set counts.
    pub(super) fn has_majority(&self, counts: impl Fn(BrokerId) -> bool) -> bool {
        self.0
            .iter()
            .all(|set| set.iter().filter(|broker| counts(**broker)).count() * 2 > set.len())
    }
}
