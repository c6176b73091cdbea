//! The failure detector's periodic work, and queries about timeouts.

use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId};

use super::detector::{Due, Liveness};
use super::peer::Peer;
use super::peer_state::PeerState;

impl Liveness {
    /// Advances the time and returns what has to be done. `draw` returns a random number below its
    /// argument.
    pub fn due(&mut self, now: Duration, draw: &mut impl FnMut(u64) -> u64) -> Vec<Due> {
        self.record_tick(now);
        self.update_contacts(now);
        self.expire_contacts(now);
        self.replace_expired_lease_deadline(now);
        self.relayed.remove_expired(now);

        let failed = self.take_failed_peers();
        self.advance_elections(&failed, now, draw);
        let had_backlog = self.has_backlog();
        for group in self.leader_checks.take_batch() {
            self.schedule_election(group, now, draw);
        }
        if self.has_backlog() && !had_backlog {
            self.delay_later_turns();
        }

        let mut due = Vec::new();
        if self.controller_heartbeats.take(now) {
            due.push(Due::Heartbeat(PartitionId::CONTROLLER));
        }
        due.extend(self.start_elections(now, draw).into_iter().map(Due::Elect));
        due
    }

    /// Returns whether any group may be waiting for an election, in which case [`Liveness::due`]
    /// should be called more often.
    #[must_use]
    pub fn has_pending_elections(&self) -> bool {
        self.elections.len() > 0 || !self.leader_checks.is_empty()
    }

    /// Returns when the next peer is suspected unless its heartbeat arrives.
    #[must_use]
    pub fn suspects_at(&self) -> Option<Duration> {
        let contacts = self.contacts.iter().map(|broker| &self.peers[broker]);
        let first = contacts
            .filter(|it| it.is_direct())
            .map(|it| it.reachability.overdue_at(self.timing))
            .min();
        first.map(|first| first.max(self.patient_until))
    }

    /// Returns whether a broker is unreachable and has been silent for at least the given duration.
    #[must_use]
    pub fn is_silent_for(&self, broker: BrokerId, at_least: Duration, now: Duration) -> bool {
        let is_silent =
            |peer: &Peer| !peer.is_alive() && now >= peer.reachability.last_sign() + at_least;
        broker != self.me && self.peers.get(&broker).is_none_or(is_silent)
    }

    /// Returns the time since a broker's last heartbeat, or `None` if none has arrived.
    #[must_use]
    pub fn silence(&self, broker: BrokerId, now: Duration) -> Option<Duration> {
        Some(now.saturating_sub(self.peers.get(&broker)?.reachability.last_heartbeat()?))
    }

    /// Returns how long a peer has worked without a restart or an interruption, less the delay of a
    /// flapping one.
    #[must_use]
    pub fn reachable_for(&self, peer: BrokerId, now: Duration) -> Option<Duration> {
        let peer = self.peers.get(&peer).filter(|peer| peer.is_direct())?;
        Some(now.saturating_sub(peer.steady_since? + peer.flapping.delay()))
    }

    /// Returns whether a peer neither sends heartbeats nor responds to them, so that requests to it
    /// are pointless.
    pub(crate) fn is_down(&self, broker: BrokerId, now: Duration) -> bool {
        let state = self.peers.get(&broker).map(Peer::state);
        state == Some(PeerState::Suspected) && !self.leases.is_responding(broker, now)
    }

    /// Returns whether a peer responds to heartbeats, but its own do not arrive.
    pub(super) fn only_responds(&self, broker: BrokerId, now: Duration) -> bool {
        let has_responded_since = |peer: &Peer| {
            peer.state() == PeerState::Suspected
                && peer.link.acked_sent > peer.reachability.overdue_at(self.timing)
        };
        self.peers.get(&broker).is_some_and(has_responded_since)
            && self.leases.is_responding(broker, now)
    }

    /// Returns the groups that this broker leads and in which a peer's replica follows it.
    pub(crate) fn groups_followed_by(&self, broker: BrokerId) -> Vec<PartitionId> {
        self.leases.accepted_by(broker)
    }
}
