//! The log levels of a running broker, which Kafka's tools call broker loggers (KIP-412).
//!
//! A logger is a `tracing` target: a crate, or a module in it. Changes last until the broker exits.

use std::collections::BTreeMap;

use ottla_base::sync::Mutex;
use ottla_client_commands::broker::ROOT_LOGGER;
use ottla_notation::suggest::closest;
use ottla_server::Loggers;
use tracing_subscriber::EnvFilter;

/// The crates that log.
const CRATES: &[&str] = &[
    "openraft",
    "ottla_amqp",
    "ottla_archiver",
    "ottla_broker",
    "ottla_bucket",
    "ottla_cli",
    "ottla_config",
    "ottla_console",
    "ottla_controller",
    "ottla_coordinator",
    "ottla_flush",
    "ottla_http_server",
    "ottla_link",
    "ottla_log",
    "ottla_queue",
    "ottla_raft",
    "ottla_rpc",
    "ottla_security",
    "ottla_server",
    "ottla_tables",
];
const LEVELS: [&str; 6] = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR", "OFF"];
/// Limits on what clients can add to the filter, because any module path is accepted.
const OVERRIDES_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 200;

/// Replaces the subscriber's filter with the one that the argument builds.
pub(super) type Reload = Box<dyn Fn(&dyn Fn() -> EnvFilter) + Send + Sync>;

/// The configured log filter, and the levels that override it.
pub(super) struct LogLevels {
    configured: String,
    overrides: Mutex<BTreeMap<String, &'static str>>,
    reload: Reload,
}

impl LogLevels {
    pub(super) fn new(configured: String, reload: Reload) -> Self {
        Self {
            configured,
            overrides: Mutex::default(),
            reload,
        }
    }

    /// Returns the filter's directives. A later directive replaces one with the same target.
    fn directives(&self) -> String {
        let mut directives = self.configured.clone();
        for (name, level) in self.overrides.lock().iter() {
            directives += &match name.as_str() {
                ROOT_LOGGER => format!(",{level}"),
                target => format!(",{target}={level}"),
            };
        }
        directives
    }
}

impl Loggers for LogLevels {
    fn levels(&self) -> BTreeMap<String, String> {
        let directives = self.directives();
        let explicit: BTreeMap<&str, &str> = directives
            .split(',')
            .map(|it| it.rsplit_once('=').unwrap_or((ROOT_LOGGER, it)))
            .collect();
        // The filter picks the longest prefix, which is the last one in sorted order.
        let level_of = |name: &str| {
            let inherited = explicit.iter().rfind(|(it, _)| name.starts_with(**it));
            let level = inherited
                .map(|(_, level)| level)
                .or(explicit.get(ROOT_LOGGER));
            level.unwrap_or(&"OFF").to_uppercase()
        };
        let names = CRATES.iter().chain(explicit.keys()).chain([&ROOT_LOGGER]);
        names.map(|it| ((*it).to_owned(), level_of(it))).collect()
    }

    fn alter(&self, changes: &[(&str, Option<&str>)], validate_only: bool) -> Result<(), String> {
        let listed = self.levels();
        let mut checked = Vec::new();
        for (name, level) in changes {
            let target = (*name).to_owned();
            if !listed.contains_key(&target) && !is_module(&target) {
                return Err(unknown_logger(name));
            }
            checked.push((target, level.map(|it| parse_level(name, it)).transpose()?));
        }

        {
            let mut overrides = self.overrides.lock();
            let mut changed = overrides.clone();
            for (name, level) in &checked {
                match level {
                    Some(level) => changed.insert(name.clone(), level),
                    None => changed.remove(name),
                };
            }
            if changed.len() > OVERRIDES_MAX {
                return Err(format!(
                    "At most {OVERRIDES_MAX} loggers can have a level of their own: reset some."
                ));
            }
            if validate_only || changed == *overrides {
                return Ok(());
            }
            *overrides = changed;
        }

        // The filter is built while the subscriber is locked, so the last of several concurrent
        // changes installs all of them.
        (self.reload)(&|| EnvFilter::new(self.directives()));
        tracing::info!(filter = self.directives(), "changed the log levels");
        Ok(())
    }
}

