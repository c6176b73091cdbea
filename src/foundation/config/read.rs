//! Parses the configuration sources using the table of keys: first the file, then the environment,
//! then the flags.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use toml::de::{DeTable, DeValue};

use crate::environment::is_injected;
use crate::keys::{KEYS, Key};
use crate::lenient::describe_confusable;
use crate::listener::{Listener, ListenerOptions};
use crate::problem::{Problem, ValueOrigin, nearest};
use crate::value::RawValue;
use crate::{Config, listener};

/// The prefix of the environment variables that set keys, which have the form
/// `OTTLA_<SECTION>_<KEY>`.
const ENV_PREFIX: &str = "OTTLA_";

static KEYS_BY_ENV_NAME: LazyLock<BTreeMap<String, &Key>> =
    LazyLock::new(|| KEYS.iter().map(|key| (env_name(key), key)).collect());

/// A command-line flag that overrides a configuration key.
#[derive(Clone, Debug)]
pub struct Flag {
    /// The flag name, such as `--listen`.
    pub name: &'static str,
    /// The key that the flag sets, such as `kafka.listen`.
    pub key: &'static str,
    /// The value given for the flag.
    pub value: String,
}

/// The sources of a configuration, in order of increasing precedence.
#[derive(Clone, Debug, Default)]
pub struct Sources<'a> {
    /// The file name, used in error messages, and the file contents.
    pub file: Option<(&'a str, &'a str)>,
    /// All environment variables. Names that do not start with `OTTLA_<SECTION>_` are ignored.
    /// Invalid UTF-8 is represented by U+FFFD.
    pub env: Vec<(String, String)>,
    /// The command-line flags.
    pub flags: Vec<Flag>,
}

/// The source of each key that was set, by full key name.
pub(super) type Origins = BTreeMap<String, ValueOrigin>;

/// An environment variable that sets one key of a named listener.
struct ListenerVariable<'a> {
    name: &'a str,
    key: &'static str,
    value: &'a str,
}

struct Reader<'a> {
    config: &'a mut Config,
    origins: Origins,
    problems: Vec<Problem>,
}

/// Applies the sources to `config`. Returns the source of each key that was set, and the problems
/// found.
pub(super) fn read(sources: &Sources<'_>, config: &mut Config) -> (Origins, Vec<Problem>) {
    let mut reader = Reader {
        config,
        origins: Origins::new(),
        problems: Vec::new(),
    };
    if let Some((name, text)) = sources.file {
        reader.file(name, text);
    }
    // Sorted by name, because the order of the environment is arbitrary.
    let mut listeners: BTreeMap<String, Vec<ListenerVariable<'_>>> = BTreeMap::new();
    for (name, value) in sources
        .env
        .iter()
        .filter(|(name, value)| !is_injected(name, value))
    {
        match listener::split_variable(name) {
            Some((listener, key)) => listeners
                .entry(listener.to_uppercase())
                .or_default()
                .push(ListenerVariable { name, key, value }),
            None => reader.env(name, value),
        }
    }
    for (name, variables) in &listeners {
        reader.env_listener(name, variables);
    }
    for flag in &sources.flags {
        let key = KEYS
            .iter()
            .find(|key| full_name(key) == flag.key)
            .expect("every flag refers to a key in KEYS");
        reader.set(
            key,
            &RawValue::Text(&flag.value),
            ValueOrigin::Flag(flag.name),
        );
    }
    (reader.origins, reader.problems)
}

pub(super) fn full_name(key: &Key) -> String {
    format!("{}.{}", key.section, key.name)
}

pub(super) fn env_name(key: &Key) -> String {
    format!("{ENV_PREFIX}{}_{}", key.section, key.name).to_uppercase()
}

fn is_section(name: &str) -> bool {
    KEYS.iter().any(|key| key.section == name)
}

