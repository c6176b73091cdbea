//! One Raft group on this broker: start, lead, propose, checkpoint, stop.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::ClientWriteError;
use openraft::impls::leader_id_std;
use openraft::raft::Precondition;
use openraft::vote::RaftLeaderId;
use openraft::{Instant, ReadPolicy};

use super::applier::{Applier, ApplierConfig, Observer, Snapshots};
use super::blocking::on_disk;
use super::core::{Core, Metrics, Parts, Raft, led_term};
use super::flusher::{Flusher, LogFlusher};
use super::log_store::LogStore;
use super::member::GroupMember;
use super::node::Node;
use super::settings::RENEW_AFTER;
use super::shared_machine::SharedMachine;
use super::transport::ReplicaHandle;
use super::transport::client::GroupNetwork;
use super::types::{Applied, Callback, Command, Runtime, TypeConfig, log_id, raft_log_id};
use crate::flaws::Flaw;
use crate::ids::{BrokerId, LogId, PartitionId, RaftIndex, ReplicaId, Term};
use crate::log::disk::Lane;
use crate::log::journal::Journal;
use crate::log::{Checkpoint, Log};

/// What a group is started with.
pub struct GroupConfig {
    /// This replica: the voter's identity.
    pub me: ReplicaId,
    /// The voters that found the group: an empty log begins with them. Ignored unless `me` is one of them: the leader
    /// tells the voters to a replica that was added later, or has forgotten what it held.
    pub initial_voters: BTreeSet<ReplicaId>,
    /// The brokers that should lead the group, the preferred leader first. Only a preference.
    pub order: Vec<BrokerId>,
    /// This broker's place among the others.
    pub node: Arc<Node>,
    /// The group's log, already recovered.
    pub log: Arc<Log>,
    /// The data directory's journal.
    pub journal: Arc<Journal>,
    /// The broker's flusher.
    pub flusher: Arc<Flusher>,
    /// Whether appends are acknowledged before they are synced.
    pub page_cache: bool,
    /// The machine, restored from `checkpoint`.
    pub machine: Arc<dyn SharedMachine>,
    /// The recovered checkpoint.
    pub checkpoint: Option<Checkpoint>,
    /// Told what is applied.
    pub observer: Arc<dyn Observer>,
    /// What openraft is shown as the snapshot.
    pub snapshots: Snapshots,
    /// The seed of the group's randomness.
    pub seed: u64,
}

/// Why a group did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The stored state cannot be used.
    #[error("restore the group's state: {0}")]
    Restore(#[from] io::Error),
    /// The Raft core stopped; its storage failed.
    #[error("start the Raft core: {0}")]
    Core(String),
    /// Terms have run out of the Kafka leader epoch's range.
    #[error("term {0} does not fit a Kafka leader epoch: this replica refuses to lead")]
    TermTooHigh(Term),
}

/// Why a proposal was not applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Not stored: this replica does not lead the group in that term, or a [`Command::Conditional`] did not get its
    /// place.
    #[error("this replica does not lead the group")]
    NotLeader,
    /// The entry was appended, and whether it will be committed is unknown.
    #[error("leadership was lost before the entry was committed")]
    Unknown,
    /// The group's core has stopped: its storage failed, or the broker stops. The entry may have been appended.
    #[error("the group has stopped")]
    Stopped,
}

/// A proposal that was committed and applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Proposed {
    /// The entry's identity.
    pub id: LogId,
    /// The machine's answer.
    pub applied: Applied,
}

/// A caller's callback, which is called even if the core drops it.
struct Promise<F: FnOnce(Result<Proposed, ProposeError>)>(Option<F>);

impl<F: FnOnce(Result<Proposed, ProposeError>)> Promise<F> {
    fn keep(mut self, outcome: Result<Proposed, ProposeError>) {
        if let Some(done) = self.0.take() {
            done(outcome);
        }
    }
}

impl<F: FnOnce(Result<Proposed, ProposeError>)> Drop for Promise<F> {
    fn drop(&mut self) {
        if let Some(done) = self.0.take() {
            done(Err(ProposeError::Stopped));
        }
    }
}

