//! The controller's state machine, which requests read without waiting (decision 35).

use std::sync::Arc;

use bytes::Bytes;
use ottla_base::ids::Offset;
use ottla_base::sync::left_right::LeftRight;
use ottla_base::sync::{ReadGuard, order};
use ottla_raft::shared_machine::{RestoredState, SharedMachine};
use ottla_state::archive::ArchiveMarks;
use ottla_state::metadata::ClusterMetadata;
use ottla_state::transaction_state::TransactionOffsets;
use ottla_state::{CommittedEntry, MachineError, StateMachine};
use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work`, which may take long, after handing this worker's other tasks to another thread.
pub fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        // The simulation has no other thread.
        _ => work(),
    }
}

/// The cluster metadata, shared between the controller's applier and all readers.
pub struct SharedMetadata(LeftRight<ClusterMetadata, order::Controller>);

impl SharedMetadata {
    /// Shares the recovered metadata.
    #[must_use]
    pub fn new(metadata: ClusterMetadata) -> Arc<Self> {
        Arc::new(Self(LeftRight::new(metadata)))
    }

    pub(super) fn read(&self) -> ReadGuard<'_, ClusterMetadata, order::Controller> {
        self.0.read()
    }

    fn update<R>(&self, change: impl FnMut(&mut ClusterMetadata) -> R) -> [R; 2] {
        self.0.update(change, |wait| run_blocking(wait))
    }
}

impl SharedMachine for SharedMetadata {
    fn apply(&self, entry: CommittedEntry<'_>) -> Result<(), MachineError> {
        let mut schemas = None;
        let [first, second] = self.update(|metadata| {
            metadata.apply(entry)?;
            metadata.share_schemas(&mut schemas);
            Ok(())
        });
        first.and(second)
    }

    /// Catches nothing, because the whole broker depends on the metadata.
    fn apply_or_catch(&self, entry: CommittedEntry<'_>) -> Result<(), MachineError> {
        self.apply(entry)
    }

    fn reads_records(&self) -> bool {
        self.read().reads_records()
    }

    fn log_start(&self) -> Offset {
        self.read().log_start()
    }

    fn marks(&self) -> (Offset, TransactionOffsets, ArchiveMarks) {
        let metadata = self.read();
        let (transactions, archive) = (metadata.transaction_marks(), metadata.archive_marks());
        (metadata.log_start(), transactions, archive)
    }

    fn snapshot_size_hint(&self) -> u64 {
        self.read().snapshot_size_hint()
    }

    fn snapshot(&self) -> (Bytes, Offset) {
        let metadata = self.read();
        (metadata.snapshot(), metadata.log_start())
    }

    fn restore(self: Arc<Self>, snapshot: &[u8]) -> Result<RestoredState, MachineError> {
        let restored = ClusterMetadata::restore(snapshot)?;
        Ok(Box::new(move || {
            self.update(|metadata| metadata.clone_from(&restored));
        }))
    }
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::{LogId, RaftIndex, Term};
    use ottla_state::Payload;
    use ottla_state::metadata::{Record, record};

    use super::*;

    #[test]
    fn entries_and_snapshots_reach_both_copies_which_share_their_schemas() {
        let applied = SharedMetadata::new(ClusterMetadata::default());
        // Give each copy a registry of its own.
        applied.update(|copy| *copy = ClusterMetadata::default());
        let cluster_id = "cluster".to_owned();
        let command = record::encode_entry(&[Record::ClusterFounded { cluster_id }]);
        let (term, index) = (Term(1), RaftIndex(1));
        let (id, payload) = (LogId { term, index }, Payload::Command(&command));
        applied.apply(CommittedEntry { id, payload }).unwrap();

        let restored = SharedMetadata::new(ClusterMetadata::default());
        Arc::clone(&restored)
            .restore(&applied.snapshot().0)
            .unwrap()();

        for metadata in [applied, restored] {
            let [first, second] = metadata.update(|copy| copy.clone());
            assert_eq!(first.cluster_id(), Some("cluster"));
            assert_eq!(first, second);
            assert!(Arc::ptr_eq(first.schemas(), second.schemas()));
        }
    }
}
