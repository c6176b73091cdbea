//! Methods that earlier releases made public and that the broker no longer uses.

use std::collections::BTreeSet;
use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, Term};

use super::detector::Liveness;
use super::leases::Stand;
use super::messages::{Ack, Beat, Heartbeat, HeartbeatResponse, Lagging, Reached};

/// A summary of everything that this broker's leases depend on. While it is equal, so are they.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseInputs {
    generation: u64,
    claims_version: u64,
    support: Vec<(BrokerId, bool, u64, usize)>,
}

impl Liveness {
    /// Returns the next heartbeat for a peer, in the format of cluster versions below 6.
    #[must_use]
    pub fn beat(&mut self, to: BrokerId, now: Duration) -> Beat {
        self.heartbeat(to, now).base
    }

    /// Handles a heartbeat in that format. `stands` returns the vote of a group's local replica.
    pub fn heard(
        &mut self,
        from: BrokerId,
        beat: Beat,
        now: Duration,
        stands: impl Fn(PartitionId) -> Option<Stand>,
    ) -> Option<Ack> {
        let (base, extension) = (beat, None);
        Some(
            self.handle_heartbeat(from, Heartbeat { base, extension }, now, stands)?
                .base,
        )
    }

    /// Handles a response in that format, and returns what has become reachable.
    pub fn acked(&mut self, from: BrokerId, ack: Ack, now: Duration) -> Reached {
        let (base, extension) = (ack, None);
        self.handle_response(from, HeartbeatResponse { base, extension }, now)
    }

    /// Returns what this broker's leases depend on at `now`.
    #[must_use]
    pub fn inputs(&self, now: Duration) -> LeaseInputs {
        let support = self.peers.keys().filter_map(|broker| {
            let it = self.leases.support(*broker)?;
            let is_responding = self.leases.is_responding(*broker, now);
            Some((*broker, is_responding, it.claims_version, it.accepted.len()))
        });
        LeaseInputs {
            generation: self.lease_validity().0,
            claims_version: self.leases.claims().version(),
            support: support.collect(),
        }
    }

    /// Compares all claims with the local replicas again before the next responses.
    pub fn look_again(&mut self) {
        for group in self.groups.keys().copied().collect::<Vec<_>>() {
            self.recheck_claims(group);
        }
    }

    /// Replaces the list of claimed groups that have lagging voters.
    pub fn set_behind(&mut self, behind: Lagging) {
        let mut caught_up: BTreeSet<PartitionId> = self.lagging.keys().copied().collect();
        for (group, brokers) in behind {
            caught_up.remove(&group);
            self.set_lagging(group, brokers);
        }
        for group in caught_up {
            self.set_lagging(group, Vec::new());
        }
    }

    /// Returns the groups that this broker claims, each with its term.
    #[must_use]
    pub fn claimed(&self) -> Vec<(PartitionId, Term)> {
        self.leases.claims().iter().collect()
    }

    /// Returns every `turns`-th claim, starting with number `turn`. Groups with a single voter are
    /// left out unless `alone` is set.
    #[must_use]
    pub fn claimed_of(&self, alone: bool, turns: u32, turn: u32) -> Vec<(PartitionId, Term)> {
        let is_shared = |group: &PartitionId| !self.peers.is_empty() && !self.is_only_voter(*group);
        let taken = self
            .leases
            .claims()
            .iter()
            .skip(turn as usize)
            .step_by(turns as usize);
        taken
            .filter(|(group, _)| alone || is_shared(group))
            .collect()
    }

    /// Deprecated name of [`Self::has_pending_elections`].
    #[deprecated(note = "renamed to `has_pending_elections`")]
    pub fn has_orphans(&self) -> bool {
        self.has_pending_elections()
    }

    /// Deprecated name of [`Self::reachable_for`].
    #[deprecated(note = "renamed to `reachable_for`")]
    pub fn heard_for(&self, peer: BrokerId, now: Duration) -> Option<Duration> {
        self.reachable_for(peer, now)
    }

    /// Deprecated name of [`Self::leader_for_clients`].
    #[deprecated(note = "renamed to `leader_for_clients`")]
    pub fn told_leader(&self, group: PartitionId, now: Duration) -> Option<(BrokerId, Term)> {
        self.leader_for_clients(group, now)
    }

    /// Deprecated name of [`Self::is_reported_alive`].
    #[deprecated(note = "renamed to `is_reported_alive`")]
    pub fn is_heard_of(&self, broker: BrokerId, now: Duration) -> bool {
        self.is_reported_alive(broker, now)
    }
}
