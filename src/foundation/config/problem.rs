//! Configuration errors, each with its location and an optional spelling suggestion.

use std::fmt;

/// The source of a configuration value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueOrigin {
    /// The value is the default.
    Default,
    /// The value comes from a line in the configuration file.
    File {
        /// The file's name, as the user gave it.
        name: String,
        /// The 1-based line number.
        line: usize,
    },
    /// The value comes from the named environment variable.
    Env(String),
    /// The value comes from the named command-line flag.
    Flag(&'static str),
}

impl fmt::Display for ValueOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File { name, line } => write!(f, "{name}:{line}"),
            Self::Env(name) => write!(f, "environment {name}"),
            Self::Flag(name) => f.write_str(name),
        }
    }
}

/// A single configuration error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The source of the offending value.
    pub origin: ValueOrigin,
    /// The full key, `section.name`. Empty for a TOML syntax error.
    pub key: String,
    /// The error message, phrased to follow the key, such as "must be set".
    pub what: String,
    /// A similar valid name, if there is one.
    pub suggestion: Option<String>,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.origin)?;
        if !self.key.is_empty() {
            write!(f, "{}: ", self.key)?;
        }
        f.write_str(&self.what)?;
        match &self.suggestion {
            Some(suggestion) => write!(f, " (did you mean `{suggestion}`?)"),
            None => Ok(()),
        }
    }
}

/// A non-empty list of configuration errors, displayed one per line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Problems(pub Vec<Problem>);

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, problem) in self.0.iter().enumerate() {
            let newline = if n == 0 { "" } else { "\n" };
            write!(f, "{newline}{problem}")?;
        }
        Ok(())
    }
}

/// Returns the candidate closest to `given`. The edit distance must be at most 3, and at most a
/// third of the candidate's length, rounded up.
pub(super) fn nearest<'a>(
    given: &str,
    candidates: impl IntoIterator<Item = &'a str>,
) -> Option<&'a str> {
    // A longer name cannot be a misspelled key. The limit also bounds the cost of computing the
    // distance.
    const NAME_BYTES_MAX: usize = 64;
    if given.len() > NAME_BYTES_MAX {
        return None;
    }
    let near = |candidate: &&str| distance(given, candidate) <= candidate.len().div_ceil(3).min(3);
    candidates
        .into_iter()
        .filter(near)
        .min_by_key(|candidate| distance(given, candidate))
}

/// Returns the case-insensitive edit distance, counting insertions, deletions, substitutions and
/// swaps of adjacent characters.
fn distance(a: &str, b: &str) -> usize {
    strsim::osa_distance(&a.to_lowercase(), &b.to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_gets_a_suggestion_and_an_unrelated_word_does_not() {
        let names = ["listen", "advertise"];
        assert_eq!(nearest("lisen", names), Some("listen"));
        assert_eq!(nearest("lsiten", names), Some("listen"));
        assert_eq!(nearest("Advertize", names), Some("advertise"));
        assert_eq!(nearest("compression", names), None);
        assert_eq!(nearest(&"l".repeat(1000), names), None);
    }
}
