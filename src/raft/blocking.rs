//! Runs blocking work on the disk's own threads, and awaits the result.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use crate::log::cleaned::{CleanError, Swap};
use crate::log::disk::{Disk, Lane};
use crate::log::{Log, LogError};

/// A job was not done: the disk has stopped, and so has the broker, or the job has panicked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the disk has stopped")]
pub struct DiskStopped;

/// Runs `work` in a lane of the disk and waits for its result.
///
/// # Errors
/// If the disk stopped before the work was done, or the work panicked. The disk's thread survives a panic.
pub async fn on_disk<T: Send + 'static>(
    disk: &Arc<dyn Disk>,
    lane: Lane,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, DiskStopped> {
    let (tell, done) = tokio::sync::oneshot::channel();
    let job = move || {
        if let Ok(done) = catch_unwind(AssertUnwindSafe(work)) {
            // The receiver is gone if the caller's task was cancelled.
            drop(tell.send(done));
        }
    };
    disk.offload(lane, Box::new(job));
    done.await.map_err(|_| DiskStopped)
}

/// Waits for [`Log::swap`], which goes on if the caller stops waiting.
pub(crate) async fn swap(log: &Arc<Log>, swap: Swap) -> Result<(), CleanError> {
    let (tell, swapped) = tokio::sync::oneshot::channel();
    log.swap(swap, Box::new(move |outcome| drop(tell.send(outcome))));
    swapped.await.unwrap_or(Err(LogError::Closed.into()))
}

/// Waits for [`Log::check_room_to_clean`].
pub(crate) async fn check_room_to_clean(log: &Arc<Log>, bytes: u64) -> Result<(), CleanError> {
    let (disk, log) = (log.disk(), Arc::clone(log));
    on_disk(&disk, Lane::Background, move || log.check_room_to_clean(bytes)).await.map_err(|_| LogError::Closed)?
}
