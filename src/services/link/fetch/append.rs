//! Validates the source's batches, and commits them to a mirror.

use std::pin::pin;
use std::time::Duration;

use ottla_protocol::batch::{BATCH_BYTES_MAX, BatchHeader};
use ottla_protocol::compression::Compression;
use ottla_protocol::record_check::check_stored_records;
use ottla_replica::{MirrorGuard, MirrorWrite, Replica, SubmitError};
use ottla_server::handlers::batch_sampler::BatchSampler;
use tokio::time::timeout;

use super::batches::invalid;
use crate::tracker::Fault;

/// With more, a commit could time out only because it waits behind the others.
pub(super) const COMMITS_AT_ONCE: usize = 128;
/// The highest limit on a decompressed batch that Produce allows.
const UNPACKED_BYTES_MAX: usize = 256 << 20;
const YIELD_FROM: usize = 1 << 20;
/// A session's other partitions wait for this one, so it gives up soon without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Commits the writes in order, and returns the size of their batches.
pub(super) async fn commit(
    replica: &Replica,
    guard: MirrorGuard,
    writes: Vec<MirrorWrite>,
    samples: &BatchSampler,
) -> Result<usize, Fault> {
    let mut work = pin!(submit(replica, guard, writes, samples));
    loop {
        let applied = replica.watermarks().applied;
        if let Ok(outcome) = timeout(STALL_TIMEOUT, &mut work).await {
            return outcome;
        }
        if replica.watermarks().applied == applied {
            return Err(local_fault(SubmitError::Unknown));
        }
    }
}

async fn submit(
    replica: &Replica,
    guard: MirrorGuard,
    writes: Vec<MirrorWrite>,
    samples: &BatchSampler,
) -> Result<usize, Fault> {
    let (mut pending, mut bytes, mut checked) = (Vec::new(), 0, 0);
    let is_compacted = replica.config().compact;
    for write in writes {
        let is_command = matches!(write, MirrorWrite::Command(..));
        if let MirrorWrite::Batch(header, batch) = &write {
            bytes += batch.len();
            checked += check(header, batch, |codec| is_compacted || samples.take(codec)).map_err(
                |why| {
                    samples.distrust();
                    invalid(&format!(
                        "the batch at offset {} is invalid: {why}",
                        header.base_offset
                    ))
                },
            )?;
        }
        pending.push(replica.write_mirrored(guard, write).await);
        // A batch fails if the batch before it has failed, but not if a command has.
        if is_command {
            settle(&mut pending).await?;
        }
        if checked >= YIELD_FROM {
            checked = 0;
            tokio::task::yield_now().await;
        }
    }
    settle(&mut pending).await.map(|()| bytes)
}

async fn settle(
    pending: &mut Vec<impl Future<Output = Result<(), SubmitError>>>,
) -> Result<(), Fault> {
    for outcome in pending.drain(..) {
        outcome.await.map_err(local_fault)?;
    }
    Ok(())
}

fn local_fault(error: SubmitError) -> Fault {
    Fault::waiting(match error {
        SubmitError::StorageFull(_) => "a disk of this cluster is full",
        _ => "this cluster cannot commit to the partition; see `ottla cluster status`",
    })
}

/// Returns the number of bytes that were checked. As in Produce, compressed batches are sampled.
fn check(
    header: &BatchHeader,
    batch: &[u8],
    is_sampled: impl Fn(Compression) -> bool,
) -> Result<usize, String> {
    if batch.len() > BATCH_BYTES_MAX as usize {
        return Err(format!("it is larger than {BATCH_BYTES_MAX} bytes"));
    }
    if header.record_count < 0
        || header.record_count - 1 > header.last_offset_delta
        || (header.is_transactional() && !header.has_producer())
    {
        return Err("its header is inconsistent".to_owned());
    }
    match header.compression().map_err(|it| it.to_string())? {
        codec if codec != Compression::None && !is_sampled(codec) => Ok(0),
        _ => check_stored_records(header, batch, UNPACKED_BYTES_MAX).map_err(|it| it.to_string()),
    }
}
