//! The status of the controller quorum, as seen by its leader.

use ottla_base::ids::{PartitionId, RaftIndex};
use ottla_rpc::calls;
pub use ottla_rpc::{Quorum, QuorumMember};

use crate::handle::ControllerHandle;

impl ControllerHandle {
    /// Returns the quorum status if this broker is the controller leader.
    #[must_use]
    pub fn own_quorum(&self) -> Option<Quorum> {
        let term = self.group().term().filter(|_| self.leads())?;
        let members = self.group().members();
        let end = |index: RaftIndex| RaftIndex(index.0 + 1);
        let me = self.group().me();
        let all = members.voters.iter().flatten().chain(&members.learners);
        let mut listed: Vec<QuorumMember> = all
            .map(|replica| QuorumMember {
                broker: replica.broker,
                votes: members.voters.iter().any(|set| set.contains(replica)),
                end: if *replica == me {
                    members.last
                } else {
                    members.held.get(replica).copied().flatten()
                }
                .map(end),
                silence: self
                    .node()
                    .silence(replica.broker)
                    .filter(|_| *replica != me),
            })
            .collect();
        listed.sort_unstable_by_key(|member| member.broker);
        listed.dedup_by_key(|member| member.broker);
        Some(Quorum {
            leader: me.broker,
            term,
            high_watermark: end(self.applied()),
            members: listed,
        })
    }

    /// Fetches the quorum status from the controller leader. Returns `None` if no leader is known
    /// or the leader does not respond.
    pub async fn quorum(&self) -> Option<Quorum> {
        if let Some(own) = self.own_quorum() {
            return Some(own);
        }
        let node = self.node();
        let (leader, _) = node.leader(PartitionId::CONTROLLER)?;
        calls::quorum(node.peers().link(leader)?.as_ref())
            .await
            .ok()?
    }
}
