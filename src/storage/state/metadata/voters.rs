//! Spreads the controller's voters over racks.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{BrokerId, ReplicaId};

use super::rack_index::SPREAD_MIN;
use super::state::ClusterMetadata;

/// The replicas from which the controller's voters are chosen.
#[derive(Clone, Copy, Debug)]
pub struct VoterCandidates<'a> {
    /// The replicas on brokers that are not draining, best first if racks are ignored.
    pub ranked: &'a [ReplicaId],
    /// The number of voters if racks are ignored.
    pub count: usize,
    /// The current voters.
    pub present: &'a BTreeSet<ReplicaId>,
    /// The brokers that have been offline for a long time.
    pub lost: &'a BTreeSet<BrokerId>,
    /// Whether a working voter may be replaced because of its rack.
    pub repairs: bool,
}

impl ClusterMetadata {
    /// Returns the controller's next voters, or `None` if there are too few racks to matter. A lost
    /// voter stays if replacing it would give a rack the majority, and one more voter may fail.
    #[must_use]
    pub fn spread_voters(&self, candidates: VoterCandidates<'_>) -> Option<BTreeSet<ReplicaId>> {
        let VoterCandidates {
            ranked,
            mut count,
            present,
            lost,
            repairs,
        } = candidates;
        if !self.rack_index.applies() || count < SPREAD_MIN {
            return None;
        }
        let live = present
            .iter()
            .filter(|it| !lost.contains(&it.broker))
            .count();
        let may_shrink = (repairs && live == present.len()) || present.len() < count;
        if may_shrink && !self.can_spread(ranked, count) && self.can_spread(ranked, SPREAD_MIN) {
            count = SPREAD_MIN;
        }

        let beside = |replica: &ReplicaId, voters: &BTreeSet<ReplicaId>| {
            let rack = self.rack(replica.broker);
            voters
                .iter()
                .filter(|it| rack.is_some() && self.rack(it.broker) == rack)
                .count()
        };
        let mut chosen = BTreeSet::new();
        while chosen.len() < count {
            let free = ranked.iter().filter(|it| !chosen.contains(*it));
            let next = *free.min_by_key(|it| {
                let (is_lost, is_new) = (lost.contains(&it.broker), !present.contains(*it));
                let shared = beside(it, &chosen);
                let is_urgent = is_lost && live <= count / 2 + 1;
                let is_excess = shared >= count / 2 && (repairs || is_new || is_lost);
                // A new voter on a lost broker could never catch up.
                (
                    is_lost && is_new,
                    is_urgent,
                    is_excess,
                    is_lost,
                    is_new,
                    shared,
                )
            })?;
            chosen.insert(next);
        }

        // Swap one voter at a time.
        if present.len() == count
            && let Some(added) = chosen.difference(present).next()
        {
            let mut next = present.clone();
            next.insert(*added);
            let urgency =
                |it: &&ReplicaId| (beside(it, &next) > count / 2, lost.contains(&it.broker));
            let removed = *present.difference(&chosen).max_by_key(urgency)?;
            next.remove(&removed);
            return Some(next);
        }
        Some(chosen)
    }

    /// Returns whether some `count` of `replicas` have no majority in one rack.
    fn can_spread(&self, replicas: &[ReplicaId], count: usize) -> bool {
        let mut racks: BTreeMap<Option<&str>, usize> = BTreeMap::new();
        for replica in replicas {
            *racks.entry(self.rack(replica.broker)).or_default() += 1;
        }
        let without_rack = racks.remove(&None).unwrap_or(0);
        without_rack
            + racks
                .into_values()
                .map(|it| it.min(count / 2))
                .sum::<usize>()
            >= count
    }
}
