//! The controller's state machine, which holds the cluster metadata: brokers, topics, partitions,
//! configs and IDs.
//!
//! The broker that receives a request validates it with one of the `decide_*` functions, which are
//! grouped into one file per subject. Each returns either [`Record`]s to propose as a single entry
//! ([`record::encode_entry`]) or a [`ControllerError`] with the reason. Random IDs and choices are
//! passed in as arguments. The controller's leader proposes one entry at a time, and only if the
//! entry's decision still holds in the latest state ([`ClusterMetadata::is_still_valid`]).
//!
//! # Invariants
//! - Topic names and topic IDs are unique. Names are also unique after replacing `.` with `_`.
//! - Incarnations and producer IDs are never reused, even after their replica or producer is gone.
//! - A partition has at least one replica, and at most one replica per broker.
//!
//! `Machine::apply` preserves these invariants for any entry, because every replica skips records
//! that are invalid in the current state. To learn whether a record took effect, the proposer
//! inspects the state after its entry is applied. This check is reliable because topic IDs are
//! never reused.

pub mod balance;
mod balancer_control;
mod balancer_settings;
pub mod brokers;
pub mod changes;
pub mod cluster_version;
pub mod configs;
mod coordinators;
mod copyset_moves;
mod copysets;
pub mod error;
mod limits;
mod links;
pub mod loss_preview;
pub mod lost_majority;
pub mod membership;
mod migration;
mod missing;
mod missing_replicas;
pub mod names;
mod namespaces;
mod pending_reassignment;
mod queue_registry;
pub mod queues;
mod rack_index;
mod racks;
pub mod reassign;
mod recent_changes;
pub mod record;
mod replica_counts;
pub mod restore;
pub mod round_robin;
mod schemas;
mod state;
pub mod storage;
mod tables;
mod tenants;
mod tiering;
pub mod topics;
mod upgrade;
mod views;
mod voters;

pub use balancer_settings::BalancerChange;
pub use changes::PartitionScope;
pub use cluster_version::ClusterVersion;
pub use coordinators::CoordinatorKind;
pub use error::{ControllerError, ErrorKind};
pub use membership::PendingReassignment;
pub use migration::MigrationEffects;
pub use missing::ReplicaLogs;
pub use missing_replicas::MissingReplica;
pub use namespaces::Readable;
pub use queue_registry::{
    DeadLetterOwner, GroupSettings, QueueChange, QueueRegistry, Subscription,
};
pub use racks::RackViolations;
pub use record::{Arrival, DirectoryChange};
pub use record::{DirectoryId, Endpoints, Record, Resource, Topic};
pub use state::{
    BROKERS_MAX, Broker, ClusterMetadata, PARTITIONS_MAX, PARTITIONS_PER_REQUEST_MAX,
    PRODUCER_ID_BLOCK, REPLICAS_PER_BROKER_MAX,
};
pub use voters::VoterCandidates;
