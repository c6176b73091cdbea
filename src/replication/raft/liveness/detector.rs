//! The state of one broker's failure detector: its peers, its groups and their leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_base::flaws::Flaws;
use ottla_base::ids::{BrokerId, PartitionId, Term};
use ottla_base::scope::PartitionScope;

use super::controller_heartbeats::ControllerHeartbeats;
use super::directory::Directory;
use super::early_heartbeats::EarlyHeartbeats;
use super::election_queue::ElectionQueue;
use super::group::{Group, Leadership};
use super::health::{BrokerHealth, DiskMonitor};
use super::leases::{Leases, Support};
use super::messages::ClaimsDelta;
use super::peer::{Assessment, Peer};
use super::relayed_claims::RelayedClaims;
use super::timing::{BEAT_EVERY, Timing};
use super::voters::Voters;
use super::work_queue::WorkQueue;

/// After a peer restarts, the controller leader sends this many Raft heartbeats.
const CONTROLLER_HEARTBEATS: u32 = 3;

/// An action that the failure detector asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// Start an election in this group.
    Elect(PartitionId),
    /// Send a Raft heartbeat in this group, because a follower may not know what is committed.
    Heartbeat(PartitionId),
}

/// The failure detector of one broker.
#[derive(Debug)]
pub struct Liveness {
    pub(super) me: BrokerId,
    pub(super) boot: u64,
    pub(super) flaws: Flaws,
    pub(super) leases: Leases,
    pub(super) last_tick: Duration,
    /// No peer is suspected before this time.
    pub(super) patient_until: Duration,
    pub(super) timing: Timing,
    pub(super) health: BrokerHealth,
    pub(super) assessment: Assessment,
    pub(super) disk: DiskMonitor,
    /// Whether a peer has taken over a group of this broker while its disk was blocked.
    pub(super) is_superseded: bool,

    pub(super) peers: BTreeMap<BrokerId, Peer>,
    /// The number of peers that have not left the cluster.
    pub(super) peer_count: usize,
    /// The number of groups that this broker shares with each neighbor.
    pub(super) neighbors: BTreeMap<BrokerId, usize>,
    pub(super) contacts: BTreeSet<BrokerId>,
    pub(super) are_contacts_outdated: bool,
    /// The peers that became reachable (`true`) or unreachable, until the node takes them.
    reachability_changes: Vec<(BrokerId, bool)>,
    /// The peers that were suspected or have restarted since the last tick.
    failed_peers: Vec<BrokerId>,

    pub(super) groups: BTreeMap<PartitionId, Group>,
    leaders: BTreeMap<PartitionId, Leadership>,
    /// Increases with every change to `leaders` or to a peer's claims.
    pub(super) leader_changes: u64,
    /// The claimed groups that have lagging voters, each with the brokers of those voters.
    pub(super) lagging: BTreeMap<PartitionId, Vec<BrokerId>>,
    pub(super) relayed: RelayedClaims,
    pub(super) directory: Directory,

    /// The local groups that may have gained or lost their leader.
    pub(super) leader_checks: WorkQueue,
    pub(super) elections: ElectionQueue,
    /// The groups that may have gained or lost their lease.
    pub(super) lease_checks: WorkQueue,

    pub(super) early: EarlyHeartbeats,
    pub(super) controller_heartbeats: ControllerHeartbeats,
}

impl Liveness {
    /// Creates the failure detector of a broker that starts at `now`, with the boot id `boot`.
    #[must_use]
    pub fn new(me: BrokerId, boot: u64, now: Duration) -> Self {
        Self {
            me,
            boot,
            flaws: Flaws::NONE,
            leases: Leases::new(me, now),
            last_tick: now,
            patient_until: now,
            timing: Timing::default(),
            health: BrokerHealth::default(),
            assessment: Assessment::default(),
            disk: DiskMonitor::default(),
            is_superseded: false,
            peers: BTreeMap::new(),
            peer_count: 0,
            neighbors: BTreeMap::new(),
            contacts: BTreeSet::new(),
            are_contacts_outdated: false,
            reachability_changes: Vec::new(),
            failed_peers: Vec::new(),
            groups: BTreeMap::new(),
            leaders: BTreeMap::new(),
            leader_changes: 0,
            lagging: BTreeMap::new(),
            relayed: RelayedClaims::default(),
            directory: Directory::default(),
            leader_checks: WorkQueue::default(),
            elections: ElectionQueue::default(),
            lease_checks: WorkQueue::default(),
            early: EarlyHeartbeats::default(),
            controller_heartbeats: ControllerHeartbeats::default(),
        }
    }

