//! The handle through which peers reach a Raft group's replica on this broker.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use ottla_base::ids::{BrokerId, Offset, RaftIndex, ReplicaId, Term};
use ottla_base::sync::Mutex;
use ottla_flush::flusher::{FlushCallback, LogFlusher};
use ottla_log::journal::Journal;
use ottla_log::{Checkpoint, Log, LogError};
use ottla_net::BoxFuture;

use crate::applier::decode_stored_membership;
use crate::core::{Core, CoreGuard, Metrics, Raft, Stopped};
use crate::direct::CorePermit;
use crate::divergence::contradicted_entry;
use crate::log_store::stored_term;
use crate::reserve::{Purpose, reserve, reserve_for_coordinator};
use crate::settings::VOTE_TIMEOUT;
use crate::shared_machine::SharedMachine;
use crate::transport::ReplicaHandle;
use crate::transport::groups::{Answers, Behind, ReplicaState};
use crate::types::{AppendRequest, RaftVote, TypeConfig, raft_log_id};

/// A local replica and its Raft core.
pub(super) struct GroupMember {
    pub(super) me: ReplicaId,
    pub(super) core: Arc<Core>,
    pub(super) machine: Arc<dyn SharedMachine>,
    pub(super) log: Arc<Log>,
    pub(super) journal: Arc<Journal>,
    pub(super) flusher: Arc<LogFlusher>,
    pub(super) voted: Option<Term>,
    pub(super) timing: crate::liveness::Timing,
}

/// Returns the other voters that are not known to have `index`, each with its last known index.
/// Empty unless this replica is the leader.
fn voters_without(
    metrics: &Metrics,
    index: Option<u64>,
) -> impl Iterator<Item = (ReplicaId, Option<u64>)> {
    let held = metrics
        .replication
        .iter()
        .flatten()
        .map(|(replica, held)| (*replica, held.map(|id| id.index())));
    let votes = |replica: ReplicaId| {
        metrics
            .membership_config
            .voter_ids()
            .any(|voter| voter == replica)
    };
    held.filter(move |(replica, held)| *held < index && *replica != metrics.id && votes(*replica))
}

fn standing(metrics: &Metrics, me: ReplicaId) -> ReplicaState {
    let leader = &metrics.vote.leader_id;
    ReplicaState {
        term: Term(leader.term),
        voted_for: leader.voted_for,
        // A restarted core still has the vote that elected it, but is no longer the leader.
        elected: metrics.vote.committed && (leader.voted_for != me || metrics.state.is_leader()),
        alive: metrics.running_state.is_ok(),
    }
}

impl GroupMember {
    /// Returns the current leader's vote if that leader's term is at most `over`, the term whose
    /// lease has expired. The leader may be this replica.
    fn expired_leader_vote(&self, over: Option<Term>) -> Option<RaftVote> {
        let vote = self.core.metrics(|metrics| metrics.vote);
        (vote.committed && over.is_some_and(|over| vote.leader_id.term <= over.0)).then_some(vote)
    }

    fn leads(&self) -> bool {
        self.core
            .metrics(|metrics| metrics.running_state.is_ok() && metrics.state.is_leader())
    }

    /// Revokes openraft's lease for a leader that the failure detector considers gone, by sending
    /// the core a synthetic leadership transfer from that leader. The core ignores the transfer if
    /// it already follows a different leader.
    async fn revoke_leader_lease(
        &self,
        raft: &Raft,
        leader: Option<RaftVote>,
    ) -> Result<(), Stopped> {
        match leader.filter(|vote| vote.leader_id.voted_for != self.me) {
            Some(vote) => {
                let handed_over = TransferLeaderRequest::new(vote, vote.leader_id.voted_for, None);
                raft.handle_transfer_leader(handed_over).await.map(drop)
            }
            None => Ok(()),
        }
    }

    /// Runs `work` on the Raft core, waking the core if it is hibernating.
    fn on_core<'a, T: Send + 'a, F>(
        &'a self,
        work: impl FnOnce(CoreGuard) -> F + Send + 'a,
    ) -> BoxFuture<'a, Result<T, String>>
    where
        F: Future<Output = Result<T, Stopped>> + Send + 'a,
    {
        Box::pin(async move { self.core.run(work).await.map_err(|error| error.to_string()) })
    }
}

impl ReplicaHandle for GroupMember {
    fn replica(&self) -> ReplicaId {
        self.me
    }

    fn log(&self) -> Option<Arc<Log>> {
        Some(Arc::clone(&self.log))
    }

    fn standing(&self) -> ReplicaState {
        let standing = self.core.metrics(|metrics| standing(metrics, self.me));
        ReplicaState {
            alive: standing.alive && self.core.is_healthy(),
            ..standing
        }
    }

    fn acknowledged_by(&self, follower: ReplicaId, term: Term) -> Option<RaftIndex> {
        self.core.metrics(|metrics| {
            let held = (*metrics.replication.as_ref()?.get(&follower)?)?;
            (metrics.vote.leader_id.term == term.0).then(|| RaftIndex(held.index()))
        })
    }

