//! The size of a partition, which exactly one broker reports.

use ottla_base::ids::{Offset, PartitionId};
use ottla_replica::Replica;

use crate::context::Context;

pub(crate) struct PartitionSize {
    pub(crate) offsets: i64,
    pub(crate) bytes: u64,
}

/// Returns the partition's size, unless another broker reports it.
pub(crate) fn reported(context: &Context, replica: &Replica) -> Option<PartitionSize> {
    let marks = replica.watermarks();
    let end = match marks.term {
        Some(_) => marks.high_watermark,
        None if reports_without_serving(context, replica.id()) => {
            replica.log().state().log_end_offset
        }
        None => return None,
    };
    Some(PartitionSize {
        offsets: (end.0 - marks.log_start.0).max(0),
        // The log of an unused partition has only Raft's own entries.
        bytes: if end > Offset(0) {
            size_bytes(replica)
        } else {
            0
        },
    })
}

/// Returns whether this broker reports a partition that it does not serve. An idle partition may
/// stay leaderless until a client uses it, and is then reported by its first live replica.
fn reports_without_serving(context: &Context, id: PartitionId) -> bool {
    if let Some((leader, _)) = context.node.leader_for_clients(id) {
        return leader == context.broker;
    }
    let holders = context.controller.read(|controller| controller.holders(id));
    holders.into_iter().find(|it| context.is_alive(*it)) == Some(context.broker)
}

/// Returns the size of a partition. Records that are both local and in the object store count once.
fn size_bytes(replica: &Replica) -> u64 {
    let is_tiered = replica.config().tiering.is_enabled;
    let Some((_, view)) = is_tiered.then(|| replica.tiered_view()).flatten() else {
        return replica.log().size_bytes();
    };
    let segments = replica.log().readable_segments();
    let not_uploaded = segments.iter().map(|segment| {
        let (first, end) = (segment.base_offset.0, segment.next_offset.0);
        let offsets = |from: i64| u128::try_from(end - from).unwrap_or(0);
        let bytes = u128::from(segment.size_bytes) * offsets(first.max(view.manifest.end));
        u64::try_from(bytes / offsets(first).max(1)).unwrap_or(0)
    });
    view.manifest.bytes() + not_uploaded.sum::<u64>()
}
