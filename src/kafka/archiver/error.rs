//! The error of an archive task.

use ottla_bucket::StoreError;
use ottla_controller::handle::Unavailable;
use ottla_flush::blocking::DiskStopped;
use ottla_log::{LogError, ReadError};
use ottla_replica::SubmitError;

/// Why an archive task failed. The task is repeated later.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// A request to the store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The partition did not commit an entry.
    #[error(transparent)]
    Submit(#[from] SubmitError),
    /// The local log failed.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The local log cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The broker is stopping.
    #[error(transparent)]
    Stopped(#[from] DiskStopped),
    /// The controller has no leader.
    #[error(transparent)]
    Controller(#[from] Unavailable),
    /// A take-over has yet to check this many partitions. Repeating the request continues it.
    #[error("the backups of {0} partitions have yet to be checked")]
    Unfinished(usize),
    /// Any other cause.
    #[error("{0}")]
    Other(String),
}

/// Returns the error of a request that is refused for this reason.
pub(crate) fn refused<T>(why: impl Into<String>) -> Result<T, ArchiveError> {
    Err(ArchiveError::Other(why.into()))
}
