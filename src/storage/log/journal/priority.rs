//! Decides which records the journal writes on a full disk. As the reserve shrinks, fewer kinds of
//! records are written.

use std::collections::{BTreeSet, VecDeque};

use ottla_base::ids::PartitionId;

use crate::journal::file::VOTES_BYTES;
use crate::journal::frame::{Change, Record};

/// The class of records that are included in a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    /// All records.
    All,
    /// All records except flushed marks and committed indexes, which are allowed to be stale and
    /// which thousands of groups update every second.
    Checkpoints,
    /// Votes, group removals and purge points. Segment files can be deleted only after the purge
    /// point that covers them is written.
    Cuts,
    /// Only votes and group removals.
    Votes,
}

impl Priority {
    /// The classes to try on a full disk, most inclusive first, each with the number of reserve
    /// bytes that it must leave free.
    pub(super) const ON_FULL_DISK: [(Self, u64); 4] = [
        (Self::All, VOTES_BYTES),
        (Self::Checkpoints, VOTES_BYTES),
        (Self::Cuts, VOTES_BYTES / 2),
        (Self::Votes, 0),
    ];

    pub(super) fn has(self, record: &Record) -> bool {
        let Record::Group(_, change) = record else {
            return self == Self::All;
        };
        match change {
            Change::Vote(_) | Change::Removed => true,
            Change::Purged(_) => self != Self::Votes,
            // Counts arrive every second, and would use up the reserve.
            Change::Witness(it) => {
                self == Self::All || (it.is_between_epochs() && self != Self::Votes)
            }
            Change::Checkpoint(_) | Change::Cleaned(_) => {
                matches!(self, Self::All | Self::Checkpoints)
            }
            Change::Mark(_) | Change::Committed(_) => self == Self::All,
        }
    }
}

/// The number of removed groups to track. A bound is safe because late updates arrive soon after
/// the removal.
const REMOVED_MAX: usize = 1 << 16;

/// The most recently removed groups. Tasks that were writing to such a group may still submit
/// updates, which must be discarded.
#[derive(Debug, Default)]
pub(super) struct RemovedGroups {
    ids: BTreeSet<PartitionId>,
    order: VecDeque<PartitionId>,
}

impl RemovedGroups {
    pub(super) fn has(&self, id: PartitionId) -> bool {
        self.ids.contains(&id)
    }

    pub(super) fn add(&mut self, id: PartitionId) {
        if self.ids.insert(id) {
            self.order.push_back(id);
        }
        if self.order.len() > REMOVED_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.ids.remove(&oldest);
        }
    }

    /// Clears a group's removed status, because the group has been re-created.
    pub(super) fn forget(&mut self, id: PartitionId) {
        self.ids.remove(&id);
    }
}
