//! Manages a replica's openraft instance, called its *core*. The core is shut down while the
//! replica hibernates and is restarted on demand (`replication-timing.md`).
//!
//! # Invariants
//! - A replica has at most one core at a time, and its successive cores share one applier.
//! - A core hibernates only when no caller holds a reference to it. Its last metrics are reported
//!   in its place until the next core reaches the same state.
//! - A core has seen all [direct appends](crate::direct) before it handles another request.
//! - A core is restored as the leader only if it was the leader when it was shut down, or if this
//!   process has [elected it without a core](crate::hibernated_start).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::{RaftMetrics, ServerState};
use ottla_base::ids::{BrokerId, ReplicaId, Term};
use ottla_base::sync::RwLock;

use crate::applier::Applier;
use crate::commit_wakeups::CommitWakeups;
use crate::direct::{CorePermit, DirectAppends};
use crate::log_store::LogStore;
use crate::node::Node;
use crate::readers::Readers;
use crate::runtime::{GroupScope, JoinHandle};
use crate::settings::raft_config;
use crate::transport::client::GroupNetwork;
use crate::transport::heartbeats::HeartbeatRequests;
use crate::types::{RaftLogId, RaftVote, Runtime, TypeConfig, log_id};

pub(super) type Raft = openraft::Raft<TypeConfig, Applier>;
pub(super) type Metrics = RaftMetrics<TypeConfig>;
pub(super) type Stopped = Fatal<TypeConfig>;

/// How long a waking leader waits for its core to restore the followers' replication progress. This
/// involves no requests to other brokers.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(1);

/// The components from which each of a replica's cores is built. The group owns them to avoid a
/// reference cycle: they hold the node, which holds the [`Core`].
pub(super) struct CoreParts {
    pub(super) me: ReplicaId,
    pub(super) store: LogStore,
    pub(super) network: GroupNetwork,
    pub(super) node: Arc<Node>,
    pub(super) seed: u64,
    pub(super) scope: Arc<GroupScope>,
    pub(super) wakeups: Arc<CommitWakeups>,
    /// The applier, parked while the replica hibernates. The lock is held while a core shuts down
    /// or starts.
    pub(super) parked: tokio::sync::Mutex<Option<Box<Applier>>>,
}

pub(super) struct Core {
    parts: Weak<CoreParts>,
    seed: u64,
    scope: Arc<GroupScope>,
    pub(super) direct: Arc<DirectAppends>,
    state: RwLock<State>,
    heartbeats: Arc<HeartbeatRequests>,
    /// Whether this replica asks its leader for prompt commit notices.
    pub(super) wants_prompt_commits: AtomicBool,
    /// The consumers of a follower, which also need prompt commit notices.
    pub(super) readers: Readers,

    is_used: AtomicBool,
    /// Whether the applier is parked. This is an atomic so that polling thousands of replicas is
    /// cheap.
    is_resting: AtomicBool,
    /// Whether the replica was elected without a core, and no core has applied the term's blank
    /// entry yet.
    is_term_empty: AtomicBool,
}

/// A core that is awake and knows the whole log, for as long as this is held.
pub(super) struct CoreGuard {
    raft: Arc<Raft>,
    _permit: CorePermit,
}

impl std::ops::Deref for CoreGuard {
    type Target = Raft;

    fn deref(&self) -> &Raft {
        &self.raft
    }
}

enum State {
    Awake(Arc<Raft>),
    /// The core is hibernating, shutting down or starting. A replica that is stopped while
    /// hibernating stays in this state.
    Resting(Box<Metrics>),
}

/// Returns the current term if `me` is the leader.
pub(super) fn led_term(metrics: &Metrics, me: ReplicaId) -> Option<Term> {
    // A restarted core still has the vote that elected it, but is no longer the leader.
    let leader = &metrics.vote.leader_id;
    let leads = metrics.state.is_leader() && metrics.vote.committed && leader.voted_for == me;
    leads.then_some(Term(leader.term))
}

/// Returns whether the replica is a leader that has not applied an entry of its own term.
fn is_term_empty(metrics: &Metrics) -> bool {
    let applied = metrics.last_applied.map(|id| log_id(&id).term);
    led_term(metrics, metrics.id).is_some_and(|term| applied < Some(term))
}

