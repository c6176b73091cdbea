//! The replicated delivery state of a partition's share groups (decision 28).
//!
//! Each group has a start offset, below which every record is finished, and the states of some
//! records above it. A record without a state is available and has not been delivered. Locks are
//! not replicated.

mod command;
mod runs;

use std::collections::BTreeMap;

pub(crate) use command::StoredQueue;
pub use command::{QueueCommand, QueueOperation, Settlement};
use ottla_base::ids::Offset;
use ottla_protocol::value::Text;
pub use runs::{DeadLetterCause, RecordState, Runs};

use crate::state_codec::StateError;

/// The approximate encoded size of a group without its runs, and of one run.
const GROUP_BYTES: usize = 64;
const RUN_BYTES: usize = 8;

/// The delivery state of one share group on one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueState {
    /// The epoch of the subscription that the state belongs to.
    pub epoch: u64,
    /// The offset of the first unfinished record.
    pub start: Offset,
    /// The states of the records from `start` on.
    pub runs: Runs,
    /// The total number of dead letters written.
    pub dead_letters: i64,
    /// The total number of records that were deleted before they were finished.
    pub lost: i64,
}

impl QueueState {
    /// Returns the number of unfinished records below `end`.
    #[must_use]
    pub fn unfinished_below(&self, end: Offset) -> i64 {
        let pieces = self.runs.pieces(self.start.0..end.0);
        let unfinished = pieces.filter(|(_, state)| *state != Some(RecordState::Finished));
        unfinished.map(|(it, _)| it.end - it.start).sum()
    }

    fn settle(&mut self, settlement: &Settlement) {
        let offsets = settlement.offsets.start.max(self.start.0)..settlement.offsets.end;
        let changed = self.runs.set_unfinished(offsets, settlement.state);
        if settlement.is_dead_lettered {
            self.dead_letters = self.dead_letters.saturating_add(changed);
        }
    }

    /// Moves the start offset to `to`, and past the finished records that follow.
    fn advance(&mut self, to: Offset) {
        self.start = Offset(self.runs.skip_finished(self.start.max(to).0));
        self.runs.remove_below(self.start.0);
    }
}

/// The delivery state of all share groups on one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueStates {
    groups: BTreeMap<Text, QueueState>,
    runs: usize,
}

impl QueueStates {
    /// Returns a group's state. It may belong to a subscription that has been deleted.
    #[must_use]
    pub fn get(&self, group: &Text) -> Option<&QueueState> {
        self.groups.get(group)
    }

    /// Iterates over the groups, ordered by ID.
    pub fn iter(&self) -> impl Iterator<Item = (&Text, &QueueState)> {
        self.groups.iter()
    }

    /// Returns the number of runs that all groups have stored.
    #[must_use]
    pub const fn run_count(&self) -> usize {
        self.runs
    }

    pub(crate) fn apply(&mut self, command: QueueCommand, log_start: Offset) {
        for (group, operation) in command.0 {
            self.runs -= self.groups.get(&group).map_or(0, |it| it.runs.count());
            match operation {
                QueueOperation::Open { epoch, start } => {
                    let state = self.groups.entry(group).or_default();
                    if state.epoch != epoch {
                        *state = QueueState::default();
                    }
                    (state.epoch, state.start) = (epoch, start.max(log_start));
                    state.runs = Runs::default();
                }
                QueueOperation::Drop => drop(self.groups.remove(&group)),
                QueueOperation::Settle(settlements) => {
                    let Some(state) = self.groups.get_mut(&group) else {
                        continue;
                    };
                    settlements.iter().for_each(|it| state.settle(it));
                    state.advance(state.start);
                    self.runs += state.runs.count();
                }
            }
        }
    }

    /// Moves every group to the new log start offset, and counts the records that it has lost.
    pub(crate) fn trim(&mut self, log_start: Offset) {
        self.runs = 0;
        for state in self.groups.values_mut() {
            state.lost = state.lost.saturating_add(state.unfinished_below(log_start));
            state.advance(log_start);
            self.runs += state.runs.count();
        }
    }

    /// Forgets the records from `end` on, which a restore has not brought back.
    pub(crate) fn truncate(&mut self, end: Offset) {
        self.runs = 0;
        for state in self.groups.values_mut() {
            state.start = state.start.min(end);
            state.runs.remove_from(end.0);
            self.runs += state.runs.count();
        }
    }

    /// Discards all runs. Used only by a planted bug.
    pub(crate) fn forget_runs(&mut self) {
        self.runs = 0;
        for state in self.groups.values_mut() {
            state.runs = Runs::default();
        }
    }

    pub(crate) fn snapshot_bytes(&self) -> u64 {
        (self.groups.len() * GROUP_BYTES + self.runs * RUN_BYTES) as u64
    }

    pub(crate) fn to_stored(&self) -> Vec<StoredQueue> {
        let store = |(group, state)| StoredQueue::new(group, state);
        self.groups.iter().map(store).collect()
    }

    pub(crate) fn from_stored(stored: Vec<StoredQueue>) -> Result<Self, StateError> {
        let groups = stored.into_iter().map(StoredQueue::into_state);
        let groups: BTreeMap<Text, QueueState> = groups.collect::<Result<_, _>>()?;
        let runs = groups.values().map(|state| state.runs.count()).sum();
        Ok(Self { groups, runs })
    }
}

#[cfg(test)]
mod tests;
