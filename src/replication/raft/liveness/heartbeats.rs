//! Creates heartbeats, and handles the heartbeats and responses of peers.

use std::mem::take;
use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, PartitionId};

use super::detector::Liveness;
use super::leases::{Stand, Support};
use super::messages::{
    AcceptedDelta, Ack, Beat, ClaimsDelta, Heartbeat, HeartbeatExtension, HeartbeatResponse,
    Reached, ResponseExtension,
};
use super::timing::Pace;

/// A peer that is not responding gets no more changes than this. It is asked for its version first.
const UNSOLICITED_CHANGES_MAX: u64 = 256;

impl Liveness {
    /// Returns the next heartbeat for a peer.
    pub(crate) fn heartbeat(&mut self, to: BrokerId, now: Duration) -> Heartbeat {
        self.update_contacts(now);
        let pace = self.wanted_pace(to, now);
        if pace == Pace::Fast && !self.flaws.has(Flaw::LongLeaseKept) {
            let groups = self.leases.shorten(to, now);
            self.check_leases(groups);
        }

        let unknown = Support::default();
        let peer = self.peers.get(&to);
        let support = self.leases.support(to).unwrap_or(&unknown);
        let is_responding = self.leases.is_responding(to, now);
        let delta = self.claims_delta(support.claims_version, is_responding);
        let accepted_version = support.accepted_version;
        let wants_heartbeats = peer.is_some_and(|peer| peer.reachability.is_needed());

        let is_link_poor = peer.is_some_and(|it| it.link.is_poor());
        let wants_claims = is_link_poor && self.only_responds(to, now);
        let extension = HeartbeatExtension {
            pace,
            wants_heartbeats,
            accepted_version,
            health: self.health,
            is_link_poor,
            wants_claims,
            timing: self.timing,
            directory: is_responding.then(|| self.directory_update(to)).flatten(),
        };
        let base = Beat {
            boot: self.boot,
            sent: now,
            since: delta.since,
            version: delta.version,
            claimed: delta.claimed,
            withdrawn: delta.withdrawn,
            relays: self.relays(to, now),
            behind: delta.behind,
        };
        Heartbeat { base, extension }
    }

    /// Returns the changes to this broker's claims for a peer that has the version `known`.
    fn claims_delta(&self, known: u64, is_responding: bool) -> ClaimsDelta {
        let version = self.leases.claims().version();
        let mut delta = ClaimsDelta::default();
        if is_responding || version.saturating_sub(known) <= UNSOLICITED_CHANGES_MAX {
            (delta.since, delta.claimed, delta.withdrawn) = self.leases.claims().since(known);
            delta.version = version;
        } else {
            // An empty change. Based on version 0, it would withdraw all claims.
            delta.since = if known == 0 { u64::MAX } else { known };
            delta.version = delta.since;
        }

        let lagging = |group: &PartitionId| Some((*group, self.lagging.get(group)?.clone()));
        delta.behind = (delta.claimed.iter().filter_map(|(it, _)| lagging(it))).collect();
        delta
    }

    /// Handles a peer's heartbeat. `vote_of` returns the vote of a group's local replica. Returns
    /// `None` if the sender is unknown or a later heartbeat has already arrived.
    pub(crate) fn handle_heartbeat(
        &mut self,
        from: BrokerId,
        heartbeat: Heartbeat,
        now: Duration,
        vote_of: impl Fn(PartitionId) -> Option<Stand>,
    ) -> Option<HeartbeatResponse> {
        self.update_contacts(now);
        let Heartbeat { base, extension } = heartbeat;
        let peer = self.peers.get(&from)?;
        if peer.is_removed() || !peer.is_next(&base) {
            return None;
        }
        let asked = extension.pace;
        self.record_arrival(from, &base, (asked, extension.wants_heartbeats), now);

        let timing = extension.timing.min(self.timing);
        self.set_peer_health(from, extension.health);
        self.peers.get_mut(&from)?.link.is_poor_for_peer = extension.is_link_poor;
        for relay in base.relays {
            self.learn_relay(relay, now);
        }
        let delta = ClaimsDelta {
            since: base.since,
            version: base.version,
            claimed: base.claimed,
            withdrawn: base.withdrawn,
            behind: base.behind,
        };
        self.apply_claims(from, delta);
        self.check_claims(from, vote_of);

        let granted = self.leases.promise(from, asked, timing, now);
        let version = self.peers.get(&from)?.claims.version();
        let extension = ResponseExtension {
            pace: granted,
            timing,
            claims: extension
                .wants_claims
                .then(|| self.own_relay(from, now))
                .flatten(),
            accepted: self.accepted_since(from, extension.accepted_version),
            directory: extension
                .directory
                .and_then(|it| self.apply_directory(from, it, now)),
        };
        let base = Ack {
            to: base.boot,
            sent: base.sent,
            version,
            unheard: self.unreachable_neighbors(),
            by: Some((self.me, self.boot)),
        };
        Some(HeartbeatResponse { base, extension })
    }

    /// Returns the changes to the accepted claims of a peer that has the version `known`.
    fn accepted_since(&self, leader: BrokerId, known: u64) -> AcceptedDelta {
        let accepted = self.leases.promises().accepted(leader);
        let changes = accepted.since(known);
        AcceptedDelta {
            since: changes.since,
            version: accepted.version(),
            added: changes.present.into_iter().map(|(id, ())| id).collect(),
            removed: changes.removed,
        }
    }