/// The members of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members {
    /// The voters: two sets while they change.
    pub voters: Vec<BTreeSet<ReplicaId>>,
    /// The replicas that learn and do not vote.
    pub learners: BTreeSet<ReplicaId>,
    /// On the leader: the last entry that each is known to hold.
    pub held: BTreeMap<ReplicaId, Option<RaftIndex>>,
    /// The last entry of this replica's own log.
    pub last: Option<RaftIndex>,
    /// The entry that set this membership.
    pub at: Option<LogId>,
    /// Whether that entry is committed. If not, the membership before it may come into force again.
    pub is_committed: bool,
}

impl Members {
    /// Whether a replica lacks at most `behind` entries of what this one holds.
    #[must_use]
    pub fn is_caught_up(&self, replica: ReplicaId, behind: u64) -> bool {
        let last = self.last.map_or(0, |last| last.0);
        self.held.get(&replica).copied().flatten().is_some_and(|held| held.0 + behind >= last)
    }
}

/// Whether at least `count` voters hold everything up to `index`, synced, as far as the leader knows.
fn is_held_by(metrics: &Metrics, count: usize, index: RaftIndex) -> bool {
    let Some(held) = &metrics.replication else { return false };
    let holds =
        |voter: &ReplicaId| held.get(voter).and_then(Option::as_ref).is_some_and(|last| last.index() >= index.0);
    metrics.membership_config.voter_ids().filter(holds).count() >= count
}

/// Whether the followers must first confirm that this replica leads. openraft takes no proposal when no majority has
/// answered for the time of its lease, and in an idle group nothing is asked.
fn must_renew(metrics: &Metrics) -> bool {
    metrics.membership_config.membership().get_joint_config().iter().flatten().any(|voter| *voter != metrics.id)
        && metrics.last_quorum_acked.is_none_or(|acked| acked.into_inner().elapsed() > RENEW_AFTER)
}

/// One Raft group, running.
pub struct Group {
    id: PartitionId,
    me: ReplicaId,
    core: Arc<Core>,
    parts: Arc<Parts>,
    log: Arc<Log>,
    flusher: Arc<LogFlusher>,
    machine: Arc<dyn SharedMachine>,
    voters: Vec<BTreeSet<ReplicaId>>,
    order: Vec<BrokerId>,
    voted: Option<Term>,
    seed: u64,
}

fn changed(error: &openraft::errors::RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ProposeError {
    use openraft::errors::RaftError;
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => ProposeError::NotLeader,
        RaftError::APIError(_) => ProposeError::Unknown,
        RaftError::Fatal(_) => ProposeError::Stopped,
    }
}

impl Group {
    /// Starts a group whose only voter is this replica, and leads it. Founds it if its log is empty, else is elected in
    /// a new term. Returns when the blank of that term is applied: the machine then has all that was ever acknowledged.
    ///
    /// # Errors
    /// When the stored state cannot be used or the core stops.
    pub async fn lead(config: GroupConfig) -> Result<Self, StartError> {
        let seed = config.seed;
        let lead = async {
            let group = Self::start_seeded(config).await?;
            group.become_leader().await?;
            Ok(group)
        };
        Runtime::scope(seed, lead).await
    }

    /// Starts the group: as its leader if this replica is the only voter (see [`Group::lead`]), else as a follower.
    ///
    /// # Errors
    /// When the stored state cannot be used or the core stops.
    pub async fn open(config: GroupConfig) -> Result<Self, StartError> {
        let seed = config.seed;
        let open = async {
            let me = BTreeSet::from([config.me]);
            let group = Self::start_seeded(config).await?;
            if group.voters.iter().all(|voters| *voters == me) && !group.voters.is_empty() {
                group.become_leader().await?;
            }
            Ok(group)
        };
        Runtime::scope(seed, open).await
    }

