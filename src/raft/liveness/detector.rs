//! One broker's failure detector: takes beats, grants leases, and says when to stand for election.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, Term};
use ottla_state::metadata::PartitionScope;

use super::claims::Claims;
use super::lease_deadline::LeaseDeadline;
use super::messages::{Ack, Beat, Lagging};
use super::peer::{self, Peer};
use super::relayed_claims::RelayedClaims;
use super::timing::{BEAT_EVERY, PROMISE};

/// How long a voter waits after each of its first two attempts to be elected. The wait doubles
/// after each later one. Up to half a `RETRY` is added at random, and a whole one for each voter
/// that stands first.
pub(super) const RETRY: Duration = Duration::from_millis(100);
pub(super) const RETRY_DOUBLINGS_MAX: u32 = 4;
/// A candidate waits this much longer than its own promise lasts: the other voters' end at about
/// the same time.
pub(super) const TOGETHER: Duration = Duration::from_millis(10);
/// A follower that has restarted is sent this many heartbeats, this far apart: it opens its groups
/// one after the other.
pub(super) const TELL_TIMES: u32 = 3;
pub(super) const TELL_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// How long the other voters leave a new group to its preferred leader, while they hear that
/// broker, for each group that was made with it. Rivals would slow all of them down.
const FIRST_LEADER_PATIENCE: Duration = Duration::from_millis(10);

/// The vote of a replica here: its term, and the broker that it voted for.
pub type Stand = (Term, BrokerId);

/// A vote that the replica here may have given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Vote {
    pub(super) term: Term,
    pub(super) candidate: BrokerId,
}

/// A group that has a replica here.
#[derive(Debug)]
pub(super) struct Group {
    /// The brokers of its voters; two sets while they change.
    voters: Vec<BTreeSet<BrokerId>>,
    /// The brokers that should lead it, the preferred leader first. Only a preference.
    order: Vec<BrokerId>,
    /// While no broker claims the group: when this one stands for election, and how often it has.
    pub(super) stands: Option<(Duration, u32)>,
    /// Until when its last election counts as open, if no broker claims the group before.
    pub(super) open_until: Duration,
    /// Until when it counts as written to by clients.
    pub(super) busy_until: Duration,
    /// How many groups were made together with it, if it is new.
    made_with: u32,
    /// Votes that the replica here may have given and its core does not report yet: earlier claims
    /// are refused.
    pub(super) votes: Vec<Vote>,
}

impl Group {
    pub(super) fn has_voter(&self, broker: BrokerId) -> bool {
        self.voters.iter().any(|set| set.contains(&broker))
    }

    /// Whether this broker has the only voter; not if the voters are unknown.
    pub(super) fn is_alone(&self, me: BrokerId) -> bool {
        !self.voters.is_empty()
            && self
                .voters
                .iter()
                .all(|set| set.len() == 1 && set.contains(&me))
    }

    /// Returns how many live voters stand for election before this broker: in turns, they do not
    /// split the vote. Those that should lead come first. The rest follow in another order in each
    /// group, so that leaders spread.
    fn rank(&self, id: PartitionId, me: BrokerId, is_alive: impl Fn(BrokerId) -> bool) -> u32 {
        let mut able: BTreeSet<BrokerId> = self
            .voters
            .iter()
            .flatten()
            .copied()
            .filter(|broker| *broker == me || is_alive(*broker))
            .collect();
        let wished: Vec<BrokerId> = self
            .order
            .iter()
            .copied()
            .filter(|broker| able.remove(broker))
            .collect();
        let turn = usize::try_from(id.partition.0).unwrap_or(0) % able.len().max(1);
        let order = wished
            .iter()
            .chain(able.iter().cycle().skip(turn).take(able.len()));
        u32::try_from(order.take_while(|broker| **broker != me).count()).expect("voters are few")
    }

    pub(super) fn has_majority(&self, counts: impl Fn(BrokerId) -> bool) -> bool {
        self.voters
            .iter()
            .all(|set| set.iter().filter(|broker| counts(**broker)).count() * 2 > set.len())
    }

