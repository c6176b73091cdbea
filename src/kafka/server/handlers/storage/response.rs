//! The errors and numbers in the responses to OttlaStorage.

use std::time::Duration;

use ottla_archiver::ArchiveError;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::OttlaStorageResponse;

use crate::handlers::alter::ApiError;

pub(super) type Outcome = Result<OttlaStorageResponse, ApiError>;

pub(super) fn signed(value: impl TryInto<i64>) -> i64 {
    value.try_into().unwrap_or(i64::MAX)
}

pub(super) fn millis(duration: Duration) -> i64 {
    signed(duration.as_millis())
}

pub(super) fn no_store() -> ApiError {
    let why = "This broker has no object store: set storage.url on every broker.";
    (ErrorCode::POLICY_VIOLATION, why.to_owned())
}

pub(super) fn failed(error: ArchiveError) -> ApiError {
    match error {
        ArchiveError::Other(why) => (ErrorCode::POLICY_VIOLATION, why),
        error @ ArchiveError::Unfinished(_) => {
            (ErrorCode::OPERATION_NOT_ATTEMPTED, error.to_string())
        }
        error => (
            ErrorCode::KAFKA_STORAGE_ERROR,
            format!("{error}; the request can be repeated"),
        ),
    }
}
