//! The interface between a Raft group and its state machine. `ottla-state` has the state machines.
//!
//! It is a crate of its own so that a change to a state machine does not rebuild `ottla-raft`.

mod error;
mod marks;

use bytes::Bytes;
use ottla_base::ids::{LogId, Offset};
use ottla_base::sync::order;
use ottla_protocol::batch::BatchHeader;

pub use self::error::{MachineError, StateError};
pub use self::marks::{ArchiveMarks, RestorePhase, TransactionOffsets};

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
    fn archive_marks(&self) -> ArchiveMarks {
        ArchiveMarks::default()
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