    pub(super) fn voted(&self) -> Option<Term> {
        self.votes.iter().map(|vote| vote.term).max()
    }
}

/// What the broker has to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// Stand for election in this group: no promise to its last leader holds any more.
    Elect(PartitionId),
    /// Send a heartbeat: a follower has restarted, and may not know what is committed.
    Heartbeat(PartitionId),
}

/// The failure detector of one broker.
#[derive(Debug)]
pub struct Liveness {
    pub(super) me: BrokerId,
    pub(super) boot: u64,
    pub(super) started: Duration,
    pub(super) claims: Claims,
    pub(super) peers: BTreeMap<BrokerId, Peer>,
    pub(super) groups: BTreeMap<PartitionId, Group>,
    /// Groups whose claims have changed since they were last looked at.
    pub(super) changed: BTreeSet<PartitionId>,
    /// Groups of this broker without a leader.
    pub(super) orphans: BTreeSet<PartitionId>,
    /// Groups led here with a follower that has restarted: when its next heartbeat is due, and how
    /// many it was sent.
    pub(super) tell: BTreeMap<PartitionId, (Duration, u32)>,
    /// The latest term in which each group was heard to have a leader: clients are not sent back to
    /// an earlier leader.
    pub(super) led: BTreeMap<PartitionId, Term>,
    /// What third brokers report of those that are not heard.
    pub(super) relayed: RelayedClaims,
    /// Groups that this broker leads and in which voters are behind.
    behind: Lagging,
    /// Brokers that were suspected or have restarted since the last look; when that was; until when
    /// none is suspected.
    pub(super) anew: BTreeSet<BrokerId>,
    last_look: Duration,
    patient_until: Duration,
    /// Counts changes that acks and leases depend on, but for time, the peers' answers and the
    /// votes of replicas here.
    pub(super) changes: u64,
    pub(super) lease_deadline: LeaseDeadline,
}

impl Liveness {
    /// Creates the failure detector of a broker that starts at `now`, with the boot id `boot`.
    #[must_use]
    pub fn new(me: BrokerId, boot: u64, now: Duration) -> Self {
        Self {
            me,
            boot,
            started: now,
            claims: Claims::default(),
            peers: BTreeMap::new(),
            groups: BTreeMap::new(),
            changed: BTreeSet::new(),
            orphans: BTreeSet::new(),
            tell: BTreeMap::new(),
            led: BTreeMap::new(),
            relayed: RelayedClaims::default(),
            behind: Vec::new(),
            anew: BTreeSet::new(),
            last_look: now,
            patient_until: now,
            changes: 0,
            lease_deadline: LeaseDeadline::default(),
        }
    }

    /// Adds a broker of the cluster.
    pub fn add_peer(&mut self, broker: BrokerId, now: Duration) {
        self.changes += 1;
        if broker != self.me {
            self.peers
                .entry(broker)
                .or_insert_with(|| Peer::new(now))
                .is_gone = false;
        }
    }

    /// Removes a broker that has left. Promises to it still hold.
    pub fn remove_peer(&mut self, broker: BrokerId) {
        self.changes += 1;
        if let Some(gone) = self.peers.get_mut(&broker) {
            gone.is_gone = true;
            self.changed.extend(gone.claims.keys());
        }
    }

    /// Adds a replica that was opened here, and has last voted in the term `voted`. Its group has
    /// no leader until a broker claims it. `order`: the brokers that should lead it, the preferred
    /// one first.
    pub fn open(
        &mut self,
        group: PartitionId,
        voters: Vec<BTreeSet<BrokerId>>,
        order: Vec<BrokerId>,
        voted: Option<Term>,
    ) {
        self.changes += 1;
        let votes = voted
            .map(|term| Vote {
                term,
                candidate: self.me,
            })
            .into_iter()
            .collect();
        let (open_until, busy_until) = (Duration::ZERO, Duration::ZERO);
        self.groups.insert(
            group,
            Group {
                voters,
                order,
                stands: None,
                open_until,
                busy_until,
                made_with: 0,
                votes,
            },
        );
        self.orphans.remove(&group);
        self.changed.insert(group);
    }

