//! The states of a share group's records, stored as runs of consecutive offsets.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_base::ids::Timestamp;

/// The reason why a record becomes a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterCause {
    /// A member rejected the record.
    Rejected,
    /// The record reached the delivery count limit.
    DeliveryLimit,
    /// The record's expiry time or the group's TTL passed.
    Expired,
    /// A schedule header is malformed or too far in the future.
    InvalidSchedule,
    /// The record's batch cannot be parsed.
    Unreadable,
}

/// The replicated state of a record that has been delivered or otherwise processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordState {
    /// The record is never delivered again.
    Finished,
    /// The record is available again.
    Retry {
        /// The number of deliveries so far.
        deliveries: i16,
        /// The time before which the record is not delivered.
        due: Timestamp,
    },
    /// The record is finished once its dead letter is written.
    Dead {
        /// The number of deliveries.
        deliveries: i16,
        /// The reason for the dead letter.
        cause: DeadLetterCause,
    },
}

/// A map from offsets to record states. Adjacent offsets with equal states share one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Runs(BTreeMap<i64, (i64, RecordState)>);

impl Runs {
    /// Returns the number of runs.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Iterates over the runs in offset order.
    pub fn iter(&self) -> impl Iterator<Item = (Range<i64>, RecordState)> {
        self.0
            .iter()
            .map(|(first, (end, state))| (*first..*end, *state))
    }

    /// Splits `offsets` into consecutive ranges that each have one state, or none.
    pub fn pieces(
        &self,
        offsets: Range<i64>,
    ) -> impl Iterator<Item = (Range<i64>, Option<RecordState>)> {
        let mut at = offsets.start;
        std::iter::from_fn(move || {
            if at >= offsets.end {
                return None;
            }
            let (end, state) = match self.run_at(at) {
                Some((_, end, state)) => (end, Some(state)),
                None => (self.0.range(at..).next().map_or(i64::MAX, |it| *it.0), None),
            };
            let piece = at..end.min(offsets.end);
            at = piece.end;
            Some((piece, state))
        })
    }

    /// Returns the first offset at or after `offset` that is not finished.
    #[must_use]
    pub fn skip_finished(&self, offset: i64) -> i64 {
        match self.run_at(offset) {
            Some((_, end, RecordState::Finished)) => end,
            _ => offset,
        }
    }

    /// Removes the states of the offsets below `offset`.
    pub fn remove_below(&mut self, offset: i64) {
        self.split_at(offset);
        while let Some(run) = self.0.first_entry().filter(|run| *run.key() < offset) {
            run.remove();
        }
    }

    /// Removes the states of the offsets from `offset` on.
    pub(super) fn remove_from(&mut self, offset: i64) {
        self.split_at(offset);
        self.0.split_off(&offset);
    }

    /// Sets the state of the unfinished offsets in `offsets`, and returns their number. Finished
    /// records stay finished, so a command may be applied twice.
    pub(super) fn set_unfinished(&mut self, offsets: Range<i64>, state: RecordState) -> i64 {
        let pieces = self.pieces(offsets);
        let unfinished = pieces.filter(|(_, state)| *state != Some(RecordState::Finished));
        let unfinished: Vec<_> = unfinished.map(|(piece, _)| piece).collect();

        let mut changed = 0;
        for piece in unfinished {
            changed += piece.end - piece.start;
            self.set(piece, state);
        }
        changed
    }

    /// Sets the state of a range that lies within one run, or between two runs.
    fn set(&mut self, mut offsets: Range<i64>, state: RecordState) {
        self.split_at(offsets.start);
        self.split_at(offsets.end);
        self.0.remove(&offsets.start);

        if let Some((first, _, _)) = self.run_at(offsets.start - 1).filter(|it| it.2 == state) {
            offsets.start = first;
        }
        if let Some((first, end, _)) = self.run_at(offsets.end).filter(|it| it.2 == state) {
            self.0.remove(&first);
            offsets.end = end;
        }
        self.0.insert(offsets.start, (offsets.end, state));
    }

    fn run_at(&self, offset: i64) -> Option<(i64, i64, RecordState)> {
        let (first, (end, state)) = self.0.range(..=offset).next_back()?;
        (*end > offset).then_some((*first, *end, *state))
    }

    fn split_at(&mut self, offset: i64) {
        if let Some((first, end, state)) = self.run_at(offset).filter(|it| it.0 < offset) {
            self.0.insert(first, (offset, state));
            self.0.insert(offset, (end, state));
        }
    }
}
