//! The error of a read from a replica.

use ottla_bucket::StoreError;
use ottla_flush::blocking::DiskStopped;
use ottla_log::ReadError;

/// Why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadFailure {
    /// The offset is not in the log, or the log cannot be read.
    #[error(transparent)]
    Log(#[from] ReadError),
    /// The broker is stopping.
    #[error(transparent)]
    Stopped(#[from] DiskStopped),
    /// The offset is in the object store, which has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}
