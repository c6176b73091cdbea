//! Mends a compacted log with the cleaned segments of other replicas.

use crate::log::cleaned::CleanedCopy;
use crate::metrics::Metrics;
use crate::raft::Node;
use crate::raft::transport::cleaned::copy;
use crate::replica::Replica;

/// Replaces each damaged cleaned segment. The error says what is left, and why.
pub(super) async fn mend(node: &Node, replica: &Replica, metrics: &Metrics) -> Result<(), String> {
    let (log, mut left) = (replica.log(), Vec::new());
    for damage in log.cleaned_damage() {
        match copy_from_any(node, replica, || CleanedCopy::of_damaged(log, damage.segment.first_offset)).await {
            Ok(()) => {
                metrics.mended_ranges.inc();
                tracing::warn!(partition = %log.id(), %damage, "a damaged range is whole again");
            }
            Err(why) => left.push(format!("{damage}: {why}")),
        }
    }
    if left.is_empty() { Ok(()) } else { Err(left.join("; ")) }
}

/// Copies the result of the last cleaning, if damage that no replica could lend keeps this one from it. The others may
/// have purged those entries; this one then does, too.
pub(super) async fn copy_past_damage(node: &Node, replica: &Replica) {
    let (log, upto) = (replica.log(), replica.cleaning().upto);
    if log.cleaned().end < upto
        && log.damage().iter().any(|damage| damage.offsets.start < upto)
        && replica.group().flushed().await.is_ok()
        && copy_from_any(node, replica, || Some(CleanedCopy::whole(log, upto))).await.is_ok()
    {
        tracing::warn!(partition = %log.id(), %upto, "cleaned segments were copied in the place of damaged entries");
    }
}

/// Tries one replica after the other, as long as `begin` says that a copy is needed.
async fn copy_from_any(node: &Node, replica: &Replica, begin: impl Fn() -> Option<CleanedCopy>) -> Result<(), String> {
    let mut refusals = Vec::new();
    for other in replica.group().others().into_iter().filter(|other| node.is_alive(other.broker)) {
        let Some(begun) = begin() else { return Ok(()) };
        match copy(node, replica.log(), other, begun).await {
            Ok(()) => return Ok(()),
            Err(why) => refusals.push(why),
        }
    }
    Err(if refusals.is_empty() { "no other replica can be reached".to_owned() } else { refusals.join("; ") })
}
