//! The state transitions of one transactional ID in response to requests and timeouts.

use ottla_base::ids::{ProducerEpoch, ProducerId, ProducerIdentity, Timestamp};
use ottla_protocol::error_code::ErrorCode;

use super::request::{AddPartitions, TxnResponse};
use super::transaction::{Partitions, State, Transaction};

/// The highest epoch. It is never given to a producer, because it is reserved for the markers that
/// fence the previous epoch.
const FENCING_ONLY: ProducerEpoch = ProducerEpoch(i16::MAX);

/// The outcome of applying a request to a transaction.
pub(super) enum RequestOutcome {
    /// The state changed and must be persisted before the response is sent.
    Changed(TxnResponse),
    /// The state did not change.
    Unchanged(TxnResponse),
    /// The request must wait until the previous transaction's markers are delivered.
    AfterMarkers,
}

const fn reject(code: ErrorCode) -> RequestOutcome {
    RequestOutcome::Unchanged(TxnResponse::Code(code))
}

impl Transaction {
    /// Handles InitProducerId for an existing transactional ID. `spare` is an unused producer ID,
    /// needed if the epoch is exhausted.
    pub(super) fn init(
        &mut self,
        timeout_ms: i32,
        expected: Option<ProducerIdentity>,
        spare: Option<ProducerId>,
    ) -> RequestOutcome {
        let is_retry = expected.is_some() && expected == self.previous;
        if !is_retry && expected.is_some_and(|expected| expected != self.producer) {
            return reject(ErrorCode::PRODUCER_FENCED);
        }

        match self.state {
            State::Prepare { .. } => RequestOutcome::AfterMarkers,
            State::Ongoing => {
                self.fence(expected);
                RequestOutcome::Changed(TxnResponse::Code(ErrorCode::CONCURRENT_TRANSACTIONS))
            }
            State::Empty | State::Complete { .. } => {
                let wanted = if is_retry {
                    self.producer
                } else {
                    self.bumped()
                };
                let Some(producer) = usable(wanted, spare) else {
                    return RequestOutcome::Unchanged(TxnResponse::NeedsProducerId);
                };
                *self = Self {
                    producer,
                    previous: expected,
                    timeout_ms,
                    number: self.number,
                    ..Self::default()
                };
                RequestOutcome::Changed(TxnResponse::Producer(producer))
            }
        }
    }

    /// Adds partitions to the transaction, or only verifies that it includes them. At most `room`
    /// partitions may be added.
    pub(super) fn join(
        &mut self,
        join: &AddPartitions,
        room: usize,
        now: Timestamp,
    ) -> RequestOutcome {
        if let Err(code) = self.check(join.producer) {
            return reject(code);
        }

        let is_ongoing = self.state == State::Ongoing;
        let asked = join.partitions.iter().map(|(id, _)| id);
        let lacking: Vec<_> = asked
            .filter(|id| !is_ongoing || !self.partitions.contains(*id))
            .collect();
        if lacking.is_empty() || !join.adds {
            return RequestOutcome::Unchanged(TxnResponse::Joined(self.number, lacking));
        }
        if matches!(self.state, State::Prepare { .. }) {
            return RequestOutcome::AfterMarkers;
        }
        if lacking.len() > room {
            return reject(ErrorCode::CONCURRENT_TRANSACTIONS);
        }

        if !is_ongoing {
            (self.state, self.number, self.began, self.previous) =
                (State::Ongoing, self.number.next(), Some(now), None);
        }
        join.partitions
            .iter()
            .for_each(|(id, name)| self.partitions.insert(id, name));
        RequestOutcome::Changed(TxnResponse::Joined(self.number, Vec::new()))
    }

    /// Handles EndTxn under transaction protocol V1, in which the producer keeps its epoch.
    pub(super) fn end(&mut self, producer: ProducerIdentity, commits: bool) -> RequestOutcome {
        let done = TxnResponse::Producer(producer);
        // After a restart, Flink retries a V2 commit using the V1 protocol and the pre-commit
        // epoch.
        if commits && self.previous == Some(producer) && self.state.outcome() == Some(true) {
            return RequestOutcome::Unchanged(done);
        }
        match (self.check(producer), self.state) {
            (Err(code), _) => reject(code),
            (Ok(()), State::Ongoing) => {
                self.state = State::Prepare {
                    commits,
                    marked: producer,
                };
                RequestOutcome::Changed(done)
            }
            (Ok(()), state) if state.outcome() == Some(commits) => RequestOutcome::Unchanged(done),
            (Ok(()), _) => reject(ErrorCode::INVALID_TXN_STATE),
        }
    }

    /// Handles EndTxn under transaction protocol V2, which bumps the producer's epoch (KIP-890).
    pub(super) fn end_and_bump(
        &mut self,
        producer: ProducerIdentity,
        commits: bool,
        spare: Option<ProducerId>,
    ) -> RequestOutcome {
        if self.previous == Some(producer) {
            return self.retry_end(commits, spare);
        }
        if let Err(code) = self.check(producer) {
            return reject(code);
        }

        let marked = self.bumped();
        let state = match self.state {
            State::Ongoing => State::Prepare { commits, marked },
            _ if commits => return reject(ErrorCode::INVALID_TXN_STATE),
            State::Prepare { .. } => return RequestOutcome::AfterMarkers,
            // Allow an abort without an ongoing transaction, because the producer cannot know
            // whether one of its batches started one. The epoch bump fences any batch that is still
            // in flight.
            State::Empty | State::Complete { .. } => State::Complete { commits },
        };
        let Some(next) = usable(marked, spare) else {
            return RequestOutcome::Unchanged(TxnResponse::NeedsProducerId);
        };
        (self.state, self.producer, self.previous) = (state, next, Some(producer));
        RequestOutcome::Changed(TxnResponse::Producer(next))
    }

    /// Handles a V2 EndTxn for a transaction that has already ended, either through an earlier
    /// attempt of the same request or by timing out.
    fn retry_end(&mut self, commits: bool, spare: Option<ProducerId>) -> RequestOutcome {
        match (self.state.outcome(), usable(self.producer, spare)) {
            (None, _) => reject(ErrorCode::PRODUCER_FENCED),
            (Some(outcome), _) if outcome != commits => reject(ErrorCode::INVALID_TXN_STATE),
            (_, None) => RequestOutcome::Unchanged(TxnResponse::NeedsProducerId),
            (_, Some(next)) if next == self.producer => {
                RequestOutcome::Unchanged(TxnResponse::Producer(next))
            }
            (_, Some(next)) => {
                self.producer = next;
                RequestOutcome::Changed(TxnResponse::Producer(next))
            }
        }
    }

    /// Aborts the ongoing transaction and bumps the epoch. Only the producer identified by
    /// `previous` may obtain the new epoch.
    pub(super) fn fence(&mut self, previous: Option<ProducerIdentity>) {
        (self.producer, self.previous) = (self.bumped(), previous);
        self.state = State::Prepare {
            commits: false,
            marked: self.producer,
        };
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
    if wanted.epoch < FENCING_ONLY {
        Some(wanted)
    } else {
        spare.map(|id| ProducerIdentity::new(id.0, 0))
    }
}