    pub(crate) fn with_flaws(self, flaws: Flaws) -> Self {
        Self { flaws, ..self }
    }

    /// Sets the failure timeout, and that of the previous process. The next process must inherit
    /// at least `timing`.
    pub(crate) fn set_timing(&mut self, timing: Timing, inherited: Timing) {
        self.timing = timing;
        self.leases.inherit_promises(inherited);
    }

    /// Adds a broker of the cluster.
    pub fn add_peer(&mut self, broker: BrokerId, now: Duration) {
        if broker == self.me {
            return;
        }
        if self.peers.get(&broker).is_none_or(Peer::is_removed) {
            let peer = self.peers.entry(broker).or_insert_with(|| Peer::new(now));
            peer.reachability.join();
            self.leases.add_peer(broker);
            self.peer_count += 1;
            self.are_contacts_outdated = true;
        }
        // The peer may have restarted or changed its address.
        self.early.peers.insert(broker);
    }

    /// Removes a broker that has left the cluster. Promises to it still hold.
    pub fn remove_peer(&mut self, broker: BrokerId) {
        if let Some(peer) = self
            .peers
            .get_mut(&broker)
            .filter(|peer| !peer.is_removed())
        {
            peer.reachability.remove();
            self.peer_count -= 1;
            self.are_contacts_outdated = true;
            self.drop_contact(broker);
            self.update_reachability(broker);
        }
    }

    pub(super) fn drop_contact(&mut self, broker: BrokerId) {
        self.contacts.remove(&broker);
        self.directory.subscribers.remove(&broker);
        let groups = self.leases.end_support(broker);
        self.check_leases(groups);
        if let Some(peer) = self.peers.get_mut(&broker) {
            (peer.link, peer.is_running, peer.assessment) = Default::default();
        }
    }

    /// Records a new process of a peer, which has to claim its groups again.
    pub(super) fn restart_peer(
        &mut self,
        broker: BrokerId,
        boot: u64,
        is_direct: bool,
        now: Duration,
    ) {
        let Some(peer) = self.peers.get_mut(&broker) else {
            return;
        };
        let groups = peer.restart(boot, is_direct, now);
        self.leases.process_ended(broker, &groups, is_direct, now);
        for group in groups {
            self.claim_changed(broker, group);
        }
        self.failed_peers.push(broker);
        self.report_change(broker);
        self.request_controller_heartbeats(CONTROLLER_HEARTBEATS, now);
    }

    /// Records that a peer's connection has closed, so it may have died. Clients are not sent to it
    /// until it shows that it is alive. Returns whether this is a change.
    pub fn connection_ended(&mut self, broker: BrokerId, now: Duration) -> bool {
        let peer = self.peers.get_mut(&broker);
        let is_new = peer.is_some_and(|peer| peer.reachability.record_disconnect(now));
        if is_new {
            self.early.peers.insert(broker);
            self.report_change(broker);
        }
        is_new
    }

    pub(super) fn report_change(&mut self, broker: BrokerId) {
        self.directory.changed.insert(broker);
        self.early.has_unreported_changes = true;
    }

    /// Acts on a change to anything that a peer's reachability depends on.
    pub(super) fn update_reachability(&mut self, broker: BrokerId) {
        self.report_change(broker);
        let peer = self.peers.get_mut(&broker).expect("the broker is a peer");
        let is_alive = peer.is_alive();
        if std::mem::replace(&mut peer.was_alive, is_alive) == is_alive {
            return;
        }
        if !peer.is_removed() {
            self.reachability_changes.push((broker, is_alive));
        }

        let accepted = self.leases.promises().accepted(broker);
        let led = accepted.entries().keys().chain(&peer.unchecked);
        let mut groups: Vec<PartitionId> = led.copied().collect();
        if !is_alive {
            self.failed_peers.push(broker);
        } else if self.neighbors.contains_key(&broker) {
            groups.extend(std::mem::take(&mut self.elections.parked));
        }
        for group in groups {
            self.check_leader(group);
        }
    }

    /// Returns the peers that became reachable (`true`) or unreachable since the last call.
    pub(crate) fn take_reachability_changes(&mut self) -> Vec<(BrokerId, bool)> {
        std::mem::take(&mut self.reachability_changes)
    }

