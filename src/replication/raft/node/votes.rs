//! Checks every vote against the failure detector, because this broker has promised current leaders
//! not to vote against them.

use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, LogId, PartitionId, RaftIndex, ReplicaId, Term};

use super::directory_witness::DirectoryWitness;
use super::state::Node;
use crate::transport::groups::{ReplicaHandle, VoteKind, VotePolicy};

/// In a leadership transfer, the leader's withdrawal ends the promise within milliseconds.
const PROMISE_POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Node {
    /// Returns the term of the local replica's current leader, which may be the replica itself, if
    /// openraft's lease no longer protects that leader.
    pub fn expired_lease_term(
        &self,
        group: PartitionId,
        member: &dyn ReplicaHandle,
    ) -> Option<Term> {
        let (standing, now) = (member.standing(), self.now());
        let is_over =
            self.liveness()
                .core_lease_ended(group, standing.term, standing.voted_for.broker, now);
        is_over.then_some(standing.term)
    }

    /// Returns whether the local replica may help to elect a log that ends with `last`, in `term`
    /// (`reverted-votes`).
    pub(crate) fn may_elect(&self, group: PartitionId, term: Term, last: Option<LogId>) -> bool {
        self.witness().is_none_or(|witness| match group {
            PartitionId::CONTROLLER => witness.may_elect_controller(term, last),
            _ => !witness.is_reverted(),
        })
    }

    /// Waits until the local replica may act on having won the election in `term`.
    ///
    /// An only voter wins without a vote request, so [`VotePolicy`] never sees its campaign. The
    /// former leader may still have a lease, which rests on this broker's promise alone.
    pub(crate) async fn await_promises(&self, group: PartitionId, term: Term) {
        if !self.has_peers() || self.liveness().record_election(group, term) {
            return;
        }
        loop {
            let end = self.read_liveness().promises_end(group);
            let left = end.saturating_sub(self.now());
            if left.is_zero() {
                return;
            }
            tokio::time::sleep(left.min(PROMISE_POLL_INTERVAL)).await;
        }
    }
}

impl VotePolicy for Node {
    fn may_stand(&self, group: PartitionId, term: Term, asked: VoteKind) -> bool {
        let log = self.groups().log(group);
        if !self.may_elect(group, term, log.and_then(|it| it.state().last)) {
            return false;
        }
        let now = self.now();
        let mut liveness = self.liveness();
        let may = asked == VoteKind::Transfer || liveness.refuses(group, self.me, now).is_none();
        match asked {
            VoteKind::Transfer => liveness.vote(group, self.me, term),
            VoteKind::Vote if may => liveness.grant_vote(group, self.me, term, now),
            VoteKind::Vote | VoteKind::PreVote => {}
        }
        may
    }

    fn may_vote(
        &self,
        group: PartitionId,
        candidate: ReplicaId,
        term: Term,
        asked: VoteKind,
    ) -> Result<(), &'static str> {
        let now = self.now();
        let mut liveness = self.liveness();
        let keeps_promises =
            asked != VoteKind::Transfer && !self.flaws.has(Flaw::VoteDespitePromise);
        if keeps_promises && let Some(why) = liveness.refuses(group, candidate.broker, now) {
            return Err(why);
        }
        if asked == VoteKind::PreVote {
            if liveness.is_awaited(group) {
                return Err("writes are waiting for the election of this replica");
            }
        } else if keeps_promises {
            liveness.grant_vote(group, candidate.broker, term, now);
        } else {
            liveness.vote(group, candidate.broker, term);
        }
        Ok(())
    }

    fn votes(&self, group: PartitionId, replica: ReplicaId) -> bool {
        let voters = self.voters.read();
        voters
            .get(&group)
            .is_none_or(|voters| voters.contains(&replica))
    }

    fn did_not_vote(&self, group: PartitionId, candidate: ReplicaId, term: Term) {
        self.liveness().did_not_vote(group, candidate.broker, term);
    }

    fn vote_failed(&self, group: PartitionId) {
        self.liveness().vote_failed(group);
    }

    fn acknowledged(
        &self,
        group: PartitionId,
        replica: ReplicaId,
        term: Term,
    ) -> Option<RaftIndex> {
        self.groups().here(group)?.acknowledged_by(replica, term)
    }

    fn may_lead(&self, group: PartitionId, term: Term) -> bool {
        if !self.witness().is_some_and(DirectoryWitness::is_reverted) {
            return true;
        }
        // No other replica could record the new epoch.
        let is_only_voter = (self.voters.read().get(&group)).is_some_and(|it| it.len() == 1);
        let last = self.groups().log(group).and_then(|it| it.state().last);
        (group == PartitionId::CONTROLLER && is_only_voter) || self.may_elect(group, term, last)
    }

    fn refused_as_full(&self, group: PartitionId, follower: BrokerId) {
        self.full_disks.note_refusal(group, follower);
    }

    fn is_down(&self, broker: BrokerId) -> bool {
        self.liveness().is_down(broker, self.now())
    }
}
