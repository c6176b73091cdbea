//! In a large cluster, the controller leader's heartbeats report the status and the claims of all
//! brokers, so that brokers without a shared group need no heartbeats from each other.
//!
//! Every copy of a broker's claims uses that broker's version numbers. A new controller leader
//! therefore continues where the previous one stopped, instead of sending all claims again.

use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId};

use super::detector::Liveness;
use super::directory::Subscriber;
use super::messages::{BrokerUpdate, DirectoryAck, DirectoryUpdate};

/// A heartbeat takes no further broker's claims once it has this many.
const CLAIMS_PER_UPDATE: usize = 8_192;

impl Liveness {
    pub(super) fn publishes_directory(&self) -> bool {
        self.is_sparse() && self.claims(PartitionId::CONTROLLER)
    }

    /// Returns what the next heartbeat reports to a peer.
    pub(super) fn directory_update(&mut self, to: BrokerId) -> Option<DirectoryUpdate> {
        if !self.publishes_directory() {
            return None;
        }
        self.directory.distribute();
        let mut update = DirectoryUpdate {
            sequence: self.directory.sequence,
            wants_positions: false,
            brokers: Vec::new(),
        };
        let Some(subscriber) = self.directory.subscribers.get(&to) else {
            update.wants_positions = true;
            return Some(update);
        };

        let mut claims = 0;
        for broker in subscriber.pending.keys() {
            let Some(peer) = self.peers.get(broker) else {
                continue;
            };
            let Some(status) = peer.reachability.status() else {
                continue;
            };
            let position = subscriber.positions.get(broker).copied();
            let delta = peer.boot.filter(|_| peer.is_direct()).map(|boot| {
                let position = position.filter(|it| it.boot == boot);
                let version = position.map_or(0, |it| it.version.min(peer.claims.version()));
                (boot, peer.claims_since(version))
            });
            claims += delta.as_ref().map_or(0, |(_, delta)| delta.claimed.len());
            update.brokers.push(BrokerUpdate {
                broker: *broker,
                status,
                health: peer.health,
                claims: delta,
            });
            if claims >= CLAIMS_PER_UPDATE {
                break;
            }
        }
        (!update.brokers.is_empty()).then_some(update)
    }

    /// Applies a report, unless its sender is not the current controller leader.
    pub(super) fn apply_directory(
        &mut self,
        from: BrokerId,
        update: DirectoryUpdate,
        now: Duration,
    ) -> Option<DirectoryAck> {
        self.leader(PartitionId::CONTROLLER)
            .filter(|(leader, _)| *leader == from)?;
        // No broker reports on the controller leader, so only its own heartbeats count.
        self.peers.get_mut(&from)?.reachability.forget_report();

        let mut positions = Vec::new();
        if update.wants_positions {
            positions.extend(self.peers.iter().map(|(id, peer)| (*id, peer.position())));
        }
        for BrokerUpdate {
            broker,
            status,
            claims,
            health,
        } in update.brokers
        {
            // A broker that is not known yet stays unacknowledged, so it is reported again.
            let Some(peer) = self.peers.get_mut(&broker) else {
                continue;
            };
            let is_contact = self.contacts.contains(&broker);
            peer.reachability.record_report(status, is_contact, now);
            if let Some((boot, delta)) = claims {
                // The report may be about an earlier process, so it must not end a promise.
                let is_bound = peer.is_direct() || self.leases.promises().is_bound_to(broker, now);
                if peer.boot != Some(boot) && !is_bound && !peer.is_past_boot(boot) {
                    self.restart_peer(broker, boot, false, now);
                }
                if self.peers[&broker].boot == Some(boot) {
                    self.apply_claims(broker, delta);
                }
            }
            if !self.peers[&broker].is_direct() {
                self.set_peer_health(broker, health);
            }
            self.update_reachability(broker);
            positions.push((broker, self.peers[&broker].position()));
        }
        Some(DirectoryAck {
            sequence: update.sequence,
            is_complete: update.wants_positions,
            positions,
        })
    }

    /// Records what a peer has learned from a report.
    pub(super) fn directory_acked(&mut self, from: BrokerId, ack: DirectoryAck) {
        if !self.publishes_directory() {
            return;
        }
        let Some(subscriber) = self.directory.subscribers.get_mut(&from) else {
            if ack.is_complete {
                // A response to an earlier heartbeat must not count for these.
                self.directory.sequence += 1;
                let others = self.peers.keys().filter(|broker| **broker != from);
                let subscriber = Subscriber {
                    positions: ack.positions.into_iter().collect(),
                    pending: others.map(|id| (*id, self.directory.sequence)).collect(),
                };
                self.directory.subscribers.insert(from, subscriber);
                self.early.peers.insert(from);
            }
            return;
        };
        if ack.is_complete {
            return;
        }

        let mut has_advanced = false;
        for (broker, position) in ack.positions {
            let before = subscriber.positions.insert(broker, position);
            let Some(peer) = self.peers.get(&broker) else {
                continue;
            };
            let own = peer.position();
            let has_claims = position.boot == own.boot && position.version >= own.version;
            let is_current = subscriber.pending.get(&broker) <= Some(&ack.sequence);
            if is_current && (has_claims || !peer.is_direct()) {
                subscriber.pending.remove(&broker);
                has_advanced |= before != Some(position);
            }
        }
        // Continue a report that did not fit in one heartbeat.
        if has_advanced && subscriber.pending.values().any(|at| *at <= ack.sequence) {
            self.early.peers.insert(from);
        }
    }
}
