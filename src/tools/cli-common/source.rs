//! Where each connection setting comes from.

use std::collections::BTreeMap;
use std::fmt;

/// The environment variable that holds the bootstrap brokers.
pub(crate) const BROKERS: &str = "OTTLA_BROKERS";
/// The environment variable that holds the password. It is not read through clap, which would show
/// its value in `--help`.
pub(crate) const PASSWORD: &str = "OTTLA_PASSWORD";
/// The environment variable that names a profile.
pub(crate) const PROFILE: &str = "OTTLA_PROFILE";

/// Returns the value of an environment variable, unless it is empty.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var_os(name)
        .filter(|value| !value.is_empty())
        .map(|value| value.to_string_lossy().into_owned())
}

/// The source of a setting. A profile is identified by its name or its file.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Source {
    Flag,
    Variable(&'static str),
    Profile(String),
    ProfileInVariable(String),
    CurrentProfile(String),
    #[default]
    Default,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag => f.write_str("the command line"),
            Self::Variable(name) => f.write_str(name),
            Self::Profile(name) => write!(f, "profile {name}"),
            Self::ProfileInVariable(name) => write!(f, "profile {name} ({PROFILE})"),
            Self::CurrentProfile(name) => write!(f, "the current profile {name}"),
            Self::Default => f.write_str("the defaults"),
        }
    }
}

/// Lists the settings by source. Returns `None` if the command line already shows all sources.
pub(crate) fn describe(settings: &[(&str, Source)]) -> Option<String> {
    let mut by_source = BTreeMap::<_, Vec<_>>::new();
    for (name, source) in settings {
        by_source.entry(source).or_default().push(*name);
    }
    if by_source
        .keys()
        .all(|it| matches!(it, Source::Flag | Source::Default))
    {
        return None;
    }
    let parts = by_source
        .iter()
        .map(|(source, names)| format!("{} from {source}", names.join(", ")));
    Some(parts.collect::<Vec<_>>().join("; "))
}
