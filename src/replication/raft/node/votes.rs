//! Checks every vote against the failure detector, because this broker has promised current leaders
//! not to vote against them.

use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, PartitionId, ReplicaId, Term};

use super::state::Node;
use crate::transport::groups::{ReplicaHandle, VoteKind, VotePolicy};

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

    /// Waits until the promises that this broker's previous process may have made have ended.
    pub(crate) async fn await_inherited_promises(&self) {
        let (ends, now) = (self.liveness().inherited_promises_end(), self.now());
        if self.has_peers() && now < ends {
            tokio::time::sleep(ends - now).await;
        }
    }
}

impl VotePolicy for Node {
    fn may_stand(&self, group: PartitionId, term: Term, asked: VoteKind) -> bool {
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

    fn is_down(&self, broker: BrokerId) -> bool {
        self.liveness().is_down(broker, self.now())
    }
}
