//! What brokers ask and tell each other about the cluster, and the trait that answers.

use std::sync::Arc;
use std::time::Duration;

use super::transaction_calls::TransactionHandler;
use crate::ids::{BrokerId, Incarnation, PartitionId, RaftIndex, Term};
use crate::machine::controller::{DirectoryId, Endpoints, Level};
use crate::net::BoxFuture;

/// The version of what brokers say to each other. Brokers of different versions refuse each other.
pub const PROTOCOL: u32 = crate::raft::transport::PROTOCOL;

/// A broker, and where it listens for others (`host:port`).
pub type Peer = (BrokerId, String);

/// How a broker introduces itself to others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Introduction {
    /// Its id.
    pub broker: BrokerId,
    /// Its data directory.
    pub directory: DirectoryId,
    /// Its cluster's id; `None` before it has a cluster.
    pub cluster_id: Option<String>,
    /// Its cluster's name, as configured.
    pub cluster_name: String,
    /// Where it listens for others (`host:port`).
    pub address: String,
    /// The seeds that it was given.
    pub seeds: Vec<String>,
    /// The highest level that it knows.
    pub newest: Level,
}

/// A broker's answer to an introduction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The broker that answers.
    pub me: Introduction,
    /// The brokers that it knows, itself included.
    pub peers: Vec<Peer>,
    /// Whether the cluster knows the caller by another data directory.
    pub superseded: bool,
    /// Whether the caller was removed from the cluster.
    pub removed: bool,
}

/// The answer to a broker that wants to join, or to come back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Joined {
    /// It belongs to the cluster.
    In {
        /// The cluster's id.
        cluster_id: String,
        /// The incarnation of its replica of the controller's group.
        controller: Incarnation,
        /// The brokers of the cluster.
        peers: Vec<Peer>,
        /// The cluster's level.
        level: Level,
    },
    /// The cluster does not take it: why.
    Refused(String),
    /// The cluster cannot decide now: why.
    Unavailable(String),
}

/// The outcome of a change that another broker has decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Changed {
    /// It is applied on the controller's leader, as the entry at that index.
    Applied(RaftIndex),
    /// It was decided on an old state; the newest one is of this version. Nothing was changed.
    Conflict(RaftIndex),
    /// The broker that was asked does not lead the controller's group. Nothing was changed.
    NotLeader,
    /// It may or may not be applied.
    Unknown,
    /// There is no room for it. Nothing was changed.
    Full,
}

/// The state of the controller's group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// The broker that leads it.
    pub leader: BrokerId,
    /// Its term.
    pub term: Term,
    /// The first entry that is not known to be committed.
    pub high_watermark: RaftIndex,
    /// Its replicas, by broker.
    pub members: Vec<QuorumMember>,
}

/// A replica of the controller's group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumMember {
    /// Its broker.
    pub broker: BrokerId,
    /// Whether it votes.
    pub votes: bool,
    /// The first entry that it is not known to hold.
    pub end: Option<RaftIndex>,
    /// How long its broker has been silent; `None` for the leader itself, and for a broker that was never heard.
    pub silence: Option<Duration>,
}

/// The outcome of electing a partition's preferred replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Elected {
    /// It leads now.
    Done,
    /// It led already.
    NotNeeded,
    /// It cannot be reached, or lacks entries that the leader has.
    Unavailable,
    /// The broker that was asked does not lead the partition.
    NotLeader,
}

/// Handles the calls of other brokers.
pub trait MembershipHandler: Send + Sync + 'static {
    /// Notes that a broker of `cluster` takes this one for a member, while this one has no cluster.
    fn called(&self, cluster: &str);
    /// Answers a broker that introduces itself.
    fn hello(&self, from: Introduction) -> Hello;
    /// Adds a broker to the cluster, or back to it.
    fn join(&self, from: Introduction, endpoints: Endpoints) -> BoxFuture<'_, Joined>;
    /// Commits a change (an encoded entry) that another broker has decided on the state of `version`.
    fn change(&self, version: RaftIndex, entry: bytes::Bytes) -> BoxFuture<'_, Changed>;
    /// Returns the last entry applied here, if this broker leads the controller's group. All acknowledged ones are.
    fn barrier(&self) -> BoxFuture<'_, Option<RaftIndex>>;
    /// Returns the state of the controller's group, if this broker leads it.
    fn quorum(&self) -> Option<Quorum>;
    /// Makes this broker's data directory ready for a level, if it is `directory`. No older version opens it from then
    /// on. The error says why not.
    fn make_ready(&self, directory: DirectoryId, level: Level) -> BoxFuture<'_, Result<(), String>>;
    /// Returns what answers calls about transactions, once this broker has started.
    fn transactions(&self) -> Option<Arc<dyn TransactionHandler>> {
        None
    }
    /// Waits until this broker has applied the controller's log up to `index`. Returns whether it has.
    fn await_applied(&self, _index: RaftIndex) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }
    /// Appends a batch of audit lines to a partition that this broker leads. Returns whether it is committed.
    fn append_audit(&self, _partition: PartitionId, _batch: bytes::Bytes) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }
    /// Has the preferred replicas lead these partitions. Returns the outcomes in the same order.
    fn elect(&self, partitions: Vec<PartitionId>) -> BoxFuture<'_, Vec<Elected>>;
}
