//! The groups that a broker claims to lead, and how they have changed.

use std::collections::{BTreeMap, VecDeque};

use ottla_base::ids::{PartitionId, Term};

/// Changes that are remembered: a peer that knows an older version is told all claims.
const CHANGES_MAX: usize = 4096;

/// What is claimed. Each change makes a new version.
#[derive(Debug, Default)]
pub struct Claims {
    version: u64,
    /// The term, and the version that the claim was made with.
    claimed: BTreeMap<PartitionId, (Term, u64)>,
    /// The groups of the last changes, the newest last.
    changes: VecDeque<PartitionId>,
}

impl Claims {
    /// The present version; 0 before anything was claimed.
    #[must_use]
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// The term in which a group is claimed, and the version that the claim was made with.
    #[must_use]
    pub fn get(&self, group: PartitionId) -> Option<(Term, u64)> {
        self.claimed.get(&group).copied()
    }

    /// The groups that are claimed, each with its term.
    pub fn iter(&self) -> impl Iterator<Item = (PartitionId, Term)> {
        self.claimed
            .iter()
            .map(|(group, (term, _))| (*group, *term))
    }

    /// How many groups are claimed.
    #[must_use]
    pub fn count(&self) -> usize {
        self.claimed.len()
    }

    /// The groups that are claimed.
    pub fn groups(&self) -> impl Iterator<Item = PartitionId> {
        self.claimed.keys().copied()
    }

    /// Claims a group.
    pub fn claim(&mut self, group: PartitionId, term: Term) {
        if self
            .claimed
            .get(&group)
            .is_none_or(|(before, _)| *before != term)
        {
            self.change(group);
            self.claimed.insert(group, (term, self.version));
        }
    }

    /// Withdraws the claim of a group.
    pub fn withdraw(&mut self, group: PartitionId) {
        if self.claimed.remove(&group).is_some() {
            self.change(group);
        }
    }

    fn change(&mut self, group: PartitionId) {
        self.version += 1;
        self.changes.push_back(group);
        if self.changes.len() > CHANGES_MAX {
            self.changes.pop_front();
        }
    }

    /// Returns what has changed since a version: groups claimed, and groups not claimed any more.
    /// Before them stands the version that this builds on; 0: these are all claims.
    #[must_use]
    pub fn since(&self, version: u64) -> (u64, Vec<(PartitionId, Term)>, Vec<PartitionId>) {
        let behind = self.version.saturating_sub(version);
        let remembered = usize::try_from(behind)
            .ok()
            .filter(|count| *count <= self.changes.len());
        match remembered.filter(|_| version > 0 && version <= self.version) {
            Some(count) => {
                let mut groups: Vec<PartitionId> =
                    self.changes.iter().rev().take(count).copied().collect();
                groups.sort_unstable();
                groups.dedup();
                let (claimed, withdrawn): (Vec<_>, Vec<_>) = groups
                    .into_iter()
                    .partition(|group| self.claimed.contains_key(group));
                let claimed = claimed
                    .into_iter()
                    .map(|group| (group, self.claimed[&group].0))
                    .collect();
                (version, claimed, withdrawn)
            }
            None => (
                0,
                self.claimed
                    .iter()
                    .map(|(group, (term, _))| (*group, *term))
                    .collect(),
                Vec::new(),
            ),
        }
    }
}