    fn has_lost(&self, acknowledged: RaftIndex, term: Term) -> bool {
        // A later leader may have truncated the log, so read the term after the log.
        self.log.state().last.map(|it| it.index) < Some(acknowledged)
            && !self.flusher.is_page_cache()
            && stored_term(&self.journal, self.log.id()).is_ok_and(|voted| voted <= Some(term))
    }

    fn possible_voters(&self) -> Vec<BTreeSet<ReplicaId>> {
        if !self.standing().alive {
            return Vec::new();
        }
        self.core.metrics(|metrics| {
            let committed = metrics.committed_membership_config.membership();
            let last = metrics.membership_config.membership();
            [&committed.get_joint_config()[..], last.get_joint_config()].concat()
        })
    }

    fn deleted_upto(&self) -> Offset {
        let (log_start, _, archive) = self.machine.marks();
        log_start.max(archive.local_start)
    }

    fn has_applied(&self, index: RaftIndex) -> bool {
        self.core.metrics(|metrics| {
            metrics
                .last_applied
                .is_some_and(|applied| applied.index() >= index.0)
        })
    }

    fn is_hibernating(&self) -> bool {
        self.core.is_hibernating()
    }

    fn wants_prompt_commits(&self) -> bool {
        self.core.wants_prompt_commits.load(Ordering::Relaxed) || self.core.readers.are_active()
    }

    fn voted(&self) -> Option<Term> {
        self.voted
    }

    fn behind(&self, mark: Option<RaftIndex>) -> Behind {
        self.core.metrics(|metrics| {
            let end = |last: Option<u64>| last.map_or(0, |last| last + 1);
            let lacking = |(replica, held): (ReplicaId, _)| {
                (
                    replica.broker,
                    end(metrics.last_log_index).saturating_sub(end(held)),
                )
            };
            let voters = voters_without(metrics, mark.map(|mark| mark.0))
                .map(lacking)
                .collect();
            Behind {
                last: metrics.last_log_index.map(RaftIndex),
                voters,
            }
        })
    }

    fn lacks(&self, broker: BrokerId) -> bool {
        let lacks_entries = self.core.metrics(|metrics| {
            metrics.replication.iter().flatten().any(|(replica, held)| {
                replica.broker == broker && held.map(|id| id.index()) < metrics.last_log_index
            })
        });
        lacks_entries || self.core.is_commit_outstanding(broker)
    }

