//! Decides which peers this broker exchanges heartbeats with, and at which pace.
//!
//! In a small cluster, all peers are *contacts*. In a large one, a broker needs heartbeats from its
//! *neighbors*, with which it shares a group, and the controller leader needs them from everyone. A
//! peer that needs this broker's heartbeats is a contact too.

use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, PartitionId};

use super::detector::Liveness;
use super::leases::Support;
use super::timing::Pace;

/// Up to this cluster size, every broker sends fast heartbeats to every other broker.
pub const FULL_MESH_BROKERS_MAX: usize = 7;
/// The minimum interval between early heartbeats to all contacts. It grows with their number.
const BROADCAST_INTERVAL_MIN: Duration = Duration::from_millis(50);
const BROADCAST_INTERVAL_PER_CONTACT: Duration = Duration::from_millis(1);

impl Liveness {
    /// Starts to grant the long promises of slow heartbeats. The caller must ensure that the next
    /// process calls [`Liveness::inherit_long_promises`].
    pub(crate) fn grant_long_promises(&mut self) {
        self.leases.allow_long_promises();
    }

    /// Refuses votes until the long promises of the previous process have ended, and returns when.
    pub(crate) fn inherit_long_promises(&mut self) -> Duration {
        if !self.flaws.has(Flaw::LongPromiseForgotten) {
            self.leases.inherit_long_promises();
        }
        self.inherited_promises_end()
    }

    /// Announces the stop, and keeps all leases short, so that groups fail over quickly afterwards.
    pub(crate) fn prepare_to_stop(&mut self) {
        self.health.is_stopping = true;
        self.early.peers.extend(&self.contacts);
    }

    /// Returns whether the cluster is too large for heartbeats between all brokers.
    pub(crate) const fn is_sparse(&self) -> bool {
        self.peer_count >= FULL_MESH_BROKERS_MAX
    }

    /// Adds the peers that are needed to the contacts, if they may have changed.
    pub(super) fn update_contacts(&mut self, now: Duration) {
        if !std::mem::take(&mut self.are_contacts_outdated) {
            return;
        }
        let needs_all = !self.is_sparse() || self.claims(PartitionId::CONTROLLER);
        let first_pace = if self.is_sparse() {
            Pace::Slow
        } else {
            Pace::Fast
        };
        let mut changed = Vec::new();
        for (broker, peer) in &mut self.peers {
            let is_needed = needs_all || self.neighbors.contains_key(broker);
            if !peer.reachability.set_needed(is_needed, first_pace, now) {
                continue;
            }
            changed.push(*broker);
            if peer.reachability.is_needed() {
                self.contacts.insert(*broker);
                self.early.peers.insert(*broker);
            }
        }
        for broker in changed {
            self.update_reachability(broker);
        }
    }

    /// Suspects the contacts that have been silent for too long, and drops those that are no longer
    /// needed.
    pub(super) fn expire_contacts(&mut self, now: Duration) {
        let (mut suspected, mut dropped) = (Vec::new(), Vec::new());
        for broker in &self.contacts {
            let peer = self.peers.get_mut(broker).expect("a contact is a peer");
            if now >= self.patient_until && peer.reachability.expire(self.timing, now) {
                suspected.push(*broker);
            }
            if peer.reachability.is_overdue_but_unneeded() && now >= peer.needs_us_until {
                dropped.push(*broker);
            }
        }
        for broker in suspected {
            self.update_reachability(broker);
        }
        for broker in dropped {
            self.drop_contact(broker);
        }
    }

    /// Returns the pace that this broker asks a peer for.
    pub(super) fn wanted_pace(&self, to: BrokerId, now: Duration) -> Pace {
        let is_in_use = self.peers.get(&to).is_some_and(|it| now < it.in_use_until);
        let backs_controller = self.claims(PartitionId::CONTROLLER)
            && self.leases.voters(PartitionId::CONTROLLER).contains(to);
        if !self.is_sparse() || self.health.is_stopping || is_in_use || backs_controller {
            Pace::Fast
        } else {
            Pace::Slow
        }
    }

    /// Returns the peers to send regular heartbeats to, each with the pace at which to send them.
    pub(crate) fn heartbeat_targets(&mut self, now: Duration) -> Vec<(BrokerId, Pace)> {
        self.update_contacts(now);
        let target = |broker: &BrokerId| {
            let peer = &self.peers[broker];
            // Slow down only after the peer has agreed to it, or has become unreachable.
            let may_slow_down = self.leases.support(*broker).is_some_and(Support::is_slow)
                || self.is_down(*broker, now);
            let pace = match self.wanted_pace(*broker, now) {
                Pace::Slow if may_slow_down => Pace::Slow,
                _ => Pace::Fast,
            };
            peer.gets_heartbeats(now).then_some((*broker, pace))
        };
        self.contacts.iter().filter_map(target).collect()
    }

    /// Returns whether [`Liveness::take_early_targets`] has new work.
    pub(crate) fn wants_early_heartbeats(&self) -> bool {
        let has_report = self.publishes_directory() && self.early.has_unreported_changes;
        self.are_contacts_outdated
            || self.early.has_new_claims
            || !self.early.peers.is_empty()
            || (has_report && !self.early.is_broadcast_pending)
    }

    /// Returns the peers that need a heartbeat before their next regular one, and the time at which
    /// to call this again, if any.
    pub(crate) fn take_early_targets(
        &mut self,
        now: Duration,
    ) -> (Vec<BrokerId>, Option<Duration>) {
        self.update_contacts(now);
        let mut targets = std::mem::take(&mut self.early.peers);
        let has_new_claims = std::mem::take(&mut self.early.has_new_claims);
        let has_report = std::mem::take(&mut self.early.has_unreported_changes);
        self.early.is_broadcast_pending |=
            has_new_claims || (has_report && self.publishes_directory());

        let mut candidates: Vec<BrokerId> = Vec::new();
        if self.early.is_broadcast_pending
            && (now >= self.early.next_broadcast || !self.is_sparse())
        {
            let contacts = u32::try_from(self.contacts.len()).unwrap_or(u32::MAX);
            let pause = BROADCAST_INTERVAL_MIN.max(BROADCAST_INTERVAL_PER_CONTACT * contacts);
            (self.early.is_broadcast_pending, self.early.next_broadcast) = (false, now + pause);
            candidates.extend(&self.contacts);
        } else if has_new_claims {
            // A new leader cannot serve until its neighbors have acknowledged the claim.
            candidates.extend(self.neighbors.keys());
        }
        candidates.retain(|broker| !self.is_down(*broker, now));
        targets.extend(candidates);

        targets.retain(|broker| {
            let peer = self.peers.get(broker).filter(|peer| !peer.is_removed());
            peer.is_some_and(|peer| peer.gets_heartbeats(now))
        });
        let again = self
            .early
            .is_broadcast_pending
            .then_some(self.early.next_broadcast);
        (targets.into_iter().collect(), again)
    }
}
