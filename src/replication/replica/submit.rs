//! The leader task. It reserves disk space, validates and proposes batches, and responds once the
//! entries that a response depends on are applied.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_base::flaws::Flaw;
use ottla_base::ids::{Offset, Term};
use ottla_log::LogError;
use ottla_protocol::batch::HEADER_BYTES;
use ottla_raft::reserve::{Purpose, reserve};
use ottla_raft::types::ConditionalPayload;
use ottla_raft::{Command, ProposeError};
use ottla_state::partition;
use tokio::sync::oneshot;

use crate::leader::{BatchResponse, PredictedPosition, ReplicaProgress};
use crate::proposals::{BatchAction, MissingPrecondition, ProposalTracker, UnseenRejections};
use crate::state::Replica;
use crate::submission::{
    CommandRequest, MirrorGuard, MirrorWrite, Request, Submission, SubmitCallback, SubmitError,
    Submitted,
};

impl Replica {
    /// Queues a request for the leader task, and starts that task if it is not running.
    pub(super) async fn enqueue(&self, request: Request) {
        if self.requests.push(request).await {
            self.start_leader_task();
        }
    }

    fn start_leader_task(&self) {
        let replica = self.this.upgrade().expect("the caller has a reference");
        // Box the future, because an enclosing async block would hold a second copy of it.
        self.group
            .spawn_on_shard("a leader task", Box::pin(run(replica)));
    }
}

