//! Reads and writes the `page-cache-topics` file, which lists the topics whose acknowledged records
//! may be unsynced on this broker.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use ottla_base::ids::{PartitionId, TopicId};
use ottla_base::sync::Mutex;
use ottla_flush::blocking::on_disk;
use ottla_log::disk::{Disk, Lane, Open};
use ottla_state::topic_config::Durability;

use super::assignment::AssignedPartition;
use crate::identity;
use crate::identity::IdentityError;

const FILE: &str = identity::file_names::PAGE_CACHE_TOPICS;

/// The `page-cache-topics` file in the data directory, with an in-memory copy of its contents.
pub(crate) struct PageCacheTopics {
    disk: Arc<dyn Disk>,
    pub(super) noted: Mutex<ListedTopics>,
}

#[derive(Default)]
pub(super) struct ListedTopics {
    pub(super) topics: BTreeSet<TopicId>,
    /// The topics that are back on `fsync` durability but are still listed in the file.
    pub(super) leaving: BTreeSet<TopicId>,
}

impl PageCacheTopics {
    /// Reads the `page-cache-topics` file. Blocks on disk I/O.
    pub(crate) fn read(disk: Arc<dyn Disk>) -> Result<Self, IdentityError> {
        let read = || -> io::Result<Vec<u8>> {
            let file = match disk.open(FILE, Open::ReadOnly) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
                file => file?,
            };
            let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
            let length = file.read_at(0, &mut bytes)?;
            bytes.truncate(length);
            Ok(bytes)
        };
        let bytes = read().map_err(|source| IdentityError::Io {
            doing: "read the page-cache-topics file",
            source,
        })?;

        let topics = std::str::from_utf8(&bytes)
            .ok()
            .and_then(|text| text.lines().map(TopicId::parse).collect());
        let topics = topics.unwrap_or_else(|| {
            tracing::error!(
                file = FILE,
                "a file in the data directory is corrupt; falling back to the current topic \
                 configs"
            );
            BTreeSet::new()
        });
        Ok(Self {
            disk,
            noted: Mutex::new(ListedTopics {
                topics,
                leaving: BTreeSet::new(),
            }),
        })
    }

    /// Returns whether acknowledged records of a topic may be unsynced on this broker.
    pub(crate) fn has(&self, topic: TopicId) -> bool {
        self.noted.lock().topics.contains(&topic)
    }

    /// Durably updates the file. Blocks on disk I/O. Only the reconciler task calls this, so
    /// releasing the lock during the write cannot lose an update.
    fn change(&self, change: impl FnOnce(&mut BTreeSet<TopicId>)) -> io::Result<()> {
        let mut topics = self.noted.lock().topics.clone();
        change(&mut topics);
        let text: String = topics.iter().map(|topic| format!("{topic}\n")).collect();
        identity::write_bytes(&self.disk, FILE, text.as_bytes())?;
        self.noted.lock().topics = topics;
        Ok(())
    }

    pub(super) async fn change_on_disk(
        self: &Arc<Self>,
        change: impl FnOnce(&mut BTreeSet<TopicId>) + Send + 'static,
    ) -> io::Result<()> {
        let note = Arc::clone(self);
        on_disk(&self.disk, Lane::Read, move || note.change(change))
            .await
            .map_err(io::Error::other)?
    }

    /// Adds the topics with page-cache durability to the file, before any of their records are
    /// acknowledged. If the write fails, switches those topics to `fsync` in `wanted`.
    pub(crate) async fn add_topics(
        self: &Arc<Self>,
        wanted: &mut BTreeMap<PartitionId, AssignedPartition>,
    ) {
        let is_new = |(id, wanted): &(&PartitionId, &AssignedPartition)| {
            wanted.config.durability == Durability::PageCache && !self.has(id.topic)
        };
        let new: BTreeSet<TopicId> = wanted
            .iter()
            .filter(is_new)
            .map(|(id, _)| id.topic)
            .collect();
        if new.is_empty() {
            return;
        }

        let added = new.clone();
        if let Err(error) = self
            .change_on_disk(move |topics| topics.extend(added))
            .await
        {
            tracing::error!(
                %error, topics = new.len(),
                "failed to add topics to page-cache-topics; they will use fsync durability until the broker restarts"
            );
            for (_, wanted) in wanted.iter_mut().filter(|(id, _)| new.contains(&id.topic)) {
                Arc::make_mut(&mut wanted.config).durability = Durability::Fsync;
            }
        }
    }
}
