//! What a partition remembers of transactions, and how it judges their batches and markers (decision 17).
//!
//! Like [`super::producer_state`], which keeps the sequences of the same producers, it is folded from committed entries
//! alone. Its size follows the number of producers, not that of their transactions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use super::producer_state::Refusal;
use super::state_codec::{Reader, StateError, Writer};
use crate::ids::{Offset, ProducerEpoch, ProducerId, ProducerIdentity, Timestamp, TransactionNumber};
use crate::log::Aborted;
use crate::protocol::batch::BatchHeader;
use crate::protocol::marker::Marker;

/// Aborted transactions that are kept for readers near the end of the log. Other readers ask the log.
const ABORTED_KEPT: usize = 16;

/// What the transactions of a partition mean to its readers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionMarks {
    /// The first offset of the oldest open transaction.
    pub first_open: Option<Offset>,
    /// The marker of the last aborted transaction.
    pub last_abort: Option<Offset>,
}

/// What a batch has to do with transactions, and on which condition the leader takes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Records for which no coordinator was asked.
    Unverified,
    /// Records of a transaction that had this partition when the producer's last marker was `last_marker`.
    Verified {
        /// A later marker has ended the transaction.
        last_marker: Option<Offset>,
        /// Whether each transaction begins with sequence 0 (V2).
        starts_at_zero: bool,
    },
    /// A coordinator's marker.
    Marker(Marker),
    /// An operator's marker, unless the producer has written since this offset.
    ForcedAbort(Marker, Offset),
}

impl Admission {
    /// The marker that the batch is, if it is one.
    #[must_use]
    pub const fn marker(self) -> Option<Marker> {
        match self {
            Self::Marker(marker) | Self::ForcedAbort(marker, _) => Some(marker),
            Self::Unverified | Self::Verified { .. } => None,
        }
    }
}

/// What a partition knows of a transactional producer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionalProducer {
    /// The epoch of its last batch or marker.
    pub epoch: ProducerEpoch,
    /// The base offset of that batch.
    pub last_offset: Offset,
    /// Its timestamp.
    pub last_timestamp: Timestamp,
    /// The first offset of its open transaction.
    pub open: Option<Offset>,
    /// Its last marker, with its offset.
    pub last_marker: Option<(Offset, Marker)>,
}

impl TransactionalProducer {
    /// Whether the partition has the marker of this transaction, or of a later one. Under a higher epoch no number is
    /// taken for an old one: a coordinator may have lost records in a forced recovery, and count again.
    #[must_use]
    pub fn has_ended(&self, epoch: ProducerEpoch, number: TransactionNumber) -> bool {
        self.last_marker.is_some_and(|(_, last)| {
            epoch <= last.producer.epoch && last.number.is_some_and(|last| last.has_reached(number))
        })
    }

    /// The offset of its last marker.
    #[must_use]
    pub fn last_marker_offset(&self) -> Option<Offset> {
        self.last_marker.map(|(offset, _)| offset)
    }

    /// Judges the producer's next batch or marker, apart from its sequence.
    ///
    /// # Errors
    /// Why it is not appended.
    pub fn check(&self, header: &BatchHeader, admission: Admission) -> Result<(), Refusal> {
        let (producer, epoch) = (ProducerId(header.producer_id), ProducerEpoch(header.producer_epoch));
        if epoch < self.epoch {
            return Err(Refusal::OldEpoch { producer, got: epoch, known: self.epoch });
        }
        let has_ended = match admission {
            // A transaction that is open under an older epoch hangs. Its records must not be committed with the new ones:
            // the producer aborts after this refusal, and that marker ends them.
            Admission::Unverified | Admission::Verified { .. }
                if self.open.is_some() && (epoch > self.epoch || !header.is_transactional()) =>
            {
                return Err(Refusal::InTransaction { producer });
            }
            Admission::Unverified => false,
            Admission::Verified { last_marker, .. } => self.last_marker_offset() > last_marker,
            Admission::Marker(marker) => marker.number.is_some_and(|number| self.has_ended(epoch, number)),
            Admission::ForcedAbort(_, last) => self.last_offset != last,
        };
        if has_ended { Err(Refusal::TransactionEnded { producer }) } else { Ok(()) }
    }

    /// The state after a transactional batch or a marker at `offset`.
    #[must_use]
    pub fn after(self, header: &BatchHeader, offset: Offset, marker: Option<Marker>) -> Self {
        let (open, last_marker) = match marker {
            // An operator's marker has no number, and must not make a late one of a coordinator look new.
            Some(marker) => {
                let number = marker.number.or_else(|| self.last_marker?.1.number);
                (None, Some((offset, Marker { number, ..marker })))
            }
            None => (self.open.or(Some(offset)), self.last_marker),
        };
        let (epoch, last_timestamp) = (ProducerEpoch(header.producer_epoch), Timestamp(header.max_timestamp));
        Self { epoch, last_offset: offset, last_timestamp, open, last_marker }
    }
}

/// The transactions of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionState {
    producers: BTreeMap<ProducerId, TransactionalProducer>,
    /// The first offsets of the open transactions.
    open: BTreeSet<Offset>,
    /// The last aborted transactions, oldest first.
    aborted: VecDeque<Aborted>,
    /// `aborted` has all whose marker is at this offset or behind it.
    aborted_from: Offset,
}

