//! The leaders to report to clients. Nothing here affects votes or leases.
//!
//! If two neighbors cannot reach each other, clients still ask each of them about the other's
//! partitions. So a heartbeat response lists the neighbors that its sender cannot reach, and peers
//! that can reach them relay their claims.

use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, Term};

use super::detector::Liveness;
pub use super::messages::Relay;
use super::peer::Peer;

/// How often claims are relayed to a broker that cannot reach their sender.
pub const RELAY_EVERY: Duration = Duration::from_millis(400);
/// For this long after a restart, a broker may not be accepting clients yet.
const STARTING_FOR: Duration = Duration::from_secs(30);
const FAILOVER_MAX: Duration = Duration::from_secs(1);

/// Identifies what a broker knows about all leaders, leases, lagging voters and reachable brokers.
/// It does not change when this broker gains the lease of a group that it already claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeadershipVersion {
    leader_changes: u64,
    own_claims: u64,
    lease_generation: u64,
    /// For each peer, whether it is reachable and whether it is disconnected.
    peers: Vec<(BrokerId, bool, bool)>,
}

impl Liveness {
    /// Returns the current version, or `None` if a lease or a relayed claim may have expired.
    pub(crate) fn leadership_version(&self, now: Duration) -> Option<LeadershipVersion> {
        let (lease_generation, lease_deadline) = self.lease_validity();
        let status =
            |(id, peer): (&BrokerId, &Peer)| (*id, peer.is_alive(), peer.is_disconnected());
        (now < lease_deadline && self.relayed.is_empty()).then(|| LeadershipVersion {
            leader_changes: self.leader_changes,
            own_claims: self.leases.claims().version(),
            lease_generation,
            peers: self.peers.iter().map(status).collect(),
        })
    }

    /// Returns the peers whose claims this broker asks others to relay.
    pub(super) fn unreachable_neighbors(&self) -> Vec<BrokerId> {
        let is_missed = |broker: &&BrokerId| {
            let peer = self.peers.get(broker);
            peer.is_some_and(|peer| peer.reachability.is_needed() && !peer.is_alive())
        };
        if self.is_sparse() {
            self.neighbors.keys().filter(is_missed).copied().collect()
        } else {
            self.contacts.iter().filter(is_missed).copied().collect()
        }
    }

    /// Returns the claims to relay to a peer now.
    pub(super) fn relays(&mut self, to: BrokerId, now: Duration) -> Vec<Relay> {
        let is_responding = self.leases.is_responding(to, now);
        let is_due = |peer: &&mut Peer| {
            let has_waited = peer.relayed.is_none_or(|at| now >= at + RELAY_EVERY);
            !peer.unheard.is_empty() && has_waited && is_responding
        };
        let Some(peer) = self.peers.get_mut(&to).filter(is_due) else {
            return Vec::new();
        };
        peer.relayed = Some(now);

        let relay = |broker: &BrokerId| {
            let peer = self.peers.get(broker)?;
            (peer.is_direct() && !peer.is_disconnected()).then(|| Relay {
                broker: *broker,
                claimed: peer.claims_since(0).claimed,
            })
        };
        self.peers[&to].unheard.iter().filter_map(relay).collect()
    }

    /// Returns this broker's claims, if they are due for a peer that gets only its responses.
    pub(super) fn own_relay(&mut self, to: BrokerId, now: Duration) -> Option<Relay> {
        // A broker that only responds is the one at fault, and must not attract clients.
        self.contacts
            .iter()
            .find(|it| self.leases.is_responding(**it, now))?;
        let last = &mut self.peers.get_mut(&to)?.claims_returned;
        last.is_none_or(|at| now >= at + RELAY_EVERY).then(|| {
            *last = Some(now);
            Relay {
                broker: self.me,
                claimed: self.leases.claims().iter().collect(),
            }
        })
    }

    pub(super) fn learn_relay(&mut self, relay: Relay, now: Duration) {
        for (group, term) in &relay.claimed {
            self.note_leader(*group, *term);
        }
        self.relayed.learn(relay, now);
    }

    /// Returns the leader to report to clients, including one that only a third broker can reach.
    /// Returns `None` while the leader may have just died, or is about to be replaced.
    #[must_use]
    pub fn leader_for_clients(
        &self,
        group: PartitionId,
        now: Duration,
    ) -> Option<(BrokerId, Term)> {
        let is_unreachable = |(broker, _): &(BrokerId, Term)| {
            let peer = self.peers.get(broker);
            peer.is_some_and(|peer| !peer.is_removed() && !peer.is_alive())
        };
        let relayed = self.relayed.leaders(group, now).filter(is_unreachable);
        let newest = relayed
            .chain(self.leader(group))
            .max_by_key(|(_, term)| *term);
        newest.filter(|(broker, term)| {
            !self.peers.get(broker).is_some_and(Peer::is_disconnected)
                && Some(*term) >= self.latest_term(group)
                && !(self.health(*broker).is_degraded() && self.is_replaceable(group, *broker))
        })
    }

    /// Returns whether the connection to a group's last leader has closed so recently that the
    /// election cannot have failed yet.
    pub(crate) fn is_failing_over(&self, group: PartitionId, now: Duration) -> bool {
        let mut closed = self
            .claimants(group)
            .filter_map(|(_, peer)| peer.reachability.disconnected_at());
        closed.any(|at| now < at + self.timing.extend(FAILOVER_MAX))
    }

    /// Returns the replica that is expected to win the election of a leaderless group, or `None` if
    /// no majority of `replicas` is reachable.
    pub(crate) fn expected_leader(&self, replicas: &[BrokerId], now: Duration) -> Option<BrokerId> {
        let peer = |broker: &BrokerId| self.peers.get(broker);
        let usable = replicas.iter().copied().filter(|broker| {
            self.is_alive(*broker) && !peer(broker).is_some_and(Peer::is_disconnected)
        });
        let is_starting = |peer: &Peer| {
            peer.has_restarted && peer.booted.is_some_and(|at| now < at + STARTING_FOR)
        };
        let has_majority = usable.clone().count() * 2 > replicas.len();
        let first = usable.min_by_key(|broker| {
            (
                // Every link of a degraded broker is poor, and it must not prefer itself.
                self.health(*broker).is_degraded(),
                !self.can_lead(*broker),
                peer(broker).is_some_and(is_starting),
            )
        });
        first.filter(|_| has_majority)
    }

    /// Returns whether a broker is reachable, either from this broker or from a peer.
    #[must_use]
    pub fn is_reported_alive(&self, broker: BrokerId, now: Duration) -> bool {
        // A broker that said that it would stop and then closed its connection has ended.
        let has_ended =
            |peer: &Peer| peer.health.is_stopping && peer.is_alive() && peer.is_disconnected();
        if self.peers.get(&broker).is_some_and(has_ended) {
            return false;
        }
        self.is_alive(broker) || self.relayed.has_broker(broker, now)
    }

    /// Returns the brokers of a group's lagging voters, as reported by its leader.
    #[must_use]
    pub fn behind(&self, group: PartitionId) -> Vec<BrokerId> {
        let lagging = self.leader(group).and_then(|(leader, _)| {
            let peer = self.peers.get(&leader);
            peer.map_or(&self.lagging, |peer| &peer.behind).get(&group)
        });
        lagging.cloned().unwrap_or_default()
    }
}
