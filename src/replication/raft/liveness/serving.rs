//! Reports which groups this broker may serve, and tracks the groups for which that may have changed.

use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, Term};

use super::detector::Liveness;

impl Liveness {
    /// Returns whether this broker leads a group and may serve reads, because no other leader can
    /// have been elected yet.
    #[must_use]
    pub fn has_lease(&self, group: PartitionId, now: Duration) -> bool {
        self.leases.holds(group, now)
    }

    /// Returns whether `broker` is reachable and supports this broker's lease on a group.
    pub(crate) fn is_followed_by(
        &self,
        group: PartitionId,
        broker: BrokerId,
        now: Duration,
    ) -> bool {
        let peer = self.peers.get(&broker);
        peer.is_some_and(|it| it.is_alive() && !it.is_disconnected())
            && self.leases.is_supported_by(broker, group, now)
    }

    /// Returns the term in which this broker leads a group, if it may serve reads.
    #[must_use]
    pub fn serving(&self, group: PartitionId, now: Duration) -> Option<Term> {
        self.claimed_in(group)
            .filter(|_| self.has_lease(group, now))
    }

    /// Notes groups that may have gained or lost their lease.
    pub(super) fn check_leases(&mut self, groups: impl IntoIterator<Item = PartitionId>) {
        for group in groups {
            self.lease_checks.push(group, self.is_urgent(group));
        }
    }

    /// Notes that a group may have gained or lost its lease, if this broker claims it.
    pub(super) fn check_own_lease(&mut self, group: PartitionId) {
        if self.claims(group) {
            self.check_leases([group]);
        }
    }

    /// Returns the next groups that may have gained or lost their lease.
    pub(crate) fn take_lease_checks(&mut self) -> Vec<PartitionId> {
        self.lease_checks.take_batch()
    }

    pub(crate) fn has_lease_checks(&self) -> bool {
        !self.lease_checks.is_empty()
    }

    /// Returns the lease generation and deadline. See `Leases::validity`.
    pub(crate) fn lease_validity(&self) -> (u64, Duration) {
        self.leases.validity()
    }

    /// Returns whether a group's lease is held at `now`, and [`Liveness::lease_validity`] covers it.
    pub(crate) fn may_cache_lease(&self, group: PartitionId, now: Duration) -> bool {
        self.leases.may_cache(group, now)
    }

    /// Replaces a lease deadline that has passed.
    pub(crate) fn replace_expired_lease_deadline(&mut self, now: Duration) {
        let groups = self.leases.expire(now);
        self.check_leases(groups);
    }
}
