//! Why cleaning, or a copy of cleaned segments, has stopped.

use std::io;

use crate::log::error::{LogError, ReadError};

/// Why cleaned segments were not written. What was swapped in before stays.
#[derive(Debug, thiserror::Error)]
pub enum CleanError {
    /// Segments that the work rests on were replaced or deleted. It can begin again.
    #[error("the segments have changed meanwhile")]
    Superseded,
    /// The disk lacks room for the new segments, which take about so many bytes.
    #[error("{0} bytes must be free on the disk")]
    Room(u64),
    /// Another replica has lent what does not fit.
    #[error("what was lent does not fit: {0}")]
    Unfit(&'static str),
    /// The log is damaged or closed, or its disk has failed.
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
