//! The state that keeps reads from being stale (`stale-read`): the leases that this broker holds, and
//! the promises on which its peers' leases rest.
//!
//! 1. A follower that accepts a claim promises not to vote against it for a while, counted from the
//!    heartbeat's arrival ([`Leases::promise`], [`Promises::forbids`]). After a vote, it accepts no
//!    claim of an earlier term ([`Leases::check_claim`]).
//! 2. The leader counts the response as support for a shorter time, from when it *sent* the heartbeat
//!    ([`Support`]). It has a lease while a majority supports it ([`Leases::holds`]). Every majority
//!    that could elect another leader then includes a voter that refuses.
//! 3. A lease that was observed stays valid until the *deadline*, unless the *generation* changes
//!    ([`Leases::validity`]). Requests rely on that, so that they need no lock.
//!
//! The fields are private, and other modules get no mutable reference into them. Each method that
//! can end a lease early changes the generation itself. `docs/internals/replication-timing.md` has
//! the whole argument.

mod promises;
mod support;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, Term};

use self::promises::Promises;
pub(super) use self::support::Support;
use self::support::SupportChange;
use super::claims::Claims;
use super::messages::HeartbeatResponse;
use super::timing::{Pace, Timing};
use super::voters::{UNKNOWN, Voters};

/// The vote of a local replica: its term, and the broker that it voted for.
pub type Stand = (Term, BrokerId);

/// A vote that the local replica may have cast.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Vote {
    pub(super) term: Term,
    pub(super) candidate: BrokerId,
}

#[derive(Debug)]
struct Replica {
    voters: Voters,
    /// The votes that the replica's core may not report yet.
    votes: Vec<Vote>,
    /// The highest term in which its vote for itself was recorded.
    campaigned: Term,
}

impl Replica {
    fn has_voted_after(&self, term: Term) -> bool {
        self.votes.iter().any(|vote| vote.term > term)
    }
}

/// Everything that decides whether this broker may serve a read or grant a vote.
#[derive(Debug)]
pub(super) struct Leases {
    me: BrokerId,
    replicas: BTreeMap<PartitionId, Replica>,
    promises: Promises,

    claims: Claims,
    /// The claimed groups that a peer claims too, each with the highest such term.
    competing_terms: BTreeMap<PartitionId, Term>,
    supports: BTreeMap<BrokerId, Support>,

    generation: u64,
    /// The peers whose support was valid at `deadline_computed`.
    supporters: BTreeSet<BrokerId>,
    /// When the support of the first of them expires.
    deadline: Duration,
    deadline_computed: Duration,
}

/// Queries.
impl Leases {
    pub(super) fn new(me: BrokerId, now: Duration) -> Self {
        Self {
            me,
            replicas: BTreeMap::new(),
            promises: Promises::new(now),
            claims: Claims::default(),
            competing_terms: BTreeMap::new(),
            supports: BTreeMap::new(),
            generation: 0,
            supporters: BTreeSet::new(),
            deadline: Duration::MAX,
            deadline_computed: Duration::ZERO,
        }
    }

    /// Returns whether this broker leads a group, and no other leader can have been elected by `now`.
    pub(super) fn holds(&self, group: PartitionId, now: Duration) -> bool {
        let (Some((term, _)), Some(replica)) = (self.claims.get(group), self.replicas.get(&group))
        else {
            return false;
        };
        let has_successor = self
            .competing_terms
            .get(&group)
            .is_some_and(|competing| *competing > term);
        if has_successor || replica.has_voted_after(term) {
            return false;
        }
        replica
            .voters
            .has_majority(|voter| voter == self.me || self.is_supported_by(voter, group, now))
    }

    /// Returns whether a peer has promised not to vote against this broker's claim at `now`.
    pub(super) fn is_supported_by(
        &self,
        peer: BrokerId,
        group: PartitionId,
        now: Duration,
    ) -> bool {
        let (Some((_, version)), Some(support)) = (self.claims.get(group), self.support(peer))
        else {
            return false;
        };
        support.gives_lease(group, version, now)
    }

