//! Tracks which ancestor directories of logs have been synced, so that each is synced once after
//! startup rather than once per log.
//!
//! After a crash, any log may have changes that exist only in the page cache, such as a truncation
//! by an interrupted recovery. If there are many logs, one sync of the filesystem replaces the syncs
//! of each idle log's directory and last file.

use std::collections::{BTreeSet, HashSet};
use std::sync::OnceLock;

use ottla_base::ids::{PartitionId, TopicId};
use ottla_base::sync::{Mutex, MutexGuard};

use crate::disk::Disk;
use crate::error::LogError;
use crate::name::parents;

/// The number of logs from which they share a sync of the filesystem. That sync also waits for the
/// data of other programs, so a few logs are faster to sync separately.
pub(super) const SHARED_SYNC_LOGS_MIN: usize = 256;

/// The sync status of the ancestor directories of all logs in a data directory.
#[derive(Debug, Default)]
pub(super) struct SyncedDirs {
    known: Mutex<DirSyncState>,
    /// Whether the sync of the filesystem succeeded, once it has been attempted.
    is_filesystem_synced: OnceLock<bool>,
}

#[derive(Debug, Default)]
struct DirSyncState {
    /// The directories synced since this process started. Entries that an earlier process created
    /// in them are durable.
    synced: HashSet<String>,
    /// The logs whose directories this process created and whose directory entries may not be
    /// durable yet.
    made: HashSet<PartitionId>,
    /// The topics whose own directory is known to be durable, because this process has created a
    /// log in it.
    durable_topics: HashSet<TopicId>,
    /// The logs of an earlier process that this process has not opened, and so has not modified.
    inherited: BTreeSet<PartitionId>,
}

impl SyncedDirs {
    fn known(&self) -> MutexGuard<'_, DirSyncState> {
        self.known.lock()
    }

    /// Records that a log's directory is about to be created, so its ancestors must be synced.
    pub(super) fn will_create(&self, disk: &dyn Disk, id: PartitionId) {
        let [topic_dir, ..] = parents(id);
        let has_topic_dir = disk.modified(&topic_dir).is_ok();
        let mut known = self.known();
        known.made.insert(id);
        if !has_topic_dir {
            known.durable_topics.remove(&id.topic);
        }
    }

    /// Registers the logs that may rely on [`SyncedDirs::sync_inherited`].
    pub(super) fn inherit(&self, logs: impl IntoIterator<Item = PartitionId>) {
        self.known().inherited = logs.into_iter().collect();
    }

    /// Returns whether the log is inherited and is being opened for the first time.
    pub(super) fn take_inherited(&self, id: PartitionId) -> bool {
        self.known().inherited.remove(&id)
    }

    /// Makes everything that earlier processes wrote durable. Only the first call syncs. If this
    /// returns `false`, each log must sync its own files. Blocks.
    pub(super) fn sync_inherited(&self, disk: &dyn Disk) -> bool {
        *self
            .is_filesystem_synced
            .get_or_init(|| disk.sync_filesystem().is_ok())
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
        let (made, is_topic_durable) = {
            let known = self.known();
            (
                known.made.contains(&id),
                known.durable_topics.contains(&id.topic),
            )
        };
        if clean && !made {
            return Ok(());
        }

        let count = if is_topic_durable { 1 } else { usize::MAX };
        for parent in parents(id).into_iter().take(count) {
            // Sync without holding the lock, so that concurrent syncs can be coalesced. A log
            // created in the meantime is in `made` and gets its own sync.
            if made || !self.known().synced.contains(&parent) {
                disk.sync_dir(&parent).map_err(LogError::Sync)?;
                self.known().synced.insert(parent);
            }
        }
        if made {
            let mut known = self.known();
            known.made.remove(&id);
            known.durable_topics.insert(id.topic);
        }
        Ok(())
    }
}
