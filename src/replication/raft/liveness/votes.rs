//! Decides which candidates may get a vote.

use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, Term};

use super::detector::Liveness;
use super::leases::Vote;
use super::peer::Peer;
use super::timing::PROMISE;

/// A broker takes no part in elections for this long after it starts, so it cannot have been elected.
const NEW_FOR: Duration = PROMISE;

impl Liveness {
    /// Returns whether openraft's own lease for the leader elected in `term` has ended. It ends when
    /// that leader's claim takes over, or when its broker is suspected or restarts.
    #[must_use]
    pub fn core_lease_ended(
        &self,
        group: PartitionId,
        term: Term,
        leader: BrokerId,
        now: Duration,
    ) -> bool {
        let is_gone =
            |peer: &Peer| !peer.is_alive() || peer.booted.is_some_and(|at| now < at + NEW_FOR);
        self.latest_term(group) >= Some(term) || self.peers.get(&leader).is_some_and(is_gone)
    }

    pub(crate) const fn inherited_promises_end(&self) -> Duration {
        self.leases.promises().inherited_until()
    }

    pub(super) fn is_only_voter(&self, group: PartitionId) -> bool {
        self.leases.voters(group).is_alone(self.me)
    }

    /// Returns whether the local replica may campaign now. An only voter asks for no vote, and
    /// waits for its promises after it has won.
    pub(crate) fn can_campaign(&self, group: PartitionId, now: Duration) -> bool {
        self.is_only_voter(group) || self.refuses(group, self.me, now).is_none()
    }

    /// Returns the reason why `candidate` cannot get a vote now, if there is one.
    #[must_use]
    pub fn refuses(
        &self,
        group: PartitionId,
        candidate: BrokerId,
        now: Duration,
    ) -> Option<&'static str> {
        if !self.groups.contains_key(&group) {
            return Some("the group is not open on this broker");
        }
        if now < self.inherited_promises_end() {
            return Some(
                "this broker has just started and may have promised a leader not to vote for \
                 another candidate",
            );
        }
        if candidate != self.me && self.has_lease(group, now) {
            return Some("this broker is the leader of the group");
        }
        if self.is_replaceable(group, candidate) {
            return Some("the candidate has a stalled disk or a poor link");
        }
        let promises = self.leases.promises();
        // Without this, two brokers that cannot reach each other would depose each other forever.
        let follows_another = self.claimants(group).any(|(broker, peer)| {
            broker != candidate && peer.is_direct() && promises.accepts(broker, group)
        });
        (promises.forbids(group, candidate, now) || follows_another)
            .then_some("the group has a leader that this broker can reach")
    }

    /// Records that the local replica is about to vote in `term`, which [`Self::refuses`] must have
    /// allowed. From now on it accepts no claim of an earlier term, because otherwise the old and
    /// the new leader could both serve reads.
    pub(crate) fn grant_vote(
        &mut self,
        group: PartitionId,
        candidate: BrokerId,
        term: Term,
        now: Duration,
    ) {
        let is_new = self.leases.grant_vote(group, Vote { term, candidate }, now);
        self.after_vote(group, is_new);
    }

    /// Records a vote whatever this broker has promised. That is safe in a leadership transfer,
    /// which the leader starts only after it has stopped serving.
    pub fn vote(&mut self, group: PartitionId, candidate: BrokerId, term: Term) {
        let is_new = self.leases.record_vote(group, Vote { term, candidate });
        self.after_vote(group, is_new);
    }

    /// Records that the local replica has won the election in `term`. Returns `false` if it has
    /// asked for no vote, so that its campaign was not checked against this broker's promises.
    pub(crate) fn record_election(&mut self, group: PartitionId, term: Term) -> bool {
        let was_checked = self.leases.has_campaigned(group, term);
        if !was_checked {
            self.vote(group, self.me, term);
        }
        was_checked
    }

    /// Returns when this broker's promises on a group end.
    pub(crate) fn promises_end(&self, group: PartitionId) -> Duration {
        self.leases.promises().end(group)
    }

    fn after_vote(&mut self, group: PartitionId, is_new: bool) {
        if is_new {
            self.await_vote(group);
        }
        self.recheck_claims(group);
        self.check_own_lease(group);
    }

    /// Removes the record of a vote that was not cast, because the replica is still in an earlier
    /// term.
    pub fn did_not_vote(&mut self, group: PartitionId, candidate: BrokerId, term: Term) {
        self.leases.forget_vote(group, Vote { term, candidate });
        self.vote_failed(group);
        self.recheck_claims(group);
        self.check_own_lease(group);
    }
}
