//! Tracks terminated replicas and the backoff before each is reopened.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_base::ids::{PartitionId, RaftIndex, ReplicaId};
use ottla_base::sync::Mutex;
use ottla_controller::handle::ControllerHandle;
use ottla_log::CorruptRange;
use tokio::time::Instant;

use crate::retry::RetryBackoff;

/// The initial backoff before a partition is reopened.
const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(300);

/// The offline partitions that are reopened automatically. Other offline partitions need operator
/// action.
#[derive(Default)]
pub(crate) struct ReopenQueue {
    /// The most recent backoff of each partition whose replica has terminated.
    pauses: Mutex<BTreeMap<PartitionId, RetryBackoff>>,
    /// The partitions that are ready to be reopened, with the known corrupt ranges of their logs.
    due: Mutex<BTreeMap<PartitionId, Vec<CorruptRange>>>,
    /// The replicas to rebuild instead, each with the first committed entry that its leader lacks.
    pub(super) diverged: Mutex<BTreeMap<PartitionId, (ReplicaId, RaftIndex)>>,
}

impl ReopenQueue {
    /// Returns the next backoff for a partition. The backoff doubles each time, and resets once the
    /// partition has stayed open for the maximum backoff.
    pub(super) fn next_backoff(&self, id: PartitionId, now: Instant) -> Duration {
        let mut pauses = self.pauses.lock();
        let last = pauses
            .get(&id)
            .filter(|last| now < last.until + BACKOFF_MAX);
        let pause = RetryBackoff::after(last.copied(), BACKOFF_MIN..=BACKOFF_MAX, now);
        pauses.insert(id, pause);
        pause.length
    }

    /// Returns whether a partition's replica has terminated before.
    pub(crate) fn has(&self, id: PartitionId) -> bool {
        self.pauses.lock().contains_key(&id)
    }

    /// Removes a partition from the queue after it was deleted or its replica was replaced.
    pub(crate) fn remove(&self, id: PartitionId) {
        self.pauses.lock().remove(&id);
        self.due.lock().remove(&id);
        self.diverged.lock().remove(&id);
    }

    /// Asks the reconciler to reopen a partition now.
    pub(crate) fn request_reopen(
        &self,
        controller: &ControllerHandle,
        id: PartitionId,
        damage: Vec<CorruptRange>,
    ) {
        self.due.lock().insert(id, damage);
        controller.request_reconcile(id);
    }

    /// Dequeues a partition if it is ready to be reopened, and returns the known corrupt ranges of
    /// its log.
    pub(crate) fn take(&self, id: PartitionId) -> Option<Vec<CorruptRange>> {
        self.due.lock().remove(&id)
    }
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::{PartitionIndex, TopicId};

    use super::*;

    #[test]
    fn the_reopen_backoff_doubles_up_to_a_limit_and_resets_after_a_stable_period() {
        let id = PartitionId {
            topic: TopicId([7; 16]),
            partition: PartitionIndex(0),
        };
        let (ended, mut now) = (ReopenQueue::default(), Instant::now());
        let mut pauses = Vec::new();
        for _ in 0..11 {
            let after = ended.next_backoff(id, now);
            pauses.push(after.as_secs());
            now += after + Duration::from_secs(10);
        }
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
        now += BACKOFF_MAX;
        assert_eq!(
            ended.next_backoff(id, now),
            BACKOFF_MIN,
            "the backoff resets after a long time online"
        );
    }
}