    /// Notes that a group was just made, as one of `count`, so that its preferred leader has time
    /// to be elected.
    pub fn set_new(&mut self, group: PartitionId, count: usize) {
        if let Some(state) = self.groups.get_mut(&group) {
            state.made_with = u32::try_from(count).unwrap_or(u32::MAX);
        }
    }

    /// Sets a group's voters.
    pub fn set_voters(&mut self, group: PartitionId, voters: Vec<BTreeSet<BrokerId>>) {
        self.changes += 1;
        if let Some(state) = self.groups.get_mut(&group) {
            state.voters = voters;
            self.changed.insert(group);
        }
    }

    /// Sets the brokers that should lead a group.
    pub fn set_order(&mut self, group: PartitionId, order: &[BrokerId]) {
        if let Some(state) = self
            .groups
            .get_mut(&group)
            .filter(|state| state.order != order)
        {
            state.order = order.to_vec();
        }
    }

    /// Removes a replica that was closed.
    pub fn close(&mut self, group: PartitionId) {
        self.changes += 1;
        self.groups.remove(&group);
        self.orphans.remove(&group);
        self.withdraw(group);
    }

    /// Forgets the leader of a group that was deleted, or that begins again with the first term.
    pub fn forget(&mut self, group: PartitionId) {
        self.led.remove(&group);
    }

    /// Returns the groups of a scope that were ever heard to have a leader.
    #[must_use]
    pub fn ever_led(&self, scope: &PartitionScope) -> Vec<PartitionId> {
        scope.of(&self.led).map(|(group, _)| group).collect()
    }

    /// Claims a group that this broker leads in `term`.
    pub fn claim(&mut self, group: PartitionId, term: Term) {
        if self.groups.contains_key(&group) {
            note_led(&mut self.led, group, term);
            self.changes += 1;
            self.claims.claim(group, term);
            self.changed.insert(group);
        }
    }

    /// Withdraws the claim of a group.
    pub fn withdraw(&mut self, group: PartitionId) {
        self.changes += 1;
        self.claims.withdraw(group);
        self.changed.insert(group);
    }

    /// Returns the beat for a peer.
    #[must_use]
    pub fn beat(&mut self, to: BrokerId, now: Duration) -> Beat {
        let (known, refusals) = self
            .peers
            .get(&to)
            .map_or((0, 0), |peer| (peer.acked_version, peer.refusals));
        let (since, claimed, withdrawn) = self.claims.since(known);
        let relays = self.relays(to, now);
        let (version, behind) = (self.claims.version(), self.behind.clone());
        Beat {
            boot: self.boot,
            sent: now,
            since,
            version,
            claimed,
            withdrawn,
            refusals,
            relays,
            behind,
        }
    }

    /// Sets the groups that this broker leads and in which voters are behind, in the groups' order.
    pub fn set_behind(&mut self, behind: Lagging) {
        self.behind = behind;
    }

    /// The brokers of a group's voters that are behind, as its leader says.
    #[must_use]
    pub fn behind(&self, group: PartitionId) -> Vec<BrokerId> {
        let Some((leader, _)) = self.leader(group) else {
            return Vec::new();
        };
        let own = || {
            self.behind
                .binary_search_by_key(&group, |(id, _)| *id)
                .ok()
                .map(|at| &self.behind[at].1)
        };
        let told = match self.peers.get(&leader) {
            Some(peer) => peer.behind.get(&group),
            None => own(),
        };
        told.cloned().unwrap_or_default()
    }

    /// Notes that a peer's connection has ended: it may have died. Clients are not sent to it until
    /// it is heard again. Returns whether that is news.
    pub fn connection_ended(&mut self, broker: BrokerId, now: Duration) -> bool {
        let heard = self.peers.get_mut(&broker).filter(|peer| peer.is_heard());
        heard.is_some_and(|peer| peer.doubted.replace(now).is_none())
    }

