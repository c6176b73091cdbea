//! Skips Raft terms, which openraft itself only increments (decision 43).

use std::sync::Arc;

use openraft::raft::{TransferLeaderRequest, VoteRequest};
use ottla_base::ids::{Incarnation, LogId, PartitionId, RaftIndex, ReplicaId, Term};

use crate::core::{Core, Stopped, led_term};
use crate::node::Node;
use crate::types::{RaftVote, raft_log_id};

/// Does nothing unless `me` leads in a term below `floor`.
pub(super) async fn run(
    core: Arc<Core>,
    node: Arc<Node>,
    group: PartitionId,
    me: ReplicaId,
    floor: Term,
) -> Result<(), Stopped> {
    let raft = core.awake().await?;
    if core
        .metrics(|it| led_term(it, me))
        .is_none_or(|term| term >= floor)
    {
        return Ok(());
    }
    node.withdraw(group);

    // No replica has this incarnation, so the vote elects nobody and breaks no promise.
    let nobody = ReplicaId {
        incarnation: Incarnation(u64::MAX),
        ..me
    };
    let vote = RaftVote::new(floor.0, nobody);
    let request = VoteRequest {
        vote,
        last_log_id: Some(raft_log_id(LogId {
            term: floor,
            index: RaftIndex(0),
        })),
        leadership_transfer: true,
    };
    raft.vote(request).await.map_err(|_| Stopped::Stopped)?;

    // As after any transfer, the followers need not wait for the withdrawn lease to expire.
    let transfer = TransferLeaderRequest::new(vote, me, None);
    raft.handle_transfer_leader(transfer).await.map(drop)
}
