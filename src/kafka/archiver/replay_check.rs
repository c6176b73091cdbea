//! Checks the CRCs of the records that a take-over copies into the logs. Unlike a tiered object,
//! such an object cannot be put back afterwards.

use std::time::Duration;

use futures::StreamExt;
use ottla_base::ids::{PartitionId, PartitionIndex};
use ottla_bucket::verifier::Verifier;
use ottla_bucket::{Bucket, StoreError};
use ottla_state::archive::ArchiveKind;
use ottla_state::metadata::Topic;
use ottla_state::metadata::names::is_internal;
use ottla_state::metadata::storage::RestorePlan;
use tokio::time::Instant;

use crate::environment::{CheckProgress, Environment, ReplayCheck};
use crate::error::ArchiveError;
use crate::inspection::{inspect, read_head};

/// A request starts downloads for this long, and its progress is kept for as long afterwards.
const PERIOD: Duration = Duration::from_secs(30);
/// On a link of 1 MiB/s, this many objects finish within the client's timeout.
const CONCURRENT_PARTITIONS: usize = 16;

async fn advance(
    bucket: &Bucket,
    id: PartitionId,
    plan: &RestorePlan,
    mut from: i64,
    deadline: Instant,
) -> Result<CheckProgress, StoreError> {
    if Instant::now() >= deadline {
        return Ok(CheckProgress::IntactTo(from));
    }
    let (_, head) = read_head(bucket, id, plan).await?.head.unwrap_or_default();
    if plan.is_tiered && head.kind() == ArchiveKind::Tiered {
        return Ok(CheckProgress::Finished(None));
    }
    let (verifier, end) = (Verifier { bucket, id }, head.manifest.end);
    loop {
        let (lost, next) = verifier
            .check_crcs(&head.manifest.rows, from.max(head.log_start)..end, 1)
            .await?;
        if !lost.is_empty() {
            return Ok(CheckProgress::Finished(
                inspect(bucket, id, plan, Some(from)).await?.loss.describe(),
            ));
        } else if next >= end {
            return Ok(CheckProgress::Finished(None));
        } else if Instant::now() >= deadline {
            return Ok(CheckProgress::IntactTo(next));
        }
        from = next;
    }
}

/// Describes the corruption in the archives that do not stay in the store.
///
/// # Errors
/// Returns [`ArchiveError::Unfinished`] if another request must continue the check.
pub(crate) async fn find_corruption(
    environment: &Environment,
    bucket: &Bucket,
    topics: &[(&Topic, RestorePlan)],
) -> Result<Vec<String>, ArchiveError> {
    let earlier = environment.shared.replay_check.lock().take();
    let mut partitions = earlier
        .filter(|it| it.paused.elapsed() < PERIOD)
        .map(|it| it.partitions)
        .unwrap_or_default();
    let (deadline, mut due) = (Instant::now() + PERIOD, Vec::new());
    for (at, (topic, _)) in topics.iter().enumerate() {
        let count = if is_internal(&topic.name) {
            0
        } else {
            topic.partitions.len()
        };
        for partition in (0..).map(PartitionIndex).take(count) {
            let id = PartitionId {
                topic: topic.id,
                partition,
            };
            if let CheckProgress::IntactTo(from) =
                partitions.entry(id).or_insert(CheckProgress::IntactTo(0))
            {
                due.push((at, id, *from));
            }
        }
    }
    let check = |(at, id, from): (usize, PartitionId, i64)| async move {
        (
            at,
            id,
            advance(bucket, id, &topics[at].1, from, deadline).await,
        )
    };
    let (mut checks, mut left) = (
        futures::stream::iter(due)
            .map(check)
            .buffer_unordered(CONCURRENT_PARTITIONS),
        0,
    );
    while let Some((at, id, progress)) = checks.next().await {
        let mut progress = progress?;
        match &mut progress {
            CheckProgress::IntactTo(_) => left += 1,
            CheckProgress::Finished(Some(loss)) => {
                *loss = format!("{}-{}: {loss}", topics[at].0.name, id.partition.0)
            }
            CheckProgress::Finished(None) => {}
        }
        partitions.insert(id, progress);
    }
    if left > 0 {
        let paused = Instant::now();
        *environment.shared.replay_check.lock() = Some(ReplayCheck { paused, partitions });
        return Err(ArchiveError::Unfinished(left));
    }
    let losses = partitions.into_values().filter_map(|it| match it {
        CheckProgress::Finished(loss) => loss,
        CheckProgress::IntactTo(_) => None,
    });
    Ok(losses.collect())
}
