//! A Raft group on this broker: startup, leadership, proposals, checkpoints and shutdown.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::ClientWriteError;
use openraft::impls::leader_id_std;
use openraft::raft::Precondition;
use openraft::vote::RaftLeaderId;
use openraft::{Instant, ReadPolicy};
use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, LogId, Offset, PartitionId, RaftIndex, ReplicaId, Term};
use ottla_base::sync::end_broker_on_panic;
use ottla_flush::blocking::on_disk;
use ottla_flush::flusher::{Flusher, LogFlusher};
use ottla_log::disk::Lane;
use ottla_log::journal::Journal;
use ottla_log::{Checkpoint, Log};
use ottla_net::BoxFuture;

use crate::applier::{Applier, ApplierConfig, Observer, SnapshotSource};
use crate::commit_wakeups::CommitWakeups;
use crate::core::{Core, CoreGuard, CoreParts, Metrics, Raft, led_term};
use crate::hibernated_start;
use crate::log_store::LogStore;
use crate::member::GroupMember;
use crate::node::Node;
use crate::runtime::GroupScope;
use crate::settings::RENEW_AFTER;
use crate::shared_machine::SharedMachine;
use crate::transport::client::GroupNetwork;
use crate::transport::{ReplicaHandle, VotePolicy};
use crate::types::{Applied, Callback, Command, Runtime, TypeConfig, log_id, raft_log_id};

/// The configuration and dependencies needed to start a Raft group.
pub struct GroupConfig {
    /// The id of the local replica, which is its Raft node id.
    pub me: ReplicaId,
    /// The voters with which an empty log is bootstrapped. Ignored unless `me` is one of them: a
    /// replica that was added later or has lost its data learns the voters from the leader.
    pub initial_voters: BTreeSet<ReplicaId>,
    /// The group's brokers in order of leader preference. The order is only a hint.
    pub order: Vec<BrokerId>,
    /// The broker's node, which tracks its peers and their liveness.
    pub node: Arc<Node>,
    /// The group's log, already recovered.
    pub log: Arc<Log>,
    /// The data directory's journal.
    pub journal: Arc<Journal>,
    /// The broker's flusher.
    pub flusher: Arc<Flusher>,
    /// Whether appends are acknowledged before they are synced.
    pub page_cache: bool,
    /// The state machine, restored from `checkpoint`.
    pub machine: Arc<dyn SharedMachine>,
    /// The recovered checkpoint.
    pub checkpoint: Option<Checkpoint>,
    /// The observer to notify after entries are applied.
    pub observer: Arc<dyn Observer>,
    /// The policy that selects the checkpoint used as openraft's snapshot.
    pub snapshots: SnapshotSource,
    /// The seed of the group's random number generator.
    pub seed: u64,
}

/// An error starting a Raft group.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The stored state cannot be used.
    #[error("failed to restore the Raft group's state: {0}")]
    Restore(#[from] io::Error),
    /// The Raft core stopped because its storage failed.
    #[error("failed to start the Raft core: {0}")]
    Core(String),
    /// The term exceeds the range of a Kafka leader epoch.
    #[error(
        "term {0} exceeds the maximum Kafka leader epoch, so this replica cannot become the leader"
    )]
    TermTooHigh(Term),
}

/// Why a proposal was not applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The command was not stored. Either this replica is not the leader in the given term, or a
    /// [`Command::Conditional`] did not land at its expected position.
    #[error("this replica is not the leader of the group")]
    NotLeader,
    /// The entry was appended, but it is unknown whether it will be committed.
    #[error("leadership was lost before the entry was committed")]
    Unknown,
    /// The Raft core has stopped because its storage failed or the broker is shutting down. The
    /// entry may have been appended.
    #[error("the group has stopped")]
    Stopped,
}

/// A proposal that was committed and applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Proposed {
    /// The entry's log id.
    pub id: LogId,
    /// The result of applying the entry.
    pub applied: Applied,
}

