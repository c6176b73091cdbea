//! The error of an administrative operation.

use ottla_base::printable::shown;
use ottla_client::ClientError;
use ottla_client::reader::{FetchError, UnreadableRecords};

/// Why an administrative operation failed.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    /// The cluster rejected a request or was unreachable.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// Data from a broker or a file is corrupt or malformed.
    #[error("{}: {problem}", shown(.what))]
    Data {
        /// The source of the data.
        what: String,
        /// A description of the problem.
        problem: String,
    },
    /// The group does not exist.
    #[error("group {} does not exist", shown(.0))]
    NoGroup(String),
    /// The user, ACL, quota or schema does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The arguments conflict with each other or with the resource that they apply to.
    #[error("{0}")]
    Usage(String),
    /// The schema registry rejected a request, or a check failed.
    #[error("{0}")]
    Rejected(String),
    /// The schema registry is unreachable, or cannot respond at the moment.
    #[error("{0}")]
    Unavailable(String),
    /// The caller has stopped the operation.
    #[error("stopped before the end of the input")]
    Stopped,
}

impl From<UnreadableRecords> for AdminError {
    fn from(UnreadableRecords { position, problem }: UnreadableRecords) -> Self {
        let what = format!(
            "partition {} of topic {}",
            position.partition, position.topic
        );
        Self::Data { what, problem }
    }
}

impl From<Box<FetchError>> for AdminError {
    fn from(failed: Box<FetchError>) -> Self {
        failed.corruption().map_or(failed.error.into(), Self::from)
    }
}

impl AdminError {
    /// Returns whether the request was denied by ACLs.
    #[must_use]
    pub fn is_unauthorized(&self) -> bool {
        matches!(self, Self::Client(error) if error.is_unauthorized())
    }
}