/// Returns whether `name` has the form of a module path in one of [`CRATES`].
fn is_module(name: &str) -> bool {
    let is_identifier = |part: &str| {
        !part.is_empty()
            && part
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || it == b'_')
    };
    let mut parts = name.split("::");
    name.len() <= NAME_BYTES_MAX
        && parts.next().is_some_and(|it| CRATES.contains(&it))
        && parts.all(is_identifier)
}

fn unknown_logger(name: &str) -> String {
    let known = || CRATES.iter().copied().chain([ROOT_LOGGER]);
    let similar = known()
        .find(|it| it.strip_prefix("ottla_") == Some(name))
        .or_else(|| closest(name, known()));
    match similar {
        Some(similar) => format!("Logger {name} does not exist. Did you mean {similar}?"),
        None => format!("Logger {name} does not exist. `ottla broker logger list` lists them."),
    }
}

fn parse_level(name: &str, level: &str) -> Result<&'static str, String> {
    // Kafka's tools offer FATAL, and the broker logs fatal errors as errors.
    let upper = level.trim().to_ascii_uppercase();
    let wanted = if upper == "FATAL" { "ERROR" } else { &upper };
    LEVELS.into_iter().find(|it| *it == wanted).ok_or_else(|| {
        format!(
            "Cannot set the log level of {name} to {level}. Valid log levels are {}.",
            LEVELS.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loggers() -> LogLevels {
        LogLevels::new("warn,ottla_log=debug".to_owned(), Box::new(|_| {}))
    }

    #[test]
    fn a_logger_inherits_its_level_and_a_reset_restores_the_configured_one() {
        let loggers = loggers();
        let levels = || ["root", "ottla_raft", "ottla_log"].map(|it| loggers.levels()[it].clone());
        assert_eq!(levels(), ["WARN", "WARN", "DEBUG"]);
        let changes = [("root", Some("info")), ("ottla_log", Some("FATAL"))];
        loggers.alter(&changes, false).unwrap();
        assert_eq!(levels(), ["INFO", "INFO", "ERROR"]);
        let changes = [("root", None), ("ottla_log", None)];
        loggers.alter(&changes, false).unwrap();
        assert_eq!(levels(), ["WARN", "WARN", "DEBUG"]);
    }

    #[test]
    fn a_rejected_or_validated_request_changes_nothing() {
        let loggers = loggers();
        let before = loggers.levels();
        let valid = ("ottla_raft::transport", Some("TRACE"));
        for (name, level) in [
            ("kafka.server", "INFO"),
            ("ottla_raft::a,trace", "INFO"),
            ("ottla_raft::", "INFO"),
            ("", "INFO"),
            ("root", "LOUD"),
        ] {
            assert!(loggers.alter(&[valid, (name, Some(level))], false).is_err());
        }
        let names = (0..=OVERRIDES_MAX).map(|it| format!("ottla_log::m{it}"));
        let names: Vec<_> = names.collect();
        let many: Vec<_> = names.iter().map(|it| (&**it, Some("INFO"))).collect();
        assert!(loggers.alter(&many, false).is_err());
        loggers.alter(&[valid], true).unwrap();
        assert_eq!(loggers.levels(), before);
    }

    #[test]
    fn every_crate_that_logs_is_a_logger() {
        let sources = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let folders = sources
            .read_dir()
            .unwrap()
            .filter_map(|it| it.unwrap().path().read_dir().ok());
        for entry in folders.flatten().map(Result::unwrap) {
            let manifest = std::fs::read_to_string(entry.path().join("Cargo.toml"));
            let name = format!("ottla_{}", entry.file_name().display()).replace('-', "_");
            if manifest.is_ok_and(|it| it.contains("\ntracing.")) && name != "ottla_test_deps" {
                assert!(CRATES.contains(&&*name), "{name}");
            }
        }
    }
}
