//! The groups whose replicas on other brokers wait to be checked.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_base::ids::{BrokerId, PartitionId};
use ottla_base::sync::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The maximum number of groups in a batch.
pub(super) const BATCH_MAX: usize = 1_024;

/// Groups that this broker leads and whose replica on `peer` may be out of date.
pub(super) struct ResyncBatch {
    pub(super) peer: BrokerId,
    pub(super) groups: Vec<PartitionId>,
    /// Whether the replicas were reopened. They may then have forgotten a commit, which only a
    /// comparison reveals.
    pub(super) compares: bool,
    pub(super) attempt: u32,
    pub(super) not_before: Instant,
}

#[derive(Default)]
pub(super) struct ResyncQueue {
    /// Ordered by `not_before`.
    batches: Mutex<VecDeque<ResyncBatch>>,
    /// The groups to compare once their peer is reachable again.
    parked: Mutex<BTreeMap<BrokerId, BTreeSet<PartitionId>>>,
    pushed: Notify,
}

impl ResyncQueue {
    pub(super) fn push(&self, batch: ResyncBatch) {
        {
            let mut batches = self.batches.lock();
            let at = batches.partition_point(|it| it.not_before <= batch.not_before);
            batches.insert(at, batch);
        }
        self.pushed.notify_one();
    }

    pub(super) async fn next(&self) -> ResyncBatch {
        loop {
            let next = self.batches.lock().pop_front();
            match next {
                Some(batch) => return batch,
                None => self.pushed.notified().await,
            }
        }
    }

    pub(super) fn park(&self, peer: BrokerId, groups: Vec<PartitionId>) {
        self.parked.lock().entry(peer).or_default().extend(groups);
    }

    pub(super) fn unpark(&self, peer: BrokerId) -> Vec<PartitionId> {
        let groups = self.parked.lock().remove(&peer);
        groups.into_iter().flatten().collect()
    }
}
