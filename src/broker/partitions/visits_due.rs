//! The queue of partitions that need a compaction check.

use std::collections::BTreeSet;

use tokio::sync::Notify;

use crate::ids::PartitionId;
use crate::sync::Mutex;

#[derive(Default)]
pub(in crate::broker) struct CompactionQueue {
    ids: Mutex<BTreeSet<PartitionId>>,
    pub(in crate::broker) added: Notify,
}

impl CompactionQueue {
    pub(in crate::broker) fn add(&self, id: PartitionId) {
        self.ids.lock().insert(id);
        self.added.notify_one();
    }

    pub(in crate::broker) fn take(&self) -> BTreeSet<PartitionId> {
        std::mem::take(&mut self.ids.lock())
    }
}