/// Runs the leader task until its queue is empty.
async fn run(replica: Arc<Replica>) {
    // Positions can only be predicted once the term's blank entry is in the log.
    replica.group.begin_term().await;
    while let Some(request) = replica.requests.pop() {
        if replica.awaits_election.load(Ordering::Relaxed) {
            Box::pin(replica.await_election()).await;
        }
        let in_any_term = || progress(&replica);
        match request {
            Request::Pause(paused) => Box::pin(replica.pause_proposals(paused)).await,
            Request::Batch(submission, purpose) => {
                replica.is_written.store(true, Ordering::Relaxed);
                propose_batch(&replica, submission, purpose, None, in_any_term).await;
            }
            Request::BatchInTerm(submission, purpose, term) => {
                replica.is_written.store(true, Ordering::Relaxed);
                let in_term = || progress_in_term(&replica, Some(term));
                Box::pin(propose_batch(&replica, *submission, purpose, None, in_term)).await;
            }
            Request::Restored(submission) => {
                let (purpose, at) = (
                    Purpose::Records,
                    Some(Offset(submission.header.base_offset)),
                );
                Box::pin(propose_batch(
                    &replica,
                    submission,
                    purpose,
                    at,
                    in_any_term,
                ))
                .await;
            }
            Request::Mirrored(request, done) => {
                let (guard, write) = *request;
                Box::pin(propose_mirrored(&replica, guard, write, done)).await;
            }
            Request::Command(request) => {
                Box::pin(propose_command(&replica, &replica.proposals, request)).await
            }
        }
    }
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

/// Like [`progress`], but if `term` is given, the replica may propose in no other term.
fn progress_in_term(replica: &Replica, term: Option<Term>) -> ReplicaProgress {
    let mut progress = progress(replica);
    progress
        .term
        .take_if(|current| term.is_some_and(|term| term != *current));
    progress
}

/// Runs `step`, reserving disk space and retrying if the step needs space. Space must be reserved
/// before Raft sees the entry, because a failed append stops the Raft core.
async fn with_reserved_space<T>(
    replica: &Replica,
    what: Purpose,
    mut has_room: bool,
    mut step: impl FnMut(bool) -> Result<T, MissingPrecondition>,
) -> Result<T, SubmitError> {
    // Appends would disturb the election of a successor. This is not part of `progress`, which runs
    // under the leader lock, because a lease check may lock the failure detector.
    let node = &replica.published.node;
    if node.is_being_replaced() && replica.term().is_none() {
        return Err(SubmitError::NotLeader);
    }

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
    submission: Submission,
    purpose: Purpose,
    required_offset: Option<Offset>,
    progress: impl Fn() -> ReplicaProgress + Copy,
) {
    let shared = &replica.proposals;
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

    let machine = replica.machine();
    let unseen = UnseenRejections {
        is_new: replica.is_new(),
        has_peers: replica.published.node.has_peers(),
    };
    let step =
        |has_room| shared.admit_batch(&header, admission, has_room, unseen, machine, progress);
    // Only this task adds bytes in flight. Checking first saves deciding on the batch twice.
    let bytes = shared.leader.lock().in_flight_bytes() + batch.len() as u64;
    let has_room = replica.log().has_reserved(bytes) && !replica.has_full_followers();
    match with_reserved_space(replica, purpose, has_room, step).await {
        Err(error) => {
            shared.leader.lock().expect_retry(&header);
            done(Err(error));
        }
        // Without a lease this leader may be deposed, and could reject a batch that the current
        // leader would accept.
        Ok(BatchAction::Answer(BatchResponse::Refused(_))) if replica.term().is_none() => {
            replica.expect_retry(&header);
            done(Err(SubmitError::NotLeader));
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
            let published = Arc::clone(&replica.published);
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
                    published.assert_published(place.index);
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

            let is_misplaced = required_offset.is_some_and(|it| it != place.base_offset);
            let offset = if is_misplaced {
                Offset(-1)
            } else {
                place.base_offset
            };
            // The decision is only valid at the predicted position. At any other position, a blank
            // entry is stored instead of the batch.
            replica
                .group
                .propose(
                    term,
                    Command::Conditional(place.index, offset, ConditionalPayload::Records(batch)),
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
    CommandRequest {
        body,
        term,
        purpose,
        done,
    }: CommandRequest,
) {
    let bytes = u64::try_from(HEADER_BYTES + body.len()).expect("a length fits");
    let progress = || progress_in_term(replica, term);
    let step = |has_room| shared.admit_command(bytes, has_room, progress);
    let (term, place) = match with_reserved_space(replica, purpose, false, step).await {
        Ok(taken) => taken,
        Err(error) => return done(Err(error)),
    };

    let proposal = shared.clone();
    let published = Arc::clone(&replica.published);
    let ended = move |outcome: Result<ottla_raft::group::Proposed, ProposeError>| {
        if let Ok(proposed) = &outcome {
            published.assert_published(proposed.id.index);
        }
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

async fn propose_mirrored(
    replica: &Replica,
    guard: MirrorGuard,
    write: MirrorWrite,
    done: oneshot::Sender<Result<(), SubmitError>>,
) {
    let (purpose, bytes, payload) = match &write {
        MirrorWrite::Batch(_, batch) | MirrorWrite::Failover(_, batch) => (
            Purpose::Records,
            batch.len(),
            ConditionalPayload::Records(batch.clone()),
        ),
        MirrorWrite::Command(_, command) => {
            let body = partition::Command::Mirror(command.clone()).encode();
            (
                Purpose::Commands,
                HEADER_BYTES + body.len(),
                ConditionalPayload::Machine(body),
            )
        }
    };
    let (proposals, request) = (replica.proposals.clone(), (guard, &write, bytes as u64));
    let step = |has_room| {
        proposals.admit_mirrored(request, has_room, replica.machine(), || progress(replica))
    };
    let place = match with_reserved_space(replica, purpose, false, step).await {
        Ok(place) => place,
        Err(error) => return drop(done.send(Err(error))),
    };
    if purpose == Purpose::Records {
        replica.is_written.store(true, Ordering::Relaxed);
        replica.flusher.room.granted();
    }

    // A command may be a seal, so no later write is decided while it is in flight.
    let (in_flight, settled) = (purpose == Purpose::Commands)
        .then(oneshot::channel::<()>)
        .unzip();
    let published = Arc::clone(&replica.published);
    let ended = move |outcome: Result<ottla_raft::group::Proposed, ProposeError>| {
        if let Ok(proposed) = &outcome {
            published.assert_published(proposed.id.index);
        }
        proposals.ended(place.index, outcome.is_ok(), None);
        drop((
            in_flight,
            done.send(outcome.map(drop).map_err(SubmitError::from)),
        ));
    };
    let command = Command::Conditional(place.index, place.base_offset, payload);
    replica.group.propose(guard.term, command, ended).await;
    if let Some(settled) = settled {
        drop(settled.await);
    }
}
