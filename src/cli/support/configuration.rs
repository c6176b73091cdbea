//! The configuration as a bundle shows it, and the secrets that it leads to.
//!
//! No text of the file is copied. A value is shown only if a key of Ottla's takes it, so that comments, unknown keys
//! and a password in the wrong place stay out.

use std::fs;
use std::path::Path;

use super::redact::{LEFT_OUT, server_of};
use crate::cli::client::read_secret;
use crate::cli::host::LocalBroker;
use crate::config::{Entry, Origin, Problem, Secret, entries, lenient};

/// Words in the names of keys and variables whose values are secrets.
const TELLING_WORDS: [&str; 5] = ["pass", "token", "secret", "authorization", "key"];
/// No name, address or path is longer.
const VALUE_BYTES_MAX: usize = 300;

pub(super) struct Configuration {
    entries: Vec<Entry>,
    /// Why the file's entries are missing.
    pub(super) unreadable: Option<String>,
}

impl Configuration {
    pub(super) fn of(broker: &LocalBroker) -> Self {
        let read = |file: &Path| {
            let bytes = fs::read(file).map_err(|error| format!("{}: {error}", file.display()))?;
            lenient::decode(&bytes).map_err(|error| format!("{}: line {} is not UTF-8", file.display(), error.line))
        };
        let text = broker.file.as_deref().map_or(Ok(String::new()), read);
        Self { entries: entries(text.as_deref().unwrap_or_default(), &broker.environment), unreadable: text.err() }
    }

    pub(super) fn text(&self) -> String {
        let line = |entry: &Entry| {
            let origin = entry.line.map_or("the environment".to_owned(), |line| format!("line {line}"));
            match entry {
                Entry { is_known: false, .. } => format!("# {origin}: an unknown key {LEFT_OUT}\n"),
                Entry { is_taken: false, key, .. } => format!("# {origin}: {key} has a wrong value {LEFT_OUT}\n"),
                Entry { key, value, .. } => format!("{key} = {}  # {origin}\n", shown(value)),
            }
        };
        // Commands read variables that set no key, like OTTLA_PASSWORD.
        let entries = self.entries.iter().filter(|entry| entry.is_known || entry.line.is_some());
        "# All other keys have their defaults.\n".to_owned() + &entries.map(line).collect::<String>()
    }

    /// Returns every secret that is in the configuration, or that it says the place of.
    pub(super) fn secrets(&self, broker: &LocalBroker) -> Vec<String> {
        let read = |place: &Secret| match place {
            // Its text only serves to be taken out, so the broker's rights do not matter.
            Secret::File(file) => file.is_file().then(|| read_secret(file).ok())?,
            Secret::Env(_) => broker.secret(place).ok(),
        };
        let mut found = Vec::new();
        for entry in &self.entries {
            let Some(text) = entry.value.as_str() else { continue };
            let is_telling = TELLING_WORDS.iter().any(|word| entry.key.to_lowercase().contains(word));
            found.extend(match text.split_once(':') {
                Some(("file", path)) if is_telling => read(&Secret::File(path.into())),
                // The name of a variable that is not set may be the password itself.
                Some(("env", name)) if is_telling => read(&Secret::Env(name.into())).or_else(|| Some(name.to_owned())),
                _ => (is_pasted(text) || (is_telling && !entry.is_taken)).then(|| text.to_owned()),
            });
        }
        // Once it has loaded, paths with ~ and those from the broker's working directory lead to their files.
        if let Ok(config) = &broker.config {
            let places = [&config.security.admin_password, &config.admin.token, &config.admin.otlp_authorization];
            found.extend(places.into_iter().flatten().filter_map(read));
        }
        found
    }
}

/// Whether a value is the content of a file, like a key or a set of keys, where its path belongs.
fn is_pasted(text: &str) -> bool {
    text.len() > VALUE_BYTES_MAX || text.trim().contains('\n') || text.trim().starts_with(['{', '-']) && text.len() > 20
}

fn shown(value: &toml::Value) -> toml::Value {
    match value {
        toml::Value::String(text) if is_pasted(text) => LEFT_OUT.into(),
        toml::Value::String(text) if text.contains("://") && !text.starts_with("file:") => server_of(text).into(),
        toml::Value::Array(items) => toml::Value::Array(items.iter().map(shown).collect()),
        other => other.clone(),
    }
}

/// Says where a mistake is, and nothing of what stands there.
pub(super) fn place_of(problem: &Problem) -> String {
    match &problem.origin {
        Origin::Default => problem.to_string(),
        origin => format!("{origin} has a mistake, which `ottla doctor` names on that machine"),
    }
}
