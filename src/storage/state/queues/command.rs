//! The commands that change a partition's delivery state, and the encoding of that state. Field
//! numbers and codes are persisted and must never be reused.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_base::ids::{Offset, Timestamp};
use ottla_protocol::value::Text;
use prost::Message;

use super::QueueState;
use super::outcome::{Outcome, OutcomeCounts};
use super::runs::{DeadLetterCause, RecordState};
use crate::extensions::read_extensions;
use crate::state_codec::{Reader, StateError, Writer};

const OPEN: u32 = 1;
const DROP: u32 = 2;
const SETTLE: u32 = 3;
const FINISH: u32 = 4;
const RESET_OUTCOMES: u32 = 5;
const TRANSFER_LOCKS: u32 = 6;
const EXPLAIN: u32 = 7;

const FINISHED: i64 = 0;
const DEAD_LETTERED: i64 = 1;
const RETRY: i64 = 2;
const DEAD: i64 = 3;

/// The causes, indexed by their codes.
const CAUSES: [DeadLetterCause; 5] = [
    DeadLetterCause::Rejected,
    DeadLetterCause::DeliveryLimit,
    DeadLetterCause::Expired,
    DeadLetterCause::InvalidSchedule,
    DeadLetterCause::Unreadable,
];

/// A new state for a range of records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settlement {
    /// The offsets of the records.
    pub offsets: Range<i64>,
    /// The new state.
    pub state: RecordState,
    /// Whether the records are finished because their dead letters were written.
    pub is_dead_lettered: bool,
}

/// A change to one group's delivery state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueOperation {
    /// Creates the state, or resets it.
    Open {
        /// The epoch of the subscription.
        epoch: u64,
        /// The offset of the first record to deliver.
        start: Offset,
    },
    /// Removes the state of a deleted subscription.
    Drop,
    /// Changes the states of records.
    Settle(Vec<Settlement>),
    /// Finishes records and counts their outcomes. Like the following operations, it requires
    /// cluster version 13.
    Finish(Vec<(Range<i64>, Outcome)>),
    /// Sets the counts of outcomes to zero.
    ResetOutcomes,
    /// Replaces the locks that the next leader starts with.
    TransferLocks(BTreeMap<i64, TransferredLock>),
    /// Adds the reasons for which records were rejected.
    Explain(BTreeMap<i64, Text>),
}

/// The lock of one record, which a leader has left to its successor.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct TransferredLock {
    /// The SipHash-1-3 of the holder's ID, with a key of zeros.
    #[prost(fixed64, tag = "1")]
    pub holder: u64,
    /// The number of deliveries, including this one.
    #[prost(int32, tag = "2")]
    pub deliveries: i32,
    /// When the lock expires, in milliseconds since the Unix epoch.
    #[prost(int64, tag = "3")]
    pub until: i64,
}

/// The changes of all groups that one log entry carries, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueCommand(pub Vec<(Text, QueueOperation)>);

#[derive(Clone, PartialEq, Eq, Message)]
struct StoredCommand {
    #[prost(message, repeated, tag = "1")]
    operations: Vec<StoredQueue>,
}

/// One group's state in a snapshot, or one operation in a command.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct StoredQueue {
    #[prost(string, tag = "1")]
    group: String,
    /// 0 in a snapshot.
    #[prost(uint32, tag = "2")]
    operation: u32,
    #[prost(uint64, tag = "3")]
    epoch: u64,
    #[prost(int64, tag = "4")]
    start: i64,
    /// Five numbers for each run: the distance from the previous run's end, the length, the state's
    /// code, the number of deliveries, and the due time or the cause.
    #[prost(sint64, repeated, tag = "5")]
    runs: Vec<i64>,
    #[prost(int64, tag = "6")]
    dead_letters: i64,
    #[prost(int64, tag = "7")]
    lost: i64,
    /// Three numbers for each range: the distance from the previous range's end, the length, and
    /// the outcome's code.
    #[prost(sint64, repeated, tag = "8")]
    finished: Vec<i64>,
    #[prost(int64, repeated, tag = "9")]
    outcomes: Vec<i64>,
    #[prost(btree_map = "int64, message", tag = "10")]
    locks: BTreeMap<i64, TransferredLock>,
    #[prost(btree_map = "int64, string", tag = "11")]
    reasons: BTreeMap<i64, String>,
}

