//! Lets the leader validate a batch while earlier batches are still uncommitted.
//!
//! The leader validates against the committed state plus an overlay of in-flight batches, and
//! predicts the index and offset of each proposal. The predictions hold because a single task
//! proposes in order, and pauses for membership changes.
//!
//! The first proposal that is not appended as predicted poisons the overlay. The
//! leader then makes no decisions until all appended entries are applied and the overlay is rebuilt
//! (`overlay-predicts`). Any response that depends on an in-flight batch, including a rejection, is
//! delayed until that batch's entry is applied (`reply-names-its-entry`).

use std::collections::BTreeMap;

use ottla_base::ids::{LogId, Offset, ProducerEpoch, ProducerId, RaftIndex, Term};
use ottla_protocol::batch::BatchHeader;
use ottla_state::partition::PartitionState;
use ottla_state::producer_state::{BatchDecision, PendingBatches, ProducerError};
use ottla_state::transaction_state::{Admission, TransactionalProducer};

use self::awaited_retries::AwaitedRetries;

mod awaited_retries;

/// The leader's decision about a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Propose the batch, which is predicted to land at this position.
    Propose(PredictedPosition),
    /// Respond immediately, because the response does not depend on an in-flight entry.
    Now(BatchResponse),
    /// Respond once the entry at this index is applied.
    After(RaftIndex, BatchResponse),
    /// A proposal has failed, so no decision can be made until [`Leader::is_ready`] returns `true`.
    NotNow,
}

/// The replica state on which the leader bases its decisions.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaProgress {
    /// The current term, if this replica may propose.
    pub term: Option<Term>,
    /// The last entry of the log.
    pub last: Option<LogId>,
    /// The log end offset.
    pub next_offset: Offset,
    /// The last applied entry.
    pub applied: Option<LogId>,
}

/// The predicted log position of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PredictedPosition {
    /// The entry's index.
    pub index: RaftIndex,
    /// The offset of the entry's first record.
    pub base_offset: Offset,
}

/// The response to a batch that is not proposed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchResponse {
    /// The batch is an idempotent retry and was already appended at this offset.
    Duplicate(Offset),
    /// The batch is rejected.
    Refused(ProducerError),
}

/// The state that a partition leader uses to validate batches ahead of the commit. The caller
/// supplies the committed state and reports the outcome of each proposal.
#[derive(Debug)]
pub struct Leader {
    term: Term,
    next: PredictedPosition,
    overlay: PendingBatches,
    /// For each transactional producer with in-flight proposals, its last proposal and its state
    /// after that proposal.
    transactional: BTreeMap<ProducerId, (LogId, TransactionalProducer)>,
    /// The producer of each in-flight transactional proposal, by index.
    transactional_at: BTreeMap<RaftIndex, ProducerId>,
    /// The size in bytes of each proposal that is not yet applied, by index.
    in_flight: BTreeMap<RaftIndex, u64>,
    in_flight_bytes: u64,
    poisoned: bool,
    /// The log end offset when this replica began to lead in `term`.
    term_start: Offset,
    /// Whether another broker may have led in an earlier term.
    pub(super) has_peers: bool,
    retries: AwaitedRetries,
}

impl Leader {
    /// Creates a leader for `term` whose next entry lands at `next`. All earlier entries must be
    /// applied.
    #[must_use]
    pub fn new(term: Term, next: PredictedPosition) -> Self {
        Self {
            term,
            next,
            overlay: PendingBatches::default(),
            transactional: BTreeMap::new(),
            transactional_at: BTreeMap::new(),
            in_flight: BTreeMap::new(),
            in_flight_bytes: 0,
            poisoned: false,
            term_start: next.base_offset,
            has_peers: false,
            retries: AwaitedRetries::default(),
        }
    }

    /// Records that a batch was rejected with a retriable error. The producer will retry it, but
    /// its later batches may arrive first. An unknown producer may start at any sequence number, so
    /// without this record the leader would accept those batches and leave a gap.
    pub fn expect_retry(&mut self, header: &BatchHeader) {
        if header.has_producer() && !header.is_control() {
            self.retries.record(header);
        }
    }

    /// Returns whether a batch must wait for the retry of an earlier batch from the same producer.
    ///
    /// Returning an out-of-order error instead would make librdkafka bump its epoch, and resend the
    /// stored but unacknowledged batches of all its partitions as new ones.
    pub fn must_wait_for_retry(
        &mut self,
        committed: &PartitionState,
        header: &BatchHeader,
    ) -> bool {
        let (producers, producer) = (committed.producers(), ProducerId(header.producer_id));
        let expected = producers.expected(&self.overlay, producer);
        let is_inherited = || match expected {
            Some(_) => producers.has_batch_before(producer, self.term_start),
            None => self.has_peers && self.term > Term(1),
        };
        header.has_producer() && self.retries.must_wait(header, expected, is_inherited)
    }