    /// Takes a peer's beat, and returns the ack. `stands` returns the vote of the replica here, if
    /// a group has one. No ack: the sender is not known to belong to the cluster, or a later beat
    /// of it came first.
    pub fn heard(
        &mut self,
        from: BrokerId,
        mut beat: Beat,
        now: Duration,
        stands: impl Fn(PartitionId) -> Option<Stand>,
    ) -> Option<Ack> {
        let peer = self
            .peers
            .get_mut(&from)
            .filter(|peer| !peer.is_gone && peer.is_next(&beat))?;
        let begins = peer.begins(&beat);
        if begins {
            self.begins_anew(from, now);
        }
        let peer = self.peers.get_mut(&from)?;
        (peer.boot, peer.sent, peer.heard) = (Some(beat.boot), Some(beat.sent), Some(now));
        // A beat that was sent before the connections ended may be read only now.
        peer.doubted = peer.doubted.filter(|at| !begins && now < *at + BEAT_EVERY);
        let (to, sent, refusals) = (beat.boot, beat.sent, beat.refusals);
        for (group, term) in &beat.claimed {
            note_led(&mut self.led, *group, *term);
        }
        peer.behind = std::mem::take(&mut beat.behind).into_iter().collect();
        for relay in std::mem::take(&mut beat.relays) {
            relay
                .claimed
                .iter()
                .for_each(|(group, term)| note_led(&mut self.led, *group, *term));
            self.relayed.learn(relay, now);
        }
        let news = peer.learn(beat);
        self.changes += u64::from(!news.is_empty());
        self.changed.extend(news);
        self.look(from, now, stands);
        let peer = self.peers.get_mut(&from)?;
        peer.answered = Some(now);
        if std::mem::take(&mut peer.suspected) {
            peer.steady_since = Some(now);
            self.changed.extend(peer.claims.keys());
        }
        let digest = peer::digest(&peer.disagreed);
        let refused = (digest != refusals).then(|| peer.disagreed.clone());
        let version = peer.version;
        let is_unheard = |(broker, peer): (&BrokerId, &Peer)| {
            (!peer.is_gone && !peer.is_heard()).then_some(*broker)
        };
        let unheard = self.peers.iter().filter_map(is_unheard).collect();
        Some(Ack {
            to,
            sent,
            version,
            refusals: digest,
            refused,
            unheard,
            by: Some((self.me, self.boot)),
        })
    }

    /// Whether some group has no leader: then [`Liveness::due`] is to be called more often.
    #[must_use]
    pub fn has_orphans(&self) -> bool {
        !self.orphans.is_empty() || !self.changed.is_empty()
    }

    /// The brokers that beats go to.
    pub fn peers(&self) -> impl Iterator<Item = BrokerId> {
        self.peers
            .iter()
            .filter(|(_, peer)| !peer.is_gone)
            .map(|(broker, _)| *broker)
    }

    /// The groups that this broker claims, each with its term.
    #[must_use]
    pub fn claimed(&self) -> Vec<(PartitionId, Term)> {
        self.claims.since(0).1
    }

    /// How many groups this broker claims.
    #[must_use]
    pub fn claims_count(&self) -> usize {
        self.claims.count()
    }

    /// One in `turns` of the claimed groups that have other voters; with `alone`, of all claimed
    /// groups.
    #[must_use]
    pub fn claimed_of(&self, alone: bool, turns: u32, turn: u32) -> Vec<(PartitionId, Term)> {
        if !alone && self.peers.is_empty() {
            return Vec::new();
        }
        let counts = |group: &PartitionId| {
            alone
                || !self
                    .groups
                    .get(group)
                    .is_some_and(|state| state.is_alone(self.me))
        };
        let taken = self
            .claims
            .iter()
            .skip(turn as usize)
            .step_by(turns as usize);
        taken.filter(|(group, _)| counts(group)).collect()
    }

    /// Whether this broker claims a group.
    #[must_use]
    pub fn claims(&self, group: PartitionId) -> bool {
        self.claims.get(group).is_some()
    }

