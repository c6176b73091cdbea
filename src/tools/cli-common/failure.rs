//! The errors of commands, and their exit codes.

use std::io;

use ottla_admin_client::AdminError;
use ottla_admin_client::registry::RegistryError;
use ottla_base::printable::shown;
use ottla_client::ClientError;
use ottla_client::reader::{FetchError, UnreadableRecords};

use crate::exit::Exit;

const STDOUT: &str = "standard output";

/// The error of a failed subcommand.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The cluster rejected a request or was unreachable.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// Reading input or writing output failed.
    #[error("{what}: {source}")]
    Io {
        /// The stream or operation that failed.
        what: &'static str,
        /// The operating system's error.
        source: io::Error,
    },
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
    /// The cluster is not healthy; the details have been printed.
    #[error("the cluster is not healthy")]
    Unhealthy,
    /// A second signal arrived while the command was shutting down after the first.
    #[error(
        "interrupted before the group's offsets were committed: the next consumer may read some \
         records again"
    )]
    Interrupted,
    /// A signal arrived before the end of a transaction's input.
    #[error("stopped before the end of the input")]
    Stopped,
    /// Some of several operations failed. Each error has already been printed to stderr.
    #[error("{failed} of {of} failed")]
    Partial {
        /// The number of failed operations.
        failed: usize,
        /// The total number of operations.
        of: usize,
    },
}

impl From<RegistryError> for Failure {
    fn from(error: RegistryError) -> Self {
        AdminError::from(error).into()
    }
}

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Self {
        match error {
            AdminError::Client(error) => Self::Client(error),
            AdminError::Data { what, problem } => Self::Data { what, problem },
            AdminError::NoGroup(group) => Self::NoGroup(group),
            AdminError::NotFound(why) => Self::NotFound(why),
            AdminError::Usage(why) => Self::Usage(why),
            AdminError::Rejected(why) => Self::Rejected(why),
            AdminError::Unavailable(why) => Self::Unavailable(why),
            AdminError::Stopped => Self::Stopped,
        }
    }
}

impl From<UnreadableRecords> for Failure {
    fn from(records: UnreadableRecords) -> Self {
        AdminError::from(records).into()
    }
}

impl From<Box<FetchError>> for Failure {
    fn from(failed: Box<FetchError>) -> Self {
        AdminError::from(failed).into()
    }
}

impl Failure {
    /// Returns the exit code for this failure.
    #[must_use]
    pub fn exit(&self) -> Exit {
        match self {
            // A reader such as `head` ended a stream early, which is not a failure.
            Self::Io {
                what: STDOUT,
                source,
            } if source.kind() == io::ErrorKind::BrokenPipe => Exit::Done,
            Self::Client(error) if error.is_unreachable() => Exit::Unreachable,
            Self::Client(error) if error.is_not_found() => Exit::NotFound,
            Self::NoGroup(_) | Self::NotFound(_) => Exit::NotFound,
            Self::Unavailable(_) => Exit::Unreachable,
            Self::Usage(_) => Exit::Usage,
            Self::Client(_)
            | Self::Io { .. }
            | Self::Data { .. }
            | Self::Rejected(_)
            | Self::Unhealthy
            | Self::Interrupted
            | Self::Stopped
            | Self::Partial { .. } => Exit::Failed,
        }
    }

    /// Returns whether the request was denied by ACLs.
    pub fn is_unauthorized(&self) -> bool {
        matches!(self, Self::Client(error) if error.is_unauthorized())
    }

    /// Wraps an error from writing a command's product, such as an export, to standard output.
    #[must_use]
    pub fn lost_product(source: io::Error) -> Self {
        Self::Io {
            what: "standard output is incomplete",
            source,
        }
    }

    /// Wraps an error from writing a stream to standard output. A closed pipe has exit code 0.
    #[must_use]
    pub fn stdout(source: io::Error) -> Self {
        Self::Io {
            what: STDOUT,
            source,
        }
    }
}
