//! The groups that this broker claims to lead.

use ottla_base::ids::{PartitionId, Term};

use super::change_log::ChangeLog;

/// This broker's leadership claims. Each change creates a new version.
#[derive(Debug, Default)]
pub struct Claims {
    /// The term of each claim, and the version in which it was made.
    claimed: ChangeLog<(Term, u64)>,
}

impl Claims {
    /// Returns the current version, which is 0 before the first claim.
    #[must_use]
    pub const fn version(&self) -> u64 {
        self.claimed.version()
    }

    /// Returns the term in which a group is claimed, and the version in which the claim was made.
    #[must_use]
    pub fn get(&self, group: PartitionId) -> Option<(Term, u64)> {
        self.claimed.get(group).copied()
    }

    /// Returns the claimed groups and their terms.
    pub fn iter(&self) -> impl Iterator<Item = (PartitionId, Term)> {
        let all = self.claimed.entries().iter();
        all.map(|(group, (term, _))| (*group, *term))
    }

    /// Returns the number of claimed groups.
    #[must_use]
    pub fn count(&self) -> usize {
        self.claimed.entries().len()
    }

    /// Returns the claimed groups.
    pub fn groups(&self) -> impl Iterator<Item = PartitionId> {
        self.claimed.entries().keys().copied()
    }

    /// Claims a group.
    pub fn claim(&mut self, group: PartitionId, term: Term) {
        if self.get(group).is_none_or(|(before, _)| before != term) {
            self.claimed.set(group, Some((term, self.version() + 1)));
        }
    }

    /// Withdraws the claim on a group.
    pub fn withdraw(&mut self, group: PartitionId) {
        if self.get(group).is_some() {
            self.claimed.set(group, None);
        }
    }

    /// Makes the peers receive a claim again, without interrupting its lease.
    pub(super) fn resend(&mut self, group: PartitionId) {
        if let Some(claim) = self.get(group) {
            self.claimed.set(group, Some(claim));
        }
    }

    /// Returns the version that the changes apply to, and the claims made and withdrawn since
    /// `version`. If the returned version is 0, the result has all claims instead.
    #[must_use]
    pub fn since(&self, version: u64) -> (u64, Vec<(PartitionId, Term)>, Vec<PartitionId>) {
        let changes = self.claimed.since(version);
        let claimed = changes.present.into_iter();
        let claimed = claimed.map(|(group, (term, _))| (group, *term)).collect();
        (changes.since, claimed, changes.removed)
    }
}
