//! A partition's idempotent producer state (KIP-98), and the epoch and sequence checks for incoming
//! batches.
//!
//! The state holds each producer's epoch and its last [`BATCHES_KEPT`] batches, so that a retried
//! batch is acknowledged with its original offset. The state is derived only from batch headers, so
//! it is identical on every replica and can be rebuilt from the log.
//!
//! [`ProducerState::decide`] validates a batch against this state and against [`PendingBatches`],
//! an overlay of batches that are proposed but not yet committed. It modifies neither: the caller
//! adds an accepted batch to the overlay once the batch's log position is known.
//!
//! Replicas expire a producer only through a replicated command ([`ExpiredProducer`]), never based
//! on their own clocks. The leader's [`IdleProducerTracker`] determines when to propose that
//! command.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ottla_base::ids::{LogId, Offset, ProducerEpoch, ProducerId, RaftIndex};
use ottla_protocol::batch::{BatchHeader, advance_sequence};

use crate::state_codec::{Reader, StateError, Writer};

/// The number of batches tracked per producer, which equals the number of batches that a client may
/// have in flight.
pub const BATCHES_KEPT: usize = 5;

/// The sequence range and base offset of one batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Batch {
    first_sequence: i32,
    last_sequence: i32,
    base_offset: Offset,
}

impl Batch {
    fn of(header: &BatchHeader, base_offset: Offset) -> Self {
        Self {
            first_sequence: header.base_sequence,
            last_sequence: header.last_sequence(),
            base_offset,
        }
    }

    fn same_sequences(&self, header: &BatchHeader) -> bool {
        self.first_sequence == header.base_sequence && self.last_sequence == header.last_sequence()
    }

    /// Returns whether the batch described by `header` directly follows this batch in sequence.
    fn precedes(&self, header: &BatchHeader) -> bool {
        advance_sequence(self.last_sequence, 1) == header.base_sequence
    }
}

/// The state of one producer. An entry is created by the producer's first batch, so it always has
/// at least one batch.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Producer {
    epoch: ProducerEpoch,
    /// The most recent batches, oldest first. Holds between 1 and [`BATCHES_KEPT`] entries.
    batches: VecDeque<Batch>,
}

impl Producer {
    fn last(&self) -> &Batch {
        self.batches.back().expect("a known producer has a batch")
    }
}

/// The result of validating a producer's batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchDecision {
    /// The batch is valid and should be appended.
    Append,
    /// The batch is already in the log. Respond with its original offset once `depends_on` is
    /// applied.
    Duplicate {
        /// The base offset of the original batch.
        base_offset: Offset,
        /// The uncommitted entry that holds the original batch, or `None` if that batch is
        /// committed.
        depends_on: Option<LogId>,
    },
    /// The batch is invalid. Reject it once `depends_on` is applied, because the rejection is based
    /// on that entry.
    Refuse {
        /// The reason for the rejection.
        why: ProducerError,
        /// The uncommitted entry that the rejection is based on, or `None` if it is based only on
        /// committed state.
        depends_on: Option<LogId>,
    },
}

/// The reason that an idempotent producer's batch is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProducerError {
    /// The batch does not continue the producer's sequence (`OUT_OF_ORDER_SEQUENCE_NUMBER`).
    #[error(
        "Out of order sequence number for producer {producer}: {got} (incoming seq. number), \
         {last} (current end sequence number)"
    )]
    OutOfOrder {
        /// The producer ID.
        producer: ProducerId,
        /// The batch's first sequence number.
        got: i32,
        /// The producer's last known sequence number in this epoch.
        last: i32,
    },
    /// The first batch of a new epoch does not start at sequence 0
    /// (`OUT_OF_ORDER_SEQUENCE_NUMBER`).
    #[error(
        "Invalid sequence number for new epoch of producer {producer}: {epoch} (request epoch), \
         {got} (seq. number)"
    )]
    NewEpochNotAtZero {
        /// The producer ID.
        producer: ProducerId,
        /// The new epoch.
        epoch: ProducerEpoch,
        /// The batch's first sequence number.
        got: i32,
    },
    /// The producer has been fenced by a newer epoch (`INVALID_PRODUCER_EPOCH`).
    #[error(
        "Epoch of producer {producer} is {got}, which is smaller than the last seen epoch {known}"
    )]
    OldEpoch {
        /// The producer ID.
        producer: ProducerId,
        /// The batch's epoch.
        got: ProducerEpoch,
        /// The producer's latest epoch in this partition.
        known: ProducerEpoch,
    },
    /// The batch arrived after the marker that ended its transaction (`INVALID_TXN_STATE`).
    #[error("The transaction of producer {producer} has ended")]
    TransactionEnded {
        /// The producer ID.
        producer: ProducerId,
    },
    /// The producer has an open transaction that the batch does not belong to
    /// (`INVALID_TXN_STATE`).
    #[error("Producer {producer} has an open transaction, and the batch does not belong to it")]
    InTransaction {
        /// The producer ID.
        producer: ProducerId,
    },
}