/// Wraps a proposer's callback to guarantee that it is called, even if the Raft core drops it.
struct CompletionGuard<F: FnOnce(Result<Proposed, ProposeError>)>(Option<F>);

impl<F: FnOnce(Result<Proposed, ProposeError>)> CompletionGuard<F> {
    fn complete(mut self, outcome: Result<Proposed, ProposeError>) {
        if let Some(done) = self.0.take() {
            done(outcome);
        }
    }
}

impl<F: FnOnce(Result<Proposed, ProposeError>)> Drop for CompletionGuard<F> {
    fn drop(&mut self) {
        if let Some(done) = self.0.take() {
            done(Err(ProposeError::Stopped));
        }
    }
}

/// The members of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members {
    /// The voters. There are two sets during joint consensus.
    pub voters: Vec<BTreeSet<ReplicaId>>,
    /// The learners, which replicate the log but do not vote.
    pub learners: BTreeSet<ReplicaId>,
    /// The last index that each member is known to have. Only populated on the leader.
    pub held: BTreeMap<ReplicaId, Option<RaftIndex>>,
    /// The last index of the local log.
    pub last: Option<RaftIndex>,
    /// The log id of the entry that set this membership.
    pub at: Option<LogId>,
    /// Whether the membership entry is committed. If it is not, the group may revert to the
    /// previous membership.
    pub is_committed: bool,
}

impl Members {
    /// Returns whether `replica` lags the local log by at most `behind` entries.
    #[must_use]
    pub fn is_caught_up(&self, replica: ReplicaId, behind: u64) -> bool {
        let last = self.last.map_or(0, |last| last.0);
        self.held
            .get(&replica)
            .copied()
            .flatten()
            .is_some_and(|held| held.0 + behind >= last)
    }
}

/// Returns whether the leader knows that at least `count` voters have synced all entries up to
/// `index`.
fn is_held_by(metrics: &Metrics, count: usize, index: RaftIndex) -> bool {
    let Some(held) = &metrics.replication else {
        return false;
    };
    let holds = |voter: &ReplicaId| {
        held.get(voter)
            .and_then(Option::as_ref)
            .is_some_and(|last| last.index() >= index.0)
    };
    metrics.membership_config.voter_ids().filter(holds).count() >= count
}

fn has_other_voters(metrics: &Metrics) -> bool {
    let voters = metrics.membership_config.membership().get_joint_config();
    voters.iter().flatten().any(|voter| *voter != metrics.id)
}

/// Returns the index of the current membership, if it has other voters.
fn shared_membership(metrics: &Metrics) -> Option<RaftIndex> {
    let index = metrics
        .membership_config
        .log_id()
        .map_or(0, |id| id.index());
    has_other_voters(metrics).then_some(RaftIndex(index))
}

/// Returns whether the leader must renew openraft's lease before proposing. openraft rejects
/// proposals once no majority has responded for the lease duration, and an idle group sends no
/// requests that would renew the lease.
fn must_renew_lease(metrics: &Metrics) -> bool {
    has_other_voters(metrics)
        && metrics
            .last_quorum_acked
            .is_none_or(|acked| acked.into_inner().elapsed() > RENEW_AFTER)
}

/// A running Raft group.
pub struct Group {
    id: PartitionId,
    me: ReplicaId,
    pub(super) core: Arc<Core>,
    pub(super) parts: Arc<CoreParts>,
    log: Arc<Log>,
    flusher: Arc<LogFlusher>,
    machine: Arc<dyn SharedMachine>,
    voters: Vec<BTreeSet<ReplicaId>>,
    /// Whether `voters` exclude this replica, but their entry may be uncommitted.
    may_be_voter: bool,
    order: Vec<BrokerId>,
    voted: Option<Term>,
    /// The last term in which this replica has proposed an entry since it was opened.
    pub(super) proposed_in: AtomicU64,
    seed: u64,
}