/// Returns whether a core has no pending work. A leader can do nothing for followers on
/// `unreachable` brokers, and the node wakes it when they return.
fn is_settled(metrics: &Metrics, unreachable: &BTreeSet<BrokerId>) -> bool {
    let applied = metrics.last_applied;
    let is_done = match &metrics.replication {
        Some(held) => {
            let membership = metrics.membership_config.membership();
            let is_changing = membership.get_joint_config().len() > 1
                || membership.learner_ids().next().is_some();
            let is_applied = applied.map(|id| id.index()) == metrics.last_log_index;
            let is_replicated = held
                .iter()
                .all(|(replica, held)| *held == applied || unreachable.contains(&replica.broker));
            !is_changing && is_applied && is_replicated
        }
        None => metrics.state.is_follower() && applied == metrics.local_committed,
    };
    is_done && metrics.running_state.is_ok()
}

/// Returns the last log id of each follower that is known to have all entries. Other followers must
/// be probed, because openraft does not expect a response below the probed index. The result is
/// empty if the leader's whole log is purged, because openraft then sends snapshots instead.
fn follower_progress(metrics: &Metrics) -> BTreeMap<ReplicaId, RaftLogId> {
    let all = metrics.replication.iter().flatten();
    let probed = all.filter(|(replica, held)| {
        **replica != metrics.id && **held == metrics.last_applied && **held > metrics.purged
    });
    probed
        .filter_map(|(replica, held)| Some((*replica, (*held)?)))
        .collect()
}

impl CoreParts {
    async fn start(&self, applier: Applier, restores_leader: bool) -> Result<Raft, Stopped> {
        let settings = raft_config(self.store.id(), restores_leader, self.node.timing())
            .validate()
            .expect("the settings are constants");
        let store = self.store.with_applied(applier.last());
        let store = store.with_node(&self.node, self.me);
        // Box the future so that its size does not inflate the callers' futures.
        let core = Box::pin(Raft::new(
            self.me,
            Arc::new(settings),
            self.network.clone(),
            store,
            applier,
        ));
        Runtime::scope(self.seed, Arc::clone(&self.scope).enter(core)).await
    }

    /// Starts a core and waits until it reaches the state of the previous core.
    async fn resume(&self, applier: Applier, before: &Metrics) -> Result<Raft, Stopped> {
        let held = follower_progress(before);
        self.network.set_known(held.clone());

        let raft = self
            .start(applier, led_term(before, self.me).is_some())
            .await?;
        let started = tokio::time::Instant::now();
        // The core only handles this request after it has published its first metrics.
        raft.with_raft_state(|_| ()).await?;
        if !before.state.is_leader() && started.elapsed().is_zero() {
            // A core neither campaigns nor votes at the exact instant it started. On a coarse or
            // simulated clock that instant can persist, so wait for the clock to advance.
            tokio::time::sleep(Duration::from_millis(1)).await;
        }

        if is_term_empty(before) {
            // The restored leader appends its blank entry. Callers predict the positions of their
            // proposals from the end of the log, so they must not use the core before that.
            raft.wait(None)
                .metrics(|now| !is_term_empty(now), "the blank entry is applied")
                .await
                .map_err(|_| Fatal::Stopped)?;
        }
        if !held.is_empty() {
            let is_there = |now: &Metrics| {
                now.replication.as_ref().is_none_or(|now| {
                    let mut restored = held.keys().chain([&self.me]);
                    restored.all(|it| now.get(it).is_none_or(|now| *now >= before.last_applied))
                })
            };
            drop(
                raft.wait(Some(PROGRESS_TIMEOUT))
                    .metrics(is_there, "follower progress is restored")
                    .await,
            );
        }
        // Clear the saved follower progress before any caller can start an election in a new term.
        self.network.set_known(BTreeMap::new());
        Ok(raft)
    }
}

impl Core {
    /// Starts a replica's first core.
    pub(super) async fn start(
        parts: &Arc<CoreParts>,
        applier: Applier,
        restores_leader: bool,
    ) -> Result<Arc<Self>, Stopped> {
        let raft = parts.start(applier, restores_leader).await?;
        Ok(Self::new(parts, State::Awake(Arc::new(raft))))
    }

    /// Creates a hibernating replica. `metrics` must describe `applier` and the stored state.
    pub(super) async fn hibernating(
        parts: &Arc<CoreParts>,
        applier: Applier,
        metrics: Metrics,
    ) -> Arc<Self> {
        *parts.parked.lock().await = Some(Box::new(applier));
        Self::new(parts, State::Resting(Box::new(metrics)))
    }

