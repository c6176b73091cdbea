//! Lists the partitions that need periodic work, so that background tasks never scan the idle ones.

use std::collections::BTreeSet;

use ottla_base::ids::PartitionId;
use ottla_base::sync::Mutex;
use tokio::sync::Notify;

/// The partitions of a broker that were active recently.
#[derive(Debug, Default)]
pub(super) struct Activity {
    /// Every partition that is not hibernating, and some that have hibernated or closed since they
    /// were added.
    pub(super) awake: Mutex<BTreeSet<PartitionId>>,
    /// The partitions whose `touched` flag was set since housekeeping last took this list.
    pub(super) touched: Mutex<BTreeSet<PartitionId>>,
    /// Notified when a partition wakes, opens or closes.
    pub(super) changed: Notify,
}

impl Activity {
    pub(super) fn add_awake(&self, id: PartitionId) {
        self.awake.lock().insert(id);
        self.changed.notify_one();
    }
}
