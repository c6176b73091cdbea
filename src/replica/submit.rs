//! The leader task. It reserves disk space, validates and proposes batches, and responds once the
//! entries that a response depends on are applied.

use std::sync::{Arc, Weak};

use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::sync::{Mutex, order};
use ottla_log::LogError;
use ottla_net::BoxFuture;
use ottla_protocol::batch::HEADER_BYTES;
use ottla_raft::reserve::{Purpose, reserve};
use ottla_raft::types::ConditionalPayload;
use ottla_raft::{Command, ProposeError};
use tokio::sync::mpsc;

use crate::leader::{BatchResponse, Leader, PredictedPosition, ReplicaProgress};
use crate::proposals::{BatchAction, MissingPrecondition, ProposalTracker};
use crate::state::Replica;
use crate::submission::{Request, Submission, SubmitCallback, SubmitError, Submitted};

/// Runs the leader task until the replica is dropped.
pub(super) fn run(
    replica: Weak<Replica>,
    leader: Arc<Mutex<Leader, order::Leader>>,
    flaws: Flaws,
    mut queue: mpsc::Receiver<Request>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let shared = ProposalTracker::new(Arc::clone(&leader), flaws);
        while let Some(request) = queue.recv().await {
            let Some(replica) = replica.upgrade() else {
                return;
            };

            match request {
                Request::Batch(submission, purpose) => {
                    propose_batch(&replica, &shared, submission, purpose).await
                }
                Request::Command(body, done) => {
                    propose_command(&replica, &shared, body, done).await
                }
            }
        }
    })
}

fn check_reserved(replica: &Replica, reserved: Result<(), LogError>) -> Result<(), SubmitError> {
    reserved.map_err(|error| match error {
        LogError::Full => {
            replica.flusher.room.refused(replica.id);
            SubmitError::StorageFull(replica.id)
        }
        _ => SubmitError::NotLeader,
    })
}

fn progress(replica: &Replica) -> ReplicaProgress {
    let state = replica.log().state();
    let term = if replica.flusher.is_dead() {
        None
    } else {
        replica.term_to_propose()
    };
    ReplicaProgress {
        term,
        last: state.last,
        next_offset: state.log_end_offset,
        applied: replica.published.marks.get().applied,
    }
}

/// Runs `step`, reserving disk space and retrying if the step needs space. Space must be reserved
/// before Raft sees the entry, because a failed append stops the Raft core.
async fn with_reserved_space<T>(
    replica: &Replica,
    what: Purpose,
    mut step: impl FnMut(bool) -> Result<T, MissingPrecondition>,
) -> Result<T, SubmitError> {
    let mut has_room = false;
    loop {
        match step(has_room) {
            Ok(taken) => return Ok(taken),
            Err(MissingPrecondition::Leadership) => return Err(SubmitError::NotLeader),
            // Reject a batch that cannot reach a majority. Otherwise transaction markers and
            // deletions would be stuck behind it.
            Err(MissingPrecondition::Room(_))
                if what == Purpose::Records && replica.has_full_followers() =>
            {
                return Err(SubmitError::StorageFull(replica.id));
            }
            Err(MissingPrecondition::Room(bytes)) => {
                check_reserved(replica, reserve(replica.log(), bytes, what).await)?
            }
        }
        has_room = true;
    }
}

