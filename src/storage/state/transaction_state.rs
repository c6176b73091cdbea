//! A partition's transaction state, and the validation of transactional batches and markers
//! (decision 17).
//!
//! Like [`crate::producer_state`], which tracks the sequence numbers of the same producers, this
//! state is derived only from committed entries. Its size grows with the number of producers, not
//! with the number of transactions.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use ottla_base::ids::{
    Offset, ProducerEpoch, ProducerId, ProducerIdentity, Timestamp, TransactionNumber,
};
use ottla_log::AbortedTxn;
pub use ottla_machine::TransactionOffsets;
use ottla_protocol::batch::BatchHeader;
use ottla_protocol::marker::Marker;

use crate::producer_state::ProducerError;
use crate::state_codec::{Reader, StateError, Writer};

/// The number of recent aborted transactions kept in memory for consumers near the end of the log.
/// Fetches of older offsets look up aborted transactions in the log.
const ABORTED_KEPT: usize = 16;

/// A batch's role in a transaction, which determines the condition under which the leader accepts
/// the batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// A record batch that was not verified with a transaction coordinator.
    Unverified,
    /// A record batch whose transaction was verified to include this partition.
    Verified {
        /// The offset of the producer's last marker at verification time. If a later marker exists,
        /// the transaction has ended since then.
        last_marker: Option<Offset>,
        /// Whether each transaction starts at sequence 0 (transaction protocol V2).
        starts_at_zero: bool,
    },
    /// A marker from the transaction coordinator.
    Marker(Marker),
    /// An abort marker that an operator requested. It is rejected if the producer has written since
    /// the given offset.
    ForcedAbort(Marker, Offset),
}

impl Admission {
    /// Returns the transaction marker, if the batch is one.
    #[must_use]
    pub const fn marker(self) -> Option<Marker> {
        match self {
            Self::Marker(marker) | Self::ForcedAbort(marker, _) => Some(marker),
            Self::Unverified | Self::Verified { .. } => None,
        }
    }
}

/// The state of one transactional producer in a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionalProducer {
    /// The epoch of the producer's last batch or marker.
    pub epoch: ProducerEpoch,
    /// The base offset of the producer's last batch or marker.
    pub last_offset: Offset,
    /// The timestamp of the producer's last batch or marker.
    pub last_timestamp: Timestamp,
    /// The first offset of the producer's open transaction, if any.
    pub open: Option<Offset>,
    /// The offset and contents of the producer's last marker.
    pub last_marker: Option<(Offset, Marker)>,
}

impl TransactionalProducer {
    /// Returns whether the partition already has the marker of transaction `number` or of a later
    /// transaction.
    ///
    /// Always returns `false` if `epoch` is higher than the last marker's epoch, because a
    /// coordinator that lost records in a forced recovery may reuse transaction numbers.
    #[must_use]
    pub fn has_ended(&self, epoch: ProducerEpoch, number: TransactionNumber) -> bool {
        self.last_marker.is_some_and(|(_, last)| {
            epoch <= last.producer.epoch && last.number.is_some_and(|last| last.has_reached(number))
        })
    }

    /// Returns the offset of the producer's last marker.
    #[must_use]
    pub fn last_marker_offset(&self) -> Option<Offset> {
        self.last_marker.map(|(offset, _)| offset)
    }

    /// Validates the producer's next batch or marker. Sequence numbers are checked separately.
    ///
    /// # Errors
    /// Returns the reason that the batch is rejected.
    pub fn check(&self, header: &BatchHeader, admission: Admission) -> Result<(), ProducerError> {
        let (producer, epoch) = (
            ProducerId(header.producer_id),
            ProducerEpoch(header.producer_epoch),
        );
        if epoch < self.epoch {
            return Err(ProducerError::OldEpoch {
                producer,
                got: epoch,
                known: self.epoch,
            });
        }

        let has_ended = match admission {
            // A transaction that is still open under an older epoch is hanging, and its records
            // must not be committed along with the new ones. The rejection makes the producer
            // abort, and that abort marker also ends the hanging transaction.
            Admission::Unverified | Admission::Verified { .. }
                if self.open.is_some() && (epoch > self.epoch || !header.is_transactional()) =>
            {
                return Err(ProducerError::InTransaction { producer });
            }
            Admission::Unverified => false,
            Admission::Verified { last_marker, .. } => self.last_marker_offset() > last_marker,
            Admission::Marker(marker) => marker
                .number
                .is_some_and(|number| self.has_ended(epoch, number)),
            Admission::ForcedAbort(_, last) => self.last_offset != last,
        };
        if has_ended {
            Err(ProducerError::TransactionEnded { producer })
        } else {
            Ok(())
        }
    }

