//! Sets up logging to stderr, as text or JSON. Stdout is reserved for a command's result.

mod levels;

use std::io::{self, IsTerminal};
use std::sync::Arc;

use levels::{LogLevels, Reload};
use ottla_config::{Log, LogFormat};
use ottla_server::Loggers;
use tracing_subscriber::{EnvFilter, reload};

/// The default log filter for openraft, which allows only errors. At more verbose levels, openraft
/// logs every step and every message to an unreachable broker.
///
/// Two targets are disabled because they log an error whenever a Raft core stops, which happens on
/// every broker shutdown and topic deletion. Ottla logs its own message, once, for an unreachable
/// broker and for a core that stops for any other reason.
const QUIET: &str = "openraft=error,openraft::raft=off,openraft::core::heartbeat=off";

/// Initializes logging for the process. Call this before anything is logged. Later calls have no
/// effect. Returns the handle that changes the log levels.
pub fn init(log: &Log) -> Arc<dyn Loggers> {
    // If `log.level` mentions openraft, the operator wants openraft's logs.
    let quiet = if log.level.contains("openraft") {
        "openraft=error"
    } else {
        QUIET
    };
    let filter = format!("{quiet},{}", with_crate_targets(&log.level));
    let lines = tracing_subscriber::fmt()
        // A failed write would be reported with `eprintln!`, which then panics.
        .log_internal_errors(false)
        .with_env_filter(EnvFilter::new(&filter))
        .with_writer(io::stderr);
    let (reload, set) = match log.format {
        LogFormat::Text => {
            let lines = lines.with_ansi(io::stderr().is_terminal());
            let lines = lines.with_filter_reloading();
            (reloader(lines.reload_handle()), lines.try_init())
        }
        LogFormat::Json => {
            let lines = lines.json().flatten_event(true).with_filter_reloading();
            (reloader(lines.reload_handle()), lines.try_init())
        }
    };
    // `try_init` fails only if logging is already initialized.
    drop(set);
    Arc::new(LogLevels::new(filter, reload))
}

fn reloader<S: 'static>(handle: reload::Handle<EnvFilter, S>) -> Reload {
    // `modify` fails only for a subscriber that was never installed.
    Box::new(move |build| drop(handle.modify(|filter| *filter = build())))
}

/// Translates targets such as `ottla::raft` into crate names.
fn with_crate_targets(filter: &str) -> String {
    filter.replace("ottla::", "ottla_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn module_style_targets_are_translated_to_crate_names() {
        assert_eq!(
            with_crate_targets("info,ottla::raft=debug,ottla::rpc::port=off,ottla_log=warn"),
            "info,ottla_raft=debug,ottla_rpc::port=off,ottla_log=warn"
        );
    }
}
