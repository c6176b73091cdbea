//! Decides which brokers run but cannot lead, and in which groups others replace them.

use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, PartitionId};
use ottla_log::disk::PendingIo;

use super::detector::Liveness;
use super::health::BrokerHealth;
use super::peer::{Assessment, Peer};
use super::timing::BEAT_EVERY;

/// With one poor link, either end may be at fault.
const POOR_LINKS_MIN: usize = 2;
const BLAMED_AFTER: Duration = Duration::from_millis(400);
const STRANDED_AFTER: Duration = Duration::from_secs(2);

impl Liveness {
    /// Returns this broker's health, or the last report of a reachable peer.
    pub(crate) fn health(&self, broker: BrokerId) -> BrokerHealth {
        if broker == self.me {
            return self.health;
        }
        let peer = self.peers.get(&broker).filter(|it| it.is_alive());
        peer.map(|it| it.health).unwrap_or_default()
    }

    pub(crate) fn set_disk_use(&mut self, percent: u8, is_full: bool) {
        // The controller leader sends each change to all brokers.
        if self.health.disk_used_percent.abs_diff(percent) > 1 {
            self.health.disk_used_percent = percent;
        }
        self.leader_changes += u64::from(self.health.is_disk_full != is_full);
        self.health.is_disk_full = is_full;
    }

    pub(crate) fn disk_delay(&self) -> Duration {
        self.disk.delay()
    }

    pub(super) fn set_peer_health(&mut self, broker: BrokerId, health: BrokerHealth) {
        let peer = self.peers.get_mut(&broker).expect("the broker is a peer");
        let before = std::mem::replace(&mut peer.health, health);
        if before != health {
            self.leader_changes += u64::from(
                before.cause() != health.cause() || before.can_write() != health.can_write(),
            );
            self.report_change(broker);
        }
    }

    /// Returns the contacts to which the link is poor.
    pub(crate) fn poor_links(&self) -> Vec<BrokerId> {
        self.contacts
            .iter()
            .copied()
            .filter(|it| self.peers[it].has_poor_link())
            .collect()
    }

    /// Returns whether a peer's disk has stalled, or the link to it is poor.
    pub(crate) fn is_impaired(&self, broker: BrokerId) -> bool {
        self.peers.get(&broker).is_some_and(Peer::is_impaired)
    }

    /// Returns whether most contacts report that they are degraded.
    pub(crate) fn are_most_degraded(&self) -> bool {
        let degraded = self
            .contacts
            .iter()
            .filter(|it| self.health(**it).is_degraded());
        2 * degraded.count() > self.contacts.len()
    }

    /// Returns whether a broker should be given leaderships.
    pub(crate) fn can_lead(&self, broker: BrokerId) -> bool {
        let health = self.health(broker);
        self.is_alive(broker)
            && !health.is_stopping
            && !health.is_degraded()
            && !self.is_impaired(broker)
    }

    /// Returns whether a broker counts toward a majority that replaces an impaired one.
    fn is_healthy(&self, broker: BrokerId) -> bool {
        let health = self.health(broker);
        self.can_lead(broker)
            && !health.is_disk_slow
            && !health.is_disk_full
            && self
                .peers
                .get(&broker)
                .is_none_or(|it| !it.link.is_doubtful())
    }

    /// Returns whether a peer is impaired, and a majority of a group's voters is healthy.
    pub(super) fn is_replaceable(&self, group: PartitionId, broker: BrokerId) -> bool {
        let has_majority = || {
            let voters = self.leases.voters(group);
            voters.are_known() && voters.has_majority(|it| self.is_healthy(it))
        };
        self.is_impaired(broker) && (has_majority() || self.flaws.has(Flaw::RefusedWithoutMajority))
    }

    /// Asks for a probe, because a large message to a peer may be stuck.
    pub(crate) fn request_probe(&mut self, broker: BrokerId) {
        if let Some(peer) = self.peers.get_mut(&broker).filter(|it| it.is_direct()) {
            peer.link.wants_probe = !self.flaws.has(Flaw::LinksNotProbed);
        }
    }

    /// Asks for an immediate probe of each good link.
    pub(crate) fn request_all_probes(&mut self) {
        for broker in self.contacts.clone() {
            let peer = &self.peers[&broker];
            if peer.reachability.is_needed() && !peer.has_poor_link() {
                self.request_probe(broker);
                self.early.peers.insert(broker);
            }
        }
    }

    pub(crate) fn awaits_probes(&self) -> bool {
        let mut peers = self.contacts.iter().map(|it| &self.peers[it]);
        peers.any(|it| it.is_direct() && it.link.is_undecided())
    }

    /// Returns whether the link to a running peer is poor or down, although neither end is degraded.
    pub(crate) fn has_cut_off_peer(&self, now: Duration) -> bool {
        let is_cut_off = |broker: &BrokerId| {
            let peer = &self.peers[broker];
            (peer.has_poor_link() || !peer.is_alive())
                && self.is_reported_alive(*broker, now)
                && !self.health(*broker).is_degraded()
        };
        !self.health.is_degraded() && self.contacts.iter().any(is_cut_off)
    }

    /// Starts a probe of the link to a peer if one is due, and returns its timeout.
    pub(crate) fn start_probe(&mut self, broker: BrokerId, now: Duration) -> Option<Duration> {
        let peer = self.peers.get_mut(&broker).filter(|it| it.is_direct())?;
        peer.link.start_probe(now, self.timing)
    }

