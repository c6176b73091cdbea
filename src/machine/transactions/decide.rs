//! The state transitions of one transactional ID in response to requests and timeouts.

use super::request::{Answer, Join};
use super::transaction::{Partitions, State, Transaction};
use crate::ids::{ProducerEpoch, ProducerId, ProducerIdentity, Timestamp};
use crate::protocol::error_code::ErrorCode;

/// The highest epoch. It is never given to a producer, because it is reserved for the markers that fence the previous epoch.
const FENCING_ONLY: ProducerEpoch = ProducerEpoch(i16::MAX);

/// The outcome of applying a request to a transaction.
pub(super) enum Decided {
    /// The state changed and must be persisted before the response is sent.
    Changed(Answer),
    /// The state did not change.
    Unchanged(Answer),
    /// The request must wait until the previous transaction's markers are delivered.
    AfterMarkers,
}

const fn refuse(code: ErrorCode) -> Decided {
    Decided::Unchanged(Answer::Code(code))
}

impl Transaction {
    /// Handles InitProducerId for an existing transactional ID. `spare` is an unused producer ID, needed if the epoch is exhausted.
    pub(super) fn init(
        &mut self,
        timeout_ms: i32,
        expected: Option<ProducerIdentity>,
        spare: Option<ProducerId>,
    ) -> Decided {
        let is_retry = expected.is_some() && expected == self.previous;
        if !is_retry && expected.is_some_and(|expected| expected != self.producer) {
            return refuse(ErrorCode::PRODUCER_FENCED);
        }

        match self.state {
            State::Prepare { .. } => Decided::AfterMarkers,
            State::Ongoing => {
                self.fence(expected);
                Decided::Changed(Answer::Code(ErrorCode::CONCURRENT_TRANSACTIONS))
            }
            State::Empty | State::Complete { .. } => {
                let wanted = if is_retry { self.producer } else { self.bumped() };
                let Some(producer) = usable(wanted, spare) else { return Decided::Unchanged(Answer::NeedsProducerId) };
                *self = Self { producer, previous: expected, timeout_ms, number: self.number, ..Self::default() };
                Decided::Changed(Answer::Producer(producer))
            }
        }
    }

    /// Adds partitions to the transaction, or only verifies that it includes them. At most `room` partitions may be added.
    pub(super) fn join(&mut self, join: &Join, room: usize, now: Timestamp) -> Decided {
        if let Err(code) = self.check(join.producer) {
            return refuse(code);
        }

        let is_ongoing = self.state == State::Ongoing;
        let asked = join.partitions.iter().map(|(id, _)| id);
        let lacking: Vec<_> = asked.filter(|id| !is_ongoing || !self.partitions.contains(*id)).collect();
        if lacking.is_empty() || !join.adds {
            return Decided::Unchanged(Answer::Joined(self.number, lacking));
        }
        if matches!(self.state, State::Prepare { .. }) {
            return Decided::AfterMarkers;
        }
        if lacking.len() > room {
            return refuse(ErrorCode::CONCURRENT_TRANSACTIONS);
        }

        if !is_ongoing {
            (self.state, self.number, self.began, self.previous) =
                (State::Ongoing, self.number.next(), Some(now), None);
        }
        join.partitions.iter().for_each(|(id, name)| self.partitions.insert(id, name));
        Decided::Changed(Answer::Joined(self.number, Vec::new()))
    }

    /// Handles EndTxn under transaction protocol V1, in which the producer keeps its epoch.
    pub(super) fn end(&mut self, producer: ProducerIdentity, commits: bool) -> Decided {
        let done = Answer::Producer(producer);
        // After a restart, Flink retries a V2 commit using the V1 protocol and the pre-commit epoch.
        if commits && self.previous == Some(producer) && self.state.outcome() == Some(true) {
            return Decided::Unchanged(done);
        }
        match (self.check(producer), self.state) {
            (Err(code), _) => refuse(code),
            (Ok(()), State::Ongoing) => {
                self.state = State::Prepare { commits, marked: producer };
                Decided::Changed(done)
            }
            (Ok(()), state) if state.outcome() == Some(commits) => Decided::Unchanged(done),
            (Ok(()), _) => refuse(ErrorCode::INVALID_TXN_STATE),
        }
    }

    /// Handles EndTxn under transaction protocol V2, which bumps the producer's epoch (KIP-890).
    pub(super) fn end_and_bump(
        &mut self,
        producer: ProducerIdentity,
        commits: bool,
        spare: Option<ProducerId>,
    ) -> Decided {
        if self.previous == Some(producer) {
            return self.end_again(commits, spare);
        }
        if let Err(code) = self.check(producer) {
            return refuse(code);
        }

        let marked = self.bumped();
        let state = match self.state {
            State::Ongoing => State::Prepare { commits, marked },
            _ if commits => return refuse(ErrorCode::INVALID_TXN_STATE),
            State::Prepare { .. } => return Decided::AfterMarkers,
            // Allow an abort without an ongoing transaction, because the producer cannot know whether one of its batches started one. The epoch bump fences any batch that is still in flight.
            State::Empty | State::Complete { .. } => State::Complete { commits },
        };
        let Some(next) = usable(marked, spare) else { return Decided::Unchanged(Answer::NeedsProducerId) };
        (self.state, self.producer, self.previous) = (state, next, Some(producer));
        Decided::Changed(Answer::Producer(next))
    }

    /// Handles a V2 EndTxn for a transaction that has already ended, either through an earlier attempt of the same request or by timing out.
    fn end_again(&mut self, commits: bool, spare: Option<ProducerId>) -> Decided {
        match (self.state.outcome(), usable(self.producer, spare)) {
            (None, _) => refuse(ErrorCode::PRODUCER_FENCED),
            (Some(outcome), _) if outcome != commits => refuse(ErrorCode::INVALID_TXN_STATE),
            (_, None) => Decided::Unchanged(Answer::NeedsProducerId),
            (_, Some(next)) if next == self.producer => Decided::Unchanged(Answer::Producer(next)),
            (_, Some(next)) => {
                self.producer = next;
                Decided::Changed(Answer::Producer(next))
            }
        }
    }

    /// Aborts the ongoing transaction and bumps the epoch. Only the producer identified by `previous` may obtain the new epoch.
    pub(super) fn fence(&mut self, previous: Option<ProducerIdentity>) {
        (self.producer, self.previous) = (self.bumped(), previous);
        self.state = State::Prepare { commits: false, marked: self.producer };
    }

    /// Completes the transaction after all its markers have been delivered.
    pub(super) fn complete(&mut self) {
        if let State::Prepare { commits, .. } = self.state {
            (self.state, self.partitions) = (State::Complete { commits }, Partitions::default());
        }
    }

    fn check(&self, producer: ProducerIdentity) -> Result<(), ErrorCode> {
        if producer.id != self.producer.id {
            Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
        } else if producer.epoch != self.producer.epoch || producer.epoch == FENCING_ONLY {
            Err(ErrorCode::PRODUCER_FENCED)
        } else {
            Ok(())
        }
    }

    fn bumped(&self) -> ProducerIdentity {
        ProducerIdentity::new(self.producer.id.0, self.producer.epoch.0.saturating_add(1))
    }
}

/// Returns `wanted` unless its epoch is exhausted, in which case returns `spare` at epoch 0.
fn usable(wanted: ProducerIdentity, spare: Option<ProducerId>) -> Option<ProducerIdentity> {
    if wanted.epoch < FENCING_ONLY { Some(wanted) } else { spare.map(|id| ProducerIdentity::new(id.0, 0)) }
}
