//! What the journal writes when the disk is full: the less is left of its reserve, the fewer kinds of records.

use std::collections::{BTreeSet, VecDeque};

use crate::ids::PartitionId;
use crate::log::journal::file::VOTES_BYTES;
use crate::log::journal::frame::{Change, Record};

/// Which records of a frame are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    /// All.
    All,
    /// All but marks and committed indexes. These may be old, and thousands of groups put new ones each second.
    Checkpoints,
    /// Votes, removals, and raft cuts. Files can be deleted only after the cut behind them is written.
    Cuts,
    /// Votes and removals.
    Votes,
}

impl Priority {
    /// What may be written on a full disk, most records first, and how many bytes of the reserve each must leave.
    pub(super) const ON_FULL_DISK: [(Self, u64); 4] =
        [(Self::All, VOTES_BYTES), (Self::Checkpoints, VOTES_BYTES), (Self::Cuts, VOTES_BYTES / 2), (Self::Votes, 0)];

    pub(super) fn has(self, record: &Record) -> bool {
        let Record::Group(_, change) = record else { return true };
        match change {
            Change::Vote(_) | Change::Removed => true,
            Change::Purged(_) => self != Self::Votes,
            Change::Checkpoint(_) | Change::Cleaned(_) => matches!(self, Self::All | Self::Checkpoints),
            Change::Mark(_) | Change::Committed(_) => self == Self::All,
        }
    }
}

/// How many removed groups are remembered. Late values for a group come soon after its removal.
const REMOVED_MAX: usize = 1 << 16;

/// The groups removed last. Tasks that were writing to such a group may still put values, which must not be taken.
#[derive(Debug, Default)]
pub(super) struct Removed {
    ids: BTreeSet<PartitionId>,
    order: VecDeque<PartitionId>,
}

impl Removed {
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

    /// Forgets that a group was removed, since it exists again.
    pub(super) fn forget(&mut self, id: PartitionId) {
        self.ids.remove(&id);
    }
}
