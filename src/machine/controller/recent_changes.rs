//! The bounded list of the changes that were applied last.

use std::collections::VecDeque;

use super::scope::Span;
use crate::ids::RaftIndex;

/// Changes that are remembered: as many topics may be created while a broker opens those before.
pub(super) const REMEMBERED_MAX: usize = 4096;

/// What one record has changed.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) at: RaftIndex,
    pub(super) span: Span,
    /// The name of a topic that was created, deleted or extended.
    pub(super) topic: Option<String>,
}

/// See the module's documentation.
#[derive(Clone, Debug, Default)]
pub(super) struct Changes {
    /// Changes up to this entry are no longer known.
    forgotten: RaftIndex,
    /// The last entry that has changed what clients may do.
    pub(super) rights_changed: RaftIndex,
    pub(super) latest: VecDeque<Change>,
}

/// States are equal whatever changes have led to them.
impl PartialEq for Changes {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Changes {}

impl Changes {
    /// No changes yet: the state was restored from a snapshot.
    pub(super) fn after(version: RaftIndex) -> Self {
        Self { forgotten: version, ..Self::default() }
    }

    pub(super) fn note(&mut self, change: Change) {
        self.latest.push_back(change);
        if self.latest.len() > REMEMBERED_MAX {
            self.forgotten = self.latest.pop_front().map_or(self.forgotten, |oldest| oldest.at);
        }
    }

    /// The changes after the entry `version`, latest first; none if they are no longer known.
    pub(super) fn since(&self, version: RaftIndex) -> Option<impl Iterator<Item = &Change>> {
        let is_later = move |change: &&Change| change.at > version;
        (version >= self.forgotten).then(|| self.latest.iter().rev().take_while(is_later))
    }
}
