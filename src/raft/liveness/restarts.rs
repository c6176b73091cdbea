//! Notices that a peer has restarted, by its beats or acks, and forgets what it said before.

use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId};

use super::detector::Liveness;
use super::messages::Ack;
use super::peer::Reached;

impl Liveness {
    /// Notes that a peer has restarted: it must claim again what it leads, and be told what it has
    /// missed.
    pub(super) fn begins_anew(&mut self, peer: BrokerId, now: Duration) {
        let Some(known) = self.peers.get_mut(&peer) else {
            return;
        };
        (known.born, known.steady_since) = (Some(now), Some(now));
        self.changed.extend(known.forget());
        self.changes += 1;
        self.anew.insert(peer);
        let groups = &self.groups;
        // Every broker has the controller's state.
        let concerns = |group: &PartitionId| {
            *group == PartitionId::CONTROLLER
                || groups.get(group).is_some_and(|state| state.has_voter(peer))
        };
        self.tell.extend(
            self.claims
                .groups()
                .filter(concerns)
                .map(|group| (group, (now, 0))),
        );
    }

    /// For how long a peer has been heard without a restart, however short, or a break.
    #[must_use]
    pub fn heard_for(&self, peer: BrokerId, now: Duration) -> Option<Duration> {
        let since = self
            .peers
            .get(&peer)
            .filter(|peer| peer.is_heard())?
            .steady_since?;
        Some(now.saturating_sub(since))
    }

    /// Takes a peer's answer to a beat, and returns what can be reached again.
    pub fn acked(&mut self, from: BrokerId, ack: Ack, now: Duration) -> Reached {
        let Some(peer) = self.peers.get(&from).filter(|_| ack.to == self.boot) else {
            return Reached::default();
        };
        if let Some((broker, life)) = ack.by {
            let is_another = peer.boot.is_some_and(|boot| boot != life);
            // An earlier process, which was never heard itself, may have sent this ack.
            let is_late = is_another && peer.born.is_some_and(|born| ack.sent <= born);
            if broker != from || peer.is_past(life) || is_late {
                return Reached::default();
            }
            // A restarted peer may ack before it sends a beat: clients would be sent to a leader
            // that is none any more.
            if is_another {
                self.begins_anew(from, now);
                self.peers
                    .entry(from)
                    .and_modify(|peer| peer.boot = Some(life));
            }
        }
        let Some(peer) = self.peers.get_mut(&from) else {
            return Reached::default();
        };
        let (version, may_revoke) = (ack.version, peer.may_revoke(&ack));
        let Reached {
            is_back,
            mut opened,
        } = peer.acked(ack);
        self.renew_lease_deadline(may_revoke, now);
        // It has not agreed to a claim that it does not know yet.
        opened.retain(|group| {
            self.claims
                .get(*group)
                .is_some_and(|(_, since)| since <= version)
        });
        Reached { is_back, opened }
    }
}