    /// Records that a peer is alive, and the pace and the heartbeats that it asks for.
    fn record_arrival(
        &mut self,
        from: BrokerId,
        beat: &Beat,
        (pace, wants_heartbeats): (Pace, bool),
        now: Duration,
    ) {
        let is_new_boot = self.peers[&from].boot != Some(beat.boot);
        if is_new_boot {
            self.restart_peer(from, beat.boot, true, now);
        }
        let peer = self.peers.get_mut(&from).expect("the sender is a peer");
        let was_direct = peer.is_direct();
        let disconnected = peer.reachability.disconnected_at();
        let was_served = peer.gets_heartbeats(now);
        peer.sent = Some(beat.sent);
        peer.reachability.record_heartbeat(pace, is_new_boot, now);
        peer.record_direct_boot(beat.boot);
        peer.needs_us_until = if wants_heartbeats {
            now + self.timing.promise(pace)
        } else {
            now
        };

        if !was_direct {
            peer.steady_since = Some(now);
        }
        if !was_direct || is_new_boot || (wants_heartbeats && !was_served) {
            self.contacts.insert(from);
            self.early.peers.insert(from);
        }
        if !was_direct || disconnected != peer.reachability.disconnected_at() {
            self.update_reachability(from);
        }
    }

    /// Compares a peer's unchecked claims with the local replicas.
    fn check_claims(&mut self, from: BrokerId, vote_of: impl Fn(PartitionId) -> Option<Stand>) {
        let peer = self.peers.get_mut(&from).expect("the sender is a peer");
        let mut changed = Vec::new();
        for group in take(&mut peer.unchecked) {
            let is_replaceable = self.is_replaceable(group, from);
            let peer = self.peers.get_mut(&from).expect("the sender is a peer");
            peer.has_refused_claims |= is_replaceable;
            let Some(claim) = peer.claims.get_mut(group) else {
                continue;
            };
            let was_checked = std::mem::replace(&mut claim.is_checked, true);
            let has_changed =
                self.leases
                    .check_claim(group, from, claim.term, vote_of(group), !is_replaceable);
            if has_changed || !was_checked {
                changed.push(group);
            }
        }
        for group in changed {
            self.check_leader(group);
        }
    }

    /// Handles a peer's response to a heartbeat, and returns what has become reachable.
    pub(crate) fn handle_response(
        &mut self,
        from: BrokerId,
        mut response: HeartbeatResponse,
        now: Duration,
    ) -> Reached {
        self.update_contacts(now);
        if !self.contacts.contains(&from) || !self.verify_responder(from, &response.base, now) {
            return Reached::default();
        }
        // Record an expiry that this response would hide. Groups may have stopped serving meanwhile.
        self.replace_expired_lease_deadline(now);

        let (sent, unheard) = (response.base.sent, take(&mut response.base.unheard));
        if let Some(relay) = response.extension.claims.take() {
            self.learn_relay(relay, now);
        }
        let directory = response.extension.directory.take();
        let was_responding = self.leases.is_responding(from, now);
        let known = self.leases.support(from).map_or(0, |it| it.claims_version);
        let Some(change) = self.leases.acknowledge(from, response, now) else {
            return Reached::default();
        };
        let support = self.leases.support(from).expect("a contact is a peer");
        let peer = self.peers.get_mut(&from).expect("a contact is a peer");
        peer.unheard = unheard;
        peer.link
            .record_response(sent, now, support.pace, support.timing);
        let has_reconnected = peer.reachability.record_response(sent);
        let is_reset = support.claims_version < known;

        // Send what was held back while the peer was not responding, or what it has lost.
        if (!was_responding && self.leases.is_responding(from, now)) || is_reset {
            let lacks_claims = support.claims_version < self.leases.claims().version();
            if lacks_claims || self.publishes_directory() {
                self.early.peers.insert(from);
            }
        }
        if has_reconnected {
            self.update_reachability(from);
        }
        self.check_leases(change.groups);
        if let Some(ack) = directory {
            self.directory_acked(from, ack);
        }
        if change.reached.is_back {
            self.request_controller_heartbeats(1, now);
        }
        change.reached
    }

    /// Returns whether a response is from the peer's current process. Detects a restart, because a
    /// restarted peer may respond before it sends a heartbeat.
    fn verify_responder(&mut self, from: BrokerId, ack: &Ack, now: Duration) -> bool {
        let Some((broker, boot)) = ack.by.filter(|_| ack.to == self.boot) else {
            return ack.to == self.boot;
        };
        let peer = &self.peers[&from];
        let is_other = peer.boot.is_some_and(|known| known != boot);
        // Only a response to a later heartbeat proves that its process outlived the known one.
        let is_late = is_other && peer.booted.is_some_and(|booted| ack.sent <= booted);
        if broker != from || is_late {
            return false;
        }
        if is_other {
            self.restart_peer(from, boot, true, now);
        }

        if self.leases.support(from).and_then(|it| it.boot) != Some(boot) {
            let groups = self.leases.reset_support(from, boot);
            self.check_leases(groups);
            self.directory.subscribers.remove(&from);
        }
        true
    }
}
