//! The registry of this broker's replicas, and the interface through which peers reach them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, OnceLock, Weak};

use futures::stream::BoxStream;
use openraft::raft::{
    AppendEntriesRequest, StreamAppendResult, TransferLeaderRequest, VoteRequest as Candidacy,
    VoteResponse,
};
use ottla_base::ids::{BrokerId, Offset, PartitionId, RaftIndex, ReplicaId, Term};
use ottla_base::sync::RwLock;
use ottla_flush::flusher::FlushCallback;
use ottla_log::{Checkpoint, Log, LogError};
use ottla_net::BoxFuture;

use crate::reserve::Purpose;
use crate::types::{RaftVote, TypeConfig};

/// A follower's responses, one per request. The stream ends after an error.
pub type Answers = BoxStream<'static, Result<StreamAppendResult<TypeConfig>, String>>;

/// A replica's own view of its Raft state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaState {
    /// The term of the replica's vote.
    pub term: Term,
    /// The replica that it voted for or follows.
    pub voted_for: ReplicaId,
    /// Whether `voted_for` won the election.
    pub elected: bool,
    /// Whether the replica's core is healthy.
    pub alive: bool,
}

/// The voters that lag behind a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Behind {
    /// The index of the last entry in the leader's log.
    pub last: Option<RaftIndex>,
    /// The broker of each lagging voter, and its lag in entries.
    pub voters: Vec<(BrokerId, u64)>,
}

/// A local replica of a group. A `String` error describes why the replica's core has stopped.
pub trait ReplicaHandle: Send + Sync {
    /// Returns the replica's id.
    fn replica(&self) -> ReplicaId;
    /// Returns the replica's log, if peers may copy from it.
    fn log(&self) -> Option<Arc<Log>> {
        None
    }

    /// Returns whether the replica has applied the entry at `index`. If so, Raft ignores snapshots
    /// up to that index.
    fn has_applied(&self, _index: RaftIndex) -> bool {
        false
    }

    /// Returns whether the replica needs to apply each commit promptly while it is a follower.
    fn wants_prompt_commits(&self) -> bool {
        false
    }

    /// Returns whether the replica's core is hibernating.
    fn is_hibernating(&self) -> bool {
        false
    }

    /// Returns the replica's Raft state.
    fn standing(&self) -> ReplicaState;

    /// On the leader of `term`, returns the last index that a follower has acknowledged.
    fn acknowledged_by(&self, _follower: ReplicaId, _term: Term) -> Option<RaftIndex> {
        None
    }

    /// Returns whether the log has lost a synced entry that it `acknowledged` to the leader of `term`.
    fn has_lost(&self, _acknowledged: RaftIndex, _term: Term) -> bool {
        false
    }

    /// Returns the voter sets of the last membership in the log, and of the committed one, to which
    /// the group may revert. Returns none if the core has stopped.
    fn possible_voters(&self) -> Vec<BTreeSet<ReplicaId>> {
        Vec::new()
    }

    /// Returns the offset below which committed entries have deleted the records from the disks.
    fn deleted_upto(&self) -> Offset {
        Offset(0)
    }
    /// Returns the term of the replica's vote when its core was started. This is a lower bound on
    /// the current term until the core reports one.
    fn voted(&self) -> Option<Term>;
    /// On a leader, returns the voters that are not known to have all entries up to `mark`.
    fn behind(&self, mark: Option<RaftIndex>) -> Behind;
    /// On a leader, returns whether the replica on `broker` is not known to have the whole log and
    /// the last commit notice.
    fn lacks(&self, broker: BrokerId) -> bool;
    /// Sends a heartbeat that confirms leadership and carries the commit index to the followers.
    /// Unreachable followers are retried without backoff.
    fn heartbeat(&self) -> BoxFuture<'_, ()>;
    /// Starts an election if a pre-vote succeeds. Ignores openraft's leases for terms up to `over`.
    fn elect(&self, over: Option<Term>) -> BoxFuture<'_, ()>;
    /// Reserves space at the end of the log, because a failed append stops the group's core. Errors
    /// come from the log, not the core.
    fn reserve(&self, bytes: u64, what: Purpose) -> BoxFuture<'_, Result<(), LogError>>;
    /// Processes a session's requests in order and returns the responses.
    fn append(
        &self,
        requests: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    ) -> BoxFuture<'_, Answers>;
    /// Tries to append a request's records without the core, and calls `done` when they are
    /// durable. Returns `false` if the request must go through [`ReplicaHandle::append`] instead.
    fn append_directly(
        &self,
        _request: &AppendEntriesRequest<TypeConfig>,
        _done: FlushCallback,
    ) -> bool {
        false
    }

    /// Starts handing the direct appends over to the core, which then applies the committed ones.
    fn hand_over(&self) {}

    /// Runs a task that serves this replica, on the same shard as its core.
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        tokio::spawn(task);
    }

    /// Handles a vote request, or a pre-vote request if `pre` is set. Ignores openraft's leases for
    /// terms up to `over`, even if this replica is the leader that holds the lease.
    fn vote(
        &self,
        request: Candidacy<TypeConfig>,
        pre: bool,
        over: Option<Term>,
    ) -> BoxFuture<'_, Result<VoteResponse<TypeConfig>, String>>;
    /// Handles the leader's request to transfer leadership to this replica.
    fn transfer(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> BoxFuture<'_, Result<(), String>>;
    /// Installs a snapshot from the leader identified by `vote`, and returns this replica's
    /// resulting vote.
    fn install(
        &self,
        vote: RaftVote,
        snapshot: Checkpoint,
    ) -> BoxFuture<'_, Result<RaftVote, String>>;
}