fn membership_change_error(
    error: &openraft::errors::RaftError<TypeConfig, ClientWriteError<TypeConfig>>,
) -> ProposeError {
    use openraft::errors::RaftError;
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => ProposeError::NotLeader,
        RaftError::APIError(_) => ProposeError::Unknown,
        RaftError::Fatal(_) => ProposeError::Stopped,
    }
}

impl Group {
    /// Starts a single-voter group with this replica as its leader. Bootstraps the group if its log
    /// is empty, and otherwise wins an election in a new term. Returns once the blank entry of that
    /// term is applied, at which point the state machine includes every acknowledged write.
    ///
    /// # Errors
    /// Fails if the stored state cannot be used or the Raft core stops.
    pub fn lead(config: GroupConfig) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let seed = config.seed;
            let lead = async {
                let group = Self::start_seeded(config, false).await?;
                group.become_leader().await?;
                Ok(group)
            };
            Runtime::scope(seed, lead).await
        })
    }

    /// Starts the group. The replica starts as the leader if it is the only voter (see
    /// [`Group::lead`]), and as a follower otherwise.
    ///
    /// # Errors
    /// Fails if the stored state cannot be used or the Raft core stops.
    pub fn open(config: GroupConfig) -> BoxFuture<'static, Result<Self, StartError>> {
        Self::open_with(config, false)
    }

    /// Like [`Group::open`], but leaves the replica hibernating unless its stored state needs a
    /// Raft core. Call [`Group::begin_term`] before predicting the position of a proposal.
    ///
    /// # Errors
    /// Fails if the stored state cannot be used or the Raft core stops.
    pub fn open_hibernating(config: GroupConfig) -> BoxFuture<'static, Result<Self, StartError>> {
        Self::open_with(config, true)
    }

    fn open_with(
        config: GroupConfig,
        may_hibernate: bool,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let seed = config.seed;
            let open = async {
                let me = BTreeSet::from([config.me]);
                let group = Self::start_seeded(config, may_hibernate).await?;
                let is_only_voter =
                    group.voters.iter().all(|voters| *voters == me) && !group.voters.is_empty();
                if is_only_voter && !group.is_hibernating() {
                    group.become_leader().await?;
                }
                Ok(group)
            };
            Runtime::scope(seed, open).await
        })
    }

    /// Starts the group as a follower.
    ///
    /// # Errors
    /// Fails if the stored state cannot be used or the Raft core stops.
    pub fn start(config: GroupConfig) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let seed = config.seed;
            Runtime::scope(seed, Self::start_seeded(config, false)).await
        })
    }

    /// Completes the log's membership if necessary, and returns the voters.
    async fn bootstrap(
        config: &GroupConfig,
        store: &LogStore,
    ) -> io::Result<Vec<BTreeSet<ReplicaId>>> {
        let (me, checkpoint) = (config.me, config.checkpoint.as_ref());
        // The usual restart needs no disk thread, because the checkpoint covers the whole log.
        if checkpoint.is_some_and(|it| Some(it.id) == config.log.state().last) {
            let voters = store.voters(checkpoint)?;
            if voters.iter().any(|voters| voters.contains(&me)) {
                return Ok(voters);
            }
        }

        store
            .recover(me, &config.initial_voters, checkpoint)
            .await?;
        let (store, initial) = (store.clone(), config.initial_voters.clone());
        let checkpoint = checkpoint.cloned();
        let bootstrap = move || {
            store.bootstrap(me, &initial, checkpoint.as_ref())?;
            store.voters(checkpoint.as_ref())
        };
        on_disk(&config.log.disk(), Lane::Read, bootstrap)
            .await
            .map_err(io::Error::other)?
    }

    async fn start_seeded(config: GroupConfig, may_hibernate: bool) -> Result<Self, StartError> {
        let (id, flaws) = (config.log.id(), config.node.flaws());
        let replay_bytes = Arc::clone(&config.flusher.replay_bytes);
        let flusher = LogFlusher::new(
            Arc::clone(&config.flusher),
            Arc::clone(&config.log),
            config.page_cache,
            flaws,
        );
        let store = LogStore::new(
            Arc::clone(&config.log),
            Arc::clone(&config.journal),
            Arc::clone(&flusher),
        );
        let voters = Self::bootstrap(&config, &store).await?;
        let voted = store.stored_vote()?.map(|vote| Term(vote.leader_id.term));

        let log = config.log;
        let mut applier = Applier::new(ApplierConfig {
            log: Arc::clone(&log),
            journal: config.journal,
            machine: Arc::clone(&config.machine),
            checkpoint: config.checkpoint,
            observer: config.observer,
            snapshots: config.snapshots,
            replay_bytes,
            flaws,
        })?;

        let committed = log.committed().max(applier.last_id());
        let may_be_voter = !voters.iter().any(|it| it.contains(&config.me))
            && store.membership_after(committed).await?.is_some();

        let tasks = config.node.peers().shard_of(id).task_group();
        let wakeups = CommitWakeups::new(Arc::clone(&tasks));
        let network = GroupNetwork::new(
            Arc::clone(config.node.peers()),
            Arc::clone(&config.node) as _,
            id,
        )
        .with_log(&log)
        .with_wakeups(&wakeups);
        let (me, machine, order, seed) = (config.me, config.machine, config.order, config.seed);
        let parts = Arc::new(CoreParts {
            me,
            store: store.with_wakeups(&wakeups),
            network,
            node: config.node,
            seed,
            scope: GroupScope::new(tasks),
            wakeups,
            parked: None.into(),
        });
        let metrics = match may_hibernate {
            true => hibernated_start::prepare(&parts, &log, &mut applier).await?,
            false => None,
        };
        let core = match metrics {
            Some(metrics) => {
                log.shrink();
                Core::hibernating(&parts, applier, metrics).await
            }
            None => {
                applier.open_with(&voters);
                Core::start(&parts, applier, flaws.has(Flaw::LeaderRestored))
                    .await
                    .map_err(|error| StartError::Core(error.to_string()))?
            }
        };
        Ok(Self {
            id,
            me,
            core,
            parts,
            log,
            flusher,
            machine,
            voters,
            may_be_voter,
            order,
            voted,
            proposed_in: AtomicU64::new(0),
            seed,
        })
    }

    /// Returns the handle through which peers reach this replica.
    #[must_use]
    pub fn member(&self) -> Arc<dyn ReplicaHandle> {
        let (core, machine, log) = (
            Arc::clone(&self.core),
            Arc::clone(&self.machine),
            Arc::clone(&self.log),
        );
        Arc::new(GroupMember {
            me: self.me,
            core,
            machine,
            log,
            voted: self.voted,
            journal: Arc::clone(&self.parts.store.journal),
            flusher: Arc::clone(&self.flusher),
            timing: self.parts.node.timing(),
        })
    }

    /// Registers the replica with the broker's node, so that peers can reach it.
    pub fn register(&self) {
        let node = &self.parts.node;
        node.open(self.id, self.member(), &self.voters, &self.order);
        if self.may_be_voter {
            node.allow_campaign(self.id);
        }
        // The node assumes that a new replica is awake. The lock excludes a concurrent wakeup.
        if let Ok(parked) = self.parts.parked.try_lock()
            && parked.is_some()
        {
            node.awake.mark_hibernating(self.id);
        }
    }

    /// Starts `task` on this group's shard, where it reaches the Raft core without waking a thread.
    /// The task must not block, and must end by itself. A panic ends the broker.
    pub fn spawn_on_shard(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let task = end_broker_on_panic(name, task);
        self.parts.scope.tasks.spawn(Box::pin(task));
    }

    /// Returns whether the Raft core is running or hibernating, as opposed to stopped or failed.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.core.is_healthy() && self.core.metrics(|metrics| metrics.running_state.is_ok())
    }

    /// Returns whether the Raft core is hibernating.
    #[must_use]
    pub fn is_hibernating(&self) -> bool {
        self.core.is_hibernating()
    }

    /// Returns whether the Raft core was used since the last call. Requests within an open
    /// replication session do not count.
    #[must_use]
    pub fn take_used(&self) -> bool {
        self.core.take_used()
    }

    /// Hibernates the Raft core, unless it has pending work or has been used since
    /// [`Group::take_used`]. Returns whether the core was hibernated.
    ///
    /// Do not cancel this future while the group is in use, and do not call this on a leader that
    /// was asked to [transfer leadership](Group::transfer).
    pub fn hibernate(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let rests = self.core.hibernate(&self.parts).await;
            if rests {
                self.log.shrink();
            }
            rests
        })
    }

    /// Starts an election if a pre-vote succeeds. Use [`Group::term`] to check whether this replica
    /// won.
    pub fn elect(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // Fails only if the core has stopped.
            drop(
                self.core
                    .run(|raft| async move { raft.trigger().elect(true).await })
                    .await,
            );
        })
    }

    /// Returns the voters at the time the group was started. There are two sets during joint
    /// consensus.
    #[must_use]
    pub fn voters(&self) -> &[BTreeSet<ReplicaId>] {
        &self.voters
    }

    /// Returns the brokers in order of leader preference, as of the time the group was started.
    #[must_use]
    pub fn order(&self) -> &[BrokerId] {
        &self.order
    }

    /// Transfers leadership to `to`, which takes over once it has caught up. This replica rejects
    /// proposals until a new leader is elected. Call [`Node::withdraw`] first, because the other
    /// brokers do not elect a leader while this broker claims the group.
    pub fn transfer(&self, to: ReplicaId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.core.metrics(must_renew_lease) {
                // A follower that was hibernating only takes over after a request has shown that it
                // is caught up.
                self.heartbeat().await;
            }
            drop(
                self.core
                    .run(|raft| async move { raft.trigger().transfer_leader(to).await })
                    .await,
            );
        })
    }

    /// Makes this leader step down and campaign in a term above `floor`. Another replica may win,
    /// so the caller must check the next leader's term.
    pub fn raise_term(&self, floor: Term) -> BoxFuture<'_, ()> {
        let (core, node) = (Arc::clone(&self.core), Arc::clone(&self.parts.node));
        // In a task, so that a canceled caller does not leave a leader without its claim.
        let raised = self
            .core
            .spawn(crate::term_raise::run(core, node, self.id, self.me, floor));
        Box::pin(async { drop(raised.await) })
    }

    /// Sends a Raft heartbeat, which confirms this replica's leadership and carries the commit
    /// index.
    pub fn heartbeat(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            drop(
                self.core
                    .run(|raft| async move { self.core.heartbeat(&raft).await })
                    .await,
            );
        })
    }

    /// Sets whether this replica applies each commit promptly while it is a follower. By default it
    /// may apply records up to two seconds late, which saves messages. The leader learns of the
    /// change from this replica's next response.
    pub fn set_prompt_commits(&self, is_prompt: bool) {
        self.core
            .wants_prompt_commits
            .store(is_prompt, Ordering::Relaxed);
    }

    /// Records a consumer's read from this follower, which then applies commits promptly for a
    /// while. Returns whether it has been stalled at `applied`, below `log_end`, for seconds.
    #[must_use]
    pub fn record_read(&self, applied: Offset, log_end: Offset, now: tokio::time::Instant) -> bool {
        self.core.readers.record(applied, log_end, now)
    }

    /// Returns the leader that this replica last knew of, which may be itself. That leader may have
    /// failed since.
    #[must_use]
    pub fn leader(&self) -> Option<ReplicaId> {
        self.core.metrics(|metrics| metrics.current_leader)
    }

    /// Adds a replica as a learner.
    ///
    /// # Errors
    /// Fails if this replica is not the leader or another membership change is in progress.
    pub fn add_learner(&self, replica: ReplicaId) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            let raft = self.core_with_lease().await?;
            let added = Runtime::scope(self.seed, raft.add_learner(replica, (), false)).await;
            added
                .map(drop)
                .map_err(|error| membership_change_error(&error))
        })
    }

    /// Adds several learners in one membership entry.
    ///
    /// # Errors
    /// Fails if this replica is not the leader or another membership change is in progress.
    pub fn add_learners(
        &self,
        replicas: BTreeSet<ReplicaId>,
    ) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            let nodes = replicas.into_iter().map(|replica| (replica, ())).collect();
            let change = openraft::ChangeMembers::AddNodes(nodes);
            let raft = self.core_with_lease().await?;
            let added = Runtime::scope(self.seed, raft.change_membership(change, true)).await;
            added
                .map(drop)
                .map_err(|error| membership_change_error(&error))
        })
    }

    /// Removes learners from the group.
    ///
    /// # Errors
    /// Fails if this replica is not the leader or another membership change is in progress.
    pub fn remove_learners(
        &self,
        replicas: BTreeSet<ReplicaId>,
    ) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            let change = openraft::ChangeMembers::RemoveNodes(replicas);
            let raft = self.core_with_lease().await?;
            let removed = Runtime::scope(self.seed, raft.change_membership(change, false)).await;
            removed
                .map(drop)
                .map_err(|error| membership_change_error(&error))
        })
    }

    /// Replaces the voters, provided that the current membership was set by the entry `at`
    /// ([`Members::at`]). This prevents a caller from acting on a stale membership. Former voters
    /// become learners.
    ///
    /// # Errors
    /// Fails if this replica is not the leader, the membership has changed, or another membership
    /// change is in progress.
    pub fn change_voters(
        &self,
        voters: BTreeSet<ReplicaId>,
        at: Option<LogId>,
    ) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            let raft = self.core_with_lease().await?;
            let unchanged = Precondition::LastMembershipLogId {
                last_membership_log_id: at.map(raft_log_id),
            };
            let change = raft.change_membership_if(voters, true, [unchanged]);
            let changed_to = Runtime::scope(self.seed, change).await;
            changed_to
                .map(drop)
                .map_err(|error| membership_change_error(&error))
        })
    }

    /// Returns the group's members. Only the leader knows their replication progress.
    #[must_use]
    pub fn members(&self) -> Members {
        self.core.metrics(|metrics| {
            let membership = metrics.membership_config.membership();
            let held = metrics.replication.iter().flatten().map(|(replica, last)| {
                let index = last.as_ref().map(|last| RaftIndex(last.index()));
                (*replica, index)
            });
            Members {
                voters: membership.get_joint_config().clone(),
                learners: membership.learner_ids().collect(),
                held: held.collect(),
                last: metrics.last_log_index.map(RaftIndex),
                at: metrics.membership_config.log_id().as_ref().map(log_id),
                is_committed: metrics.committed_membership_config == metrics.membership_config,
            }
        })
    }

    /// Returns all voters and learners except this replica.
    #[must_use]
    pub fn others(&self) -> Vec<ReplicaId> {
        self.core.metrics(|metrics| {
            metrics
                .membership_config
                .nodes()
                .map(|(id, ())| *id)
                .filter(|id| *id != self.me)
                .collect()
        })
    }

    async fn become_leader(&self) -> Result<(), StartError> {
        let core = |error: &dyn std::fmt::Display| StartError::Core(error.to_string());
        let raft = self.core.awake().await.map_err(|error| core(&error))?;
        raft.trigger()
            .elect(false)
            .await
            .map_err(|error| core(&error))?;
        let me = self.me;
        raft.wait(None)
            .metrics(
                |metrics| metrics.current_leader == Some(me) && metrics.state.is_leader(),
                "become the leader",
            )
            .await
            .map_err(|error| core(&error))?;
        raft.ensure_linearizable(ReadPolicy::ReadIndex)
            .await
            .map_err(|error| core(&error))?;
        match self.term() {
            Some(term) if term > Term::MAX => Err(StartError::TermTooHigh(term)),
            Some(_) => Ok(()),
            None => Err(StartError::Core(
                "lost leadership of a single-voter group".to_owned(),
            )),
        }
    }

    /// Returns the id of the group's partition.
    #[must_use]
    pub fn id(&self) -> PartitionId {
        self.id
    }

    /// Returns the id of the local replica.
    #[must_use]
    pub fn me(&self) -> ReplicaId {
        self.me
    }

    /// Returns the group's log.
    #[must_use]
    pub fn log(&self) -> &Arc<Log> {
        &self.log
    }

    /// Returns the flusher of the group's log.
    #[must_use]
    pub fn flusher(&self) -> &Arc<LogFlusher> {
        &self.flusher
    }

    /// Returns the current term if this replica is the leader.
    #[must_use]
    pub fn term(&self) -> Option<Term> {
        self.core.metrics(|metrics| led_term(metrics, self.me))
    }

    /// Waits until at least `count` voters have synced all entries up to `index`. Returns `false`
    /// if this replica loses leadership first.
    pub async fn is_held_by(&self, count: usize, index: RaftIndex) -> bool {
        if self
            .core
            .metrics(|metrics| is_held_by(metrics, count, index))
        {
            return true;
        }
        let Ok(raft) = self.core.awake().await else {
            return false;
        };
        let _watch = self.parts.wakeups.watch_progress();
        let mut metrics = raft.metrics();
        loop {
            {
                // No wakeup can be lost. The core publishes follower progress, membership and
                // leadership as one value. This call marks that value as seen, and `changed`
                // returns immediately if a newer value exists. A core that stops either reports
                // that it is not the leader or drops the sender, and both wake this loop.
                let now = metrics.borrow_and_update();
                if is_held_by(&now, count, index) {
                    return true;
                }
                if led_term(&now, self.me).is_none() {
                    return false;
                }
            }
            if metrics.changed().await.is_err() {
                return false;
            }
        }
    }

    /// Waits until the blank entry of the current term is applied, if this replica was
    /// [opened](Group::open_hibernating) as the leader and has not woken since.
    pub async fn begin_term(&self) {
        if self.core.is_term_empty() {
            // If the core has stopped, the replica is no longer the leader.
            drop(self.core.keep_awake().await);
        }
    }

    /// Proposes a command in `term`. A caller's proposals are appended in call order. `done` is
    /// called exactly once, either on the task that applied the entry or with an error.
    pub async fn propose(
        &self,
        term: Term,
        command: Command,
        done: impl FnOnce(Result<Proposed, ProposeError>) + Send + 'static,
    ) {
        let promise = CompletionGuard(Some(done));
        // Unlike a partition's replica, this one stays open after a revert, and keeps its entries.
        if self.id == PartitionId::CONTROLLER && !self.parts.node.may_lead(self.id, term) {
            return promise.complete(Err(ProposeError::NotLeader));
        }
        // If the core has stopped, the dropped `CompletionGuard` reports the error to the caller.
        let Ok(raft) = self.core.awake().await else {
            return;
        };
        let (shared_membership, must_renew) = self
            .core
            .metrics(|metrics| (shared_membership(metrics), must_renew_lease(metrics)));
        let wakeups = Arc::clone(&self.parts.wakeups);
        wakeups.set_needs_followers(shared_membership.is_some());
        let responder = Callback::new(
            move |outcome: openraft::raft::ClientWriteResult<TypeConfig>| {
                if let (Ok(written), Some(membership)) = (&outcome, shared_membership) {
                    wakeups
                        .acks
                        .assert_replicated(log_id(&written.log_id), membership);
                }
                promise.complete(match outcome {
                    Ok(written) if written.data.is_blank => Err(ProposeError::NotLeader),
                    Ok(written) => Ok(Proposed {
                        id: log_id(&written.log_id),
                        applied: written.data,
                    }),
                    Err(ClientWriteError::ForwardToLeader(_)) => Err(ProposeError::NotLeader),
                    Err(_) => Err(ProposeError::Unknown),
                });
            },
        );

        self.proposed_in.fetch_max(term.0, Ordering::Relaxed);
        if must_renew {
            self.renew_lease(&raft, self.may_renew_locally(term)).await;
        }
        let leader = leader_id_std::LeaderId::new(term.0, self.me).to_committed();
        drop(
            raft.write(command)
                .with_leader(leader)
                .responder(responder)
                .await,
        );
    }

    /// Returns the core, after renewing the leader's lease with the followers if necessary. A
    /// failed renewal is ignored here and surfaces as an error on the next proposal.
    async fn core_with_lease(&self) -> Result<CoreGuard, ProposeError> {
        let raft = self.core.awake().await.map_err(|_| ProposeError::Stopped)?;
        if self.core.metrics(must_renew_lease) {
            self.renew_lease(&raft, false).await;
        }
        Ok(raft)
    }

    /// Returns whether openraft's lease may be renewed without asking the followers. A group with
    /// uncommitted entries must ask, so that it stops accepting writes if its followers are stuck.
    fn may_renew_locally(&self, term: Term) -> bool {
        let is_committed = |metrics: &Metrics| {
            metrics.local_committed.map(|id| id.index()) == metrics.last_log_index
        };
        self.core.metrics(is_committed) && self.parts.node.serving(self.id) == Some(term)
    }

    fn renew_lease<'a>(&'a self, raft: &'a Raft, is_local: bool) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let heartbeats = &self.parts.network.heartbeats;
            if is_local {
                heartbeats.expect_local();
            } else {
                heartbeats.expect_remote();
            }
            drop(Runtime::scope(self.seed, raft.get_read_linearizer(ReadPolicy::ReadIndex)).await);
        })
    }

    /// Captures a checkpoint if anything was applied since the last one, and waits until it has
    /// been passed to the journal. The checkpoint is skipped if the state is larger than the log
    /// that a restart would replay.
    pub fn checkpoint(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.core.checkpoint(&self.parts).await;
        })
    }

    /// Waits until the entries appended so far are durable on this broker. With page-cache
    /// durability, batches after the last command entry are not waited for.
    ///
    /// # Errors
    /// Fails if the log is closed or has failed.
    pub async fn flushed(&self) -> io::Result<()> {
        self.parts.store.await_flushed().await
    }

    /// Returns whether this replica leads, and has postponed a purge of entries that it is sending
    /// to a follower.
    #[must_use]
    pub fn is_purge_postponed(&self) -> bool {
        self.core
            .metrics(|it| it.replication.is_some() && it.snapshot > it.purged)
    }

    /// Asks openraft to purge the log up to the log start offset, or up to the newest checkpoint
    /// for [`SnapshotSource::Latest`]. Wakes the core only if there is something to purge.
    pub fn purge(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(applier) = &*self.parts.parked.lock().await
                && applier.snapshot_id() <= self.log.state().purged
            {
                return;
            }
            let purge = |raft: CoreGuard| async move {
                // A core purges automatically when it gets a newer snapshot, but not for the snapshot
                // that it started with.
                let present = raft.metrics().borrow_watched().snapshot;
                if let Some(present) = present {
                    raft.trigger().purge_log(present.index()).await?;
                }
                // Entries count as in flight to a follower that is down until its backoff ends.
                if self.is_purge_postponed() {
                    raft.trigger().reset_backoff([]).await?;
                }
                raft.trigger().snapshot().await
            };
            drop(self.core.run(purge).await);
        })
    }

    /// Stops the group's tasks. Appended entries stay in the log, unless the data directory was
    /// reverted, and proposals that are not yet applied fail.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.core.stop(&self.parts).await;
            self.drop_suspect_tail().await;
        })
    }
}