impl QueueCommand {
    pub(crate) fn write(&self, out: &mut Writer) {
        let store = |(group, operation): &(Text, QueueOperation)| {
            let mut stored = StoredQueue {
                group: group.to_string(),
                ..StoredQueue::default()
            };
            match operation {
                QueueOperation::Open { epoch, start } => {
                    (stored.operation, stored.epoch, stored.start) = (OPEN, *epoch, start.0);
                }
                QueueOperation::Drop => stored.operation = DROP,
                QueueOperation::Settle(settlements) => {
                    (stored.operation, stored.runs) = (SETTLE, pack(settlements.iter().cloned()));
                }
                QueueOperation::Finish(ranges) => {
                    (stored.operation, stored.finished) = (FINISH, pack_finished(ranges));
                }
                QueueOperation::ResetOutcomes => stored.operation = RESET_OUTCOMES,
                QueueOperation::TransferLocks(locks) => {
                    (stored.operation, stored.locks) = (TRANSFER_LOCKS, locks.clone());
                }
                QueueOperation::Explain(reasons) => {
                    (stored.operation, stored.reasons) = (EXPLAIN, store_reasons(reasons));
                }
            }
            stored
        };
        let operations = self.0.iter().map(store).collect();
        out.raw(&StoredCommand { operations }.encode_to_vec());
    }

    pub(crate) fn read(from: Reader<'_>) -> Result<Self, StateError> {
        let load = |stored: StoredQueue| {
            let operation = match stored.operation {
                OPEN if stored.start < 0 => return Err(StateError::Invalid("start offset")),
                OPEN => QueueOperation::Open {
                    epoch: stored.epoch,
                    start: Offset(stored.start),
                },
                DROP => QueueOperation::Drop,
                SETTLE => QueueOperation::Settle(unpack(&stored.runs)?),
                FINISH => QueueOperation::Finish(unpack_finished(&stored.finished)?),
                RESET_OUTCOMES => QueueOperation::ResetOutcomes,
                TRANSFER_LOCKS => QueueOperation::TransferLocks(stored.locks),
                EXPLAIN => QueueOperation::Explain(load_reasons(stored.reasons)),
                number => {
                    let what = "share group operation";
                    return Err(StateError::Newer { what, number });
                }
            };
            Ok((stored.group.into(), operation))
        };
        let command: StoredCommand = read_extensions(from)?;
        let operations = command.operations.into_iter().map(load);
        operations.collect::<Result<_, _>>().map(Self)
    }
}

impl StoredQueue {
    pub(super) fn new(group: &Text, state: &QueueState) -> Self {
        let runs = state.runs.iter().map(|(offsets, state)| Settlement {
            offsets,
            state,
            is_dead_lettered: false,
        });
        Self {
            group: group.to_string(),
            operation: 0,
            epoch: state.epoch,
            start: state.start.0,
            runs: pack(runs),
            dead_letters: state.dead_letters,
            lost: state.lost,
            finished: Vec::new(),
            outcomes: state.outcomes.map(|it| it.0.to_vec()).unwrap_or_default(),
            locks: state.locks.clone(),
            reasons: store_reasons(&state.reasons),
        }
    }

    pub(super) fn into_state(self) -> Result<(Text, QueueState), StateError> {
        if self.start < 0 {
            return Err(StateError::Invalid("start offset"));
        }
        let mut state = QueueState {
            epoch: self.epoch,
            start: Offset(self.start),
            dead_letters: self.dead_letters,
            lost: self.lost,
            ..QueueState::default()
        };
        unpack(&self.runs)?.iter().for_each(|it| state.settle(it));
        if !self.outcomes.is_empty() {
            let counts = self.outcomes.try_into().map(OutcomeCounts);
            state.outcomes = Some(counts.map_err(|_| StateError::Invalid("outcome counts"))?);
        }
        (state.locks, state.reasons) = (self.locks, load_reasons(self.reasons));
        Ok((self.group.into(), state))
    }
}

