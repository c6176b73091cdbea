//! A bounded history of the most recently applied controller changes.

use std::collections::VecDeque;

use ottla_base::ids::RaftIndex;

use super::scope::Span;

/// The maximum number of changes in the history. This many topics can be created while a broker is
/// still opening earlier ones, without forcing a full scan.
pub(super) const HISTORY_MAX: usize = 4096;

/// The partitions and topic that one record changed.
#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) at: RaftIndex,
    pub(super) span: Span,
    /// The topic name, if the record created, deleted or expanded a topic.
    pub(super) topic: Option<String>,
}

/// The most recently applied changes, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct Changes {
    /// The history is incomplete up to and including this index.
    forgotten: RaftIndex,
    /// The index of the last entry that changed the ACLs or their enforcement.
    pub(super) rights_changed: RaftIndex,
    pub(super) latest: VecDeque<Change>,
}

/// Always equal, so that the change history is ignored when controller states are compared.
impl PartialEq for Changes {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Changes {}

impl Changes {
    /// Creates an empty history for a state that was restored from a snapshot at `version`.
    pub(super) fn after(version: RaftIndex) -> Self {
        Self {
            forgotten: version,
            ..Self::default()
        }
    }

    pub(super) fn push(&mut self, change: Change) {
        self.latest.push_back(change);
        if self.latest.len() > HISTORY_MAX {
            self.forgotten = self
                .latest
                .pop_front()
                .map_or(self.forgotten, |oldest| oldest.at);
        }
    }

    /// Returns the changes after `version`, newest first, or `None` if the history does not reach
    /// back that far.
    pub(super) fn since(&self, version: RaftIndex) -> Option<impl Iterator<Item = &Change>> {
        let is_later = move |change: &&Change| change.at > version;
        (version >= self.forgotten).then(|| self.latest.iter().rev().take_while(is_later))
    }
}