async fn propose_batch(
    replica: &Replica,
    shared: &ProposalTracker,
    submission: Submission,
    purpose: Purpose,
) {
    let Submission {
        batch,
        header,
        admission,
        done,
    } = submission;
    // A marker that ends an open transaction may use the reserve on a full disk, because consumers
    // are waiting for it. Such markers are few, since no new transaction can start on a full disk.
    let ended = admission
        .marker()
        .and_then(|marker| replica.transactional_producer(marker.producer.id)?.open);
    let purpose = if ended.is_some() {
        Purpose::Commands
    } else {
        purpose
    };

    let (machine, is_new) = (replica.machine(), replica.is_new());
    let step = |has_room| {
        shared.admit_batch(&header, admission, has_room, is_new, machine, || {
            progress(replica)
        })
    };
    match with_reserved_space(replica, purpose, step).await {
        Err(error) => {
            shared.leader.lock().expect_retry(&header);
            done(Err(error));
        }
        // Without a lease this leader may be deposed, and could reject a batch that the current
        // leader would accept.
        Ok(BatchAction::Answer(BatchResponse::Refused(_))) if replica.term().is_none() => {
            done(Err(SubmitError::NotLeader))
        }
        Ok(BatchAction::Answer(answer)) => done(to_submit_result(answer)),
        Ok(BatchAction::After(index, answer)) => shared.park(index, move |applied| {
            done(if applied {
                to_submit_result(answer)
            } else {
                Err(SubmitError::NotLeader)
            });
        }),
        Ok(BatchAction::Propose(term, place)) => {
            if purpose == Purpose::Records {
                replica.flusher.room.granted();
            }
            let proposal = shared.clone();
            let done = acknowledged_first(replica, done, place);
            let ended = move |outcome: Result<ottla_raft::group::Proposed, ProposeError>| {
                if let Ok(proposed) = &outcome {
                    assert_eq!(
                        proposed.id.index, place.index,
                        "overlay-predicts: the index"
                    );
                    assert_eq!(
                        proposed.applied.base_offset, place.base_offset,
                        "overlay-predicts: the offset"
                    );
                }
                proposal.ended(place.index, outcome.is_ok(), Some(&header));
                done(match outcome {
                    Ok(_) => Ok(Submitted {
                        base_offset: place.base_offset,
                        duplicate: false,
                    }),
                    Err(error) => Err(error.into()),
                });
            };

            // The decision is only valid at the predicted position. At any other position, a blank
            // entry is stored instead of the batch.
            replica
                .group
                .propose(
                    term,
                    Command::Conditional(
                        place.index,
                        place.base_offset,
                        ConditionalPayload::Records(batch),
                    ),
                    ended,
                )
                .await;
        }
    }
}

/// Returns the completion callback unchanged, unless the `AckBeforeMajority` bug is planted, which
/// acknowledges the batch immediately.
fn acknowledged_first(
    replica: &Replica,
    done: SubmitCallback,
    place: PredictedPosition,
) -> SubmitCallback {
    if !replica.flaws.has(Flaw::AckBeforeMajority) {
        return done;
    }
    done(Ok(Submitted {
        base_offset: place.base_offset,
        duplicate: false,
    }));
    Box::new(drop)
}

impl From<ProposeError> for SubmitError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader => Self::NotLeader,
            ProposeError::Unknown | ProposeError::Stopped => Self::Unknown,
        }
    }
}

fn to_submit_result(answer: BatchResponse) -> Result<Submitted, SubmitError> {
    match answer {
        BatchResponse::Duplicate(base_offset) => Ok(Submitted {
            base_offset,
            duplicate: true,
        }),
        BatchResponse::Refused(refusal) => Err(SubmitError::Refused(refusal)),
    }
}

async fn propose_command(
    replica: &Replica,
    shared: &ProposalTracker,
    body: bytes::Bytes,
    done: Box<dyn FnOnce(Result<(), SubmitError>) + Send>,
) {
    let bytes = u64::try_from(HEADER_BYTES + body.len()).expect("a length fits");
    let step = |has_room| shared.admit_command(bytes, has_room, || progress(replica));
    let (term, place) = match with_reserved_space(replica, Purpose::Commands, step).await {
        Ok(taken) => taken,
        Err(error) => return done(Err(error)),
    };

    let proposal = shared.clone();
    let ended = move |outcome: Result<ottla_raft::group::Proposed, ProposeError>| {
        proposal.ended(place.index, outcome.is_ok(), None);
        done(outcome.map(drop).map_err(SubmitError::from));
    };
    replica
        .group
        .propose(
            term,
            Command::Conditional(
                place.index,
                place.base_offset,
                ConditionalPayload::Machine(body),
            ),
            ended,
        )
        .await;
}
