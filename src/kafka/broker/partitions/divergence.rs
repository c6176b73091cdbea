//! Detects a replica that has committed entries which its leader lacks.
//!
//! With page-cache durability, a majority can lose entries in a power failure and continue without
//! them. A replica that was offline meanwhile cannot follow the new leader, because its state
//! machine has applied those entries. Its Raft core stops, and the replica must be rebuilt.

use ottla_base::ids::{LogId, RaftIndex};
use ottla_log::Log;
use ottla_raft::Node;
use ottla_raft::transport::lending;

/// Returns an index at or before the first committed entry that the leader lacks. Returns `None`
/// unless a leader that holds its lease confirms that it lacks one.
pub(crate) async fn first_lost_entry(node: &Node, log: &Log) -> Option<RaftIndex> {
    let committed = log.committed()?;
    let (leader, _) = node.leader(log.id())?;
    let link = node.peers().link(leader)?;
    let leader_has = async |entry: LogId| {
        let end = lending::end(&link, log.id(), Some(entry)).await.ok()?;
        end.serves.then_some(end.holds)
    };
    if leader_has(committed).await? {
        return None;
    }

    // The logs match up to some entry, and differ after it.
    let mut first = log.state().purged.map_or(0, |purged| purged.index.0);
    let mut lost = committed.index.0;
    while first < lost {
        let middle = first.midpoint(lost);
        match log.id_at(RaftIndex(middle)) {
            Some(entry) if leader_has(entry).await? => first = middle + 1,
            _ => lost = middle,
        }
    }
    let is_purged = log.state().purged.is_some_and(|it| it.index.0 >= lost);
    Some(RaftIndex(if is_purged { 0 } else { lost }))
}
