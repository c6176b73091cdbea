//! The queue of partitions that need a compaction check.

use std::collections::BTreeSet;

use ottla_base::ids::PartitionId;
use ottla_base::sync::Mutex;
use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct CompactionQueue {
    ids: Mutex<BTreeSet<PartitionId>>,
    pub(crate) added: Notify,
}

impl CompactionQueue {
    pub(crate) fn add(&self, id: PartitionId) {
        self.ids.lock().insert(id);
        self.added.notify_one();
    }

    pub(crate) fn take(&self) -> BTreeSet<PartitionId> {
        std::mem::take(&mut self.ids.lock())
    }
}