    fn new(parts: &Arc<CoreParts>, state: State) -> Arc<Self> {
        let (is_resting, is_term_empty) = match &state {
            State::Awake(_) => (false, false),
            State::Resting(metrics) => (true, is_term_empty(metrics)),
        };
        let heartbeats = Arc::clone(&parts.network.heartbeats);
        let direct = Arc::clone(&parts.store.direct);
        let (seed, scope, parts) = (parts.seed, Arc::clone(&parts.scope), Arc::downgrade(parts));
        Arc::new(Self {
            parts,
            seed,
            scope,
            direct,
            state: RwLock::new(state),
            heartbeats,
            wants_prompt_commits: false.into(),
            readers: Readers::default(),
            is_used: (!is_resting).into(),
            is_resting: is_resting.into(),
            is_term_empty: is_term_empty.into(),
        })
    }

    /// Reads the metrics without waking the core. `look` must not take a lock.
    pub(super) fn metrics<T>(&self, look: impl FnOnce(&Metrics) -> T) -> T {
        match &*self.state.read() {
            State::Awake(raft) => look(&raft.metrics().borrow_watched()),
            State::Resting(metrics) => look(metrics),
        }
    }

    /// Returns `true` if none of the core's tasks has panicked.
    pub(super) fn is_healthy(&self) -> bool {
        self.scope.is_healthy()
    }

    pub(super) fn is_hibernating(&self) -> bool {
        self.is_resting.load(Ordering::Relaxed)
    }

    pub(super) fn is_term_empty(&self) -> bool {
        self.is_term_empty.load(Ordering::Acquire)
    }

    /// Returns whether the core was used since the last call.
    pub(super) fn take_used(&self) -> bool {
        self.is_used.swap(false, Ordering::Relaxed)
    }

    fn if_awake(&self) -> Option<Arc<Raft>> {
        match &*self.state.read() {
            State::Awake(raft) => Some(Arc::clone(raft)),
            State::Resting(_) => None,
        }
    }

    /// Returns the core, waking it if it is hibernating.
    pub(super) async fn awake(self: &Arc<Self>) -> Result<CoreGuard, Stopped> {
        let raft = self.keep_awake().await?;
        let _permit = self.direct.permit();
        self.hand_over().await?;
        Ok(CoreGuard { raft, _permit })
    }

    /// Like [`Core::awake`], but the caller needs a [`CorePermit`] for each use of the core.
    pub(super) async fn keep_awake(self: &Arc<Self>) -> Result<Arc<Raft>, Stopped> {
        self.is_used.store(true, Ordering::Relaxed);
        if let Some(raft) = self.if_awake() {
            return Ok(raft);
        }
        self.spawn_wake().await.unwrap_or(Err(Fatal::Stopped))
    }

    /// Wakes the core in a separate task, so that a canceled caller cannot leave it partially
    /// started. If this were async or inlined, each calling crate would compile openraft's core.
    #[inline(never)]
    fn spawn_wake(self: &Arc<Self>) -> JoinHandle<Result<Arc<Raft>, Stopped>> {
        let this = Arc::clone(self);
        self.spawn(async move { this.wake().await })
    }

    /// Gives the core the entries that were appended directly, and waits until it has them.
    pub(super) async fn hand_over(&self) -> Result<(), Stopped> {
        let Some(request) = self.direct.unseen_request() else {
            return Ok(());
        };
        let raft = self.if_awake().ok_or(Fatal::Stopped)?;
        // The core only rejects the request if another caller has handed the entries over first.
        let appended = Box::pin(raft.append_entries(request)).await;
        appended
            .map(drop)
            .map_err(|error| error.into_fatal().unwrap_or(Fatal::Stopped))
    }

    /// Like [`Core::hand_over`], but does not wait.
    pub(super) fn start_hand_over(self: &Arc<Self>) {
        if self.direct.has_unseen() {
            let this = Arc::clone(self);
            self.spawn(async move {
                if this.hand_over().await.is_err() {
                    this.direct.close();
                }
            });
        }
    }