/// The kind of a vote request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoteKind {
    /// A regular vote.
    Vote,
    /// A pre-vote, which checks whether the candidate would get the vote.
    PreVote,
    /// A vote in an election that the leader requested in order to transfer leadership.
    Transfer,
}

/// Approves or denies every vote request that this broker sends or receives.
pub trait VotePolicy: Send + Sync + std::fmt::Debug {
    /// Returns whether the local replica may request votes now. Except in a pre-vote, it has
    /// already voted for itself.
    fn may_stand(&self, group: PartitionId, term: Term, asked: VoteKind) -> bool;
    /// Checks whether the local replica may grant `candidate`'s request.
    ///
    /// # Errors
    /// Returns the reason if it may not.
    fn may_vote(
        &self,
        group: PartitionId,
        candidate: ReplicaId,
        term: Term,
        asked: VoteKind,
    ) -> Result<(), &'static str>;
    /// Returns whether a replica is a voter in its group, or is about to become one.
    fn votes(&self, group: PartitionId, replica: ReplicaId) -> bool;
    /// Records that a vote allowed by [`VotePolicy::may_vote`] was not granted.
    fn did_not_vote(&self, group: PartitionId, candidate: ReplicaId, term: Term);
    /// Records that a reachable voter did not grant the local replica's vote request.
    fn vote_failed(&self, _group: PartitionId) {}

    /// Returns the last index that a follower has acknowledged to the local leader of `term`.
    fn acknowledged(&self, _: PartitionId, _follower: ReplicaId, _: Term) -> Option<RaftIndex> {
        None
    }

    /// Returns `false` if the local leader of `term` may have forgotten entries that it has sent.
    fn may_lead(&self, _: PartitionId, _: Term) -> bool {
        true
    }

    /// Records that a follower has refused entries for lack of space.
    fn refused_as_full(&self, _: PartitionId, _follower: BrokerId) {}
    /// Returns whether a broker is known to be down, so that requests to it are pointless.
    fn is_down(&self, _broker: BrokerId) -> bool {
        false
    }
}

/// Returns the log start offset and high watermark of a partition that is open on this broker.
type OffsetsSource = Box<dyn Fn(PartitionId) -> Option<Range<Offset>> + Send + Sync>;

/// Handles a request of another broker's cluster links or tables. Returns `None` once they have stopped.
type ForwardHandler =
    Box<dyn Fn(bytes::Bytes) -> Option<BoxFuture<'static, bytes::Bytes>> + Send + Sync>;

/// The replicas that are open on this broker, indexed by group.
#[derive(Default)]
pub struct Groups {
    members: RwLock<BTreeMap<PartitionId, Arc<dyn ReplicaHandle>>>,
    /// The logs that peers may copy from, whether or not their replicas are open.
    logs: RwLock<BTreeMap<PartitionId, Weak<Log>>>,
    offsets: OnceLock<OffsetsSource>,
    pub(super) forwarded: OnceLock<ForwardHandler>,
    pub(super) forwarded_to_tables: OnceLock<ForwardHandler>,
    pub(super) forwarded_to_tenants: OnceLock<ForwardHandler>,
}

impl std::fmt::Debug for Groups {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let count = self.members.read().len();
        write!(f, "Groups({count})")
    }
}

impl Groups {
    /// Returns the local replica of `group` if its id is `replica`.
    #[must_use]
    pub fn get(&self, group: PartitionId, replica: ReplicaId) -> Option<Arc<dyn ReplicaHandle>> {
        let members = self.members.read();
        members
            .get(&group)
            .filter(|member| member.replica() == replica)
            .cloned()
    }

    /// Returns the local replica of `group`, regardless of its incarnation.
    #[must_use]
    pub fn here(&self, group: PartitionId) -> Option<Arc<dyn ReplicaHandle>> {
        self.members.read().get(&group).cloned()
    }

    /// Allows peers to copy from a log until the log is dropped.
    pub fn lend(&self, log: &Arc<Log>) {
        let mut logs = self.logs.write();
        // Prune only occasionally, because startup opens thousands of logs.
        if logs.len().is_power_of_two() {
            logs.retain(|_, log| log.strong_count() > 0);
        }
        logs.insert(log.id(), Arc::downgrade(log));
    }

    /// Returns the local log of `group`, if there is one.
    #[must_use]
    pub fn log(&self, group: PartitionId) -> Option<Arc<Log>> {
        self.logs.read().get(&group).and_then(Weak::upgrade)
    }

    /// Sets the source of the readable offsets that peers can query, which the layer above
    /// publishes. Call this only once.
    pub fn report_offsets(&self, source: OffsetsSource) {
        self.offsets.get_or_init(|| source);
    }

    /// Sets the handler of the requests that cluster links forward. Call this only once.
    pub fn handle_forwarded(&self, handler: ForwardHandler) {
        self.forwarded.get_or_init(|| handler);
    }

    /// The same for Iceberg tables.
    pub fn handle_forwarded_to_tables(&self, handler: ForwardHandler) {
        self.forwarded_to_tables.get_or_init(|| handler);
    }

    /// Sets the handler of requests for the usage of tenants.
    pub fn handle_forwarded_to_tenants(&self, handler: ForwardHandler) {
        self.forwarded_to_tenants.get_or_init(|| handler);
    }

    pub(super) fn readable_offsets(&self, group: PartitionId) -> Option<Range<Offset>> {
        self.offsets.get()?(group)
    }

    /// Registers a replica so that peers can reach it.
    pub fn insert(&self, group: PartitionId, member: Arc<dyn ReplicaHandle>) {
        self.members.write().insert(group, member);
    }

    /// Unregisters a replica so that peers cannot open new sessions with it. Existing sessions
    /// continue until its core stops.
    pub fn remove(&self, group: PartitionId) {
        self.members.write().remove(&group);
    }
}