    /// Returns whether an unknown producer starts with a nonzero sequence number. Its earlier
    /// batches may have reached this broker before the replica was ready to accept them.
    #[must_use]
    pub fn starts_mid_sequence(&self, committed: &PartitionState, header: &BatchHeader) -> bool {
        header.has_producer()
            && header.base_sequence != 0
            && committed
                .producers()
                .expected(&self.overlay, ProducerId(header.producer_id))
                .is_none()
    }

    /// Returns the offset that the next batch gets.
    pub(super) fn next_offset(&self) -> Offset {
        self.next.base_offset
    }

    /// Returns the term in which this leader proposes.
    #[must_use]
    pub fn term(&self) -> Term {
        self.term
    }

    /// Returns the number of bytes that are proposed but not yet applied.
    #[must_use]
    pub fn in_flight_bytes(&self) -> u64 {
        self.in_flight_bytes
    }

    /// Returns the number of proposed bytes that are not yet in the log, given the log's last
    /// index.
    #[must_use]
    pub fn unappended_bytes(&self, last: Option<RaftIndex>) -> u64 {
        let from = last.map_or(RaftIndex(0), RaftIndex::next);
        self.in_flight.range(from..).map(|(_, bytes)| bytes).sum()
    }

    /// Returns whether a proposal has failed. If so, no decision can be made until
    /// [`Leader::rebuild`] is called.
    #[must_use]
    pub fn is_poisoned(&self) -> bool {
        self.poisoned
    }

    /// Returns whether the proposal at `index` is still in flight.
    #[must_use]
    pub fn is_in_flight(&self, index: RaftIndex) -> bool {
        self.in_flight.contains_key(&index)
    }

    /// Returns `true` if no proposal is in flight.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Returns whether the leader can make decisions. After a term change or a failed proposal,
    /// this returns `false` until all appended entries are applied, and then rebuilds the overlay.
    pub fn is_ready(&mut self, progress: &ReplicaProgress) -> bool {
        let Some(term) = progress.term else {
            return false;
        };
        if self.term == term && !self.poisoned {
            return true;
        }
        let all_applied = self.is_idle() && progress.applied == progress.last;
        if all_applied {
            let index = progress.last.map_or(RaftIndex(0), |last| last.index.next());
            self.rebuild(
                term,
                PredictedPosition {
                    index,
                    base_offset: progress.next_offset,
                },
            );
        }
        all_applied
    }

    /// Moves the prediction past the membership entries at the end of the log. Does nothing while a
    /// proposal is in flight: if that one was displaced, its successors must be displaced too.
    pub(super) fn skip_membership_entries(&mut self, last: Option<LogId>) {
        if let Some(last) = last.filter(|last| self.is_idle() && last.term == self.term) {
            self.next.index = self.next.index.max(last.index.next());
        }
    }

    /// Returns the last in-flight proposal, if a membership entry has taken the next predicted index.
    pub(super) fn blocking_proposal(&self, last: Option<LogId>) -> Option<RaftIndex> {
        let (index, _) = self.in_flight.last_key_value()?;
        (last?.index >= self.next.index).then_some(*index)
    }

    /// Decides what to do with a batch that has passed all stateless checks.
    #[must_use]
    pub fn decide(&self, committed: &PartitionState, header: &BatchHeader) -> Decision {
        self.decide_as(committed, header, Admission::Unverified)
    }

    /// Like [`Leader::decide`], but for a batch that may belong to a transaction.
    #[must_use]
    pub fn decide_as(
        &self,
        committed: &PartitionState,
        header: &BatchHeader,
        admission: Admission,
    ) -> Decision {
        if self.poisoned {
            return Decision::NotNow;
        }

        let producer = ProducerId(header.producer_id);
        let (depends_on, known) = self.transactional(committed, producer);
        if let Some(Err(why)) = known.map(|known| known.check(header, admission)) {
            return self.answer(depends_on, BatchResponse::Refused(why));
        }
        match admission {
            Admission::Marker(_) | Admission::ForcedAbort(..) => {
                return Decision::Propose(self.next);
            }
            Admission::Verified {
                starts_at_zero: true,
                ..
            } if self.starts_mid_sequence(committed, header) => {
                let (epoch, got) = (ProducerEpoch(header.producer_epoch), header.base_sequence);
                return Decision::Now(BatchResponse::Refused(ProducerError::NewEpochNotAtZero {
                    producer,
                    epoch,
                    got,
                }));
            }
            Admission::Verified { .. } | Admission::Unverified => {}
        }

        match committed.producers().decide(&self.overlay, header) {
            BatchDecision::Append => Decision::Propose(self.next),
            BatchDecision::Duplicate {
                base_offset,
                depends_on,
            } => self.answer(depends_on, BatchResponse::Duplicate(base_offset)),
            BatchDecision::Refuse { why, depends_on } => {
                self.answer(depends_on, BatchResponse::Refused(why))
            }
        }
    }

