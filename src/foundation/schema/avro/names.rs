//! The names of types, and which names are valid.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use crate::common::excerpt;

/// The maximum size of a type's full name.
pub(super) const NAME_BYTES_MAX: usize = 1024;

/// A full name. The namespace is shared, because any number of names can inherit it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    pub simple: Arc<str>,
    /// Empty for the null namespace.
    pub space: Arc<str>,
}

impl Name {
    /// Splits a name at its last dot. A name without a dot is in the `enclosing` namespace.
    pub fn new(text: &str, enclosing: &Arc<str>) -> Self {
        let (space, simple) = match text.rsplit_once('.') {
            Some((space, simple)) => (space.into(), simple.into()),
            None => (Arc::clone(enclosing), text.into()),
        };
        Self { simple, space }
    }

    /// Parses a name that no namespace encloses.
    pub fn absolute(text: &str) -> Self {
        Self::new(text, &Arc::default())
    }

    /// Returns the same simple name in another namespace.
    pub fn moved_to(&self, space: &Arc<str>) -> Self {
        Self {
            simple: Arc::clone(&self.simple),
            space: Arc::clone(space),
        }
    }

    /// Returns the name as Java prints it inside the `enclosing` namespace.
    pub fn relative_to(&self, enclosing: &str) -> String {
        const TYPE_NAMES: [&str; 14] = [
            "null", "boolean", "int", "long", "float", "double", "bytes", "string", "record",
            "enum", "array", "map", "union", "fixed",
        ];
        match *self.space == *enclosing && !TYPE_NAMES.contains(&&*self.simple) {
            true => self.simple.to_string(),
            false => self.to_string(),
        }
    }

    /// Compares the full names as Java compares strings.
    pub fn cmp_as_text(&self, other: &Self) -> Ordering {
        match self.space == other.space {
            true => cmp_utf16(&self.simple, &other.simple),
            false => cmp_utf16(&self.to_string(), &other.to_string()),
        }
    }

    /// Returns the full name for a message.
    pub fn quoted(&self) -> String {
        quoted(&self.to_string())
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.space {
            "" => f.write_str(&self.simple),
            space => write!(f, "{space}.{}", self.simple),
        }
    }
}

/// Returns a user's text for a message.
pub(super) fn quoted(text: &str) -> String {
    format!("{:?}", excerpt(text))
}

/// Compares as Java compares strings.
pub(super) fn cmp_utf16(a: &str, b: &str) -> Ordering {
    a.encode_utf16().cmp(b.encode_utf16())
}

/// Returns whether `text` is a valid name without a namespace.
///
/// Java accepts the Unicode letters and decimal digits below U+10000. Rust does not expose these
/// categories, so a few more characters pass, such as the vowel signs of Indic scripts.
pub(super) fn is_identifier(text: &str) -> bool {
    let is_letter = |it: char| it == '_' || (it.is_alphabetic() && !it.is_numeric());
    let is_digit = |it: char| {
        it.is_numeric() && matches!(it, '0'..='9' | '\u{660}'..='\u{1fff}' | '\u{a620}'..)
    };
    let is_part = |it: char| it <= '\u{ffff}' && (is_letter(it) || is_digit(it));
    text.starts_with(is_letter) && text.chars().all(is_part)
}

/// Returns the first of some names for a message, as in `[a, b, ...]`.
pub(super) fn listed(mut names: impl Iterator<Item = impl AsRef<str>>) -> String {
    const LISTED_MAX: usize = 8;
    let first = names.by_ref().take(LISTED_MAX);
    let mut shown: Vec<String> = first.map(|it| excerpt(it.as_ref())).collect();
    shown.extend(names.next().map(|_| "...".to_owned()));
    format!("[{}]", shown.join(", "))
}