/// The idempotent producer state of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProducerState {
    producers: BTreeMap<ProducerId, Producer>,
}

/// Identifies an idle producer to expire. The expiration is skipped if the producer has written
/// again since `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpiredProducer {
    /// The producer ID.
    pub producer: ProducerId,
    /// The base offset of the producer's last batch at the time that it was found to be idle.
    pub last: Offset,
}

impl ProducerState {
    /// Returns the number of tracked producers.
    #[must_use]
    pub fn len(&self) -> usize {
        self.producers.len()
    }

    /// Returns whether no producers are tracked.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.producers.is_empty()
    }

    /// Returns a producer's current epoch and next expected sequence number, taking proposed
    /// batches into account. Returns `None` for an unknown producer.
    #[must_use]
    pub fn expected(
        &self,
        overlay: &PendingBatches,
        producer: ProducerId,
    ) -> Option<(ProducerEpoch, i32)> {
        let pending = overlay.producers.get(&producer).and_then(VecDeque::back);
        let (epoch, last) = match (pending, self.producers.get(&producer)) {
            (Some(pending), _) => (pending.epoch, pending.batch),
            (None, committed) => committed.map(|producer| (producer.epoch, *producer.last()))?,
        };
        Some((epoch, advance_sequence(last.last_sequence, 1)))
    }

    /// Validates a client's batch against the committed state and the proposed but uncommitted
    /// batches in `overlay`. A batch without a producer ID is always accepted.
    #[must_use]
    pub fn decide(&self, overlay: &PendingBatches, header: &BatchHeader) -> BatchDecision {
        if !header.has_producer() {
            return BatchDecision::Append;
        }
        let id = ProducerId(header.producer_id);
        let epoch = ProducerEpoch(header.producer_epoch);
        let committed = self.producers.get(&id);
        let pending = overlay.producers.get(&id);

        // Validate against the producer's newest batch. Proposed batches are newer than committed
        // ones.
        let (known_epoch, last, depends_on) = match (pending.and_then(VecDeque::back), committed) {
            (Some(pending), _) => (pending.epoch, pending.batch, Some(pending.id)),
            (None, Some(producer)) => (producer.epoch, *producer.last(), None),
            // The producer is new or has expired. Kafka accepts any sequence number in this case.
            (None, None) => return BatchDecision::Append,
        };

        let refuse = |why| BatchDecision::Refuse { why, depends_on };
        if epoch < known_epoch {
            return refuse(ProducerError::OldEpoch {
                producer: id,
                got: epoch,
                known: known_epoch,
            });
        }
        if epoch > known_epoch {
            return match header.base_sequence {
                0 => BatchDecision::Append,
                got => refuse(ProducerError::NewEpochNotAtZero {
                    producer: id,
                    epoch,
                    got,
                }),
            };
        }

        if let Some(duplicate) = find_duplicate(committed, pending, epoch, header) {
            return duplicate;
        }
        if last.precedes(header) {
            BatchDecision::Append
        } else {
            refuse(ProducerError::OutOfOrder {
                producer: id,
                got: header.base_sequence,
                last: last.last_sequence,
            })
        }
    }

    /// Applies a committed batch whose base offset has been assigned.
    pub fn apply(&mut self, header: &BatchHeader) {
        if !header.has_producer() || header.is_control() {
            return;
        }

        let epoch = ProducerEpoch(header.producer_epoch);
        let batch = Batch::of(header, Offset(header.base_offset));
        let producer = self
            .producers
            .entry(ProducerId(header.producer_id))
            .or_insert_with(|| Producer {
                epoch,
                batches: VecDeque::new(),
            });
        if producer.epoch != epoch {
            *producer = Producer {
                epoch,
                batches: VecDeque::new(),
            };
        }
        if producer.batches.len() == BATCHES_KEPT {
            producer.batches.pop_front();
        }
        producer.batches.push_back(batch);
    }

    /// Removes the given idle producers, skipping any that have written since they were found to be
    /// idle.
    pub fn expire(&mut self, expired: &[ExpiredProducer]) {
        for ExpiredProducer { producer, last } in expired {
            if self
                .producers
                .get(producer)
                .is_some_and(|known| known.last().base_offset == *last)
            {
                self.producers.remove(producer);
            }
        }
    }

    /// Returns the base offset of a producer's last batch.
    #[must_use]
    pub fn last_batch(&self, id: ProducerId) -> Option<Offset> {
        self.producers
            .get(&id)
            .map(|producer| producer.last().base_offset)
    }

    /// Returns whether one of a producer's last [`BATCHES_KEPT`] batches starts before `offset`.
    #[must_use]
    pub fn has_batch_before(&self, id: ProducerId, offset: Offset) -> bool {
        let oldest = self.producers.get(&id).and_then(|it| it.batches.front());
        oldest.is_some_and(|batch| batch.base_offset < offset)
    }

    /// Iterates in ID order over each producer's ID, epoch and last sequence number.
    pub fn last_sequences(&self) -> impl Iterator<Item = (ProducerId, ProducerEpoch, i32)> {
        self.producers
            .iter()
            .map(|(id, producer)| (*id, producer.epoch, producer.last().last_sequence))
    }

    /// Iterates in ID order over each producer's ID and the base offset of its last batch.
    pub fn last_batches(&self) -> impl Iterator<Item = (ProducerId, Offset)> + '_ {
        self.producers
            .iter()
            .map(|(id, producer)| (*id, producer.last().base_offset))
    }

    /// Encodes the producer state for a snapshot.
    pub fn write(&self, out: &mut Writer) {
        out.count(self.producers.len());
        for (id, producer) in &self.producers {
            out.i64(id.0);
            out.i16(producer.epoch.0);
            out.u8(u8::try_from(producer.batches.len()).expect("at most five"));
            for batch in &producer.batches {
                out.i32(batch.first_sequence);
                out.i32(batch.last_sequence);
                out.i64(batch.base_offset.0);
            }
        }
    }

    /// Estimates the size of the output of [`ProducerState::write`], assuming two batches per
    /// producer.
    pub(super) fn snapshot_bytes(&self) -> u64 {
        43 * self.producers.len() as u64
    }

    /// Decodes the output of [`ProducerState::write`].
    ///
    /// # Errors
    /// Returns an error if the data is corrupt.
    pub fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        /// The minimum encoded size of a producer: ID, epoch, batch count and one batch.
        const PRODUCER_BYTES: usize = 8 + 2 + 1 + 16;
        let mut producers = BTreeMap::new();
        for _ in 0..from.count(PRODUCER_BYTES, "producers")? {
            let id = ProducerId(from.i64("producer id")?);
            let epoch = ProducerEpoch(from.i16("producer epoch")?);
            let kept = usize::from(from.u8("number of batches")?);
            if !(1..=BATCHES_KEPT).contains(&kept) {
                return Err(StateError::Invalid("number of batches"));
            }
            let mut batches = VecDeque::with_capacity(kept);
            for _ in 0..kept {
                batches.push_back(Batch {
                    first_sequence: from.i32("first sequence")?,
                    last_sequence: from.i32("last sequence")?,
                    base_offset: Offset(from.i64("base offset")?),
                });
            }
            if producers.insert(id, Producer { epoch, batches }).is_some() {
                return Err(StateError::Invalid("producer: duplicate ID"));
            }
        }
        Ok(Self { producers })
    }
}