    /// The term in which this broker claims a group, even if no other broker agrees.
    #[must_use]
    pub fn claimed_in(&self, group: PartitionId) -> Option<Term> {
        self.claims.get(group).map(|(term, _)| term)
    }

    /// The term in which this broker leads a group and may serve reads of it.
    #[must_use]
    pub fn serving(&self, group: PartitionId, now: Duration) -> Option<Term> {
        if self.has_lease(group, now) {
            self.claimed_in(group)
        } else {
            None
        }
    }

    /// Whether a broker is heard.
    #[must_use]
    pub fn is_alive(&self, broker: BrokerId) -> bool {
        broker == self.me || self.peers.get(&broker).is_some_and(Peer::is_heard)
    }

    /// The leader of a group and its term, among the brokers that are heard.
    #[must_use]
    pub fn leader(&self, group: PartitionId) -> Option<(BrokerId, Term)> {
        let own = self.claims.get(group).map(|(term, _)| (self.me, term));
        let claimed = |(broker, peer): (&BrokerId, &Peer)| {
            peer.claims.get(&group).map(|claim| (*broker, claim.term))
        };
        let heard = self.peers.iter().filter(|(_, peer)| peer.is_heard());
        let newest = heard
            .filter_map(claimed)
            .chain(own)
            .max_by_key(|(_, term)| *term);
        newest.filter(|(_, term)| self.led.get(&group).is_none_or(|led| term >= led))
    }

    /// Whether a group was heard to have a leader since this broker has started.
    #[must_use]
    pub fn was_led(&self, group: PartitionId) -> bool {
        self.led.contains_key(&group)
    }

    /// When the next broker is suspected if it is not heard before.
    #[must_use]
    pub fn suspects_at(&self) -> Option<Duration> {
        let first = self
            .peers
            .values()
            .filter(|peer| peer.is_heard())
            .map(Peer::suspect_at)
            .min();
        first.map(|first| first.max(self.patient_until))
    }

    /// Whether a broker has been silent for at least this long.
    #[must_use]
    pub fn is_silent_for(&self, broker: BrokerId, at_least: Duration, now: Duration) -> bool {
        broker != self.me
            && self
                .peers
                .get(&broker)
                .is_none_or(|peer| now >= peer.last_sign() + at_least)
    }

    /// How long ago a broker was last heard; none if it never was.
    #[must_use]
    pub fn silence(&self, broker: BrokerId, now: Duration) -> Option<Duration> {
        self.peers
            .get(&broker)?
            .heard
            .map(|heard| now.saturating_sub(heard))
    }

    /// Whether this broker, or one that is heard and followed, leads a group.
    fn has_leader(&self, group: PartitionId) -> bool {
        let follows = |peer: &Peer| {
            peer.is_heard() && peer.claims.get(&group).is_some_and(|claim| claim.agrees)
        };
        self.claims.get(group).is_some() || self.peers.values().any(follows)
    }

    /// Whether this broker may serve reads of a group that it leads: no other leader can have been
    /// elected yet.
    #[must_use]
    pub fn has_lease(&self, group: PartitionId, now: Duration) -> bool {
        let (Some((term, version)), Some(state)) =
            (self.claims.get(group), self.groups.get(&group))
        else {
            return false;
        };
        let is_later = |peer: &Peer| {
            peer.claims
                .get(&group)
                .is_some_and(|claim| claim.term > term)
        };
        if state.voted().is_some_and(|voted| voted > term) || self.peers.values().any(is_later) {
            return false;
        }
        state.has_majority(|broker| {
            broker == self.me
                || self
                    .peers
                    .get(&broker)
                    .is_some_and(|peer| peer.gives_lease(group, version, now))
        })
    }