fn store_reasons(reasons: &BTreeMap<i64, Text>) -> BTreeMap<i64, String> {
    reasons
        .iter()
        .map(|(offset, it)| (*offset, it.to_string()))
        .collect()
}

fn load_reasons(reasons: BTreeMap<i64, String>) -> BTreeMap<i64, Text> {
    reasons
        .into_iter()
        .map(|(offset, it)| (offset, it.into()))
        .collect()
}

fn pack_finished(ranges: &[(Range<i64>, Outcome)]) -> Vec<i64> {
    let mut end = 0;
    let pack_range = |(offsets, outcome): &(Range<i64>, Outcome)| {
        let distance = offsets.start - std::mem::replace(&mut end, offsets.end);
        [distance, offsets.end - offsets.start, *outcome as i64]
    };
    ranges.iter().flat_map(pack_range).collect()
}

fn unpack_finished(numbers: &[i64]) -> Result<Vec<(Range<i64>, Outcome)>, StateError> {
    let (ranges, []) = numbers.as_chunks::<3>() else {
        return Err(StateError::CutShort("finished records"));
    };
    let mut end = 0;
    let unpack_range = |&[distance, length, code]: &[i64; 3]| {
        let outcome = *Outcome::ALL.get(usize::try_from(code).ok()?)?;
        Some((next_range(&mut end, distance, length)?, outcome))
    };
    let ranges: Option<_> = ranges.iter().map(unpack_range).collect();
    ranges.ok_or(StateError::Invalid("finished records"))
}

fn next_range(end: &mut i64, distance: i64, length: i64) -> Option<Range<i64>> {
    let first = end.checked_add(distance).filter(|first| *first >= 0)?;
    *end = first.checked_add(length).filter(|_| length > 0)?;
    Some(first..*end)
}

fn pack(settlements: impl Iterator<Item = Settlement>) -> Vec<i64> {
    let (mut numbers, mut end) = (Vec::new(), 0);
    for settlement in settlements {
        let (code, deliveries, detail) = match settlement.state {
            RecordState::Finished if settlement.is_dead_lettered => (DEAD_LETTERED, 0, 0),
            RecordState::Finished => (FINISHED, 0, 0),
            RecordState::Retry { deliveries, due } => (RETRY, deliveries, due.0),
            RecordState::Dead { deliveries, cause } => {
                let code = (0..).zip(CAUSES).find(|(_, known)| *known == cause);
                (DEAD, deliveries, code.expect("every cause is listed").0)
            }
        };
        let offsets = settlement.offsets;
        numbers.extend([offsets.start - end, offsets.end - offsets.start]);
        numbers.extend([code, deliveries.into(), detail]);
        end = offsets.end;
    }
    numbers
}

fn unpack(numbers: &[i64]) -> Result<Vec<Settlement>, StateError> {
    let (runs, []) = numbers.as_chunks::<5>() else {
        return Err(StateError::CutShort("record states"));
    };
    let mut end = 0_i64;
    let unpack_run = |&[distance, length, code, deliveries, detail]: &[i64; 5]| {
        let offsets = next_range(&mut end, distance, length)?;
        let deliveries = i16::try_from(deliveries).ok()?;
        let state = match code {
            FINISHED | DEAD_LETTERED => RecordState::Finished,
            RETRY => RecordState::Retry {
                deliveries,
                due: Timestamp(detail),
            },
            DEAD => RecordState::Dead {
                deliveries,
                cause: *CAUSES.get(usize::try_from(detail).ok()?)?,
            },
            _ => return None,
        };
        Some(Settlement {
            offsets,
            state,
            is_dead_lettered: code == DEAD_LETTERED,
        })
    };
    let settlements: Option<_> = runs.iter().map(unpack_run).collect();
    settlements.ok_or(StateError::Invalid("record state"))
}
