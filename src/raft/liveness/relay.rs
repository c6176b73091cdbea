//! Leaders that a third broker hears and this one does not: for answers to clients, never for votes
//! or reads.
//!
//! When two brokers cannot reach each other, clients still ask each of them for leaders on the
//! other. So each names in its acks the brokers that it does not hear, and those that hear them
//! pass on their claims.

use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, Term};

use super::detector::Liveness;
pub use super::messages::Relay;
use super::peer::Peer;

/// How often claims are passed on to a broker that does not hear their sender.
pub const RELAY_EVERY: Duration = Duration::from_millis(400);

impl Liveness {
    /// Returns what is passed on to a peer now: the claims of brokers that it does not hear.
    pub(super) fn relays(&mut self, to: BrokerId, now: Duration) -> Vec<Relay> {
        let unheard = match self.peers.get_mut(&to) {
            Some(peer)
                if !peer.unheard.is_empty()
                    && peer.relayed.is_none_or(|at| now >= at + RELAY_EVERY) =>
            {
                peer.relayed = Some(now);
                peer.unheard.clone()
            }
            _ => return Vec::new(),
        };
        let heard = unheard
            .into_iter()
            .filter_map(|broker| Some((broker, self.peers.get(&broker)?)));
        let relay = |(broker, peer): (BrokerId, &Peer)| Relay {
            broker,
            claimed: peer
                .claims
                .iter()
                .map(|(group, claim)| (*group, claim.term))
                .collect(),
        };
        heard
            .filter(|(_, peer)| peer.is_heard() && peer.doubted.is_none())
            .map(relay)
            .collect()
    }

    /// The leader that clients are told, also if only a third broker hears it. None while it may
    /// just have died.
    #[must_use]
    pub fn told_leader(&self, group: PartitionId, now: Duration) -> Option<(BrokerId, Term)> {
        let unheard = |(broker, _): &(BrokerId, Term)| {
            *broker != self.me
                && self
                    .peers
                    .get(broker)
                    .is_some_and(|peer| !peer.is_gone && !peer.is_heard())
        };
        let heard = self.leader(group);
        let said = self.relayed.leaders(group, now).filter(unheard);
        let newest = said.chain(heard).max_by_key(|(_, term)| *term);
        newest.filter(|(broker, term)| {
            let is_doubted = self
                .peers
                .get(broker)
                .is_some_and(|peer| peer.doubted.is_some());
            !is_doubted && self.led.get(&group).is_none_or(|led| term >= led)
        })
    }

    /// Whether a broker is heard, by this one or by a third that reports it.
    #[must_use]
    pub fn is_heard_of(&self, broker: BrokerId, now: Duration) -> bool {
        self.is_alive(broker) || self.relayed.is_heard_of(broker, now)
    }
}