    pub(super) fn take_failed_peers(&mut self) -> Vec<BrokerId> {
        std::mem::take(&mut self.failed_peers)
    }

    /// Adds a local replica whose last vote was in the term `voted`. `order` lists the group's
    /// brokers in order of leader preference.
    pub fn open(
        &mut self,
        group: PartitionId,
        voters: Vec<BTreeSet<BrokerId>>,
        order: Vec<BrokerId>,
        voted: Option<Term>,
    ) {
        self.elections.remove(group);
        self.change_group(group, |slot, leases| {
            *slot = Some(Group {
                order,
                ..Group::default()
            });
            leases.open(group, Voters::new(voters), voted);
        });
        // A claim that was refused because the replica was not open is no reason for an election.
        for broker in self.claimant_ids(group).to_vec() {
            let claims = self.peers.get_mut(&broker).map(|peer| &mut peer.claims);
            if let Some(claim) = claims.and_then(|claims| claims.get_mut(group)) {
                claim.is_checked = false;
            }
        }
        self.recheck_claims(group);
    }

    /// Sets a group's voters.
    pub fn set_voters(&mut self, group: PartitionId, voters: Vec<BTreeSet<BrokerId>>) {
        let (me, voters) = (self.me, Voters::new(voters));
        self.change_group(group, |slot, leases| {
            if let Some(state) = slot {
                state.may_be_voter &= !voters.contains(me);
            }
            leases.set_voters(group, voters);
        });
        self.hasten_heartbeats(group);
    }

    /// Sets a group's brokers in order of leader preference.
    pub fn set_order(&mut self, group: PartitionId, order: &[BrokerId]) {
        if self.groups.get(&group).is_some_and(|it| it.order != order) {
            self.change_group(group, |slot, _| {
                if let Some(state) = slot {
                    state.order = order.to_vec();
                }
            });
        }
    }

    /// Removes a replica that was closed.
    pub fn close(&mut self, group: PartitionId) {
        self.withdraw(group);
        self.elections.remove(group);
        self.change_group(group, |slot, leases| {
            *slot = None;
            leases.close(group);
        });
        self.recheck_claims(group);
    }

    /// Adds, changes or removes a group, and updates the neighbors.
    fn change_group(
        &mut self,
        group: PartitionId,
        change: impl FnOnce(&mut Option<Group>, &mut Leases),
    ) {
        let me = self.me;
        let neighbors = |slot: &Option<Group>, leases: &Leases| {
            slot.as_ref()
                .map(|it| it.neighbors(group, leases.voters(group), me))
                .unwrap_or_default()
        };
        let mut slot = self.groups.remove(&group);
        let before = neighbors(&slot, &self.leases);
        change(&mut slot, &mut self.leases);
        let after = neighbors(&slot, &self.leases);
        self.groups.extend(slot.map(|state| (group, state)));

        for broker in after.difference(&before) {
            let shared = self.neighbors.entry(*broker).or_default();
            *shared += 1;
            self.are_contacts_outdated |= *shared == 1;
        }
        for broker in before.difference(&after) {
            let shared = self.neighbors.entry(*broker).or_insert(1);
            *shared -= 1;
            if *shared == 0 {
                self.neighbors.remove(broker);
                self.are_contacts_outdated = true;
            }
        }
        self.check_own_lease(group);
        self.check_leader(group);
    }

    /// Compares the claims on a group with its local replica again before the next responses. The
    /// replica may have started to follow a later leader. Noticing that late is safe, because
    /// every vote is recorded before it counts.
    pub(crate) fn recheck_claims(&mut self, group: PartitionId) {
        let claimants = self
            .leaders
            .get(&group)
            .into_iter()
            .flat_map(|it| &it.claimants);
        for broker in claimants {
            if let Some(peer) = self.peers.get_mut(broker) {
                peer.unchecked.insert(group);
            }
        }
    }

    /// Applies changes to a peer's claims.
    pub(super) fn apply_claims(&mut self, broker: BrokerId, delta: ClaimsDelta) {
        let peer = self.peers.get_mut(&broker).expect("the broker is a peer");
        let version = peer.claims.version();
        let changed = peer.apply_claims(delta);
        if peer.claims.version() != version {
            self.leader_changes += 1;
            self.report_change(broker);
        }
        for group in changed {
            self.leases.claim_ended(broker, group);
            self.claim_changed(broker, group);
        }
    }