/// Finds the batch in the same epoch that `header` duplicates. Searches newest first, because
/// sequence numbers wrap around.
fn find_duplicate(
    committed: Option<&Producer>,
    pending: Option<&VecDeque<PendingBatch>>,
    epoch: ProducerEpoch,
    header: &BatchHeader,
) -> Option<BatchDecision> {
    let in_pending = pending
        .into_iter()
        .flatten()
        .rev()
        .filter(|pending| pending.epoch == epoch);
    let in_committed = committed
        .filter(|producer| producer.epoch == epoch)
        .map(|producer| producer.batches.iter().rev());
    in_pending
        .map(|pending| (pending.batch, Some(pending.id)))
        .chain(
            in_committed
                .into_iter()
                .flatten()
                .map(|batch| (*batch, None)),
        )
        .find(|(batch, _)| batch.same_sequences(header))
        .map(|(batch, depends_on)| BatchDecision::Duplicate {
            base_offset: batch.base_offset,
            depends_on,
        })
}

/// A proposed batch and its predicted position in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PendingBatch {
    id: LogId,
    epoch: ProducerEpoch,
    batch: Batch,
}

/// The batches that the leader has proposed but the state machine has not applied yet.
///
/// Each batch must be appended at its predicted log position. Otherwise all decisions based on that
/// batch are invalid and the overlay is cleared ([`PendingBatches::clear`]).
///
/// Invariant: log positions are strictly increasing, both overall and per producer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PendingBatches {
    producers: BTreeMap<ProducerId, VecDeque<PendingBatch>>,
    /// The Raft index and producer ID of each batch, in log order.
    order: VecDeque<(RaftIndex, ProducerId)>,
}