    /// Returns the generation and the deadline. A lease that was observed in this generation is
    /// still held, in the same term, at any time before the deadline. The generation only grows.
    pub(super) const fn validity(&self) -> (u64, Duration) {
        (self.generation, self.deadline)
    }

    /// Returns whether a group's lease is held at `now`, and [`Self::validity`] covers it. At an
    /// earlier time, it may depend on support that the deadline leaves out.
    pub(super) fn may_cache(&self, group: PartitionId, now: Duration) -> bool {
        if now < self.deadline_computed || !self.holds(group, now) {
            return false;
        }
        assert!(
            self.holds(group, self.deadline.saturating_sub(Duration::from_nanos(1))),
            "lease-outlasts-support: no majority of {group} supports its lease until {:?}",
            self.deadline
        );
        true
    }

    /// Returns whether the replica's campaign in `term` was recorded.
    pub(super) fn has_campaigned(&self, group: PartitionId, term: Term) -> bool {
        let replica = self.replicas.get(&group);
        replica.is_some_and(|it| it.campaigned >= term)
    }

    pub(super) const fn claims(&self) -> &Claims {
        &self.claims
    }

    pub(super) const fn promises(&self) -> &Promises {
        &self.promises
    }

    /// Returns a group's voters, which are unknown unless it has a local replica.
    pub(super) fn voters(&self, group: PartitionId) -> &Voters {
        self.replicas.get(&group).map_or(&UNKNOWN, |it| &it.voters)
    }

    pub(super) fn support(&self, peer: BrokerId) -> Option<&Support> {
        self.supports.get(&peer)
    }

    /// Returns whether a peer has responded to a recent heartbeat.
    pub(super) fn is_responding(&self, peer: BrokerId, now: Duration) -> bool {
        self.support(peer)
            .is_some_and(|it| it.fresh_until(now).is_some())
    }

    /// Returns the groups in which a peer has last accepted this broker's claim.
    pub(super) fn accepted_by(&self, peer: BrokerId) -> Vec<PartitionId> {
        let support = self.support(peer).into_iter();
        support.flat_map(|it| &it.accepted).copied().collect()
    }
}

/// The local replicas and their votes.
impl Leases {
    /// Adds a replica whose last vote was in the term `voted`.
    pub(super) fn open(&mut self, group: PartitionId, voters: Voters, voted: Option<Term>) {
        self.revoke(group);
        self.replicas.insert(
            group,
            Replica {
                voters,
                votes: Vec::new(),
                campaigned: Term(0),
            },
        );
        if let Some(term) = voted {
            let candidate = self.me;
            self.record_vote(group, Vote { term, candidate });
        }
    }

    pub(super) fn close(&mut self, group: PartitionId) {
        self.revoke(group);
        self.replicas.remove(&group);
    }

    pub(super) fn set_voters(&mut self, group: PartitionId, voters: Voters) {
        if let Some(replica) = self.replica_mut(group) {
            replica.voters = voters;
        }
    }

    /// Like [`Self::record_vote`], for a vote that must respect all promises.
    pub(super) fn grant_vote(&mut self, group: PartitionId, vote: Vote, now: Duration) -> bool {
        let breaks_promise = now < self.promises.inherited_until()
            || self.promises.forbids(group, vote.candidate, now)
            || (vote.candidate != self.me && self.holds(group, now));
        assert!(!breaks_promise, "vote-despite-promise: {vote:?} in {group}");
        self.record_vote(group, vote)
    }

    /// Records a vote before the replica's core can cast it, and returns whether it is new.
    pub(super) fn record_vote(&mut self, group: PartitionId, vote: Vote) -> bool {
        let is_own = vote.candidate == self.me;
        let Some(replica) = self.replica_mut(group) else {
            return false;
        };
        if is_own {
            replica.campaigned = replica.campaigned.max(vote.term);
        }
        let is_new = !replica.votes.contains(&vote);
        if is_new {
            // Most replicas never record a second one.
            replica.votes.reserve_exact(1);
            replica.votes.push(vote);
        }
        self.promises.require_check(group);
        is_new
    }

