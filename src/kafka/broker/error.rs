//! The error type for broker startup and shutdown.

use ottla_flush::blocking::DiskStopped;
use ottla_log::journal::JournalError;
use ottla_raft::StartError;
use ottla_state::metadata::ClusterVersion;

use crate::identity::IdentityError;

/// An error that prevents a broker from starting or from shutting down cleanly.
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
    /// The broker cannot bootstrap, join or rejoin a cluster.
    #[error("{0}")]
    Cluster(String),
    /// The cluster version is too low to serve clients, and cannot be raised.
    #[error("cannot migrate to cluster version {version}: {0}", version = ClusterVersion::OLDEST_SERVED)]
    Migration(String),
    /// A certificate or secret is unusable, or a port would be exposed without authentication.
    #[error("{0}")]
    Security(String),
    /// A listener could not be opened.
    #[error("listen on {address} for {what}: {source}")]
    Listen {
        /// The address to listen on.
        address: String,
        /// The purpose of the listener, such as "Kafka clients".
        what: &'static str,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The disk's worker threads have stopped.
    #[error(transparent)]
    Disk(#[from] DiskStopped),
}

impl From<StartError> for BrokerError {
    fn from(error: StartError) -> Self {
        Self::Controller(error.to_string())
    }
}
