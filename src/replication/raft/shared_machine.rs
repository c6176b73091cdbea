//! A type-erased, lock-protected state machine.
//!
//! [`Group`](crate::Group) and openraft's core only use this trait, so they are compiled once
//! instead of once per state machine type.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::ids::Offset;
use ottla_base::sync::Mutex;
use ottla_machine::{ArchiveMarks, CommittedEntry, MachineError, StateMachine, TransactionOffsets};

/// A state decoded from a snapshot. Calling the closure replaces the state machine's current state
/// with it.
pub type RestoredState = Box<dyn FnOnce() + Send>;

/// A [`StateMachine`] that a group shares with the code that reads its state.
pub trait SharedMachine: Send + Sync + 'static {
    /// Locks the state machine and calls [`StateMachine::apply`].
    ///
    /// # Errors
    /// Returns the errors of [`StateMachine::apply`].
    fn apply(&self, entry: CommittedEntry<'_>) -> Result<(), MachineError>;

    /// Like [`SharedMachine::apply`], but converts a panic into [`MachineError::Bug`] and leaves
    /// the lock usable.
    ///
    /// # Errors
    /// Returns the errors of [`StateMachine::apply`], or [`MachineError::Bug`] on a panic.
    fn apply_or_catch(&self, entry: CommittedEntry<'_>) -> Result<(), MachineError>;

    /// Returns whether the state machine needs whole batches rather than only headers. See
    /// [`StateMachine::reads_records`].
    fn reads_records(&self) -> bool;

    /// Returns the log start offset. See [`StateMachine::log_start`].
    fn log_start(&self) -> Offset;

    /// Returns [`StateMachine::log_start`], [`StateMachine::transaction_marks`] and
    /// [`StateMachine::archive_marks`], read under a single lock acquisition.
    fn marks(&self) -> (Offset, TransactionOffsets, ArchiveMarks);

    /// Returns the estimated size of a snapshot. See [`StateMachine::snapshot_size_hint`].
    fn snapshot_size_hint(&self) -> u64;

    /// Returns a snapshot of the state machine and the log start offset at the time of the
    /// snapshot.
    fn snapshot(&self) -> (Bytes, Offset);

    /// Decodes a snapshot. The state machine is unchanged until the returned closure is called.
    ///
    /// # Errors
    /// Returns the errors of [`StateMachine::restore`].
    fn restore(self: Arc<Self>, snapshot: &[u8]) -> Result<RestoredState, MachineError>;
}

impl<M: StateMachine> SharedMachine for Mutex<M, M::Lock> {
    fn apply(&self, entry: CommittedEntry<'_>) -> Result<(), MachineError> {
        self.lock().apply(entry)
    }

    fn apply_or_catch(&self, entry: CommittedEntry<'_>) -> Result<(), MachineError> {
        let mut machine = self.lock();
        catch_unwind(AssertUnwindSafe(|| machine.apply(entry))).unwrap_or(Err(MachineError::Bug))
    }

    fn reads_records(&self) -> bool {
        self.lock().reads_records()
    }

    fn log_start(&self) -> Offset {
        self.lock().log_start()
    }

    fn marks(&self) -> (Offset, TransactionOffsets, ArchiveMarks) {
        let machine = self.lock();
        let (transactions, archive) = (machine.transaction_marks(), machine.archive_marks());
        (machine.log_start(), transactions, archive)
    }

    fn snapshot_size_hint(&self) -> u64 {
        self.lock().snapshot_size_hint()
    }

    fn snapshot(&self) -> (Bytes, Offset) {
        let (finish, log_start) = {
            let machine = self.lock();
            (machine.begin_snapshot(), machine.log_start())
        };
        (finish(), log_start)
    }

    fn restore(self: Arc<Self>, snapshot: &[u8]) -> Result<RestoredState, MachineError> {
        let machine = M::restore(snapshot)?;
        Ok(Box::new(move || {
            // The old state is freed after the lock is released.
            let _old = std::mem::replace(&mut *self.lock(), machine);
        }))
    }
}
