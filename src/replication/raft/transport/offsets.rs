//! Queries other brokers for the readable offsets of partitions, without waking hibernating
//! partitions.

use std::ops::Range;
use std::time::Duration;

use ottla_base::ids::{Offset, PartitionId};
use tonic::Status;

use super::groups::Groups;
use super::link::Link;
use super::{proto, wire};

const TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of partitions per request.
const PARTITIONS_MAX: usize = 10_000;

/// Returns the log start offset and high watermark of each partition that the peer reports before
/// the timeout.
pub async fn ask(link: &Link, partitions: &[PartitionId]) -> Vec<(PartitionId, Range<Offset>)> {
    ask_for(link, partitions, |it| {
        Offset(it.log_start)..Offset(it.high_watermark)
    })
    .await
}

/// Like [`ask`], but returns the offset below which the peer's committed entries have deleted the
/// records from the disks.
pub async fn ask_deleted(link: &Link, partitions: &[PartitionId]) -> Vec<(PartitionId, Offset)> {
    ask_for(link, partitions, |it| Offset(it.deleted_upto)).await
}

async fn ask_for<T>(
    link: &Link,
    partitions: &[PartitionId],
    select: impl Fn(&proto::PartitionOffsets) -> T,
) -> Vec<(PartitionId, T)> {
    let mut found = Vec::new();
    for some in partitions.chunks(PARTITIONS_MAX) {
        let request = proto::EndRequest {
            offsets_of: some.iter().copied().map(wire::put_group).collect(),
            ..Default::default()
        };
        let Ok(Ok(reply)) =
            tokio::time::timeout(TIMEOUT, link.data().end(link.request(request))).await
        else {
            break;
        };
        found.extend(
            reply
                .into_inner()
                .offsets
                .into_iter()
                .filter_map(|it| Some((wire::group(it.group.as_ref()?).ok()?, select(&it)))),
        );
    }
    found
}

pub(super) fn report(groups: &Groups, asked: Vec<proto::Group>) -> Result<proto::EndReply, Status> {
    if asked.len() > PARTITIONS_MAX {
        return Err(Status::out_of_range(format!(
            "cannot request the offsets of more than {PARTITIONS_MAX} partitions"
        )));
    }
    let offsets = asked.into_iter().filter_map(|group| {
        let id = wire::group(&group).ok()?;
        let Range { start, end } = groups.readable_offsets(id)?;
        Some(proto::PartitionOffsets {
            group: Some(group),
            log_start: start.0,
            high_watermark: end.0,
            deleted_upto: groups.here(id).map_or(0, |it| it.deleted_upto().0),
        })
    });
    Ok(proto::EndReply {
        offsets: offsets.collect(),
        ..Default::default()
    })
}