    /// Returns a transactional producer's last in-flight proposal, if any, and the producer's state
    /// including all in-flight proposals.
    fn transactional(
        &self,
        committed: &PartitionState,
        id: ProducerId,
    ) -> (Option<LogId>, Option<TransactionalProducer>) {
        match self.transactional.get(&id) {
            Some((at, producer)) => (Some(*at), Some(*producer)),
            None => (None, committed.transactions().producer(id)),
        }
    }

    /// Records how the batch about to be proposed changes its producer's transaction state. Does
    /// nothing for a non-transactional batch.
    pub fn proposes_in_transaction(
        &mut self,
        committed: &PartitionState,
        header: &BatchHeader,
        admission: Admission,
    ) {
        if header.is_transactional() {
            let (id, PredictedPosition { index, base_offset }) =
                (ProducerId(header.producer_id), self.next);
            let before = self.transactional(committed, id).1.unwrap_or_default();
            let after = before.after(header, base_offset, admission.marker());
            self.transactional.insert(
                id,
                (
                    LogId {
                        term: self.term,
                        index,
                    },
                    after,
                ),
            );
            self.transactional_at.insert(index, id);
        }
    }

    fn answer(&self, depends_on: Option<LogId>, answer: BatchResponse) -> Decision {
        match depends_on {
            // The entry may already be applied. In that case its callback is about to run and will
            // release the response.
            Some(id) if self.in_flight.contains_key(&id.index) => Decision::After(id.index, answer),
            _ => Decision::Now(answer),
        }
    }

    /// Records that a batch was proposed at the position returned by [`Leader::decide`].
    pub fn proposed_batch(&mut self, header: &BatchHeader, bytes: u64) -> PredictedPosition {
        self.retries.proposed(header);
        let place = self.proposed_command(bytes);
        self.overlay.note(
            LogId {
                term: self.term,
                index: place.index,
            },
            place.base_offset,
            header,
        );
        self.next.base_offset = place
            .base_offset
            .plus(i64::from(header.last_offset_delta) + 1);
        place
    }

    /// Records that a command without records was proposed.
    pub fn proposed_command(&mut self, bytes: u64) -> PredictedPosition {
        let place = self.next;
        self.in_flight.insert(place.index, bytes);
        self.in_flight_bytes += bytes;
        self.next.index = place.index.next();
        place
    }

    /// Records that the entry proposed at `index` was applied.
    pub fn applied(&mut self, index: RaftIndex) {
        self.forget(index);
        self.overlay.applied(index);
        if let Some(id) = self.transactional_at.remove(&index)
            && self
                .transactional
                .get(&id)
                .is_some_and(|(last, _)| last.index == index)
        {
            self.transactional.remove(&id);
        }
    }

    /// Records that the entry proposed at `index` was not appended, or may not have been. This
    /// invalidates all predictions.
    pub fn failed(&mut self, index: RaftIndex) {
        self.forget(index);
        self.poisoned = true;
    }

    /// Removes the proposal at `index` from the in-flight set.
    pub(super) fn forget(&mut self, index: RaftIndex) {
        if let Some(bytes) = self.in_flight.remove(&index) {
            self.in_flight_bytes -= bytes;
        }
    }

    /// Frees the overlay's memory if the overlay is empty.
    pub(super) fn shrink(&mut self) {
        if self.is_idle() && !self.poisoned {
            self.rebuild(self.term, self.next);
        }
    }

    /// Discards the overlay and restarts from the committed state. All appended entries must be
    /// applied.
    ///
    /// # Panics
    /// Panics if a proposal is in flight.
    pub fn rebuild(&mut self, term: Term, next: PredictedPosition) {
        assert!(
            self.in_flight.is_empty(),
            "overlay-predicts: rebuilt with proposals outstanding"
        );
        let old = std::mem::replace(self, Self::new(term, next));
        self.retries = old.retries;
        if old.term == term {
            self.term_start = old.term_start;
        }
    }
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod transaction_tests;