    /// Acts on a peer's new or withdrawn claim.
    fn claim_changed(&mut self, broker: BrokerId, group: PartitionId) {
        let peer = self.peers.get_mut(&broker).expect("the broker is a peer");
        let term = peer.claims.get(group).map(|claim| claim.term);
        if term.is_some() && self.groups.contains_key(&group) {
            peer.unchecked.insert(group);
        }

        self.leader_changes += 1;
        self.is_superseded |= self.claimed_in(group).is_some_and(|own| term > Some(own));
        let leadership = self.leaders.entry(group).or_default();
        leadership.claimants.retain(|it| *it != broker);
        leadership.claimants.extend(term.map(|_| broker));
        leadership.latest_term = leadership.latest_term.max(term);
        if leadership.latest_term.is_none() && leadership.claimants.is_empty() {
            self.leaders.remove(&group);
        }
        if self.claims(group) {
            self.leases
                .set_competing_term(group, self.highest_claim(group));
            self.check_leases([group]);
        }
        self.check_leader(group);
    }

    /// Returns the highest term in which a peer claims a group.
    fn highest_claim(&self, group: PartitionId) -> Option<Term> {
        let claims = self
            .claimants(group)
            .filter_map(|(_, it)| it.claims.get(group));
        claims.map(|claim| claim.term).max()
    }

    pub(super) fn note_leader(&mut self, group: PartitionId, term: Term) {
        let latest = &mut self.leaders.entry(group).or_default().latest_term;
        self.leader_changes += u64::from(*latest < Some(term));
        *latest = (*latest).max(Some(term));
    }

    /// Forgets the leader of a group that was deleted or that restarts from the first term.
    pub fn forget(&mut self, group: PartitionId) {
        if let Some(leadership) = self.leaders.get_mut(&group) {
            self.leader_changes += 1;
            leadership.latest_term = None;
            if leadership.claimants.is_empty() {
                self.leaders.remove(&group);
            }
        }
    }

    /// Claims a group that this broker leads in `term`.
    pub fn claim(&mut self, group: PartitionId, term: Term) {
        if self.groups.contains_key(&group) && self.claimed_in(group) != Some(term) {
            self.note_leader(group, term);
            self.leases.claim(group, term, self.highest_claim(group));
            self.own_claim_changed(group);
            self.hasten_heartbeats(group);
        }
    }

    /// Withdraws the claim on a group.
    pub fn withdraw(&mut self, group: PartitionId) {
        if self.claims(group) {
            self.leases.withdraw(group);
            self.own_claim_changed(group);
        }
    }

    fn own_claim_changed(&mut self, group: PartitionId) {
        if group == PartitionId::CONTROLLER {
            self.are_contacts_outdated = true;
            self.directory.subscribers.clear();
        }
        self.lagging.remove(&group);
        self.early.has_new_claims = true;
        self.check_leases([group]);
        self.check_leader(group);
    }

    /// Switches to fast heartbeats to a group's voters while this broker leads it and it is in use.
    pub(super) fn hasten_heartbeats(&mut self, group: PartitionId) {
        let Some(state) = self.groups.get(&group).filter(|_| self.claims(group)) else {
            return;
        };
        for broker in self.leases.voters(group).iter() {
            let Some(peer) = self.peers.get_mut(&broker) else {
                continue;
            };
            peer.in_use_until = peer.in_use_until.max(state.in_use_until);
            let is_wanted = group == PartitionId::CONTROLLER || self.last_tick < state.in_use_until;
            if is_wanted && self.leases.support(broker).is_some_and(Support::is_slow) {
                self.early.peers.insert(broker);
            }
        }
    }

    /// Sets the brokers of the lagging voters in a group that this broker leads.
    pub(crate) fn set_lagging(&mut self, group: PartitionId, brokers: Vec<BrokerId>) {
        let before = self.lagging.get(&group).map_or(&[][..], Vec::as_slice);
        if before == brokers || !self.claims(group) {
            return;
        }
        if brokers.is_empty() {
            self.lagging.remove(&group);
        } else {
            self.lagging.insert(group, brokers);
        }
        self.leases.resend_claim(group);
    }

    /// Returns whether clients are likely to be waiting for a group.
    pub(super) fn is_urgent(&self, group: PartitionId) -> bool {
        let is_used = |state: &Group| state.is_coordinator || self.last_tick < state.in_use_until;
        group == PartitionId::CONTROLLER || self.groups.get(&group).is_some_and(is_used)
    }