impl Reader<'_> {
    fn set(&mut self, key: &Key, value: &RawValue<'_>, origin: ValueOrigin) {
        match (key.set)(self.config, value) {
            Ok(()) => {
                self.origins.insert(full_name(key), origin);
            }
            Err(what) => self.problem(origin, full_name(key), what, None),
        }
    }

    fn problem(
        &mut self,
        origin: ValueOrigin,
        key: impl Into<String>,
        what: impl Into<String>,
        near: Option<String>,
    ) {
        self.problems.push(Problem {
            origin,
            key: key.into(),
            what: what.into(),
            suggestion: near,
        });
    }

    fn file(&mut self, name: &str, text: &str) {
        let line_of = |position: usize| {
            text.get(..position)
                .map_or(1, |before| before.matches('\n').count() + 1)
        };
        let origin = |position: usize| ValueOrigin::File {
            name: name.into(),
            line: line_of(position),
        };
        let (table, errors) = DeTable::parse_recoverable(text);
        for error in &errors {
            let at = error.span().map_or(0, |span| span.start);
            let line = text.lines().nth(line_of(at) - 1).unwrap_or_default();
            let cause = describe_confusable(line)
                .map(|cause| format!(" ({cause})"))
                .unwrap_or_default();
            self.problem(origin(at), "", format!("{}{cause}", error.message()), None);
        }
        if !errors.is_empty() {
            return; // Values parsed near a syntax error are unreliable.
        }

        for (section, entries) in table.get_ref() {
            let (section, at) = (section.get_ref(), section.span().start);
            let entries = match entries.get_ref() {
                DeValue::Table(entries) if is_section(section) => entries,
                DeValue::Table(_) => {
                    let near = nearest(section, KEYS.iter().map(|key| key.section));
                    self.problem(
                        origin(at),
                        &**section,
                        "unknown section",
                        near.map(|near| format!("[{near}]")),
                    );
                    continue;
                }
                _ if is_section(section) => {
                    self.problem(
                        origin(at),
                        &**section,
                        format!("is a section: write [{section}]"),
                        None,
                    );
                    continue;
                }
                _ => {
                    let near = find_in_any_section(section);
                    self.problem(
                        origin(at),
                        &**section,
                        "unknown key outside of any section",
                        near,
                    );
                    continue;
                }
            };
            for (name, value) in entries {
                let (name, at) = (name.get_ref(), name.span().start);
                match KEYS
                    .iter()
                    .find(|key| key.section == section && key.name == name)
                {
                    Some(key) => self.set(key, &RawValue::Toml(value.get_ref()), origin(at)),
                    None if section == "kafka" && name == "listener" => {
                        self.listeners(value.get_ref(), at, &origin)
                    }
                    None => {
                        let here = KEYS
                            .iter()
                            .filter(|key| key.section == section)
                            .map(|key| key.name);
                        let near = nearest(name, here)
                            .map(Into::into)
                            .or_else(|| find_in_any_section(name));
                        self.problem(origin(at), format!("{section}.{name}"), "unknown key", near);
                    }
                }
            }
        }

        // The parsed table is sorted by key, so restore file order for the user.
        self.problems.sort_by_key(|problem| match &problem.origin {
            ValueOrigin::File { line, .. } => *line,
            _ => usize::MAX,
        });
    }

    /// Parses all `[[kafka.listener]]` tables. `at` is the byte position of the first one.
    fn listeners(&mut self, value: &DeValue<'_>, at: usize, origin: &dyn Fn(usize) -> ValueOrigin) {
        const NO_TABLES: &str = "is a list of tables: write [[kafka.listener]] above each";
        let DeValue::Array(tables) = value else {
            return self.problem(origin(at), listener::KEY, NO_TABLES, None);
        };
        self.origins.insert(listener::KEY.to_owned(), origin(at));
        for table in tables.iter() {
            let DeValue::Table(entries) = table.get_ref() else {
                return self.problem(origin(at), listener::KEY, NO_TABLES, None);
            };
            let (mut listener, mut left) = (Listener::blank(), listener::REQUIRED_KEYS.to_vec());
            let mut options = ListenerOptions::default();
            for (name, value) in entries {
                let (name, at) = (name.get_ref(), name.span().start);
                left.retain(|needed| needed != name);
                if let Err(what) =
                    listener.set(&mut options, name, &RawValue::Toml(value.get_ref()))
                {
                    let near = nearest(name, listener::KEYS)
                        .filter(|near| near != name)
                        .map(Into::into);
                    self.problem(origin(at), format!("{}.{name}", listener::KEY), what, near);
                }
            }
            for name in left {
                self.problem(
                    origin(table.span().start),
                    format!("{}.{name}", listener::KEY),
                    "must be set",
                    None,
                );
            }

            let listener = listener.named();
            self.config.kafka.set_options(&listener.name, options);
            self.config.kafka.listeners.push(listener);
        }
    }

    /// Overrides keys of the file's listener with this name, or adds a listener. `variables` must
    /// not be empty.
    fn env_listener(&mut self, name: &str, variables: &[ListenerVariable<'_>]) {
        let origin = |variable: &ListenerVariable<'_>| ValueOrigin::Env(variable.name.into());
        let kafka = &self.config.kafka;
        // A shell cannot set a variable whose name contains a dash.
        let is_same = |it: &Listener| it.name == name || it.name.replace('-', "_") == name;
        let position = kafka.listeners.iter().position(is_same);
        let (mut listener, mut missing) = match position {
            Some(at) => (kafka.listeners[at].clone(), Vec::new()),
            None => {
                let mut listener = Listener::blank();
                listener.name = name.to_owned();
                (listener, listener::REQUIRED_KEYS.to_vec())
            }
        };
        let files = kafka.listener_certificates.get(&listener.name);
        let proxies = kafka.listener_proxies.get(&listener.name);
        let mut options = ListenerOptions {
            files: files.cloned().unwrap_or_default(),
            proxies: proxies.cloned().unwrap_or_default(),
        };

        for variable in variables {
            missing.retain(|key| *key != variable.key);
            let outcome = if variable.value.contains(char::REPLACEMENT_CHARACTER) {
                Err("is not UTF-8".to_owned())
            } else {
                listener.set(&mut options, variable.key, &RawValue::Text(variable.value))
            };
            if let Err(what) = outcome {
                let key = format!("{}.{}", listener::KEY, variable.key);
                self.problem(origin(variable), key, what, None);
            }
        }
        for key in missing {
            let variable = format!("{}{name}_{}", listener::ENV_PREFIX, key.to_uppercase());
            let what = format!("a new listener also needs {variable}");
            self.problem(origin(&variables[0]), listener::KEY, what, None);
        }

        self.origins
            .insert(listener::KEY.to_owned(), origin(&variables[0]));
        let kafka = &mut self.config.kafka;
        kafka.set_options(&listener.name, options);
        match position {
            Some(at) => kafka.listeners[at] = listener,
            None => kafka.listeners.push(listener),
        }
    }

    fn env(&mut self, name: &str, value: &str) {
        if let Some(key) = KEYS_BY_ENV_NAME.get(name) {
            let origin = ValueOrigin::Env(name.into());
            return match value.contains(char::REPLACEMENT_CHARACTER) {
                // Do not include the value in the error, because it may be a misplaced secret.
                true => self.problem(origin, full_name(key), "is not UTF-8", None),
                false => self.set(key, &RawValue::Text(value), origin),
            };
        }
        if name.starts_with(listener::ENV_PREFIX) || name == "OTTLA_KAFKA_LISTENERS" {
            let what = format!(
                "unknown key: a named listener is set with {}<NAME>_<KEY>, where <KEY> is one of {}",
                listener::ENV_PREFIX,
                listener::KEYS[1..].join(", ").to_uppercase()
            );
            return self.problem(ValueOrigin::Env(name.into()), "", what, None);
        }
        let Some(rest) = name.strip_prefix(ENV_PREFIX) else {
            return;
        };
        // Other programs may also use the `OTTLA_` prefix, so report an unknown variable only if it
        // names a known section.
        let section = rest.split('_').next().unwrap_or_default().to_lowercase();
        if is_section(&section) {
            let names: Vec<String> = KEYS.iter().map(env_name).collect();
            let near = nearest(name, names.iter().map(String::as_str)).map(Into::into);
            self.problem(ValueOrigin::Env(name.into()), "", "unknown key", near);
        }
    }
}

/// Returns the full name of a key with this name, in any section.
fn find_in_any_section(name: &str) -> Option<String> {
    KEYS.iter()
        .find(|key| key.name == name || full_name(key) == name)
        .map(full_name)
}
