//! Which candidates may get a vote, and which leaders are waited for.

use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, Term};

use super::detector::{Liveness, Vote};
use super::peer::Peer;
use super::timing::PROMISE;

/// A broker that restarted less than this ago was not elected since, and takes no part in elections
/// for as long.
const NEW_FOR: Duration = PROMISE;

impl Liveness {
    /// Whether openraft's own lease of the leader elected in `term` has ended. It ends when a
    /// leader of that term is heard, whose claim counts from then on, or when the leader's broker
    /// is suspected or restarts.
    #[must_use]
    pub fn core_lease_ended(
        &self,
        group: PartitionId,
        term: Term,
        leader: BrokerId,
        now: Duration,
    ) -> bool {
        let is_gone =
            |peer: &Peer| !peer.is_heard() || peer.born.is_some_and(|born| now < born + NEW_FOR);
        self.led.get(&group).is_some_and(|led| *led >= term)
            || self.peers.get(&leader).is_some_and(is_gone)
    }

    /// Why `candidate` gets no vote now: another broker leads the group, or may believe that it
    /// does.
    #[must_use]
    pub fn refuses(
        &self,
        group: PartitionId,
        candidate: BrokerId,
        now: Duration,
    ) -> Option<&'static str> {
        let Some(state) = self.groups.get(&group) else {
            return Some("the group is not open on this broker");
        };
        if state.is_alone(self.me) {
            return None;
        }
        if now < self.started + PROMISE {
            return Some(
                "this broker has just started and may have promised a leader not to vote for \
                 another candidate",
            );
        }
        if candidate != self.me && self.has_lease(group, now) {
            return Some("this broker is the leader of the group");
        }
        let leads = |(broker, peer): (&BrokerId, &Peer)| {
            *broker != candidate && peer.has_promise(group, now)
        };
        self.peers
            .iter()
            .any(leads)
            .then_some("the group has a leader that this broker can reach")
    }

    /// Notes that the replica here is about to vote in `term`, for itself or for another. From now
    /// on it agrees to no claim of an earlier term: with an ack for the old leader and a vote for
    /// the new one, both could serve.
    pub fn vote(&mut self, group: PartitionId, candidate: BrokerId, term: Term) {
        self.changes += 1;
        let vote = Vote { term, candidate };
        if let Some(state) = self.groups.get_mut(&group)
            && !state.votes.contains(&vote)
        {
            state.votes.push(vote);
        }
    }

    /// Takes back the note of a vote that was not given: the replica is still in an earlier term.
    pub fn did_not_vote(&mut self, group: PartitionId, candidate: BrokerId, term: Term) {
        self.changes += 1;
        if let Some(state) = self.groups.get_mut(&group) {
            state.votes.retain(|vote| *vote != Vote { term, candidate });
        }
    }
}
