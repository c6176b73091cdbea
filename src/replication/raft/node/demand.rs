//! Tells the failure detector which groups clients are using or waiting for.

use std::sync::atomic::Ordering::Relaxed;

use ottla_base::ids::{BrokerId, PartitionId};
use tokio::time::Instant;

use super::leases::CachedLease;
use super::state::{Node, USE_REPORT_INTERVAL};

impl Node {
    /// Records a client's request to a local replica. This rarely takes a lock.
    pub fn note_use(&self, lease: &CachedLease, now: Instant) {
        let now = now.saturating_duration_since(self.born);
        // The followers of a degraded leader may not have received the request's records.
        let is_due = now.as_secs() >= lease.report_use_at.load(Relaxed) || self.is_degraded();
        if !is_due || !self.has_peers() {
            return;
        }
        let next = now + USE_REPORT_INTERVAL;
        lease.report_use_at.store(next.as_secs(), Relaxed);
        if self.note_group_use(lease.group) {
            let voters = self.voters.read().get(&lease.group).cloned();
            let brokers: Vec<BrokerId> = voters.iter().flatten().map(|it| it.broker).collect();
            self.request_election(lease.group, &brokers);
        }
    }

    /// Records that a group is in use. Returns whether it has a local replica and no leader.
    pub(crate) fn note_group_use(&self, group: PartitionId) -> bool {
        let mut liveness = self.liveness();
        let is_leaderless = liveness.note_use(group, self.now());
        self.notify_heartbeats(liveness);
        if is_leaderless {
            self.wake.notify_one();
        }
        is_leaderless
    }

    /// Makes the election of a leaderless group urgent, here and on the brokers of its `replicas`.
    pub fn request_election(&self, group: PartitionId, replicas: &[BrokerId]) {
        let others = replicas.iter().copied().filter(|it| *it != self.me);
        let is_new = self.election_requests.lock().add(group, others, self.now());
        if is_new {
            self.note_group_use(group);
            self.wake.notify_one();
        }
    }

    /// Makes a group's election urgent, and lets the local replica campaign before the others.
    pub fn campaign_first(&self, group: PartitionId) {
        self.liveness().campaign_first(group, self.now());
        self.wake.notify_one();
    }

    /// Returns whether the local replica may campaign, which it may not during a promise.
    #[must_use]
    pub fn can_campaign(&self, group: PartitionId) -> bool {
        self.liveness().can_campaign(group, self.now())
    }

    /// Returns whether a group's leader has just died.
    #[must_use]
    pub fn is_failing_over(&self, group: PartitionId) -> bool {
        self.liveness().is_failing_over(group, self.now())
    }

    /// Marks a local group as a coordinator's, whose election is always urgent.
    pub fn set_coordinator(&self, group: PartitionId) {
        self.liveness().set_coordinator(group);
    }

    /// Returns the replica that is expected to win the election of a leaderless group, or `None` if
    /// no majority of `replicas` is reachable.
    #[must_use]
    pub fn expected_leader(&self, replicas: &[BrokerId]) -> Option<BrokerId> {
        self.liveness().expected_leader(replicas, self.now())
    }
}
