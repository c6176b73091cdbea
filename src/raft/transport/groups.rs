//! The replicas of this broker, as their peers reach them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock, Weak};

use futures::stream::BoxStream;
use openraft::raft::{
    AppendEntriesRequest, StreamAppendResult, TransferLeaderRequest, VoteRequest as Candidacy,
    VoteResponse,
};
use ottla_base::ids::{BrokerId, Offset, PartitionId, RaftIndex, ReplicaId, Term};
use ottla_base::sync::RwLock;
use ottla_log::{Checkpoint, Log, LogError};
use ottla_net::BoxFuture;

use crate::reserve::Purpose;
use crate::types::{RaftVote, TypeConfig};

/// A follower's answers, one for each request. An error is the last.
pub type Answers = BoxStream<'static, Result<StreamAppendResult<TypeConfig>, String>>;

/// The state of a replica in its group, as far as it knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaState {
    /// The term of its vote.
    pub term: Term,
    /// The replica that it has voted for or follows.
    pub voted_for: ReplicaId,
    /// Whether that replica was elected.
    pub elected: bool,
    /// Whether its core works.
    pub alive: bool,
}

/// The voters that are behind a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Behind {
    /// The last entry of the leader's log.
    pub last: Option<RaftIndex>,
    /// The brokers of those voters, and how many entries each lacks.
    pub voters: Vec<(BrokerId, u64)>,
}

/// One replica of a group. An error is a text: why its core has stopped.
pub trait ReplicaHandle: Send + Sync {
    /// Its identity.
    fn replica(&self) -> ReplicaId;
    /// Its log, if peers may copy from it.
    fn log(&self) -> Option<Arc<Log>> {
        None
    }

    /// Whether it has applied the entry at `index`. Raft then ignores a snapshot up to there.
    fn has_applied(&self, _index: RaftIndex) -> bool {
        false
    }

    /// Returns whether the replica needs to apply each commit promptly while it is a follower.
    fn wants_prompt_commits(&self) -> bool {
        false
    }

    /// Its state.
    fn standing(&self) -> ReplicaState;
    /// The term that it had voted in when its core was started: its term at least, until the core
    /// reports one.
    fn voted(&self) -> Option<Term>;
    /// If it leads: the voters that are not known to hold everything up to `mark`.
    fn behind(&self, mark: Option<RaftIndex>) -> Behind;
    /// If it leads: whether the voter on that broker is not known to hold all that this one has.
    fn lacks(&self, broker: BrokerId) -> bool;
    /// Has its followers confirm that it leads, and tells them what is committed. Tries unreachable
    /// ones at once.
    fn heartbeat(&self) -> BoxFuture<'_, ()>;
    /// Stands for election if a majority would vote for it. openraft's leases up to the term `over`
    /// do not count.
    fn elect(&self, over: Option<Term>) -> BoxFuture<'_, ()>;
    /// Reserves space at the log's end, as an append that fails ends the group's core. An error is
    /// one of the log.
    fn reserve(&self, bytes: u64, what: Purpose) -> BoxFuture<'_, Result<(), LogError>>;
    /// Takes a session's requests, one after the other, and returns the answers.
    fn append(
        &self,
        requests: BoxStream<'static, AppendEntriesRequest<TypeConfig>>,
    ) -> BoxFuture<'_, Answers>;
    /// Answers a candidate that asks for its vote; with `pre`, only whether it would get it.
    /// openraft's leases up to the term `over` do not count, even if this replica is that leader.
    fn vote(
        &self,
        request: Candidacy<TypeConfig>,
        pre: bool,
        over: Option<Term>,
    ) -> BoxFuture<'_, Result<VoteResponse<TypeConfig>, String>>;
    /// Takes the leader's request to lead in its place.
    fn transfer(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> BoxFuture<'_, Result<(), String>>;
    /// Installs a snapshot from the leader of `vote`, and returns its own vote then.
    fn install(
        &self,
        vote: RaftVote,
        snapshot: Checkpoint,
    ) -> BoxFuture<'_, Result<RaftVote, String>>;
}

/// What a candidate asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoteKind {
    /// A vote.
    Vote,
    /// Whether it would get one.
    PreVote,
    /// A vote, because the leader itself asked it to stand.
    Transfer,
}

