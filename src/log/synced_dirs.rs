//! Tracks which ancestor directories of logs have been synced, so that each is synced once after
//! startup rather than once per log.

use std::collections::HashSet;

use ottla_base::ids::PartitionId;
use ottla_base::sync::{Mutex, MutexGuard};

use crate::disk::Disk;
use crate::error::LogError;
use crate::name::parents;

/// The sync status of the ancestor directories of all logs in a data directory.
#[derive(Debug, Default)]
pub(super) struct SyncedDirs {
    known: Mutex<DirSyncState>,
}

#[derive(Debug, Default)]
struct DirSyncState {
    /// The directories synced since this process started. Entries that an earlier process created
    /// in them are durable.
    synced: HashSet<String>,
    /// The logs whose directories this process created and whose directory entries may not be
    /// durable yet.
    made: HashSet<PartitionId>,
}

impl SyncedDirs {
    fn known(&self) -> MutexGuard<'_, DirSyncState> {
        self.known.lock()
    }

    /// Records that a log's directory is about to be created, so its ancestors must be synced.
    pub(super) fn will_create(&self, id: PartitionId) {
        self.known().made.insert(id);
    }

    /// Makes the directory entries of a log's directory and its ancestors durable. `clean` means
    /// that everything the previous process wrote is already durable.
    ///
    /// # Errors
    /// [`LogError::Sync`] if a directory sync fails.
    pub(super) fn sync(
        &self,
        disk: &dyn Disk,
        id: PartitionId,
        clean: bool,
    ) -> Result<(), LogError> {
        let made = self.known().made.contains(&id);
        for parent in parents(id) {
            // Sync without holding the lock, so that concurrent syncs can be coalesced. A log
            // created in the meantime is in `made` and gets its own sync.
            if made || !clean && !self.known().synced.contains(&parent) {
                disk.sync_dir(&parent).map_err(LogError::Sync)?;
                self.known().synced.insert(parent);
            }
        }
        self.known().made.remove(&id);
        Ok(())
    }
}