    /// Returns the producer's state after a transactional batch or marker is appended at `offset`.
    #[must_use]
    pub fn after(self, header: &BatchHeader, offset: Offset, marker: Option<Marker>) -> Self {
        let (open, last_marker) = match marker {
            // An operator's marker has no transaction number. Keep the previous number, so that a
            // delayed coordinator marker is still recognized as stale.
            Some(marker) => {
                let number = marker.number.or_else(|| self.last_marker?.1.number);
                (None, Some((offset, Marker { number, ..marker })))
            }
            None => (self.open.or(Some(offset)), self.last_marker),
        };
        let (epoch, last_timestamp) = (
            ProducerEpoch(header.producer_epoch),
            Timestamp(header.max_timestamp),
        );
        Self {
            epoch,
            last_offset: offset,
            last_timestamp,
            open,
            last_marker,
        }
    }
}

/// The transaction state of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionState {
    producers: BTreeMap<ProducerId, TransactionalProducer>,
    /// The first offsets of the open transactions.
    open: BTreeSet<Offset>,
    /// The most recent aborted transactions, oldest first.
    aborted: VecDeque<AbortedTxn>,
    /// `aborted` contains every aborted transaction whose marker is at or after this offset.
    aborted_from: Offset,
}

impl TransactionState {
    /// Returns whether there are no transactional producers and no aborted transactions.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty() && self.aborted.is_empty()
    }

    /// Returns the state of a transactional producer.
    #[must_use]
    pub fn producer(&self, id: ProducerId) -> Option<TransactionalProducer> {
        self.producers.get(&id).copied()
    }

    /// Iterates over all transactional producers, ordered by ID.
    pub fn producers(&self) -> impl Iterator<Item = (ProducerId, &TransactionalProducer)> {
        self.producers.iter().map(|(id, producer)| (*id, producer))
    }

    /// Returns the first offset of the oldest open transaction and the offset of the last abort
    /// marker.
    #[must_use]
    pub fn marks(&self) -> TransactionOffsets {
        TransactionOffsets {
            first_open: self.open.first().copied(),
            last_abort: self.aborted.back().map(|it| it.marker),
        }
    }

    /// Returns the aborted transactions that overlap `range`, or `None` if the in-memory list may
    /// be incomplete and the caller must search the log.
    #[must_use]
    pub fn aborted(&self, range: &Range<Offset>) -> Option<Vec<AbortedTxn>> {
        (range.start >= self.aborted_from).then(|| {
            self.aborted
                .iter()
                .filter(|it| it.overlaps(range))
                .copied()
                .collect()
        })
    }

    /// Applies a committed transactional batch or marker.
    pub(super) fn apply(&mut self, header: &BatchHeader, marker: Option<Marker>) {
        let (id, offset) = (ProducerId(header.producer_id), Offset(header.base_offset));
        let producer = self.producers.entry(id).or_default();
        match (producer.open, marker) {
            (None, None) => {
                self.open.insert(offset);
            }
            (Some(first), Some(marker)) => {
                self.open.remove(&first);
                self.aborted.extend((!marker.commits).then_some(AbortedTxn {
                    marker: offset,
                    producer: id,
                    first,
                }));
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

    /// Removes a producer's state. The producer must not have an open transaction.
    pub(super) fn forget(&mut self, id: ProducerId) {
        self.producers.remove(&id);
    }

    /// Removes the state of all producers, but keeps the aborted transactions.
    pub(super) fn forget_all(&mut self) {
        self.producers.clear();
        self.open.clear();
    }

    /// Discards the list of aborted transactions. Used only by a planted bug.
    pub(super) fn forget_aborted(&mut self) {
        self.aborted.clear();
    }

    /// Encodes the transaction state for a snapshot. A missing offset or transaction number is
    /// encoded as -1.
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

    /// Estimates the size of the output of [`TransactionState::write`].
    pub(super) fn snapshot_bytes(&self) -> u64 {
        53 * self.producers.len() as u64
    }

    /// Decodes the output of [`TransactionState::write`].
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
                    number: Some(TransactionNumber(from.i32("transaction number")?))
                        .filter(|number| number.0 >= 0),
                    coordinator_epoch: from.i32("coordinator epoch")?,
                };
                producer.last_marker = Some((offset, marker));
            }
            state.open.extend(producer.open);
            state.producers.insert(ProducerId(id), producer);
        }

        state.aborted_from = Offset(from.i64("start of aborted transactions")?);
        for _ in 0..from.count(24, "aborted transactions")? {
            state.aborted.push_back(AbortedTxn {
                marker: Offset(from.i64("marker's offset")?),
                producer: ProducerId(from.i64("producer id")?),
                first: Offset(from.i64("first offset")?),
            });
        }
        Ok(state)
    }
}