    /// Removes the record of a vote that the core has not cast.
    pub(super) fn forget_vote(&mut self, group: PartitionId, vote: Vote) {
        if let Some(replica) = self.replica_mut(group) {
            replica.votes.retain(|it| *it != vote);
        }
    }

    fn replica_mut(&mut self, group: PartitionId) -> Option<&mut Replica> {
        self.revoke(group);
        self.replicas.get_mut(&group)
    }

    /// Invalidates the cached leases, because that of `group` may be about to end.
    fn revoke(&mut self, group: PartitionId) {
        if self.claims.get(group).is_some() {
            self.generation += 1;
        }
    }
}

/// The follower's side.
impl Leases {
    pub(super) fn add_peer(&mut self, broker: BrokerId) {
        self.supports.entry(broker).or_default();
        self.promises.add_peer(broker);
    }

    /// Assumes that the previous process has just made short promises with this timing.
    pub(super) fn inherit_promises(&mut self, timing: Timing) {
        self.promises.inherit(timing);
    }

    /// Assumes that they were long ones.
    pub(super) fn inherit_long_promises(&mut self) {
        self.promises.inherit_long();
    }

    pub(super) const fn allow_long_promises(&mut self) {
        self.promises.allow_long();
    }

    /// Accepts the claim of `leader` in `term` if the leader `is_fit` and the local replica follows
    /// it, and otherwise refuses it. `core_vote` is the vote that the replica's core reports. Returns
    /// whether the verdict has changed.
    pub(super) fn check_claim(
        &mut self,
        group: PartitionId,
        leader: BrokerId,
        term: Term,
        core_vote: Option<Stand>,
        is_fit: bool,
    ) -> bool {
        let follows = match (self.replicas.get_mut(&group), core_vote) {
            (Some(replica), Some((core_term, voted_for))) => {
                // A vote that the core reports needs no record, unless it also ends a claim of this
                // broker that has not been withdrawn yet. So this changes no lease.
                let own_term = self.claims.get(group).map_or(core_term, |(own, _)| own);
                replica
                    .votes
                    .retain(|vote| vote.term > own_term.min(core_term));

                let core_follows = core_term < term || (core_term == term && voted_for == leader);
                core_follows && !replica.has_voted_after(term)
            }
            _ => false,
        };
        self.promises.set_accepted(leader, group, follows && is_fit)
    }

    /// Promises a leader not to vote against its accepted claims. Returns the pace whose promise it
    /// gets. Must be called before each response to a heartbeat, which arrived by `now`.
    pub(super) fn promise(
        &mut self,
        leader: BrokerId,
        asked: Pace,
        timing: Timing,
        now: Duration,
    ) -> Pace {
        self.promises.renew(leader, asked, timing, now)
    }

    /// Ends the promise on a claim that its leader has withdrawn or replaced with one of another
    /// term. A leader stops serving before it does either.
    pub(super) fn claim_ended(&mut self, leader: BrokerId, group: PartitionId) {
        self.promises.release(leader, group);
    }

    /// Ends the promises to a peer's earlier process, which claimed `groups` and serves no more reads.
    /// `is_direct` is set if its successor has said so itself. A third broker's report may be late.
    pub(super) fn process_ended(
        &mut self,
        leader: BrokerId,
        groups: &[PartitionId],
        is_direct: bool,
        now: Duration,
    ) {
        assert!(
            is_direct || !self.promises.is_bound_to(leader, now),
            "promise-cut-short: a report ends the promise to broker {leader}"
        );
        self.promises.release_all(leader, groups);
    }
}

/// The leader's side. A method that returns groups returns those whose lease may have begun or ended.
impl Leases {
    pub(super) fn claim(&mut self, group: PartitionId, term: Term, competing: Option<Term>) {
        self.revoke(group);
        self.claims.claim(group, term);
        self.store_competing_term(group, competing);
    }

