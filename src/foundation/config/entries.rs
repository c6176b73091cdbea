//! Lists the individual keys set by a file and the environment, even if the configuration as a
//! whole is invalid.

use toml::de::{DeTable, DeValue};

use crate::keys::KEYS;
use crate::listener::Listener;
use crate::read::{env_name, full_name};
use crate::value::RawValue;
use crate::{Config, listener};

/// One configuration key with its value.
#[derive(Clone, Debug, PartialEq)]
pub struct ConfigEntry {
    /// The 1-based line number in the file, or `None` if an environment variable sets the key.
    pub line: Option<usize>,
    /// The key as `section.name`. An unknown key may be any string.
    pub key: String,
    /// Whether the key is a known configuration key.
    pub is_known: bool,
    /// Whether the value is valid for the key.
    pub is_taken: bool,
    /// The value. TOML types that no key accepts are replaced by an empty string.
    pub value: toml::Value,
}

/// Returns the entries of a TOML file in file order, followed by the entries of the `OTTLA_*`
/// environment variables.
#[must_use]
pub fn entries(text: &str, environment: &[(String, String)]) -> Vec<ConfigEntry> {
    let line_of = |position: usize| {
        text.get(..position)
            .map_or(1, |before| before.matches('\n').count() + 1)
    };
    let (table, errors) = DeTable::parse_recoverable(text);
    let broken: Vec<usize> = errors
        .iter()
        .map(|error| line_of(error.span().map_or(0, |span| span.start)))
        .collect();

    let mut found = Vec::new();
    flatten("", table.get_ref(), &mut found);
    found.sort_by_key(|(position, ..)| *position);
    let of_file = found.into_iter().map(|(position, key, value)| {
        let (line, taken) = (
            line_of(position),
            accepts_value(&key, &RawValue::Toml(value)),
        );
        let is_taken = taken == Some(true) && !broken.contains(&line);
        ConfigEntry {
            line: Some(line),
            key,
            is_known: taken.is_some(),
            is_taken,
            value: to_toml_value(value),
        }
    });

    let of_environment = environment
        .iter()
        .filter(|(name, _)| name.starts_with("OTTLA_"))
        .map(|(name, value)| {
            let key = match listener::split_variable(name) {
                Some((_, key)) => format!("{}.{key}", listener::KEY),
                None => KEYS
                    .iter()
                    .find(|key| env_name(key) == *name)
                    .map_or_else(|| name.clone(), full_name),
            };
            let taken = accepts_value(&key, &RawValue::Text(value));
            ConfigEntry {
                line: None,
                key,
                is_known: taken.is_some(),
                is_taken: taken == Some(true),
                value: value.as_str().into(),
            }
        });
    of_file.chain(of_environment).collect()
}

/// Recursively adds each value in a table to `found`, with its byte position and dotted key.
fn flatten<'a>(
    prefix: &str,
    table: &'a DeTable<'a>,
    found: &mut Vec<(usize, String, &'a DeValue<'a>)>,
) {
    for (name, value) in table {
        let key = format!("{prefix}{}", name.get_ref());
        let tables: Vec<&DeTable<'_>> = match value.get_ref() {
            DeValue::Array(items) => items
                .iter()
                .filter_map(|item| item.get_ref().as_table())
                .collect(),
            other => other.as_table().into_iter().collect(),
        };
        tables
            .iter()
            .for_each(|table| flatten(&format!("{key}."), table, found));
        if tables.is_empty() {
            found.push((name.span().start, key, value.get_ref()));
        }
    }
}

/// Returns whether `value` is valid for `key`, or `None` if the key is unknown.
fn accepts_value(key: &str, value: &RawValue<'_>) -> Option<bool> {
    match key.rsplit_once('.')? {
        (listener::KEY, name) => listener::KEYS.contains(&name).then(|| {
            Listener::blank()
                .set(&mut listener::ListenerOptions::default(), name, value)
                .is_ok()
        }),
        _ => KEYS
            .iter()
            .find(|it| full_name(it) == key)
            .map(|it| (it.set)(&mut Config::default(), value).is_ok()),
    }
}

fn to_toml_value(value: &DeValue<'_>) -> toml::Value {
    match value {
        DeValue::String(text) => text.as_ref().into(),
        DeValue::Boolean(yes) => (*yes).into(),
        DeValue::Integer(it) => {
            i64::from_str_radix(it.as_str(), it.radix()).map_or_else(|_| "".into(), Into::into)
        }
        DeValue::Array(items) => toml::Value::Array(
            items
                .iter()
                .map(|item| to_toml_value(item.get_ref()))
                .collect(),
        ),
        _ => "".into(),
    }
}