    /// Looks at the time, and returns what has to be done. `draw` returns a random number below its
    /// argument.
    pub fn due(&mut self, now: Duration, draw: &mut impl FnMut(u64) -> u64) -> Vec<Due> {
        self.mind_own_pause(now);
        for (broker, peer) in &mut self.peers {
            if now >= self.patient_until && peer.suspect(now) {
                self.changed.extend(peer.claims.keys());
                self.anew.insert(*broker);
            }
        }
        self.advance_elections(now, draw);
        let mut out = Vec::new();
        self.tell.retain(|group, (at, times)| {
            if *at <= now {
                out.push(Due::Heartbeat(*group));
                *at = now + TELL_AGAIN_AFTER;
                *times += 1;
            }
            *times < TELL_TIMES
        });
        for group in std::mem::take(&mut self.changed) {
            if !self.groups.contains_key(&group) {
                continue;
            }
            let has_leader = self.has_leader(group);
            if has_leader {
                self.orphans.remove(&group);
            }
            if !has_leader && self.orphans.insert(group) {
                let first = self.earliest_election(group, now, draw);
                self.groups.get_mut(&group).expect("looked up above").stands = Some((first, 0));
            }
        }
        out.extend(self.stand(now, draw).into_iter().map(Due::Elect));
        out
    }

    /// Gives the others time to be heard after this broker itself stood still: their beats are
    /// waiting to be read.
    fn mind_own_pause(&mut self, now: Duration) {
        if now >= self.last_look + BEAT_EVERY * 2 {
            self.patient_until = now + BEAT_EVERY;
        }
        self.last_look = now;
    }

    /// Has this broker stand earlier if a voter was suspected or has restarted. That voter may have
    /// been elected and not heard to lead yet: to wait for it would be in vain.
    fn advance_elections(&mut self, now: Duration, draw: &mut impl FnMut(u64) -> u64) {
        let anew = std::mem::take(&mut self.anew);
        if anew.is_empty() {
            return;
        }
        for group in self.orphans.clone() {
            if anew
                .iter()
                .any(|broker| self.groups[&group].has_voter(*broker))
            {
                let first = self.earliest_election(group, now, draw);
                let state = self.groups.get_mut(&group).expect("it is an orphan");
                state.stands = Some(
                    state
                        .stands
                        .map_or((first, 0), |(at, times)| (at.min(first), times)),
                );
            }
        }
    }

    /// How much later than the first voter this broker stands.
    pub(super) fn waits(&self, group: PartitionId) -> Duration {
        let rank = self.groups.get(&group).map_or(0, |state| {
            state.rank(group, self.me, |broker| {
                self.peers.get(&broker).is_some_and(Peer::is_heard)
            })
        });
        RETRY * rank
    }

    /// When the voters are free to elect a leader, as far as this broker knows: all promise at
    /// about the same time.
    fn earliest_election(
        &self,
        group: PartitionId,
        now: Duration,
        draw: &mut impl FnMut(u64) -> u64,
    ) -> Duration {
        if self
            .groups
            .get(&group)
            .is_some_and(|state| state.is_alone(self.me))
        {
            return now;
        }
        let promised = self.peers.values().filter_map(|peer| peer.promised(group));
        let bound = promised
            .max()
            .map_or(now, |promised| promised + PROMISE + TOGETHER);
        let is_awaited = |state: &&Group| {
            state
                .order
                .first()
                .and_then(|first| self.peers.get(first))
                .is_some_and(Peer::is_heard)
        };
        let new = self
            .groups
            .get(&group)
            .filter(|_| !self.was_led(group))
            .filter(is_awaited);
        let now = now + FIRST_LEADER_PATIENCE * new.map_or(0, |state| state.made_with);
        bound.max(self.started + PROMISE).max(now) + self.waits(group) + jitter(TOGETHER / 2, draw)
    }
}

pub(super) fn note_led(led: &mut BTreeMap<PartitionId, Term>, group: PartitionId, term: Term) {
    let latest = led.entry(group).or_insert(term);
    *latest = (*latest).max(term);
}

pub(super) fn jitter(below: Duration, draw: &mut impl FnMut(u64) -> u64) -> Duration {
    Duration::from_millis(draw(
        u64::try_from(below.as_millis()).expect("a constant fits"),
    ))
}
