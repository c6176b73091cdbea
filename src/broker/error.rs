//! Why a broker did not start.

use super::identity::IdentityError;
use crate::log::journal::JournalError;
use crate::raft::StartError;
use crate::raft::blocking::DiskStopped;

/// Why a broker did not start.
#[derive(Debug, thiserror::Error)]
pub enum BrokerError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The journal cannot be used.
    #[error("open the journal: {0}")]
    Journal(#[from] JournalError),
    /// The controller's log or group cannot be used.
    #[error("open the controller: {0}")]
    Controller(String),
    /// There is no cluster for this broker.
    #[error("{0}")]
    Cluster(String),
    /// A certificate or a secret cannot be used, or a port would be open.
    #[error("{0}")]
    Security(String),
    /// A listener could not be opened.
    #[error("listen on {address} for {what}: {source}")]
    Listen {
        /// The address.
        address: String,
        /// What for.
        what: &'static str,
        /// The cause.
        source: std::io::Error,
    },
    /// The disk stopped during the start.
    #[error(transparent)]
    Disk(#[from] DiskStopped),
}

impl From<StartError> for BrokerError {
    fn from(error: StartError) -> Self {
        Self::Controller(error.to_string())
    }
}
