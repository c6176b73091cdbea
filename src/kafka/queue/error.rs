//! The error of a share group operation.

use ottla_flush::blocking::DiskStopped;
use ottla_log::ReadError;
use ottla_protocol::error_code::ErrorCode;
use ottla_replica::{ReadFailure, SubmitError};

/// A Kafka error code with a message for the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueError {
    /// The error code.
    pub code: ErrorCode,
    /// The cause.
    pub message: String,
}

impl QueueError {
    /// Creates an error with a specific message.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { code, message }
    }

    pub(crate) fn not_leader() -> Self {
        ErrorCode::NOT_LEADER_OR_FOLLOWER.into()
    }
}

impl From<ErrorCode> for QueueError {
    fn from(code: ErrorCode) -> Self {
        Self::new(code, code.meaning())
    }
}

impl From<DiskStopped> for QueueError {
    fn from(_: DiskStopped) -> Self {
        Self::not_leader()
    }
}

impl From<SubmitError> for QueueError {
    fn from(error: SubmitError) -> Self {
        match error {
            SubmitError::StorageFull(_) => {
                Self::new(ErrorCode::KAFKA_STORAGE_ERROR, error.to_string())
            }
            _ => Self::not_leader(),
        }
    }
}

impl From<ReadFailure> for QueueError {
    fn from(failure: ReadFailure) -> Self {
        let code = match &failure {
            // The log start offset has just advanced. Share consumers do not expect
            // `OFFSET_OUT_OF_RANGE`, and retry after this code.
            ReadFailure::Log(ReadError::OutOfRange { .. }) | ReadFailure::Stopped(_) => {
                ErrorCode::NOT_LEADER_OR_FOLLOWER
            }
            ReadFailure::Log(ReadError::Corrupt(_)) => ErrorCode::CORRUPT_MESSAGE,
            ReadFailure::Store(error) if error.is_bad_object() => ErrorCode::CORRUPT_MESSAGE,
            ReadFailure::Log(ReadError::Io(_)) | ReadFailure::Store(_) => {
                ErrorCode::KAFKA_STORAGE_ERROR
            }
        };
        Self::new(code, failure.to_string())
    }
}
