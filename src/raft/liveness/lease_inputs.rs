//! Avoids checks whose result cannot have changed: idle groups cost nothing at each beat, however
//! many there are.

use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId};

use super::detector::{Liveness, Stand};
use super::lease_deadline::LeaseDeadline;

/// How often claims are checked although no change is known. A replica may follow a leader that
/// sends it entries in a later term. To see that late is safe: [`Liveness::vote`] is told of each
/// vote before it counts.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The same for each claim of a peer, while the replicas here agree to all: thousands must not keep
/// an idle broker busy.
const LOOK_EVERY_EACH: Duration = Duration::from_millis(10);

/// All that this broker's leases depend on at one moment: while it is the same, they are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseInputs {
    changes: u64,
    gives: Vec<(BrokerId, (bool, u64, u64))>,
}

impl Liveness {
    /// Returns the lease generation and deadline. A lease that was observed in this generation is
    /// still held, in the same term, at any time before the deadline. The generation only grows.
    pub(crate) fn lease_validity(&self) -> (u64, Duration) {
        let deadline = &self.lease_deadline;
        (
            self.changes + deadline.revocations,
            deadline.until.unwrap_or(Duration::MAX),
        )
    }

    /// Returns whether [`Liveness::lease_validity`] covers the leases observed at `now`. A lease
    /// observed at an earlier time may depend on an acknowledgment that the deadline leaves out.
    pub(crate) fn lease_validity_covers(&self, now: Duration) -> bool {
        now >= self.lease_deadline.computed
    }

    /// Replaces a lease deadline that has passed because no peer acknowledges anymore. Groups with
    /// a single voter still have their leases.
    pub(crate) fn replace_expired_lease_deadline(&mut self, now: Duration) {
        if self.lease_deadline.until.is_some_and(|until| until <= now) {
            self.renew_lease_deadline(true, now);
        }
    }

    /// Recomputes the lease deadline after an acknowledgment.
    pub(super) fn renew_lease_deadline(&mut self, mut may_revoke: bool, now: Duration) {
        let mut earliest = None;
        for peer in self.peers.values_mut() {
            let until = peer.fresh_until(now);
            // An unreachable peer must not hold the deadline back, but leases may depend on it.
            may_revoke |= peer.bounds_leases && until.is_none();
            peer.bounds_leases = until.is_some();
            earliest = earliest.into_iter().chain(until).min();
        }
        self.lease_deadline = LeaseDeadline {
            until: earliest,
            computed: now,
            revocations: self.lease_deadline.revocations + u64::from(may_revoke),
        };
    }

    /// Returns what this broker's leases depend on at `now`.
    #[must_use]
    pub fn inputs(&self, now: Duration) -> LeaseInputs {
        let gives = self
            .peers
            .iter()
            .map(|(broker, peer)| (*broker, peer.gives(now)))
            .collect();
        LeaseInputs {
            changes: self.changes,
            gives,
        }
    }

    /// Has all claims checked with the next beats: a replica was opened here, or its vote has
    /// changed.
    pub fn look_again(&mut self) {
        self.changes += 1;
    }

    /// Checks which of a peer's claims the replicas here agree to, unless that cannot have changed
    /// since the last time.
    pub(super) fn look(
        &mut self,
        from: BrokerId,
        now: Duration,
        stands: impl Fn(PartitionId) -> Option<Stand>,
    ) {
        let Some(peer) = self.peers.get_mut(&from) else {
            return;
        };
        let agreed = if peer.disagreed.is_empty() {
            u32::try_from(peer.claims.len()).unwrap_or(u32::MAX)
        } else {
            0
        };
        let every = (LOOK_EVERY_EACH * agreed).clamp(LOOK_EVERY, 10 * LOOK_EVERY);
        let is_fresh = |(at, changes): (Duration, u64)| changes == self.changes && now < at + every;
        if peer.looked.is_some_and(is_fresh) {
            return;
        }
        peer.looked = Some((now, self.changes));
        peer.disagreed.clear();
        for (group, claim) in &mut peer.claims {
            let agrees = match (self.groups.get_mut(group), stands(*group)) {
                (Some(state), Some((term, voted_for))) => {
                    // A vote that the core reports needs no note any more. But one against a claim
                    // of this broker itself is kept until that claim is withdrawn.
                    let claimed = self.claims.get(*group).map(|(term, _)| term);
                    state.votes.retain(|vote| {
                        vote.term > term || claimed.is_some_and(|claimed| vote.term > claimed)
                    });
                    let follows = term < claim.term || (term == claim.term && voted_for == from);
                    follows && state.voted().is_none_or(|voted| voted <= claim.term)
                }
                _ => false,
            };
            if !agrees {
                peer.disagreed.push(*group);
            }
            if claim.agree(agrees, peer.answered) {
                self.changed.insert(*group);
            }
        }
    }
}