    pub(super) fn check_leader(&mut self, group: PartitionId) {
        if self.groups.contains_key(&group) {
            self.leader_checks.push(group, self.is_urgent(group));
        }
    }

    /// Schedules Raft heartbeats in the controller group, if this broker leads it.
    pub(super) fn request_controller_heartbeats(&mut self, count: u32, now: Duration) {
        if self.claims(PartitionId::CONTROLLER) {
            self.controller_heartbeats
                .request(count, self.peer_count, now);
        }
    }

    /// Records a tick. After this broker has stalled, its peers' heartbeats may be waiting to be
    /// read, so it suspects none of them for a moment.
    pub(super) fn record_tick(&mut self, now: Duration) {
        if now >= self.last_tick + BEAT_EVERY * 2 {
            self.patient_until = now + BEAT_EVERY;
        }
        self.last_tick = now;
    }

    /// Returns the other brokers of the cluster.
    pub fn peers(&self) -> impl Iterator<Item = BrokerId> {
        let present = self.peers.iter().filter(|(_, peer)| !peer.is_removed());
        present.map(|(broker, _)| *broker)
    }

    pub(crate) const fn has_peers(&self) -> bool {
        self.peer_count > 0
    }

    /// Returns whether this broker claims a group.
    #[must_use]
    pub fn claims(&self, group: PartitionId) -> bool {
        self.leases.claims().get(group).is_some()
    }

    /// Returns the term in which this broker claims a group, even if no peer accepts the claim.
    #[must_use]
    pub fn claimed_in(&self, group: PartitionId) -> Option<Term> {
        self.leases.claims().get(group).map(|(term, _)| term)
    }

    /// Returns whether a broker is reachable. In a large cluster, the controller leader reports this
    /// for brokers that are not contacts.
    #[must_use]
    pub fn is_alive(&self, broker: BrokerId) -> bool {
        broker == self.me || self.peers.get(&broker).is_some_and(Peer::is_alive)
    }

    fn claimant_ids(&self, group: PartitionId) -> &[BrokerId] {
        self.leaders.get(&group).map_or(&[], |it| &it.claimants)
    }

    /// Returns the peers that claim a group.
    pub(super) fn claimants(&self, group: PartitionId) -> impl Iterator<Item = (BrokerId, &Peer)> {
        self.claimant_ids(group)
            .iter()
            .map(|it| (*it, &self.peers[it]))
    }

    /// Returns the highest term in which a group is known to have had a leader.
    pub(crate) fn latest_term(&self, group: PartitionId) -> Option<Term> {
        self.leaders.get(&group)?.latest_term
    }

    /// Returns whether this broker has seen a leader for the group since it started.
    #[must_use]
    pub fn was_led(&self, group: PartitionId) -> bool {
        self.latest_term(group).is_some()
    }

    /// Returns the groups in `scope` for which this broker has seen a leader.
    #[must_use]
    pub fn ever_led(&self, scope: &PartitionScope) -> Vec<PartitionId> {
        let led = scope
            .of(&self.leaders)
            .filter(|(_, it)| it.latest_term.is_some());
        led.map(|(group, _)| group).collect()
    }

    /// Returns a group's leader and its term, among the reachable brokers.
    #[must_use]
    pub fn leader(&self, group: PartitionId) -> Option<(BrokerId, Term)> {
        let alive = self.claimants(group).filter(|(_, peer)| peer.is_alive());
        let claims =
            alive.filter_map(|(broker, peer)| Some((broker, peer.claims.get(group)?.term)));
        let own = self.claimed_in(group).map(|term| (self.me, term));
        let newest = claims.chain(own).max_by_key(|(_, term)| *term);
        newest.filter(|(_, term)| Some(*term) >= self.latest_term(group))
    }

    /// Returns whether this broker claims a group, or a reachable peer whose claim it has not refused.
    pub(super) fn has_leader(&self, group: PartitionId) -> bool {
        let leads = |(broker, peer): (BrokerId, &Peer)| {
            let is_unchecked = peer.claims.get(group).is_some_and(|it| !it.is_checked);
            peer.is_alive() && (self.leases.promises().accepts(broker, group) || is_unchecked)
        };
        self.claims(group) || self.claimants(group).any(leads)
    }
}
