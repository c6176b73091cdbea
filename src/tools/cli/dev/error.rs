//! The errors of `ottla dev`.

use std::io;
use std::path::PathBuf;

use ottla_cli_common::exit::Exit;

/// The reason why the cluster failed to start or stopped.
#[derive(Debug, thiserror::Error)]
pub enum DevError {
    /// The brokers need ports above 65535.
    #[error(
        "--port {port}: {number} brokers need ports up to {last}, but the highest port is 65535"
    )]
    Ports {
        /// The first port.
        port: u16,
        /// The number of brokers.
        number: u16,
        /// The last port needed.
        last: u32,
    },
    /// Some of the required ports are not available.
    #[error("{}; stop the process that is listening, or choose other ports with --port", .0.join("; "))]
    InUse(Vec<String>),
    /// The data directory belongs to a larger cluster, which could lack a majority with fewer
    /// brokers.
    #[error("{} holds the data of {found} brokers: start them all with -n {found}", dir.display())]
    MoreBrokers {
        /// The data directory.
        dir: PathBuf,
        /// The number of brokers that have data in the directory.
        found: u16,
    },
    /// An I/O operation failed.
    #[error("{what}: {source}")]
    Io {
        /// The operation that failed.
        what: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The certificates could not be generated.
    #[error("generating certificates: {0}")]
    Certificates(String),
    /// The data directory belongs to a secured cluster, whose ACLs would reject all unauthenticated
    /// clients.
    #[error("{} holds the data of a secure cluster: start it with --secure", .0.display())]
    Secure(PathBuf),
    /// A broker exited before the cluster was ready.
    #[error("broker-{broker} exited before the cluster was ready ({how})")]
    NotReady {
        /// The broker's id.
        broker: u16,
        /// The exit code or signal of the process.
        how: String,
    },
    /// The topics, the schema or the configs of the demo could not be created.
    #[error("setting up the demo: {0}")]
    Demo(String),
    /// All brokers have exited.
    #[error("all brokers have exited")]
    NoneLeft,
}

impl DevError {
    pub(super) fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let what = what.into();
        move |source| Self::Io { what, source }
    }

    pub(super) fn exit(&self) -> Exit {
        match self {
            Self::Ports { .. } | Self::MoreBrokers { .. } | Self::Secure(_) => Exit::Usage,
            Self::InUse(_)
            | Self::Certificates(_)
            | Self::Demo(_)
            | Self::Io { .. }
            | Self::NotReady { .. }
            | Self::NoneLeft => Exit::Failed,
        }
    }
}
