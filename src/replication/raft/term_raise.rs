//! Skips Raft terms, which openraft itself only increments (decision 43).

use std::sync::Arc;

use openraft::raft::{TransferLeaderRequest, VoteRequest};
use ottla_base::ids::{Incarnation, LogId, PartitionId, RaftIndex, ReplicaId, Term};

use crate::core::{Core, Raft, Stopped, led_term};
use crate::node::Node;
use crate::types::{RaftVote, log_id, raft_log_id};

/// Does nothing unless `me` leads in a term below `floor`.
pub(super) async fn run(
    core: Arc<Core>,
    node: Arc<Node>,
    group: PartitionId,
    me: ReplicaId,
    floor: Term,
) -> Result<(), Stopped> {
    let raft = core.awake().await?;
    let term = core.metrics(|it| led_term(it, me));
    let Some(term) = term.filter(|term| *term < floor) else {
        return Ok(());
    };
    node.withdraw(group);
    raise(&raft, me, term, floor).await
}

/// Campaigns above `floor`. `me` has withdrawn its claim in `term`, but may have been deposed since.
pub(super) async fn raise(
    raft: &Raft,
    me: ReplicaId,
    term: Term,
    floor: Term,
) -> Result<(), Stopped> {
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
    let response = raft.vote(request).await.map_err(|_| Stopped::Stopped)?;

    // A later leader has a lease only once its first entry is committed. Without that entry, this
    // replica cannot win. With it, the promises to that leader apply, as in an ordinary election.
    if response
        .last_log_id
        .is_some_and(|id| log_id(&id).term > term)
    {
        return Ok(());
    }

    // As after any transfer, the followers need not wait for the withdrawn lease to expire.
    let transfer = TransferLeaderRequest::new(vote, me, None);
    raft.handle_transfer_leader(transfer).await.map(drop)
}
