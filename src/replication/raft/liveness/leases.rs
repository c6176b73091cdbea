//! Decides which groups this broker may serve, and tracks the groups for which that may have changed.

use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, Term};

use super::detector::Liveness;
use super::lease_deadline::LeaseDeadline;

impl Liveness {
    /// Returns whether this broker leads a group and may serve reads, because no other leader can
    /// have been elected yet.
    #[must_use]
    pub fn has_lease(&self, group: PartitionId, now: Duration) -> bool {
        let (Some((term, version)), Some(state)) =
            (self.claims.get(group), self.groups.get(&group))
        else {
            return false;
        };
        let mut rivals = self
            .claimants(group)
            .filter_map(|(_, it)| it.claims.get(group));
        if state.voted() > Some(term) || rivals.any(|claim| claim.term > term) {
            return false;
        }
        state.has_majority(|broker| {
            let peer = self.peers.get(&broker);
            broker == self.me || peer.is_some_and(|it| it.support.gives_lease(group, version, now))
        })
    }

    /// Returns whether `broker` is reachable and supports this broker's lease on a group.
    pub(crate) fn is_followed_by(
        &self,
        group: PartitionId,
        broker: BrokerId,
        now: Duration,
    ) -> bool {
        let (Some((_, version)), Some(peer)) = (self.claims.get(group), self.peers.get(&broker))
        else {
            return false;
        };
        peer.is_alive() && !peer.is_disconnected() && peer.support.gives_lease(group, version, now)
    }

    /// Returns the term in which this broker leads a group, if it may serve reads.
    #[must_use]
    pub fn serving(&self, group: PartitionId, now: Duration) -> Option<Term> {
        self.claimed_in(group)
            .filter(|_| self.has_lease(group, now))
    }

    /// Returns the next groups that may have gained or lost their lease.
    pub(crate) fn take_lease_checks(&mut self) -> Vec<PartitionId> {
        self.lease_checks.take_batch()
    }

    pub(crate) fn has_lease_checks(&self) -> bool {
        !self.lease_checks.is_empty()
    }

    /// Returns the lease generation and deadline. A lease that was observed in this generation is
    /// still held, in the same term, at any time before the deadline. The generation only grows.
    pub(crate) fn lease_validity(&self) -> (u64, Duration) {
        let deadline = self.lease_deadline.until.unwrap_or(Duration::MAX);
        (self.lease_generation, deadline)
    }

    /// Returns whether [`Liveness::lease_validity`] covers the leases observed at `now`. A lease
    /// observed at an earlier time may depend on an acknowledgment that the deadline leaves out.
    pub(crate) fn lease_validity_covers(&self, now: Duration) -> bool {
        now >= self.lease_deadline.computed
    }

    /// Replaces a lease deadline that has passed because a peer has stopped responding. Groups that
    /// do not depend on that peer still have their leases.
    pub(crate) fn replace_expired_lease_deadline(&mut self, now: Duration) {
        if self.lease_deadline.until.is_some_and(|until| until <= now) {
            self.renew_lease_deadline(true, now);
        }
    }

    /// Recomputes the lease deadline after a peer's support has changed.
    pub(super) fn renew_lease_deadline(&mut self, may_revoke: bool, now: Duration) {
        let (mut earliest, mut flipped) = (None, Vec::new());
        self.lease_generation += u64::from(may_revoke);
        for broker in &self.contacts {
            let support = &mut self
                .peers
                .get_mut(broker)
                .expect("a contact is a peer")
                .support;
            // An unreachable peer must not hold the deadline back, but leases may depend on it.
            let until = support.fresh_until(now);
            if std::mem::replace(&mut support.bounds_leases, until.is_some()) != until.is_some() {
                self.lease_generation += u64::from(until.is_none());
                flipped.push(*broker);
            }
            earliest = earliest.into_iter().chain(until).min();
        }
        self.lease_deadline = LeaseDeadline {
            until: earliest,
            computed: now.max(self.lease_deadline.computed),
        };
        for broker in flipped {
            self.check_leases_supported_by(broker);
        }
    }
}
