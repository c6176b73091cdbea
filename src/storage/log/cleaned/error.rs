//! Errors from compaction and from copying cleaned segments between replicas.

use std::io;

use crate::error::{LogError, ReadError};

/// An error while writing cleaned segments. Segments that were already swapped in are kept.
#[derive(Debug, thiserror::Error)]
pub enum CleanError {
    /// The input segments were replaced or deleted concurrently. The operation can be restarted.
    #[error("the segments were changed concurrently")]
    Superseded,
    /// The disk has too little free space for the new segments. The value is their estimated size
    /// in bytes.
    #[error("{0} bytes must be free on the disk")]
    Room(u64),
    /// The entries to be written are invalid, or do not match the range requested from the source
    /// replica.
    #[error("invalid data for a cleaned segment: {0}")]
    Unfit(&'static str),
    /// The log is corrupt or closed, or its disk has failed.
    #[error(transparent)]
    Log(#[from] LogError),
}

impl From<io::Error> for CleanError {
    fn from(error: io::Error) -> Self {
        Self::Log(error.into())
    }
}

impl From<ReadError> for CleanError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::OutOfRange { .. } => Self::Superseded,
            ReadError::Corrupt(damage) => LogError::Damaged(damage).into(),
            ReadError::Io(error) => error.into(),
        }
    }
}
