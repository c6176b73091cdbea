//! Sets up logging to stderr, as text or JSON. Stdout is reserved for a command's result.

use std::io::{self, IsTerminal};

use tracing_subscriber::EnvFilter;

use crate::config::{Log, LogFormat};

/// The default log filter for openraft, which allows only errors. At more verbose levels, openraft logs every step and every message to an unreachable broker.
///
/// Two targets are disabled because they log an error whenever a Raft core stops, which happens on every broker shutdown and topic deletion. Ottla logs its own message, once, for an unreachable broker and for a core that stops for any other reason.
const QUIET: &str = "openraft=error,openraft::raft=off,openraft::core::heartbeat=off";

/// Initializes logging for the process. Call this before anything is logged. Later calls have no effect.
pub fn init(log: &Log) {
    // If `log.level` mentions openraft, the operator wants openraft's logs.
    let quiet = if log.level.contains("openraft") { "openraft=error" } else { QUIET };
    let filter = EnvFilter::new(format!("{quiet},{}", log.level));
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(io::stderr);
    let set = match log.format {
        LogFormat::Text => lines.with_ansi(io::stderr().is_terminal()).try_init(),
        LogFormat::Json => lines.json().flatten_event(true).try_init(),
    };
    // `try_init` fails only if logging is already initialized.
    drop(set);
}