    pub(super) fn withdraw(&mut self, group: PartitionId) {
        self.revoke(group);
        self.claims.withdraw(group);
        self.store_competing_term(group, None);
    }

    /// See [`Claims::resend`].
    pub(super) fn resend_claim(&mut self, group: PartitionId) {
        self.claims.resend(group);
    }

    /// Sets the highest term in which a peer claims a group.
    pub(super) fn set_competing_term(&mut self, group: PartitionId, term: Option<Term>) {
        self.revoke(group);
        self.store_competing_term(group, term);
    }

    fn store_competing_term(&mut self, group: PartitionId, term: Option<Term>) {
        match term.filter(|_| self.claims.get(group).is_some()) {
            Some(term) => self.competing_terms.insert(group, term),
            None => self.competing_terms.remove(&group),
        };
    }

    /// Shortens a peer's support to that of a fast heartbeat. Must be called before one is sent.
    #[must_use]
    pub(super) fn shorten(&mut self, peer: BrokerId, now: Duration) -> Vec<PartitionId> {
        let support = self.supports.get_mut(&peer);
        if !support.is_some_and(|it| it.shorten(now)) {
            return Vec::new();
        }
        self.generation += 1;
        self.compute_deadline(now)
    }

    /// Counts a response as the peer's support. Returns `None` if it is outdated or cannot be
    /// interpreted. [`Self::expire`] must have been called for `now`.
    #[must_use]
    pub(super) fn acknowledge(
        &mut self,
        peer: BrokerId,
        response: HeartbeatResponse,
        now: Duration,
    ) -> Option<SupportChange> {
        assert!(
            now < self.deadline,
            "lease-gap-hidden: a response extends a deadline that passed at {:?}",
            self.deadline
        );
        let support = self.supports.get_mut(&peer)?;
        let mut change = support.apply(response, &self.claims)?;
        self.generation += u64::from(change.may_revoke);
        if support.fresh_until(now).is_some() && self.supporters.insert(peer) {
            change.groups.extend(&support.accepted);
        }
        change.groups.extend(self.compute_deadline(now));
        Some(change)
    }

    /// Replaces a deadline that has passed because a peer has stopped responding. The groups that
    /// do not depend on that peer still have their leases.
    #[must_use]
    pub(super) fn expire(&mut self, now: Duration) -> Vec<PartitionId> {
        if now < self.deadline {
            return Vec::new();
        }
        self.generation += 1;
        self.compute_deadline(now)
    }

    /// Ends a peer's support until its next response.
    #[must_use]
    pub(super) fn end_support(&mut self, peer: BrokerId) -> Vec<PartitionId> {
        self.revoke_support(peer, Support::expire)
    }

    /// Discards what a peer has acknowledged before its process `boot`.
    #[must_use]
    pub(super) fn reset_support(&mut self, peer: BrokerId, boot: u64) -> Vec<PartitionId> {
        self.revoke_support(peer, |support| support.reset(boot))
    }

    fn revoke_support(
        &mut self,
        peer: BrokerId,
        revoke: impl FnOnce(&mut Support),
    ) -> Vec<PartitionId> {
        let groups = self.accepted_by(peer);
        self.generation += 1;
        self.supporters.remove(&peer);
        if let Some(support) = self.supports.get_mut(&peer) {
            revoke(support);
        }
        groups
    }

    /// Drops the supporters whose support has expired, and sets the deadline from the others.
    fn compute_deadline(&mut self, now: Duration) -> Vec<PartitionId> {
        let mut groups = Vec::new();
        self.deadline = Duration::MAX;
        self.deadline_computed = self.deadline_computed.max(now);
        self.supporters.retain(|peer| {
            let support = &self.supports[peer];
            let Some(until) = support.fresh_until(now) else {
                // An unreachable peer must not hold the deadline back, but leases may depend on it.
                self.generation += 1;
                groups.extend(&support.accepted);
                return false;
            };
            self.deadline = self.deadline.min(until);
            true
        });
        groups
    }
}
