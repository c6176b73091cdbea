//! Copies cleaned segments from another replica. A replica needs this if it is behind the start of
//! the leader's Raft log, or if its own cleaned segments are corrupt.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ottla_base::ids::{Offset, PartitionId, ReplicaId};
use ottla_flush::blocking::{check_compaction_space, on_disk, swap};
use ottla_log::cleaned::{CleanedChunk, CleanedCopy};
use ottla_log::disk::Lane;
use ottla_log::{Checkpoint, Log};
use ottla_net::BoxFuture;
use ottla_protocol::batch::crc32c;
use tokio::time::timeout;
use tonic::Status;

use super::proto;
use super::wire::Target;
use crate::node::Node;

/// The maximum size of a chunk. A chunk always contains at least one entry, even a larger one.
const LENT_BYTES: u64 = 1 << 20;
/// The timeout for reading a chunk. It is long because a failure discards the whole copy.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a replica waits before it rejects a snapshot, because the leader retries immediately.
const REFUSE_AFTER: Duration = Duration::from_secs(1);

/// Returns a chunk of cleaned entries for a peer, subject to the reassignment throttle. The
/// throttle is skipped while a voter is unreachable, because writes may be waiting for that peer.
pub(super) async fn lend(
    node: &Node,
    log: Arc<Log>,
    range: Range<Offset>,
) -> Result<proto::LendCleanedReply, Status> {
    let (group, disk) = (log.id(), log.disk());
    let read = on_disk(&disk, Lane::Read, move || {
        log.read_cleaned_chunk(range, LENT_BYTES)
    });
    let lent = timeout(READ_TIMEOUT, read)
        .await
        .map_err(|_| Status::unavailable("its disk did not respond"))?
        .map_err(|error| Status::unavailable(error.to_string()))?;
    let CleanedChunk {
        entries,
        next,
        ends_segment,
        end,
        horizon,
        size_bytes,
    } = lent.map_err(|error| Status::data_loss(error.to_string()))?;
    if !entries.is_empty() && node.all_voters_reachable(group) {
        node.peers().pace().take(entries.len()).await;
    }
    Ok(proto::LendCleanedReply {
        crc: crc32c(&[&entries]),
        entries,
        next: next.0,
        ends_segment,
        end: end.0,
        horizon: horizon.0,
        size_bytes,
    })
}

/// Fetches a chunk from another replica. The timeout is in [`lend`], because only the sender can
/// tell a hung disk from its throttle. Keep-alive pings fail the call if the peer dies.
async fn borrow(node: &Node, lender: Target, range: Range<Offset>) -> Result<CleanedChunk, String> {
    let broker = lender.replica.broker;
    let link = node
        .peers()
        .link(broker)
        .ok_or_else(|| format!("the address of broker {broker} is unknown"))?;
    let request = proto::LendCleanedRequest {
        target: Some(lender.into()),
        first: range.start.0,
        end: range.end.0,
    };
    let reply = link.data().lend_cleaned(link.request(request)).await;
    let proto::LendCleanedReply {
        entries,
        crc,
        next,
        ends_segment,
        end,
        horizon,
        size_bytes,
    } = reply
        .map_err(|status| format!("{link:?}: {}", status.message()))?
        .into_inner();
    if crc != crc32c(&[&entries]) {
        return Err(format!("{link:?}: entries were corrupted in transit"));
    }
    Ok(CleanedChunk {
        entries,
        next: Offset(next),
        ends_segment,
        end: Offset(end),
        horizon: Offset(horizon),
        size_bytes,
    })
}

/// Fetches another replica's cleaned end offset.
pub fn cleaned_end(
    node: &Node,
    group: PartitionId,
    replica: ReplicaId,
) -> BoxFuture<'_, Result<Offset, String>> {
    Box::pin(async move {
        borrow(node, Target { group, replica }, Range::default())
            .await
            .map(|lent| lent.end)
    })
}

/// Copies cleaned segments from another replica and swaps them in. The error describes the failure.
pub fn copy<'a>(
    node: &'a Node,
    log: &'a Arc<Log>,
    from: ReplicaId,
    mut copy: CleanedCopy,
) -> BoxFuture<'a, Result<(), String>> {
    Box::pin(async move {
        while !copy.remaining_offsets().is_empty() {
            let lent = borrow(
                node,
                Target {
                    group: log.id(),
                    replica: from,
                },
                copy.remaining_offsets(),
            )
            .await?;
            if node.all_voters_reachable(log.id()) {
                node.peers().receiving().take(lent.entries.len()).await;
            }
            let taken = on_disk(&log.disk(), Lane::Background, move || {
                copy.write_chunk(&lent).map(|()| copy)
            })
            .await;
            copy = taken
                .map_err(|error| error.to_string())?
                .map_err(|error| error.to_string())?;
        }
        swap(log, copy.into_swap())
            .await
            .map_err(|error| error.to_string())
    })
}

/// Copies all cleaned segments up to `end`, if the disk has space for them in addition to the
/// existing ones.
async fn copy_whole(
    node: &Node,
    log: &Arc<Log>,
    from: ReplicaId,
    end: Offset,
) -> Result<(), String> {
    let bytes = borrow(
        node,
        Target {
            group: log.id(),
            replica: from,
        },
        Range::default(),
    )
    .await?
    .size_bytes;
    check_compaction_space(log, bytes)
        .await
        .map_err(|error| error.to_string())?;
    copy(node, log, from, CleanedCopy::whole(log, end)).await
}

/// Ensures that the local cleaned segments cover all records before a snapshot, because installing
/// the snapshot may purge the log up to that point.
pub(super) async fn copy_for_snapshot(
    node: &Node,
    log: &Arc<Log>,
    leader: ReplicaId,
    snapshot: &Checkpoint,
) -> Result<(), String> {
    let (partition, end) = (log.id(), snapshot.next_offset);
    if log.cleaned().end < end {
        if let Err(why) = copy_whole(node, log, leader, end).await {
            tracing::warn!(%partition, why, "failed to copy compacted segments from the leader; will retry");
            tokio::time::sleep(REFUSE_AFTER).await;
            return Err(why);
        }
        tracing::info!(%partition, %leader, %end, "copied compacted segments because this replica was behind the start of the leader's Raft log");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use ottla_log::disk::Job;
    use ottla_log::disk::mem_disk::MemDisk;

    use super::*;
    use crate::cluster_kit::{Cluster, ID, replica};

    #[tokio::test(start_paused = true)]
    async fn a_request_to_a_peer_with_a_hung_disk_fails() {
        static IS_HUNG: AtomicBool = AtomicBool::new(false);
        let disk = MemDisk::with_defer(Arc::new(|lane: Lane, job: Job| {
            if lane == Lane::Read && IS_HUNG.load(Ordering::Relaxed) {
                // Dropping the job would fail the read.
                std::mem::forget(job);
            } else {
                job();
            }
        }));
        let mut cluster = Cluster::start(3, 3).await;
        cluster.kill(2).await;
        cluster.nodes.get_mut(&2).unwrap().disk = disk;
        cluster.boot(2).await;
        let term = cluster.elect(1).await;
        cluster.propose(1, term, "record").await.unwrap();
        cluster
            .until("broker 2 has applied it", |it| {
                it.applied_state(2)
                    .is_some_and(|seen| seen.next_offset == Offset(1))
            })
            .await;

        IS_HUNG.store(true, Ordering::Relaxed);
        let call = cleaned_end(cluster.node(1), ID, replica(2));
        let why = timeout(READ_TIMEOUT * 2, call).await.unwrap().unwrap_err();
        assert!(why.contains("its disk did not respond"), "{why}");
    }
}