impl PendingBatches {
    /// Adds a batch that [`ProducerState::decide`] has accepted, at its predicted log position.
    /// Batches without a producer ID are ignored.
    ///
    /// # Panics
    /// Panics if `id` is not after the previously added position. Batches must be proposed in log
    /// order.
    pub fn note(&mut self, id: LogId, base_offset: Offset, header: &BatchHeader) {
        if !header.has_producer() || header.is_control() {
            return;
        }
        let producer = ProducerId(header.producer_id);
        if let Some((last, _)) = self.order.back() {
            assert!(
                *last < id.index,
                "proposals must be added in log order: {} after {last}",
                id.index
            );
        }
        self.order.push_back((id.index, producer));
        let batch = Batch::of(header, base_offset);
        let pending = PendingBatch {
            id,
            epoch: ProducerEpoch(header.producer_epoch),
            batch,
        };
        self.producers
            .entry(producer)
            .or_default()
            .push_back(pending);
    }

    /// Removes the batches up to and including `index`, which the state machine has applied.
    pub fn applied(&mut self, index: RaftIndex) {
        while let Some((_, producer)) = self.order.pop_front_if(|(first, _)| *first <= index) {
            let pending = self
                .producers
                .get_mut(&producer)
                .expect("every pending batch has a producer entry");
            pending.pop_front();
            if pending.is_empty() {
                self.producers.remove(&producer);
            }
        }
    }

    /// Removes all batches. Called when a proposal was not appended at its predicted position.
    pub fn clear(&mut self) {
        self.producers.clear();
        self.order.clear();
    }

    /// Returns the number of proposed batches that have not been applied yet.
    #[must_use]
    pub fn len(&self) -> usize {
        self.order.len()
    }

    /// Returns whether all proposed batches have been applied.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}

/// Tracks on the leader how long each producer has been idle, using the caller's monotonic clock.
///
/// A new leader starts with an empty tracker, which restarts every producer's idle time. Clock skew
/// between brokers therefore cannot expire a producer early.
#[derive(Clone, Debug, Default)]
pub struct IdleProducerTracker {
    /// The offset of each producer's last batch, and the time at which that offset was first
    /// observed.
    seen: BTreeMap<ProducerId, (Offset, Duration)>,
}

impl IdleProducerTracker {
    /// Returns up to `limit` producers that have not written for at least `idle`, so that the
    /// caller can propose their expiration.
    ///
    /// `last_batches` must list all producers. An idle producer is returned again by later calls
    /// until it has been expired.
    pub fn find_idle(
        &mut self,
        last_batches: impl IntoIterator<Item = (ProducerId, Offset)>,
        now: Duration,
        idle: Duration,
        limit: usize,
    ) -> Vec<ExpiredProducer> {
        let mut seen = BTreeMap::new();
        let mut expired = Vec::new();
        for (producer, last) in last_batches {
            let since = match self.seen.get(&producer) {
                Some((known, since)) if *known == last => *since,
                _ => now,
            };
            seen.insert(producer, (last, since));
            if now.saturating_sub(since) >= idle && expired.len() < limit {
                expired.push(ExpiredProducer { producer, last });
            }
        }
        self.seen = seen;
        expired
    }
}

#[cfg(test)]
mod tests;
