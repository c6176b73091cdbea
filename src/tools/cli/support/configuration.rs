//! Renders the broker's configuration for a support bundle, and finds the secrets that it refers
//! to.
//!
//! The file's text is never copied. A value is included only if it is valid for a known key, which
//! keeps comments, unknown keys and misplaced passwords out of the bundle.

use std::fs;
use std::path::Path;

use ottla_cli_common::login::{Login, Profile};
use ottla_client::read_secret;
use ottla_config::{ConfigEntry, Problem, Secret, ValueOrigin, entries, lenient};

use super::redact::{REDACTED, server_of};
use crate::host::LocalBroker;

/// A key or variable whose name contains one of these words is treated as a secret.
const SENSITIVE_WORDS: [&str; 5] = ["pass", "token", "secret", "authorization", "key"];
/// The cloud providers' variables that hold secrets for the object store.
const STORAGE_SECRETS: [&str; 6] = [
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AZURE_CLIENT_SECRET",
    "AZURE_STORAGE_ACCOUNT_KEY",
    "AZURE_STORAGE_KEY",
    "AZURE_STORAGE_SAS_TOKEN",
];
/// A value longer than this cannot be a name, address or path.
const VALUE_BYTES_MAX: usize = 300;

pub(super) struct Configuration {
    entries: Vec<ConfigEntry>,
    /// The reason why the configuration file could not be read, if any.
    pub(super) unreadable: Option<String>,
}

impl Configuration {
    pub(super) fn of(broker: &LocalBroker) -> Self {
        let read = |file: &Path| {
            let bytes = fs::read(file).map_err(|error| format!("{}: {error}", file.display()))?;
            lenient::decode(&bytes)
                .map_err(|error| format!("{}: line {} is not UTF-8", file.display(), error.line))
        };
        let text = broker.file.as_deref().map_or(Ok(String::new()), read);
        Self {
            entries: entries(text.as_deref().unwrap_or_default(), &broker.environment),
            unreadable: text.err(),
        }
    }

    pub(super) fn text(&self) -> String {
        let line = |entry: &ConfigEntry| {
            let origin = entry
                .line
                .map_or("the environment".to_owned(), |line| format!("line {line}"));
            match entry {
                ConfigEntry {
                    is_known: false, ..
                } => format!("# {origin}: an unknown key {REDACTED}\n"),
                ConfigEntry {
                    is_taken: false,
                    key,
                    ..
                } => format!("# {origin}: {key} has an invalid value {REDACTED}\n"),
                ConfigEntry { key, value, .. } => format!("{key} = {}  # {origin}\n", shown(value)),
            }
        };
        // Skip environment variables that do not set a config key, such as OTTLA_PASSWORD, which
        // the CLI reads.
        let entries = self
            .entries
            .iter()
            .filter(|entry| entry.is_known || entry.line.is_some());
        "# All other keys have their defaults.\n".to_owned()
            + &entries.map(line).collect::<String>()
    }

    /// Returns every secret that the configuration contains or refers to.
    pub(super) fn secrets(&self, broker: &LocalBroker) -> Vec<String> {
        let read = |place: &Secret| match place {
            // The secret is read only to redact it, so the permissions of the broker's user are not
            // checked.
            Secret::File(file) => file.is_file().then(|| read_secret(file).ok())?,
            Secret::Env(_) => broker.secret(place).ok(),
        };

        let mut found = Vec::new();
        for entry in &self.entries {
            let Some(text) = entry.value.as_str() else {
                continue;
            };
            let is_telling = SENSITIVE_WORDS
                .iter()
                .any(|word| entry.key.to_lowercase().contains(word));
            found.extend(match text.split_once(':') {
                Some(("file", path)) if is_telling => read(&Secret::File(path.into())),
                // If no such variable is set, the supposed variable name may be the password
                // itself.
                Some(("env", name)) if is_telling => {
                    read(&Secret::Env(name.into())).or_else(|| Some(name.to_owned()))
                }
                _ => (is_pasted(text) || (is_telling && !entry.is_taken)).then(|| text.to_owned()),
            });
        }

        // Also use the loaded configuration, in which `~` and paths relative to the broker's
        // working directory are resolved.
        if let Ok(config) = &broker.config {
            let places = [
                &config.security.admin_password,
                &config.admin.token,
                &config.admin.otlp_authorization,
                &config.storage.secret_key,
                &config.delegation_tokens.secret,
            ];
            found.extend(places.into_iter().flatten().filter_map(read));
            let profiles = config
                .links
                .profiles_dir
                .iter()
                .flat_map(std::fs::read_dir)
                .flatten()
                .flatten();
            for file in profiles.map(|it| it.path()).filter(|it| it.is_file()) {
                let registry = Profile::read(&file).ok().and_then(|it| it.registry);
                found.extend(Login::for_other_cluster(Some(file)).secrets());
                found.extend(
                    registry
                        .into_iter()
                        .flat_map(|it| [it.user_info, it.token])
                        .flatten(),
                );
            }
        }

        let variables = broker.environment.iter();
        let of_store = variables.filter(|(name, _)| STORAGE_SECRETS.contains(&name.as_str()));
        found.extend(of_store.map(|(_, value)| value.trim().to_owned()));
        found
    }
}

/// Returns whether a value looks like pasted file content, such as a key or a key set, instead of a
/// path.
fn is_pasted(text: &str) -> bool {
    text.len() > VALUE_BYTES_MAX
        || text.trim().contains('\n')
        || text.trim().starts_with(['{', '-']) && text.len() > 20
}

fn shown(value: &toml::Value) -> toml::Value {
    match value {
        toml::Value::String(text) if is_pasted(text) => REDACTED.into(),
        toml::Value::String(text) if text.contains("://") && !text.starts_with("file:") => {
            server_of(text).into()
        }
        toml::Value::Array(items) => toml::Value::Array(items.iter().map(shown).collect()),
        other => other.clone(),
    }
}

/// Describes the location of a configuration error without quoting the value.
pub(super) fn describe_location(problem: &Problem) -> String {
    match &problem.origin {
        ValueOrigin::Default => problem.to_string(),
        origin => format!("{origin} is invalid; run `ottla doctor` on that host for details"),
    }
}