    /// Starts the group as a follower.
    ///
    /// # Errors
    /// When the stored state cannot be used or the core stops.
    pub async fn start(config: GroupConfig) -> Result<Self, StartError> {
        let seed = config.seed;
        Runtime::scope(seed, Self::start_seeded(config)).await
    }

    async fn start_seeded(config: GroupConfig) -> Result<Self, StartError> {
        let (id, flaws) = (config.log.id(), config.node.flaws());
        let replay_bytes = Arc::clone(&config.flusher.replay_bytes);
        let flusher = LogFlusher::new(config.flusher, Arc::clone(&config.log), config.page_cache, flaws);
        let store = LogStore::new(Arc::clone(&config.log), Arc::clone(&config.journal), Arc::clone(&flusher));
        store.recover(config.me, &config.initial_voters, config.checkpoint.as_ref()).await?;
        let (founding, me, founders, checkpoint) =
            (store.clone(), config.me, config.initial_voters, config.checkpoint.clone());
        let found = move || {
            founding.bootstrap(me, &founders, checkpoint.as_ref())?;
            founding.voters(checkpoint.as_ref())
        };
        let voters = on_disk(&config.log.disk(), Lane::Read, found).await.map_err(io::Error::other)??;
        let voted = store.stored_vote()?.map(|vote| Term(vote.leader_id.term));
        let log = config.log;
        let applier = Applier::new(ApplierConfig {
            log: Arc::clone(&log),
            journal: config.journal,
            machine: Arc::clone(&config.machine),
            checkpoint: config.checkpoint,
            observer: config.observer,
            snapshots: config.snapshots,
            replay_bytes,
            flaws,
        })?;
        let network =
            GroupNetwork::new(Arc::clone(config.node.peers()), Arc::clone(&config.node) as _, id).with_log(&log);
        let (me, machine, order, seed) = (config.me, config.machine, config.order, config.seed);
        let parts = Arc::new(Parts {
            me,
            store,
            network,
            node: config.node,
            seed,
            health: Arc::default(),
            parked: None.into(),
        });
        let core = Core::start(&parts, applier, flaws.has(Flaw::LeaderRestored)).await;
        let core = core.map_err(|error| StartError::Core(error.to_string()))?;
        Ok(Self { id, me, core, parts, log, flusher, machine, voters, order, voted, seed })
    }

    /// This replica, as its peers reach it.
    #[must_use]
    pub fn member(&self) -> Arc<dyn ReplicaHandle> {
        let (core, machine, log) = (Arc::clone(&self.core), Arc::clone(&self.machine), Arc::clone(&self.log));
        Arc::new(GroupMember { me: self.me, core, machine, log, voted: self.voted })
    }