    /// Spawns a task of this group, which uses the group's seeded random number generator.
    pub(super) fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.scope.spawn(Box::pin(Runtime::scope(self.seed, work)))
    }

    /// Runs `work` on the core, using the group's seeded random number generator.
    pub(super) async fn run<T, F>(
        self: &Arc<Self>,
        work: impl FnOnce(CoreGuard) -> F,
    ) -> Result<T, Stopped>
    where
        F: Future<Output = Result<T, Stopped>>,
    {
        let raft = self.awake().await?;
        Runtime::scope(self.seed, work(raft)).await
    }

    /// Runs `work` as part of this group, so that openraft spawns its tasks on the group's shard.
    pub(super) async fn enter<T>(&self, work: impl Future<Output = T>) -> T {
        Runtime::scope(self.seed, Arc::clone(&self.scope).enter(work)).await
    }

    /// Returns whether the follower on `broker` may have missed the last commit notice.
    pub(super) fn is_commit_outstanding(&self, broker: BrokerId) -> bool {
        let parts = self.parts.upgrade();
        parts.is_some_and(|parts| parts.network.is_commit_outstanding(broker))
    }

    /// Sends a heartbeat over the network to every follower.
    pub(super) async fn heartbeat(&self, raft: &Raft) -> Result<(), Stopped> {
        self.heartbeats.expect_remote();
        raft.trigger().heartbeat().await
    }

    async fn wake(&self) -> Result<Arc<Raft>, Stopped> {
        let parts = self.parts.upgrade().ok_or(Fatal::Stopped)?;
        let mut parked = parts.parked.lock().await;
        if let Some(raft) = self.if_awake() {
            return Ok(raft);
        }

        self.is_resting.store(false, Ordering::Relaxed);
        let applier = parked.take().ok_or(Fatal::Stopped)?;
        parts.node.awake.mark_awake(parts.store.id());
        applier.report_wakeup();
        let resumed = parts.resume(*applier, &self.metrics(Metrics::clone)).await;
        let raft = Arc::new(resumed.inspect_err(|error| self.failed(&parts, error))?);
        *self.state.write() = State::Awake(Arc::clone(&raft));
        self.is_term_empty.store(false, Ordering::Release);
        Ok(raft)
    }

    /// Shuts the core down if it has no pending work and has not been used since
    /// [`Core::take_used`]. Returns whether the replica is now hibernating.
    pub(super) async fn hibernate(&self, parts: &CoreParts) -> bool {
        let mut parked = parts.parked.lock().await;
        // A permit would needlessly end the direct appends of an open replication session.
        if matches!(&*self.state.read(), State::Awake(raft) if Arc::strong_count(raft) > 1) {
            return false;
        }
        self.scope.tasks.release();
        let _permit = self.direct.permit();
        if self.hand_over().await.is_err() {
            return false;
        }
        let Some((raft, before)) = self.take_if_settled(&self.unreachable_followers(parts)) else {
            return false;
        };

        // The metrics may not reflect messages that are still queued. The core handles this request
        // after all of those messages.
        let now = raft.with_raft_state(|state| {
            (
                state.vote_ref().leader_id,
                state.log_ids.last().map(|id| id.index()),
            )
        });
        if now.await != Ok((before.vote.leader_id, before.last_log_index)) {
            *self.state.write() = State::Awake(raft);
            return false;
        }

        match Runtime::scope(self.seed, Self::shut_down(parts, raft, before)).await {
            Ok((applier, metrics)) => {
                (*parked, *self.state.write()) =
                    (Some(Box::new(applier)), State::Resting(Box::new(metrics)))
            }
            Err(error) => self.failed(parts, &error),
        }
        self.is_resting.store(parked.is_some(), Ordering::Relaxed);
        parts.node.awake.mark_hibernating(parts.store.id());
        parked.is_some()
    }

    /// Returns the brokers of a leader's unreachable followers. If one of them returns after this
    /// call, the node's heartbeat either keeps the core awake or wakes it.
    fn unreachable_followers(&self, parts: &CoreParts) -> BTreeSet<BrokerId> {
        let mut brokers: BTreeSet<BrokerId> = self.metrics(|metrics| {
            let replicas = metrics.replication.iter().flatten();
            replicas.map(|(replica, _)| replica.broker).collect()
        });
        brokers.retain(|broker| *broker != parts.me.broker && !parts.node.is_alive(*broker));
        brokers
    }

    fn take_if_settled(&self, unreachable: &BTreeSet<BrokerId>) -> Option<(Arc<Raft>, Metrics)> {
        let mut state = self.state.write();
        let State::Awake(raft) = &*state else {
            return None;
        };
        // Callers can only obtain the core under this lock, so no new reference can appear after
        // this check.
        if Arc::strong_count(raft) > 1 || self.is_used.load(Ordering::Relaxed) || !self.is_healthy()
        {
            return None;
        }
        let (raft, metrics) = (
            Arc::clone(raft),
            Some(raft.metrics().borrow_watched().clone())
                .filter(|it| is_settled(it, unreachable))?,
        );
        *state = State::Resting(Box::new(metrics.clone()));
        Some((raft, metrics))
    }

    /// Shuts the core down. Returns the applier and the metrics to report while the replica
    /// hibernates.
    async fn shut_down(
        parts: &CoreParts,
        raft: Arc<Raft>,
        before: Metrics,
    ) -> Result<(Applier, Metrics), Stopped> {
        let returned = raft
            .with_state_machine(|applier| Box::pin(std::future::ready(applier.return_on_drop())))
            .await?;
        drop(raft.shutdown().await);
        let mut last = raft.metrics().borrow_watched().clone();
        if last.running_state != Err(Fatal::Stopped) {
            return Err(last.running_state.err().unwrap_or(Fatal::Panicked));
        }

        drop(raft);
        let mut applier = returned.await.map_err(|_| Fatal::Stopped)?;
        applier.shrink();
        for config in [
            &mut last.membership_config,
            &mut last.committed_membership_config,
        ] {
            if config == applier.membership() {
                *config = Arc::clone(applier.membership());
            }
        }
        // The next core assumes that the whole log is flushed.
        parts
            .store
            .await_flushed()
            .await
            .map_err(|_| Fatal::Stopped)?;

        // A late response may have moved the core to a later term or elected it. In that case it
        // wakes as a follower, as it would after a restart.
        let leads = before.state.is_leader()
            && last.current_term == before.current_term
            && last.vote == before.vote;
        let (state, replication) = if leads {
            (ServerState::Leader, before.replication)
        } else {
            (ServerState::Follower, None)
        };
        let vote = parts
            .store
            .stored_vote()
            .map_err(|_| Fatal::Stopped)?
            .unwrap_or(last.vote);
        Ok((
            applier,
            Metrics {
                running_state: Ok(()),
                state,
                replication,
                vote,
                heartbeat: None,
                ..last
            },
        ))
    }

    /// Stops the core because the leader with `vote` lacks the `committed` entry, unless that leader
    /// was deposed.
    pub(super) async fn refuse_leader(&self, vote: RaftVote, committed: ottla_base::ids::LogId) {
        let (Some(parts), Some(raft)) = (self.parts.upgrade(), self.if_awake()) else {
            return;
        };
        let stored = parts.store.stored_vote().ok().flatten();
        let is_deposed = stored.is_some_and(|it| it.leader_id.term > vote.leader_id.term);
        if is_deposed || self.metrics(|metrics| metrics.running_state.is_err()) {
            return;
        }
        tracing::error!(
            partition = %parts.store.id(), %committed, leader = %vote.leader_id.voted_for,
            "the leader lacks entries that this replica has committed; stopping the replica, which may have \
             their only copy"
        );
        self.direct.close();
        drop(Runtime::scope(self.seed, raft.shutdown()).await);
    }

    fn failed(&self, parts: &CoreParts, error: &Stopped) {
        tracing::error!(partition = %parts.store.id(), %error, "failed to hibernate or wake a replica");
        self.stop_while_hibernating();
    }

    fn stop_while_hibernating(&self) {
        if let State::Resting(metrics) = &mut *self.state.write() {
            (metrics.running_state, metrics.state) = (Err(Fatal::Stopped), ServerState::Shutdown);
        }
    }

    /// Asks the applier to [capture a checkpoint](Applier::checkpoint), without waking the core or
    /// keeping it awake.
    pub(super) async fn checkpoint(&self, parts: &CoreParts) {
        let raft = match &mut *parts.parked.lock().await {
            Some(applier) => {
                applier.checkpoint();
                return applier.shrink();
            }
            None => self.if_awake(),
        };
        let Some(raft) = raft else { return };
        let checkpoint = raft.with_state_machine(|applier: &mut Applier| {
            applier.checkpoint();
            Box::pin(std::future::ready(()))
        });
        // A stopped core needs no checkpoint, because its log is recovered at the next start.
        drop(Runtime::scope(self.seed, checkpoint).await);
    }

    /// Shuts the core down permanently.
    pub(super) async fn stop(&self, parts: &CoreParts) {
        self.direct.close();
        let mut parked = parts.parked.lock().await;
        self.is_resting.store(false, Ordering::Relaxed);
        if let Some(applier) = parked.take() {
            applier.report_wakeup();
        }
        match self.if_awake() {
            Some(raft) => drop(Runtime::scope(self.seed, raft.shutdown()).await),
            None => self.stop_while_hibernating(),
        }
        parts.node.awake.mark_hibernating(parts.store.id());
    }
}
