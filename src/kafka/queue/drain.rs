//! Prepares a partition for a planned change of its leader, so that workers keep their records
//! (decision 28).

use std::sync::atomic::Ordering::Relaxed;

use futures::future::join_all;
use ottla_base::ids::PartitionId;
use ottla_net::BoxFuture;
use ottla_protocol::value::Text;
use ottla_raft::node::TransferHook;
use tokio::time::{Duration, Instant, sleep};

use crate::partition::{Drain, GroupAccess, LoadedGroup, PartitionQueues, State};
use crate::queues::Queues;

/// Delivery resumes once the leader change has not been asked for during this time.
const ABANDONED_AFTER: Duration = Duration::from_secs(3);
/// A leader without a quorum cannot commit acknowledgements, so it stops waiting for them.
const WITHOUT_LEASE_MAX: Duration = Duration::from_secs(3);
/// How long the last commit may take. The leadership moves even without it.
const SEAL_TIMEOUT: Duration = Duration::from_secs(2);
const SEAL_POLL_INTERVAL: Duration = Duration::from_millis(2);
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl State {
    fn request_drain(&mut self) -> &mut Drain {
        let now = Instant::now();
        let drain = self.drain.get_or_insert(Drain {
            began: now,
            requested: now,
            leased: now,
            is_sealed: false,
        });
        drain.requested = now;
        drain
    }
}

impl LoadedGroup {
    /// Returns whether a holder would lose its records if the leader changed now.
    fn needs_this_leader(&self) -> bool {
        self.delivery.has_local_locks()
    }
}

impl PartitionQueues {
    fn drain(&self) -> bool {
        let has_lease = self.check_lease().is_ok();
        let mut state = self.state.lock();
        let drain = state.request_drain();
        if has_lease {
            drain.leased = drain.requested;
        }
        drain.is_sealed
            || drain.leased.elapsed() >= WITHOUT_LEASE_MAX
            || drain.began.elapsed() >= self.environment.settings.drain_timeout
            || !state.groups.values().any(LoadedGroup::needs_this_leader)
    }

    /// Makes the next command store the locks. Returns the groups that still need this leader.
    fn store_locks(&self) -> Vec<Text> {
        let mut names: Vec<Text> = self.state.lock().groups.keys().cloned().collect();
        let store = |it: GroupAccess<'_>| {
            it.group.delivery.transfer_locks();
            it.group.needs_this_leader()
        };
        names.retain(|name| self.with_group(name, store) == Some(true));
        names
    }

    async fn seal(&self) {
        let was_sealed = std::mem::replace(&mut self.state.lock().request_drain().is_sealed, true);
        if !was_sealed {
            for name in self.store_locks() {
                tracing::warn!(group = ?name, partition = %self.id(), "the leader changes while workers hold records, which may be delivered again");
            }
        }

        let deadline = Instant::now() + self.environment.node.timing().extend(SEAL_TIMEOUT);
        let is_busy = |it: &LoadedGroup| {
            it.delivery.has_changes() || it.is_committing || it.is_writing_letters
        };
        while self.state.lock().groups.values().any(is_busy) && Instant::now() < deadline {
            sleep(SEAL_POLL_INTERVAL).await;
            self.state.lock().request_drain();
        }
    }

    /// Resumes delivery if the leader change has not happened. The caller must wake the waiters.
    pub(crate) fn end_abandoned_drain(&self) {
        if !self.environment.is_stopping.load(Relaxed) {
            self.state
                .lock()
                .drain
                .take_if(|it| it.requested.elapsed() >= ABANDONED_AFTER);
        }
    }
}

impl TransferHook for Queues {
    fn drain(&self, id: PartitionId) -> bool {
        self.loaded(id).is_none_or(|it| it.drain())
    }

    fn seal(&self, id: PartitionId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(partition) = self.loaded(id) {
                partition.seal().await;
            }
        })
    }
}

impl Queues {
    /// Stops delivering records. Completes once the workers have finished theirs, or their locks are
    /// stored for the next leader, which may be this broker after its restart.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        self.environment.is_stopping.store(true, Relaxed);
        let partitions = self.all_loaded();
        let waiting = partitions.iter().filter(|it| !it.drain()).count();
        if waiting > 0 {
            // The followers may be stopping too, and be gone by the end of the wait.
            partitions.iter().for_each(|it| drop(it.store_locks()));
            let timeout = self.environment.settings.drain_timeout;
            tracing::info!(
                partitions = waiting,
                ?timeout,
                "waiting for workers to finish their records"
            );
        }
        Box::pin(async move {
            // A partition without a successor takes acknowledgements for as long as the broker runs.
            while !partitions.iter().all(|it| it.drain()) {
                sleep(DRAIN_POLL_INTERVAL).await;
            }
            join_all(partitions.iter().map(|it| it.seal())).await;
        })
    }
}
