//! The cluster messages that brokers exchange, and the trait that handles them.

use std::sync::Arc;
use std::time::Duration;

use ottla_base::ids::{BrokerId, Incarnation, PartitionId, RaftIndex, Term};
use ottla_net::BoxFuture;
use ottla_state::metadata::balance::DiskReport;
use ottla_state::metadata::{ClusterVersion, DirectoryId, Endpoints};

use crate::directory_report::{DirectoryReport, Returning};
use crate::queue_calls::QueueHandler;
use crate::transaction_calls::TransactionHandler;

/// The inter-broker protocol version. Brokers with different protocol versions reject each other.
pub const PROTOCOL: u32 = ottla_raft::transport::PROTOCOL;

/// A broker id and the address of its inter-broker listener (`host:port`).
pub type Peer = (BrokerId, String);

/// The identity and configuration that a broker presents to other brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Introduction {
    /// The broker id.
    pub broker: BrokerId,
    /// The id of the broker's data directory.
    pub directory: DirectoryId,
    /// The cluster id, or `None` if the broker has not joined a cluster yet.
    pub cluster_id: Option<String>,
    /// The configured cluster name.
    pub cluster_name: String,
    /// The address of the broker's inter-broker listener (`host:port`).
    pub address: String,
    /// The configured seed addresses.
    pub seeds: Vec<String>,
    /// The highest cluster version that the broker supports.
    pub newest: ClusterVersion,
    /// The lowest cluster version at which the broker serves clients.
    pub oldest: ClusterVersion,
}

/// The response to a Hello request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HelloResponse {
    /// The identity of the responding broker.
    pub me: Introduction,
    /// The brokers known to the responding broker, including itself.
    pub peers: Vec<Peer>,
    /// Whether the caller's broker id is registered with a different data directory.
    pub superseded: bool,
    /// Whether the caller was removed from the cluster.
    pub removed: bool,
}

/// The response to a request to join or rejoin the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinOutcome {
    /// The broker is now a member of the cluster.
    In {
        /// The cluster's id.
        cluster_id: String,
        /// The incarnation of the broker's replica in the controller group.
        controller: Incarnation,
        /// The brokers of the cluster.
        peers: Vec<Peer>,
        /// The cluster version.
        level: ClusterVersion,
    },
    /// The cluster rejected the broker for the given reason.
    Refused(String),
    /// The cluster cannot process the request right now, for the given reason.
    Unavailable(String),
}

/// The outcome of a metadata change sent to the controller leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeOutcome {
    /// The controller leader has applied the change as the entry at this index.
    Applied(RaftIndex),
    /// The change was computed from stale state and was not applied. Contains the current version.
    Conflict(RaftIndex),
    /// The receiving broker is not the controller leader. The change was not applied.
    NotLeader,
    /// The change may or may not have been applied.
    Unknown,
    /// The controller leader's disk is full. The change was not applied.
    Full,
}

/// The status of the controller quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// The controller leader.
    pub leader: BrokerId,
    /// The leader's term.
    pub term: Term,
    /// The index of the first entry that is not known to be committed.
    pub high_watermark: RaftIndex,
    /// The controller replicas, ordered by broker id.
    pub members: Vec<QuorumMember>,
}

/// A replica in the controller quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumMember {
    /// The broker that hosts the replica.
    pub broker: BrokerId,
    /// Whether the replica is a voter rather than a learner.
    pub votes: bool,
    /// The index after the last entry that the replica is known to have.
    pub end: Option<RaftIndex>,
    /// The time since the last contact with the broker. `None` for the leader itself and for a
    /// broker that was never reachable.
    pub silence: Option<Duration>,
}

/// The outcome of a preferred leader election for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionOutcome {
    /// The preferred replica is now the leader.
    Done,
    /// The preferred replica was already the leader.
    NotNeeded,
    /// The preferred replica is unreachable or has not caught up with the leader.
    Unavailable,
    /// The receiving broker is not the partition's leader.
    NotLeader,
}

/// Handles cluster RPCs from other brokers.
pub trait MembershipHandler: Send + Sync + 'static {
    /// Records that a broker in `cluster` treats this broker as a member, although this broker has
    /// not joined any cluster.
    fn called(&self, cluster: &str);
    /// Records that the broker that advertises `address` has called from `ip`.
    fn record_caller(&self, address: &str, ip: std::net::IpAddr);
    /// Serves the Kafka requests of another broker until the connection closes.
    fn serve_tunnel(&self, connection: ottla_net::Connection) -> BoxFuture<'_, ()>;
    /// Handles a Hello request from another broker.
    fn hello(&self, from: Introduction) -> HelloResponse;
    /// Adds a broker to the cluster, or readmits a returning broker.
    fn join(&self, from: Introduction, endpoints: Endpoints) -> BoxFuture<'_, JoinOutcome>;
    /// Like [`Self::hello`], but also compares what both brokers know about their data directories.
    fn compare_directories(
        &self,
        from: Introduction,
        report: DirectoryReport,
    ) -> (HelloResponse, Option<DirectoryReport>);
    /// Like [`Self::join`], for a directory that has been registered before.
    fn rejoin(
        &self,
        from: Introduction,
        endpoints: Endpoints,
        returning: Returning,
    ) -> BoxFuture<'_, JoinOutcome>;
    /// Commits an encoded metadata change that another broker computed from the state at `version`.
    fn change(&self, version: RaftIndex, entry: bytes::Bytes) -> BoxFuture<'_, ChangeOutcome>;
    /// Returns the applied index if this broker is the controller leader. The index covers all
    /// acknowledged changes.
    fn barrier(&self) -> BoxFuture<'_, Option<RaftIndex>>;
    /// Returns the quorum status if this broker is the controller leader.
    fn quorum(&self) -> Option<Quorum>;
    /// Measures this broker's disk. Returns `None` if that fails or the broker is starting.
    fn disk_report(&self, _lists_replicas: bool) -> BoxFuture<'_, Option<DiskReport>> {
        Box::pin(async { None })
    }
    /// Prepares this broker's data directory for a cluster version, after which older releases
    /// refuse to open it. `directory` must match the directory's id. The error is the reason for a
    /// rejection.
    fn make_ready(
        &self,
        directory: DirectoryId,
        level: ClusterVersion,
    ) -> BoxFuture<'_, Result<(), String>>;
    /// Returns the handler for transaction RPCs, or `None` while this broker is starting.
    fn transactions(&self) -> Option<Arc<dyn TransactionHandler>> {
        None
    }
    /// Returns the handler for share group RPCs, or `None` while the broker is starting.
    fn queues(&self) -> Option<Arc<dyn QueueHandler>> {
        None
    }
    /// Waits for this broker to apply the controller log up to `index`. Returns whether it did.
    fn await_applied(&self, _index: RaftIndex) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }
    /// Appends a batch of audit log lines to a partition that this broker leads. Returns whether
    /// the batch was committed.
    fn append_audit(&self, _partition: PartitionId, _batch: bytes::Bytes) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }
    /// Transfers leadership of the given partitions to their preferred replicas. Returns the
    /// outcomes in the order of `partitions`.
    fn elect(&self, partitions: Vec<PartitionId>) -> BoxFuture<'_, Vec<ElectionOutcome>>;
}