impl TransactionState {
    /// Whether there is nothing to remember.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty() && self.aborted.is_empty()
    }

    /// What is known of a producer.
    #[must_use]
    pub fn producer(&self, id: ProducerId) -> Option<TransactionalProducer> {
        self.producers.get(&id).copied()
    }

    /// All transactional producers, by id.
    pub fn producers(&self) -> impl Iterator<Item = (ProducerId, &TransactionalProducer)> {
        self.producers.iter().map(|(id, producer)| (*id, producer))
    }

    /// What readers have to know.
    #[must_use]
    pub fn marks(&self) -> TransactionMarks {
        TransactionMarks { first_open: self.open.first().copied(), last_abort: self.aborted.back().map(|it| it.marker) }
    }

    /// The aborted transactions that overlap a range; `None` if only the log knows them all.
    #[must_use]
    pub fn aborted(&self, range: &Range<Offset>) -> Option<Vec<Aborted>> {
        (range.start >= self.aborted_from)
            .then(|| self.aborted.iter().filter(|it| it.overlaps(range)).copied().collect())
    }

    /// Folds in a committed batch of a transaction, or a marker.
    pub(super) fn apply(&mut self, header: &BatchHeader, marker: Option<Marker>) {
        let (id, offset) = (ProducerId(header.producer_id), Offset(header.base_offset));
        let producer = self.producers.entry(id).or_default();
        match (producer.open, marker) {
            (None, None) => {
                self.open.insert(offset);
            }
            (Some(first), Some(marker)) => {
                self.open.remove(&first);
                self.aborted.extend((!marker.commits).then_some(Aborted { marker: offset, producer: id, first }));
            }
            (Some(_), None) | (None, Some(_)) => {}
        }
        *producer = producer.after(header, offset, marker);
        if self.aborted.len() > ABORTED_KEPT
            && let Some(oldest) = self.aborted.pop_front()
        {
            self.aborted_from = oldest.marker.next();
        }
    }

    /// Forgets a producer, which has no open transaction.
    pub(super) fn forget(&mut self, id: ProducerId) {
        self.producers.remove(&id);
    }

    /// For a planted bug.
    pub(super) fn forget_aborted(&mut self) {
        self.aborted.clear();
    }

    /// Writes the state, as part of a snapshot. -1 stands for no offset, and for no number.
    pub(super) fn write(&self, out: &mut Writer) {
        out.count(self.producers.len());
        for (id, producer) in &self.producers {
            out.i64(id.0);
            out.i16(producer.epoch.0);
            out.i64(producer.last_offset.0);
            out.i64(producer.last_timestamp.0);
            out.i64(producer.open.map_or(-1, |first| first.0));
            out.i64(producer.last_marker_offset().map_or(-1, |offset| offset.0));
            if let Some((_, marker)) = producer.last_marker {
                out.i16(marker.producer.epoch.0);
                out.u8(u8::from(marker.commits));
                out.i32(marker.number.map_or(-1, |number| number.0));
                out.i32(marker.coordinator_epoch);
            }
        }
        out.i64(self.aborted_from.0);
        out.count(self.aborted.len());
        for aborted in &self.aborted {
            out.i64(aborted.marker.0);
            out.i64(aborted.producer.0);
            out.i64(aborted.first.0);
        }
    }

    /// Roughly the size of what [`TransactionState::write`] writes.
    pub(super) fn snapshot_bytes(&self) -> u64 {
        53 * self.producers.len() as u64
    }

    /// Reads what [`TransactionState::write`] wrote.
    pub(super) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let mut state = Self::default();
        let offset = |number: i64| (number >= 0).then_some(Offset(number));
        for _ in 0..from.count(42, "transactional producers")? {
            let id = from.i64("producer id")?;
            let mut producer = TransactionalProducer {
                epoch: ProducerEpoch(from.i16("producer epoch")?),
                last_offset: Offset(from.i64("last offset")?),
                last_timestamp: Timestamp(from.i64("last timestamp")?),
                open: offset(from.i64("first offset")?),
                last_marker: None,
            };
            if let Some(offset) = offset(from.i64("marker's offset")?) {
                let marker = Marker {
                    producer: ProducerIdentity::new(id, from.i16("marker's epoch")?),
                    commits: from.u8("outcome")? != 0,
                    number: Some(TransactionNumber(from.i32("transaction number")?)).filter(|number| number.0 >= 0),
                    coordinator_epoch: from.i32("coordinator epoch")?,
                };
                producer.last_marker = Some((offset, marker));
            }
            state.open.extend(producer.open);
            state.producers.insert(ProducerId(id), producer);
        }
        state.aborted_from = Offset(from.i64("start of aborted transactions")?);
        for _ in 0..from.count(24, "aborted transactions")? {
            state.aborted.push_back(Aborted {
                marker: Offset(from.i64("marker's offset")?),
                producer: ProducerId(from.i64("producer id")?),
                first: Offset(from.i64("first offset")?),
            });
        }
        Ok(state)
    }
}