    /// Ends a probe. `has_passed` is `None` if it has failed before its timeout.
    pub(crate) fn finish_probe(&mut self, broker: BrokerId, has_passed: Option<bool>) {
        if let Some(peer) = self.peers.get_mut(&broker) {
            peer.link
                .finish_probe(has_passed.filter(|_| peer.is_direct()));
        }
    }

    /// Records a sample of the disk, `step` after the previous one.
    fn record_disk(&mut self, io: PendingIo, step: Duration) {
        if !self.flaws.has(Flaw::StalledDiskUnnoticed) {
            self.disk.record(io, step, self.timing);
        }
        (self.health.is_disk_slow, self.health.is_disk_stalled) =
            (self.disk.is_slow(), self.disk.is_stalled());
        self.is_superseded &= !self.disk.transfer_delay().is_zero();
    }

    /// Records a sample of the disk while the main runtime is blocked. If that lasts, heartbeats
    /// stop in both directions, so the last ones name the cause.
    pub(crate) fn record_blocked_runtime(&mut self, io: PendingIo) {
        self.record_disk(io, BEAT_EVERY);
        self.health.is_disk_slow |= self.disk.transfer_delay() >= BLAMED_AFTER;
    }

    /// Returns whether a peer's disk was slow when its heartbeats stopped.
    pub(crate) fn has_failed_on_disk(&self, broker: BrokerId) -> bool {
        self.peers
            .get(&broker)
            .is_some_and(|it| !it.is_alive() && it.health.is_disk_slow)
    }

    /// Returns whether clients may be waiting for this broker's disk, although their partitions have
    /// got other leaders since this last returned `true`. A broker that `is_silent` cannot
    /// learn of them.
    pub(crate) fn take_stranded_clients(&mut self, is_silent: bool) -> bool {
        self.is_superseded |= is_silent && self.peer_count > 0;
        self.disk.transfer_delay() >= STRANDED_AFTER && std::mem::take(&mut self.is_superseded)
    }

    /// Judges the disk and the links, `step` after the previous call. Returns the brokers whose
    /// assessment has changed, each with the old and the new one.
    pub(crate) fn assess(
        &mut self,
        io: PendingIo,
        step: Duration,
        now: Duration,
    ) -> Vec<(BrokerId, Assessment, Assessment)> {
        self.record_disk(io, step);

        self.assess_links(step, now);

        let mut changes = Vec::new();
        for broker in self.contacts.iter().copied().chain([self.me]) {
            let peer = self.peers.get(&broker);
            let after = Assessment {
                cause: self.health(broker).cause(),
                has_poor_link: peer.is_some_and(Peer::has_poor_link),
                is_healthy: self.is_healthy(broker),
            };
            let before = peer.map_or(self.assessment, |it| it.assessment);
            changes.extend((before != after).then_some((broker, before, after)));
        }
        // An impairment may have begun and ended between two calls.
        let has_recovered = |it: &Peer| it.has_refused_claims && !it.is_impaired();
        if !changes.is_empty()
            || self
                .contacts
                .iter()
                .any(|it| has_recovered(&self.peers[it]))
        {
            self.apply_assessments(&changes);
        }
        changes
    }

    fn assess_links(&mut self, step: Duration, now: Duration) {
        let works = |peer: &Peer| peer.is_alive() && !peer.is_impaired();
        let working = self
            .contacts
            .iter()
            .filter(|it| works(&self.peers[it]))
            .count();
        let (mut running, mut poor) = (0, 0);
        for broker in &self.contacts {
            let is_unheard = self.only_responds(*broker, now);
            let peer = self.peers.get_mut(broker).expect("a contact is a peer");
            // Only a sign of life from after the failure distinguishes the link from a crash.
            let is_late = peer.gets_heartbeats(now)
                && peer.is_direct()
                && peer.reachability.last_heartbeat() > Some(peer.link.timely_until);
            peer.link
                .record_step(is_late || is_unheard, step, self.timing);
            peer.is_running = peer.is_direct() || is_unheard;
            peer.flapping
                .record(works(peer), 2 * working >= self.contacts.len(), now);
            if peer.is_impaired() || peer.health.is_degraded() {
                peer.steady_since = Some(now);
            }
            running += usize::from(peer.is_running);
            poor += usize::from(peer.has_poor_link());
        }
        self.health.has_poor_links = poor >= POOR_LINKS_MIN && 2 * poor > running;
    }

    fn apply_assessments(&mut self, changes: &[(BrokerId, Assessment, Assessment)]) {
        // Any change may give or take the majority that replaces an impaired leader.
        for broker in &self.contacts {
            let peer = self.peers.get_mut(broker).expect("a contact is a peer");
            if peer.is_impaired() || std::mem::take(&mut peer.has_refused_claims) {
                peer.unchecked.extend(
                    peer.claims
                        .entries()
                        .keys()
                        .filter(|it| self.groups.contains_key(it)),
                );
                self.leader_changes += 1;
            }
        }
        for (broker, before, after) in changes {
            if let Some(peer) = self.peers.get_mut(broker) {
                peer.assessment = *after;
            } else {
                self.assessment = *after;
                self.leader_changes += u64::from(before.cause != after.cause);
                self.early.has_new_claims |= before.cause != after.cause;
            }
        }
    }
}