    /// Whether its core works, or rests.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.core.is_whole() && self.core.metrics(|metrics| metrics.running_state.is_ok())
    }

    /// Whether its core rests.
    #[must_use]
    pub fn is_resting(&self) -> bool {
        self.core.is_resting()
    }

    /// Returns whether anything needed its core since the last call. Requests within a leader's session do not count.
    #[must_use]
    pub fn take_used(&self) -> bool {
        self.core.take_used()
    }

    /// Lets the core rest, unless it has work left or was needed since [`Group::take_used`]. Returns whether it does.
    /// Not to be cancelled while the group is in use, nor called on a leader that was asked to [hand over](Group::transfer).
    pub async fn rest(&self) -> bool {
        let rests = self.core.rest(&self.parts).await;
        if rests {
            self.log.shrink();
        }
        rests
    }

    /// Stands for election, if a majority would vote for it. [`Group::term`] shows whether it was elected.
    pub async fn elect(&self) {
        // Fails only if the core has stopped.
        drop(self.core.run(|raft| async move { raft.trigger().elect(true).await }).await);
    }

    /// The voters as of the start: two sets while they change.
    #[must_use]
    pub fn voters(&self) -> &[BTreeSet<ReplicaId>] {
        &self.voters
    }

    /// The brokers that should lead the group as of the start, the preferred one first.
    #[must_use]
    pub fn order(&self) -> &[BrokerId] {
        &self.order
    }

    /// Asks `to` to lead instead, which it does once it holds all that this replica has. Until a leader is elected,
    /// this replica takes no proposals. Call [`Node::withdraw`] first: the others elect none while this broker claims
    /// the group.
    pub async fn transfer(&self, to: ReplicaId) {
        if self.core.metrics(must_renew) {
            // A follower that has rested takes over only after a request has shown it that it holds all.
            self.heartbeat().await;
        }
        drop(self.core.run(|raft| async move { raft.trigger().transfer_leader(to).await }).await);
    }

    /// Has the followers confirm that this replica still leads: the first write after an idle time needs that.
    pub async fn heartbeat(&self) {
        drop(self.core.run(|raft| async move { raft.trigger().heartbeat().await }).await);
    }

    /// The replica that this one follows, or itself if it leads. That leader may be dead.
    #[must_use]
    pub fn leader(&self) -> Option<ReplicaId> {
        self.core.metrics(|metrics| metrics.current_leader)
    }

    /// Adds a replica as a learner.
    ///
    /// # Errors
    /// If this replica does not lead, or another change is under way.
    pub async fn add_learner(&self, replica: ReplicaId) -> Result<(), ProposeError> {
        let raft = self.renewed().await?;
        let added = Runtime::scope(self.seed, raft.add_learner(replica, (), false)).await;
        added.map(drop).map_err(|error| changed(&error))
    }

    /// Removes learners from the group.
    ///
    /// # Errors
    /// If this replica does not lead, or another change is under way.
    pub async fn remove_learners(&self, replicas: BTreeSet<ReplicaId>) -> Result<(), ProposeError> {
        let change = openraft::ChangeMembers::RemoveNodes(replicas);
        let raft = self.renewed().await?;
        let removed = Runtime::scope(self.seed, raft.change_membership(change, false)).await;
        removed.map(drop).map_err(|error| changed(&error))
    }

    /// Makes these replicas the voters, if the membership is still the one that the entry `at` set ([`Members::at`]).
    /// So a caller that has decided on an old membership changes nothing. Former voters become learners.
    ///
    /// # Errors
    /// If this replica does not lead, the membership is another by now, or another change is under way.
    pub async fn change_voters(&self, voters: BTreeSet<ReplicaId>, at: Option<LogId>) -> Result<(), ProposeError> {
        let raft = self.renewed().await?;
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: at.map(raft_log_id) };
        let change = raft.change_membership_if(voters, true, [unchanged]);
        let changed_to = Runtime::scope(self.seed, change).await;
        changed_to.map(drop).map_err(|error| changed(&error))
    }

    /// Returns the group's members. Only the leader knows how much each holds.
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

    /// The other voters and learners.
    #[must_use]
    pub fn others(&self) -> Vec<ReplicaId> {
        self.core.metrics(|metrics| {
            metrics.membership_config.nodes().map(|(id, ())| *id).filter(|id| *id != self.me).collect()
        })
    }

    async fn become_leader(&self) -> Result<(), StartError> {
        let core = |error: &dyn std::fmt::Display| StartError::Core(error.to_string());
        let raft = self.core.awake().await.map_err(|error| core(&error))?;
        raft.trigger().elect(false).await.map_err(|error| core(&error))?;
        let me = self.me;
        raft.wait(None)
            .metrics(|metrics| metrics.current_leader == Some(me) && metrics.state.is_leader(), "leads its group")
            .await
            .map_err(|error| core(&error))?;
        raft.ensure_linearizable(ReadPolicy::ReadIndex).await.map_err(|error| core(&error))?;
        match self.term() {
            Some(term) if term > Term::MAX => Err(StartError::TermTooHigh(term)),
            Some(_) => Ok(()),
            None => Err(StartError::Core("lost the leadership of a group with one voter".to_owned())),
        }
    }

    /// The group's identity.
    #[must_use]
    pub fn id(&self) -> PartitionId {
        self.id
    }

    /// This replica.
    #[must_use]
    pub fn me(&self) -> ReplicaId {
        self.me
    }

    /// The group's log.
    #[must_use]
    pub fn log(&self) -> &Arc<Log> {
        &self.log
    }

    /// The group's place in the flusher.
    #[must_use]
    pub fn flusher(&self) -> &Arc<LogFlusher> {
        &self.flusher
    }

    /// The term in which this replica leads, if it does.
    #[must_use]
    pub fn term(&self) -> Option<Term> {
        self.core.metrics(|metrics| led_term(metrics, self.me))
    }

    /// Waits until at least `count` voters hold everything up to `index`, synced. Returns whether they do: not if this
    /// replica ceases to lead before.
    pub async fn is_held_by(&self, count: usize, index: RaftIndex) -> bool {
        if self.core.metrics(|metrics| is_held_by(metrics, count, index)) {
            return true;
        }
        let Ok(raft) = self.core.awake().await else { return false };
        let mut metrics = raft.metrics();
        loop {
            {
                // No wake-up is lost. The core publishes followers' progress, members and leadership as one value. This
                // look marks that value as seen, and `changed` returns at once if there is a newer one by then. When
                // the core ends, it says that it does not lead, or drops the sender, which is a change, too.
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

    /// Proposes a command in `term`. Proposals of one caller are appended in the order of its calls. `done` is always
    /// called, once: on the task that applied the entry, or with an error.
    pub async fn propose(
        &self,
        term: Term,
        command: Command,
        done: impl FnOnce(Result<Proposed, ProposeError>) + Send + 'static,
    ) {
        let promise = Promise(Some(done));
        let responder = Callback::new(move |outcome: openraft::raft::ClientWriteResult<TypeConfig>| {
            promise.keep(match outcome {
                Ok(written) if written.data.is_blank => Err(ProposeError::NotLeader),
                Ok(written) => Ok(Proposed { id: log_id(&written.log_id), applied: written.data }),
                Err(ClientWriteError::ForwardToLeader(_)) => Err(ProposeError::NotLeader),
                Err(_) => Err(ProposeError::Unknown),
            });
        });
        // A stopped core drops the responder: its `Promise` then tells the caller.
        let Ok(raft) = self.renewed().await else { return };
        let leader = leader_id_std::LeaderId::new(term.0, self.me).to_committed();
        drop(raft.write(command).with_leader(leader).responder(responder).await);
    }

    /// Returns the core, after the followers have confirmed that this replica leads, if that is due. If they do not, the
    /// next proposal shows it.
    async fn renewed(&self) -> Result<Arc<Raft>, ProposeError> {
        let raft = self.core.awake().await.map_err(|_| ProposeError::Stopped)?;
        if self.core.metrics(must_renew) {
            drop(Runtime::scope(self.seed, Box::pin(raft.ensure_linearizable(ReadPolicy::ReadIndex))).await);
        }
        Ok(raft)
    }

    /// Captures a checkpoint if anything was applied since the last one, and waits until the journal has it. A
    /// machine whose state is larger than what a restart would read back gets none.
    pub async fn checkpoint(&self) {
        self.core.checkpoint(&self.parts).await;
    }

    /// Waits until the entries so far are durable here, but for batches of a page-cache topic behind the last command.
    ///
    /// # Errors
    /// If the log has ended or failed.
    pub async fn flushed(&self) -> io::Result<()> {
        self.parts.store.await_flushed().await
    }

    /// Lets openraft purge the log: up to log start, or up to the newest checkpoint for [`Snapshots::Latest`].
    pub async fn purge(&self) {
        let purge = |raft: Arc<Raft>| async move {
            // A core purges when it gets a newer snapshot, but not up to the one that it was started with.
            let present = raft.metrics().borrow_watched().snapshot;
            if let Some(present) = present {
                raft.trigger().purge_log(present.index()).await?;
            }
            raft.trigger().snapshot().await
        };
        drop(self.core.run(purge).await);
    }

    /// Stops the group's tasks. Appended entries stay. Proposals that are not applied yet get an error.
    pub async fn stop(&self) {
        self.core.stop(&self.parts).await;
    }
}
