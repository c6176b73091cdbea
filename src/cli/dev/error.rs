//! Why `ottla dev` fails, and how it says so.

use std::io::{self, Write};
use std::path::PathBuf;

use crate::cli::exit::Exit;

/// Why the cluster did not start, or has ended.
#[derive(Debug, thiserror::Error)]
pub enum DevError {
    /// The brokers need ports above 65535.
    #[error("--port {port}: {number} brokers need ports up to {last}, and there are 65535")]
    Ports {
        /// The first port.
        port: u16,
        /// How many brokers.
        number: u16,
        /// The last port needed.
        last: u32,
    },
    /// Ports that are not free.
    #[error("{}; stop what listens there, or take other ports with --port", .0.join("; "))]
    InUse(Vec<String>),
    /// The directory belongs to a larger cluster, whose majority would be missing.
    #[error("{} holds the data of {found} brokers: start them all with -n {found}", dir.display())]
    MoreBrokers {
        /// The directory.
        dir: PathBuf,
        /// How many brokers' data it holds.
        found: u16,
    },
    /// The operating system refused.
    #[error("{what}: {source}")]
    Io {
        /// What was tried.
        what: String,
        /// What the operating system said.
        source: io::Error,
    },
    /// The certificates could not be made.
    #[error("making certificates: {0}")]
    Certificates(String),
    /// The directory belongs to a closed cluster, whose ACLs would refuse every client without a login.
    #[error("{} holds the data of a secure cluster: start it with --secure", .0.display())]
    Secure(PathBuf),
    /// A broker ended before it was ready.
    #[error("broker-{broker} ended before the cluster was ready ({how})")]
    NotReady {
        /// The broker's id.
        broker: u16,
        /// Its exit code or signal.
        how: String,
    },
    /// All brokers have ended.
    #[error("no broker is left")]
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
            Self::InUse(_) | Self::Certificates(_) | Self::Io { .. } | Self::NotReady { .. } | Self::NoneLeft => {
                Exit::Failed
            }
        }
    }
}

/// Prints a line to stderr. If stderr is closed, that is no reason to fail.
pub(super) fn say(line: std::fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr().lock(), "{line}");
}
