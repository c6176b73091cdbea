//! Repairs a compacted log by copying cleaned segments from other replicas.

use ottla_log::cleaned::CleanedCopy;
use ottla_metrics::Metrics;
use ottla_raft::Node;
use ottla_raft::transport::cleaned::copy;
use ottla_replica::Replica;

/// Replaces each corrupt cleaned segment with a copy from another replica. The error lists the
/// ranges that are still corrupt, with the reasons.
pub(super) async fn repair_cleaned_segments(
    node: &Node,
    replica: &Replica,
    metrics: &Metrics,
) -> Result<(), String> {
    let (log, mut left) = (replica.log(), Vec::new());
    for damage in log.cleaned_damage() {
        match copy_from_any(node, replica, || {
            CleanedCopy::for_corrupt_segment(log, damage.segment.first_offset)
        })
        .await
        {
            Ok(()) => {
                metrics.mended_ranges.inc();
                tracing::warn!(partition = %log.id(), %damage, "repaired a corrupt range");
            }
            Err(why) => left.push(format!("{damage}: {why}")),
        }
    }
    if left.is_empty() {
        Ok(())
    } else {
        Err(left.join("; "))
    }
}

/// Copies the output of the last compaction pass from another replica, if an unrepairable corrupt
/// range prevents this replica from running the pass itself. The other replicas may have purged the
/// affected entries, and after the copy this replica purges them too.
pub(super) async fn copy_past_corruption(node: &Node, replica: &Replica) {
    let (log, upto) = (replica.log(), replica.cleaning().upto);
    if log.cleaned().end < upto
        && log
            .damage()
            .iter()
            .any(|damage| damage.offsets.start < upto)
        && replica.group().flushed().await.is_ok()
        && copy_from_any(node, replica, || Some(CleanedCopy::whole(log, upto)))
            .await
            .is_ok()
    {
        tracing::warn!(partition = %log.id(), %upto, "replaced corrupt entries with cleaned segments from another replica");
    }
}

/// Tries to copy from each live replica in turn, until a copy succeeds or `begin` returns `None`
/// because none is needed.
async fn copy_from_any(
    node: &Node,
    replica: &Replica,
    begin: impl Fn() -> Option<CleanedCopy>,
) -> Result<(), String> {
    let mut refusals = Vec::new();
    for other in replica
        .group()
        .others()
        .into_iter()
        .filter(|other| node.is_alive(other.broker))
    {
        let Some(begun) = begin() else { return Ok(()) };
        match copy(node, replica.log(), other, begun).await {
            Ok(()) => return Ok(()),
            Err(why) => refusals.push(why),
        }
    }
    Err(if refusals.is_empty() {
        "no other replica can be reached".to_owned()
    } else {
        refusals.join("; ")
    })
}
