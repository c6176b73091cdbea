//! Runs blocking work on the disk's thread pool and awaits the result.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use ottla_log::cleaned::{CleanError, SegmentSwap};
use ottla_log::disk::{BulkLane, Disk, Job, Lane};
use ottla_log::{Log, LogError};

/// A disk job did not complete, because the disk stopped along with the broker or because the job
/// panicked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the disk has stopped")]
pub struct DiskStopped;

/// Runs `work` on the given disk lane and waits for its result.
///
/// # Errors
/// Fails if the disk stopped before the work completed, or if the work panicked. The disk thread
/// survives a panic.
pub async fn on_disk<T: Send + 'static>(
    disk: &Arc<dyn Disk>,
    lane: Lane,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, DiskStopped> {
    let (job, done) = job_of(work);
    disk.offload(lane, job);
    done.await.map_err(|_| DiskStopped)
}

/// Like [`on_disk`], for a [`BulkLane`].
///
/// # Errors
/// Returns the same errors as [`on_disk`].
pub async fn on_bulk_lane<T: Send + 'static>(
    disk: &Arc<dyn Disk>,
    lane: BulkLane,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, DiskStopped> {
    let (job, done) = job_of(work);
    disk.offload_bulk(lane, job);
    done.await.map_err(|_| DiskStopped)
}

fn job_of<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> (Job, tokio::sync::oneshot::Receiver<T>) {
    let (tell, done) = tokio::sync::oneshot::channel();
    let job = move || {
        if let Ok(done) = catch_unwind(AssertUnwindSafe(work)) {
            // The receiver is gone if the caller's task was canceled.
            drop(tell.send(done));
        }
    };
    (Box::new(job), done)
}

/// Runs [`Log::swap`] and waits for the result. The swap continues even if this future is dropped.
pub async fn swap(log: &Arc<Log>, swap: SegmentSwap) -> Result<(), CleanError> {
    let (tell, swapped) = tokio::sync::oneshot::channel();
    log.swap(swap, Box::new(move |outcome| drop(tell.send(outcome))));
    swapped.await.unwrap_or(Err(LogError::Closed.into()))
}

/// Runs [`Log::check_compaction_space`] on a disk thread and waits for the result.
pub async fn check_compaction_space(log: &Arc<Log>, bytes: u64) -> Result<(), CleanError> {
    let (disk, log) = (log.disk(), Arc::clone(log));
    on_disk(&disk, Lane::Background, move || {
        log.check_compaction_space(bytes)
    })
    .await
    .map_err(|_| LogError::Closed)?
}
