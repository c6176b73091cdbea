//! The replicated state machines, which apply the committed entries of a Raft group to the group's
//! state.
//!
//! Each topic partition has a [`partition::PartitionState`] (log start offset, producer state). The
//! controller's Raft group has a [`metadata::ClusterMetadata`] (topics, configs, brokers, IDs). A
//! state change has two phases:
//! - *decide* runs on the partition's leader, or on the broker that received a request to change
//!   the cluster metadata. It reads the state and the proposed entries, and returns either an entry
//!   to propose or a typed error. It does not modify the state.
//! - *apply* runs on every replica, in log order, and applies a committed entry. It uses neither
//!   clocks nor random numbers, so all replicas reach the same state.
//!
//! Invariant: the state depends only on the applied entries, and `restore(snapshot())` reproduces
//! it. The encodings of commands and snapshots are stable: they use numbered tags and a version
//! prefix, and golden tests cover them.

pub mod access;
pub mod archive;
pub mod broker_config;
pub mod clients;
pub mod compaction;
pub mod compaction_status;
mod deprecated;
mod extensions;
pub mod group_config;
pub mod groups;
pub mod last_values;
pub mod links;
pub mod metadata;
pub mod mirror;
pub mod partition;
pub mod producer_state;
pub mod queues;
pub mod schemas;
pub mod shard;
pub mod state_codec;
pub mod topic_config;
pub mod transaction_state;
pub mod transactions;

use bytes::Bytes;
use ottla_base::ids::{LogId, Offset};
use ottla_base::sync::order;
use ottla_protocol::batch::BatchHeader;
use state_codec::StateError;
use transaction_state::TransactionOffsets;

/// The replicated state machine of one Raft group.
pub trait StateMachine: Send + 'static {
    /// The lock-order rank of the lock that guards this state machine.
    type Lock: order::Rank;

    /// Applies a committed entry. Every replica calls this for the same entries, in index order.
    ///
    /// # Errors
    /// Returns an error only if the entry is corrupt or was written by a newer release. The state
    /// is then unchanged and the replica must stop, because skipping the entry would make it
    /// diverge from the other replicas.
    fn apply(&mut self, entry: CommittedEntry<'_>) -> Result<(), MachineError>;

    /// Returns whether the state machine needs the contents of record batches. If so, `apply`
    /// receives whole batches instead of only their headers.
    fn reads_records(&self) -> bool {
        false
    }

    /// Returns the log start offset, or 0 if clients do not read this group's log.
    fn log_start(&self) -> Offset {
        Offset(0)
    }

    /// Returns the transaction offsets that `read_committed` fetches depend on.
    fn transaction_marks(&self) -> TransactionOffsets {
        TransactionOffsets::default()
    }

    /// Returns the local start offset, below which the log may be purged, and the restore's phase.
    fn archive_marks(&self) -> archive::ArchiveMarks {
        archive::ArchiveMarks::default()
    }

    /// Returns the approximate size of [`StateMachine::snapshot`] if it is large, and 0 otherwise.
    /// The next snapshot is deferred until the log has grown by this many bytes.
    fn snapshot_size_hint(&self) -> u64 {
        0
    }

    /// Serializes the whole state for [`StateMachine::restore`]. Equal states produce identical
    /// bytes.
    fn snapshot(&self) -> Bytes;

    /// Like [`StateMachine::snapshot`], but may leave part of the work to the returned closure, which
    /// is called after the state machine's lock is released.
    fn begin_snapshot(&self) -> Box<dyn FnOnce() -> Bytes> {
        let snapshot = self.snapshot();
        Box::new(move || snapshot)
    }

    /// Restores the state machine from a snapshot.
    ///
    /// # Errors
    /// Returns an error if the snapshot is corrupt or was written by a newer release.
    fn restore(snapshot: &[u8]) -> Result<Self, MachineError>
    where
        Self: Sized;
}

/// A committed log entry that is passed to a state machine.
#[derive(Clone, Copy, Debug)]
pub struct CommittedEntry<'a> {
    /// The entry's term and index.
    pub id: LogId,
    /// The entry's contents.
    pub payload: Payload<'a>,
}

/// The contents of a committed entry.
#[derive(Clone, Copy, Debug)]
pub enum Payload<'a> {
    /// A record batch whose base offset has been assigned.
    Records {
        /// The batch header, which is all that most state machines need.
        header: &'a BatchHeader,
        /// The whole batch. Present if the batch is a transaction marker or the state machine reads
        /// records.
        batch: Option<&'a Bytes>,
    },
    /// An encoded command that is specific to the state machine.
    Command(&'a [u8]),
    /// The no-op entry that a new leader appends first.
    Blank,
}

/// An error from applying an entry or restoring a snapshot.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum MachineError {
    /// A command cannot be decoded.
    #[error("failed to decode a command: {0}")]
    Command(StateError),
    /// A snapshot cannot be decoded.
    #[error("failed to decode a snapshot: {0}")]
    Snapshot(StateError),
    /// A coordinator's records cannot be decoded.
    #[error("failed to decode coordinator records: {0}")]
    Unreadable(String),
    /// The entry is a record batch, but this Raft group does not store records.
    #[error("unexpected record batch in a Raft group that does not store records")]
    Records,
    /// The entry is a control batch that is not a transaction marker.
    #[error("an unknown control batch")]
    Control,
    /// The state machine panicked.
    #[error("internal broker error (see the panic in the log)")]
    Bug,
}
