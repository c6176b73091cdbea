//! The replicated delivery state of a partition's share groups (decision 28).
//!
//! Each group has a start offset, below which every record is finished, and the states of some
//! records above it. A record without a state is available and has not been delivered. Locks are
//! replicated only before a planned change of the leader (decision 28).

mod command;
mod outcome;
mod runs;

use std::collections::BTreeMap;
use std::ops::Range;

pub(crate) use command::StoredQueue;
pub use command::{QueueCommand, QueueOperation, Settlement, TransferredLock};
use ottla_base::ids::Offset;
use ottla_protocol::value::Text;
pub use outcome::{Outcome, OutcomeCounts};
pub use runs::{DeadLetterCause, RecordState, Runs};

use crate::state_codec::StateError;

/// The approximate encoded size of a group without its runs, and of one run.
const GROUP_BYTES: usize = 64;
const RUN_BYTES: usize = 8;
/// The maximum number of reject reasons that wait for their dead letters, per group.
pub const REASONS_MAX: usize = 4_000;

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
    /// The finished records since the last reset. `None` until a leader has cluster version 13.
    pub outcomes: Option<OutcomeCounts>,
    /// The locks that a leader has left to its successor, by offset.
    pub locks: BTreeMap<i64, TransferredLock>,
    /// Why members rejected the records that wait for their dead letters, by offset.
    pub reasons: BTreeMap<i64, Text>,
}

impl QueueState {
    /// Returns the number of unfinished records below `end`.
    #[must_use]
    pub fn unfinished_below(&self, end: Offset) -> i64 {
        let runs = self.runs.iter().take_while(|(it, _)| it.start < end.0);
        let finished = runs.filter(|(_, state)| *state == RecordState::Finished);
        let finished: i64 = finished.map(|(it, _)| it.end.min(end.0) - it.start).sum();
        (end.0 - self.start.0 - finished).max(0)
    }

    /// Returns the counts of outcomes. Those of an upgraded group begin with its earlier totals.
    #[must_use]
    pub fn outcome_counts(&self) -> OutcomeCounts {
        self.outcomes.unwrap_or_else(|| {
            let mut counts = OutcomeCounts::default();
            counts.add(Outcome::DeadLettered, self.dead_letters);
            counts.add(Outcome::Deleted, self.lost);
            counts
        })
    }

    /// Returns the number of records that were unfinished.
    fn set(&mut self, offsets: &Range<i64>, state: RecordState) -> i64 {
        remove_range(&mut self.locks, offsets.clone());
        remove_range(&mut self.reasons, offsets.clone());
        let offsets = offsets.start.max(self.start.0)..offsets.end;
        self.runs.set_unfinished(offsets, state)
    }

    fn settle(&mut self, settlement: &Settlement) {
        let changed = self.set(&settlement.offsets, settlement.state);
        if settlement.is_dead_lettered {
            self.count(Outcome::DeadLettered, changed);
        } else if settlement.state == RecordState::Finished {
            self.count(Outcome::Accepted, changed);
        }
    }

    fn count(&mut self, outcome: Outcome, records: i64) {
        match outcome {
            Outcome::DeadLettered => self.dead_letters = self.dead_letters.saturating_add(records),
            Outcome::Deleted => self.lost = self.lost.saturating_add(records),
            _ => {}
        }
        if let Some(counts) = &mut self.outcomes {
            counts.add(outcome, records);
        }
    }

    fn apply(&mut self, operation: QueueOperation, log_start: Offset) {
        match operation {
            QueueOperation::Open { epoch, start } => {
                let earlier = Some(std::mem::take(self)).filter(|it| it.epoch == epoch);
                if let Some(earlier) = earlier {
                    (self.dead_letters, self.lost) = (earlier.dead_letters, earlier.lost);
                }
                (self.epoch, self.start) = (epoch, start.max(log_start));
            }
            QueueOperation::Drop => {}
            QueueOperation::Settle(settlements) => {
                settlements.iter().for_each(|it| self.settle(it))
            }
            QueueOperation::Finish(ranges) => {
                self.outcomes = Some(self.outcome_counts());
                for (offsets, outcome) in ranges {
                    let changed = self.set(&offsets, RecordState::Finished);
                    self.count(outcome, changed);
                }
            }
            QueueOperation::ResetOutcomes => self.outcomes = Some(OutcomeCounts::default()),
            QueueOperation::TransferLocks(locks) => self.locks = locks,
            QueueOperation::Explain(reasons) => self.reasons.extend(reasons),
        }
        self.advance(self.start);
    }

    /// Moves the start offset to `to`, and past the finished records that follow.
    fn advance(&mut self, to: Offset) {
        self.start = Offset(self.runs.skip_finished(self.start.max(to).0));
        self.runs.remove_below(self.start.0);
        remove_range(&mut self.locks, 0..self.start.0);
        remove_range(&mut self.reasons, 0..self.start.0);
    }
}

fn remove_range<T>(map: &mut BTreeMap<i64, T>, offsets: Range<i64>) {
    while let Some((&offset, _)) = map
        .range(offsets.start..)
        .next()
        .filter(|it| *it.0 < offsets.end)
    {
        map.remove(&offset);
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
            let state = match operation {
                QueueOperation::Open { .. } => Some(self.groups.entry(group).or_default()),
                QueueOperation::Drop => {
                    self.groups.remove(&group);
                    None
                }
                _ => self.groups.get_mut(&group),
            };
            if let Some(state) = state {
                state.apply(operation, log_start);
                self.runs += state.runs.count();
            }
        }
    }

    /// Moves every group to the new log start offset, and counts the records that it has lost.
    pub(crate) fn trim(&mut self, log_start: Offset) {
        self.runs = 0;
        for state in self.groups.values_mut() {
            state.count(Outcome::Deleted, state.unfinished_below(log_start));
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
            state.locks.clear();
            state.reasons.split_off(&end.0);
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
