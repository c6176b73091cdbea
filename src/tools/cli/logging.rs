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

/// Log targets of the 0.1.0 releases, without `ottla::`, whose code has moved.
const MOVED_TARGETS: &[(&str, &str)] = &[
    ("admin", "ottla_admin_port"),
    ("broker::membership", "ottla_broker::registration"),
    ("cli::console", "ottla_console"),
    ("cli::watchdog", "ottla_broker::watchdog"),
    ("cluster", "ottla_rpc"),
    ("machine", "ottla_state"),
    ("raft::disk_full", "ottla_flush::disk_full"),
    ("raft::flusher", "ottla_flush::flusher"),
    ("server::sign_in", "ottla_server::authentication"),
];

/// Translates targets such as `ottla::raft` into crate names, so that an existing `log.level` keeps
/// working.
fn with_crate_targets(filter: &str) -> String {
    let mut directives = Vec::new();
    for directive in filter.split(',') {
        let Some(rest) = directive.strip_prefix("ottla::") else {
            directives.push(directive.to_owned());
            continue;
        };
        let (path, level) = rest.split_at(rest.find('=').unwrap_or(rest.len()));
        let moved = MOVED_TARGETS
            .iter()
            .find_map(|(old, new)| Some(format!("{new}{}", rest.strip_prefix(old)?)));
        directives.push(moved.unwrap_or_else(|| format!("ottla_{rest}")));
        // A directive also covered the submodules that are now in other crates.
        let below = MOVED_TARGETS
            .iter()
            .filter(|(old, _)| old.starts_with(&format!("{path}::")));
        directives.extend(below.map(|(_, new)| format!("{new}{level}")));
    }
    Vec::from_iter(directives.iter().map(|it| levels::with_present_name(it))).join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn legacy_log_targets_are_translated_to_crate_names() {
        let filter = with_crate_targets(
            "info,ottla::raft=debug,ottla::cluster::port=off,ottla_log=warn,ottla=info,ottla_web=off",
        );
        assert_eq!(
            filter,
            "info,ottla_raft=debug,ottla_flush::disk_full=debug,ottla_flush::flusher=debug,\
             ottla_rpc::port=off,ottla_log=warn,ottla=info,ottla_http_server=off"
        );
    }
}
