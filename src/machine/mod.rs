//! The machines: each folds the committed entries of a Raft group into the group's state.
//!
//! Each partition of a topic has a [`partition::PartitionMachine`] (log start, producer state). The cluster's own group
//! has a [`controller::Controller`] (topics, configs, brokers, ids). Work on a machine has two halves:
//! - *decide*, on a partition's leader, or the broker that was asked to change the cluster: looks at the state, and at
//!   proposed entries. It yields an entry to propose, or a typed refusal, and changes nothing.
//! - *apply*, on every replica, in log order: folds a committed entry in. It uses no clock and no random numbers, so
//!   that all replicas stay equal.
//!
//! Invariant: the state depends on the applied entries alone, and `restore(snapshot())` equals it. Bytes of commands
//! and snapshots are stable: numbered tags, a version in front, golden tests.

pub mod access;
pub mod compaction;
pub mod controller;
pub mod groups;
pub mod last_values;
pub mod partition;
pub mod producer_state;
pub mod shard;
pub mod state_codec;
pub mod topic_config;
pub mod transaction_state;
pub mod transactions;

use bytes::Bytes;

use crate::ids::{LogId, Offset};
use crate::protocol::batch::BatchHeader;
use crate::sync::order;
use state_codec::StateError;
use transaction_state::TransactionMarks;

/// The state of one Raft group.
pub trait Machine: Send + 'static {
    /// The place of the lock that guards this state.
    type Lock: order::Rank;

    /// Folds a committed entry in. Called in index order, on every replica alike.
    ///
    /// # Errors
    /// Only when the entry is damaged, or a newer version of Ottla wrote it. The state is unchanged, and this replica
    /// must stop: if it skipped the entry, it would differ from the others.
    fn apply(&mut self, entry: Committed<'_>) -> Result<(), MachineError>;

    /// Whether the machine reads records, and does not only count them: it is given whole batches then.
    fn reads_records(&self) -> bool {
        false
    }

    /// The first offset that clients may read (0 for a machine whose log clients do not read).
    fn log_start(&self) -> Offset {
        Offset(0)
    }

    /// What transactions mean to readers.
    fn transaction_marks(&self) -> TransactionMarks {
        TransactionMarks::default()
    }

    /// Roughly the size of [`Machine::snapshot`], if it is large: the next snapshot waits for as many bytes of log.
    fn snapshot_size_hint(&self) -> u64 {
        0
    }

    /// The whole state, from which [`Machine::restore`] makes an equal machine. Equal states give equal bytes.
    fn snapshot(&self) -> Bytes;

    /// Restores the machine from its snapshot.
    ///
    /// # Errors
    /// When the bytes are damaged or of a newer version.
    fn restore(snapshot: &[u8]) -> Result<Self, MachineError>
    where
        Self: Sized;
}

/// A committed entry, as a machine sees it.
#[derive(Clone, Copy, Debug)]
pub struct Committed<'a> {
    /// Its place in the log.
    pub id: LogId,
    /// What it holds.
    pub payload: Payload<'a>,
}

/// What a committed entry holds.
#[derive(Clone, Copy, Debug)]
pub enum Payload<'a> {
    /// A record batch that has its base offset.
    Records {
        /// The batch's header, which is all that most machines need.
        header: &'a BatchHeader,
        /// The whole batch, if it is a marker or the machine reads records.
        batch: Option<&'a Bytes>,
    },
    /// A command of this machine's own.
    Command(&'a [u8]),
    /// Nothing: a new leader's first entry.
    Blank,
}

/// Why a machine cannot take in an entry or a snapshot.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum MachineError {
    /// A command cannot be read.
    #[error("read command: {0}")]
    Command(StateError),
    /// A snapshot cannot be read.
    #[error("read snapshot: {0}")]
    Snapshot(StateError),
    /// A coordinator's records cannot be read.
    #[error("read a coordinator's records: {0}")]
    Unreadable(String),
    /// A record batch in a group that stores none.
    #[error("a record batch in a group that stores none")]
    Records,
    /// A control batch that is no marker.
    #[error("an unknown control batch")]
    Control,
    /// The machine panicked.
    #[error("a bug of the broker's (see the panic in the log)")]
    Bug,
}