    fn heartbeat(&self) -> BoxFuture<'_, ()> {
        let told = self.on_core(move |raft| async move {
            raft.trigger().reset_backoff([]).await?;
            self.core.heartbeat(&raft).await
        });
        // Fails only if the core has stopped.
        Box::pin(told.map(drop))
    }

    fn elect(&self, over: Option<Term>) -> BoxFuture<'_, ()> {
        let leader = self.expired_leader_vote(over);
        let stood = self.on_core(move |raft| async move {
            self.revoke_leader_lease(&raft, leader).await?;
            // A leader that has not committed its blank entry ignores the election. It has no claim
            // yet, so nothing else resumes its replication when a follower's broker returns.
            raft.trigger().reset_backoff([]).await?;
            let before = raft.metrics().borrow_watched().vote;
            raft.trigger().elect(true).await?;
            // A pre-vote does not show in the metrics, so the core would look idle. Hold the core
            // so that it cannot hibernate before the responses arrive.
            drop(
                raft.wait(Some(self.timing.extend(VOTE_TIMEOUT)))
                    .metrics(|now| now.vote != before, "the pre-vote has finished")
                    .await,
            );
            Ok(())
        });
        // Fails only if the core has stopped.
        Box::pin(stood.map(drop))
    }

    fn reserve(&self, bytes: u64, what: Purpose) -> BoxFuture<'_, Result<(), LogError>> {
        Box::pin(async move {
            match reserve(&self.log, bytes, what).await {
                Err(LogError::Full) if self.machine.reads_records() => {
                    reserve_for_coordinator(&self.log, bytes).await
                }
                reserved => reserved,
            }
        })
    }

    fn append(&self, requests: BoxStream<'static, AppendRequest>) -> BoxFuture<'_, Answers> {
        let (core, in_core) = (Arc::clone(&self.core), Arc::<RequestsInCore>::default());
        let requests = requests.then({
            let (core, in_core) = (Arc::clone(&core), Arc::clone(&in_core));
            let log = Arc::clone(&self.log);
            move |request| {
                let (core, in_core) = (Arc::clone(&core), Arc::clone(&in_core));
                let contradicted = contradicted_entry(&log, &request);
                async move {
                    if let Some(committed) = contradicted {
                        Box::pin(core.refuse_leader(request.vote, committed)).await;
                    }
                    in_core.add(&core, request.vote).await;
                    request
                }
            }
        });
        // Wake the core lazily, when the first response is awaited, so that the caller can keep
        // serving other groups' sessions.
        let answers = async move {
            let raft = match core.keep_awake().await {
                Ok(raft) => raft,
                Err(stopped) => return futures::stream::iter([Err(stopped)]).boxed(),
            };
            let answers = core.enter(async { raft.stream_append(requests).boxed() });
            let answers = answers.await.inspect(move |answer| {
                // Keep the core awake for the whole session.
                let _held = &raft;
                in_core.remove(matches!(answer, Ok(Ok(_))));
            });
            answers.boxed()
        };
        Box::pin(std::future::ready(
            answers
                .flatten_stream()
                .map(|answer| answer.map_err(|error| error.to_string()))
                .boxed(),
        ))
    }

    fn append_directly(&self, request: &AppendRequest, done: FlushCallback) -> bool {
        self.core.direct.try_append(request, done)
    }

    fn hand_over(&self) {
        self.core.start_hand_over();
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.core.spawn(task);
    }

    fn vote(
        &self,
        mut request: VoteRequest<TypeConfig>,
        pre: bool,
        over: Option<Term>,
    ) -> BoxFuture<'_, Result<VoteResponse<TypeConfig>, String>> {
        let leader = self.expired_leader_vote(over);
        // `revoke_leader_lease` cannot revoke the lease on a replica that still considers itself
        // the leader, so handle that case here.
        if let Some(vote) = leader.filter(|_| self.leads()) {
            if pre {
                // Compute the response that openraft would give without the lease. A pre-vote is
                // not binding, because the real vote is requested afterward.
                let last = self.log.state().last.map(raft_log_id);
                let would = request.last_log_id >= last
                    && request.vote.leader_id.term > vote.leader_id.term;
                return Box::pin(std::future::ready(Ok(VoteResponse::new(vote, last, would))));
            }
            // Make the core treat the request as a leadership transfer to the candidate.
            request.leadership_transfer = true;
        }
        self.on_core(move |raft| async move {
            self.revoke_leader_lease(&raft, leader).await?;
            let answer = if pre {
                raft.pre_vote(request).await
            } else {
                raft.vote(request).await
            };
            answer.map_err(|error| error.into_fatal().unwrap_or(Stopped::Stopped))
        })
    }

    fn transfer(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> BoxFuture<'_, Result<(), String>> {
        self.on_core(|raft| async move { raft.handle_transfer_leader(request).await.map(drop) })
    }

    fn install(
        &self,
        vote: RaftVote,
        snapshot: Checkpoint,
    ) -> BoxFuture<'_, Result<RaftVote, String>> {
        Box::pin(async move {
            // openraft does not check this.
            if snapshot.id.term.0 > vote.leader_id.term {
                return Err(format!(
                    "the snapshot at {} has a later term than its leader's term {}",
                    snapshot.id, vote.leader_id.term
                ));
            }

            // Validate the snapshot first, because a failed restore would stop the Raft core. If
            // the snapshot is rejected here, the leader retries.
            let readable = Arc::clone(&self.machine).restore(&snapshot.machine);
            readable
                .map(drop)
                .map_err(|error| format!("invalid snapshot at {}: {error}", snapshot.id))?;

            let last_membership = decode_stored_membership(&snapshot.membership)
                .map_err(|error| error.to_string())?;
            let meta = SnapshotMetaOf::<TypeConfig> {
                last_log_id: Some(raft_log_id(snapshot.id)),
                last_membership,
            };
            let snapshot = SnapshotOf::<TypeConfig, Checkpoint> { meta, snapshot };
            // In a separate task, so that the permit outlasts the installation even if the leader
            // cancels the call.
            let core = Arc::clone(&self.core);
            let installed = self.core.spawn(async move {
                let raft = core.awake().await?;
                raft.install_full_snapshot(vote, snapshot).await
            });
            match installed.await.unwrap_or(Err(Stopped::Stopped)) {
                Ok(response) => Ok(response.vote),
                Err(stopped) => Err(stopped.to_string()),
            }
        })
    }
}

/// A session's requests that await the core's response. They share one permit.
#[derive(Default)]
struct RequestsInCore(Mutex<Option<Burst>>);

struct Burst {
    permit: CorePermit,
    requests: usize,
    /// The vote in the latest request.
    vote: RaftVote,
}

impl RequestsInCore {
    /// Prepares the core for another request. Calls must not overlap.
    async fn add(&self, core: &Core, vote: RaftVote) {
        if let Some(burst) = &mut *self.0.lock() {
            (burst.requests, burst.vote) = (burst.requests + 1, vote);
            return;
        }
        let permit = core.direct.permit();
        *self.0.lock() = Some(Burst {
            permit,
            requests: 1,
            vote,
        });
        // This fails only if the core has stopped, which the request's response reports.
        drop(core.hand_over().await);
    }

    /// Records a response. If the core has accepted the last request, later ones may bypass it.
    fn remove(&self, is_accepted: bool) {
        let finished = self.0.lock().take_if(|burst| {
            burst.requests -= 1;
            burst.requests == 0
        });
        if let Some(burst) = finished.filter(|_| is_accepted) {
            burst.permit.allow_direct_appends(burst.vote);
        }
    }
}
