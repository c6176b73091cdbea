//! The changes to a group's replicated state that have not been proposed yet.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::Timestamp;
use ottla_protocol::value::Text;
use ottla_state::queues::{Outcome, QueueOperation, RecordState, Settlement, TransferredLock};

#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) finished: Vec<(Range<i64>, Outcome)>,
    /// The records that are retried, or wait for their dead letters.
    pub(crate) unfinished: Vec<(Range<i64>, RecordState)>,
    pub(crate) reasons: BTreeMap<i64, Text>,
    /// Whether the next command stores the locks, as they are when it is proposed.
    pub(crate) transfers_locks: bool,
    pub(crate) locks: BTreeMap<i64, TransferredLock>,
}

/// Appends a range, or extends the last one.
pub(crate) fn push_range<T: PartialEq>(
    ranges: &mut Vec<(Range<i64>, T)>,
    offsets: Range<i64>,
    value: T,
) {
    match ranges.last_mut() {
        Some(last) if last.0.end == offsets.start && last.1 == value => last.0.end = offsets.end,
        _ => ranges.push((offsets, value)),
    }
}

impl Changes {
    pub(crate) fn count(&self) -> usize {
        self.finished.len() + self.unfinished.len() + usize::from(self.transfers_locks)
    }

    /// Returns at least one operation.
    pub(crate) fn operations(&self, flaws: Flaws) -> Vec<QueueOperation> {
        let unfinished = self.unfinished.iter().map(|(offsets, state)| Settlement {
            offsets: offsets.clone(),
            state: with_planted_bug(*state, flaws),
            is_dead_lettered: false,
        });
        let (mut operations, settlements) = (Vec::new(), Vec::from_iter(unfinished));
        if !self.finished.is_empty() {
            operations.push(QueueOperation::Finish(self.finished.clone()));
        }
        if !settlements.is_empty() || operations.is_empty() {
            operations.push(QueueOperation::Settle(settlements));
        }
        if !self.reasons.is_empty() {
            operations.push(QueueOperation::Explain(self.reasons.clone()));
        }
        if self.transfers_locks && !flaws.has(Flaw::QueueLocksNotTransferred) {
            operations.push(QueueOperation::TransferLocks(self.locks.clone()));
        }
        operations
    }
}

/// Returns the state unchanged, unless a bug is planted.
fn with_planted_bug(state: RecordState, flaws: Flaws) -> RecordState {
    match state {
        RecordState::Retry { .. } if flaws.has(Flaw::QueueReleaseFinishes) => RecordState::Finished,
        RecordState::Dead { .. } if flaws.has(Flaw::QueueFinishedBeforeDeadLetter) => {
            RecordState::Finished
        }
        RecordState::Retry { deliveries, .. } if flaws.has(Flaw::QueueDueTimeNotStored) => {
            RecordState::Retry {
                deliveries,
                due: Timestamp(0),
            }
        }
        state => state,
    }
}