/// Decides about every vote that is asked for, by this broker or of it.
pub trait VotePolicy: Send + Sync + std::fmt::Debug {
    /// Whether the replica here may ask others now. Before a real vote it has already voted for
    /// itself.
    fn may_stand(&self, group: PartitionId, term: Term, asked: VoteKind) -> bool;
    /// Whether the replica here may give `candidate` what it asks for.
    ///
    /// # Errors
    /// If it may not: why.
    fn may_vote(
        &self,
        group: PartitionId,
        candidate: ReplicaId,
        term: Term,
        asked: VoteKind,
    ) -> Result<(), &'static str>;
    /// Whether a replica is a voter of its group, or about to be one.
    fn votes(&self, group: PartitionId, replica: ReplicaId) -> bool;
    /// Takes note that a vote which [`VotePolicy::may_vote`] allowed was not given.
    fn did_not_vote(&self, group: PartitionId, candidate: ReplicaId, term: Term);
}

/// Returns the log start and the high watermark of a partition that is open here.
type OffsetsSource = Box<dyn Fn(PartitionId) -> Option<Range<Offset>> + Send + Sync>;

/// The replicas that are open on this broker, by their groups.
#[derive(Default)]
pub struct Groups {
    members: RwLock<BTreeMap<PartitionId, Arc<dyn ReplicaHandle>>>,
    /// The logs that peers may borrow from, whether their replicas are open or not.
    logs: RwLock<BTreeMap<PartitionId, Weak<Log>>>,
    offsets: OnceLock<OffsetsSource>,
}

impl std::fmt::Debug for Groups {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let count = self.members.read().len();
        write!(f, "Groups({count})")
    }
}

impl Groups {
    /// The replica of a group here, if it is `replica`.
    #[must_use]
    pub fn get(&self, group: PartitionId, replica: ReplicaId) -> Option<Arc<dyn ReplicaHandle>> {
        let members = self.members.read();
        members
            .get(&group)
            .filter(|member| member.replica() == replica)
            .cloned()
    }

    /// The replica of a group here, whatever its incarnation.
    #[must_use]
    pub fn here(&self, group: PartitionId) -> Option<Arc<dyn ReplicaHandle>> {
        self.members.read().get(&group).cloned()
    }

    /// Lets peers borrow from a log, for as long as it is in use.
    pub fn lend(&self, log: &Arc<Log>) {
        let mut logs = self.logs.write();
        // Not each time: a start opens thousands.
        if logs.len().is_power_of_two() {
            logs.retain(|_, log| log.strong_count() > 0);
        }
        logs.insert(log.id(), Arc::downgrade(log));
    }

    /// A group's log here, if there is one.
    #[must_use]
    pub fn log(&self, group: PartitionId) -> Option<Arc<Log>> {
        self.logs.read().get(&group).and_then(Weak::upgrade)
    }

    /// Lets peers ask for readable offsets, which the layer above publishes. To be called once.
    pub fn report_offsets(&self, source: OffsetsSource) {
        self.offsets.get_or_init(|| source);
    }

    pub(super) fn readable_offsets(&self, group: PartitionId) -> Option<Range<Offset>> {
        self.offsets.get()?(group)
    }

    /// Lets peers reach a replica.
    pub fn insert(&self, group: PartitionId, member: Arc<dyn ReplicaHandle>) {
        self.members.write().insert(group, member);
    }

    /// Lets peers open no more sessions with a replica. Open ones go on until its core stops.
    pub fn remove(&self, group: PartitionId) {
        self.members.write().remove(&group);
    }
}
