//! Warnings about values that were converted, but perhaps not as their author meant.

use std::fmt;

/// The maximum number of distinct warnings. One more reports that the rest were omitted.
const WARNINGS_MAX: usize = 50;
/// The maximum size of one name in a warning's path.
const NAME_BYTES_MAX: usize = 120;

/// An option that settles a warning or an error. Each front end has its own spelling for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setting {
    /// `TextOptions::has_decimal_comma`.
    DecimalComma,
    /// `TextOptions::date_format`.
    DateFormat,
    /// `TextOptions::null_markers`.
    NullMarkers,
    /// `TextOptions::has_time_counts`.
    TimeCounts,
    /// `EncodeOptions::json`.
    JsonEncoding,
    /// `DecodeOptions::is_exact`.
    Exact,
}

impl Setting {
    pub(crate) const ALL: [Self; 6] = [
        Self::DecimalComma,
        Self::DateFormat,
        Self::NullMarkers,
        Self::TimeCounts,
        Self::JsonEncoding,
        Self::Exact,
    ];

    /// Returns the end of a message. A front end can append its spelling in parentheses.
    pub(crate) const fn advice(self) -> &'static str {
        match self {
            Self::DecimalComma => "; for numbers like 1.234,5, enable the decimal comma",
            Self::DateFormat => "; for another notation, set a date format",
            Self::NullMarkers => "; if it means null, set it as a null marker",
            Self::TimeCounts => "; if a count is intended, enable time counts",
            Self::JsonEncoding => "; select plain JSON or Avro's JSON encoding",
            Self::Exact => "; to preserve it, use exact decoding",
        }
    }
}

/// The first value of a field that was doubtful for one cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning {
    /// The field, without array indexes and map keys. Empty for the record as a whole.
    pub path: String,
    /// What happened to the value.
    pub reason: String,
    /// The option that settles it.
    pub setting: Option<Setting>,
    /// The kind of doubt, which is the same for all values that raise it.
    pub cause: &'static str,
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.path.is_empty() {
            write!(f, "field {}: ", self.path)?;
        }
        f.write_str(&self.reason)?;
        f.write_str(self.setting.map_or("", Setting::advice))
    }
}

/// A bounded list with one warning for each field and cause. It dereferences to a slice, and new
/// warnings are at its end, so one list can serve many records.
#[derive(Clone, Debug, Default)]
pub struct Warnings {
    list: Vec<Warning>,
    /// The field that is being converted.
    path: String,
}

impl Warnings {
    /// Adds a warning for the current field, unless it has one with this `cause`.
    pub fn add(
        &mut self,
        cause: &'static str,
        setting: Option<Setting>,
        reason: impl FnOnce() -> String,
    ) {
        let is_same = |it: &Warning| it.cause == cause && it.path == self.path;
        if self.list.len() > WARNINGS_MAX || self.list.iter().any(is_same) {
            return;
        }
        let (path, reason, setting) = match self.list.len() {
            WARNINGS_MAX => (String::new(), "more warnings are omitted".to_owned(), None),
            _ => (self.path.clone(), reason(), setting),
        };
        self.list.push(Warning {
            path,
            reason,
            setting,
            cause,
        });
    }

    /// Descends into a field, until the result is passed to [`Self::leave`].
    #[must_use]
    pub(crate) fn enter(&mut self, name: &str) -> usize {
        let outer = self.path.len();
        self.path.extend((outer > 0).then_some('.'));
        self.path += &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
        outer
    }

    pub(crate) fn leave(&mut self, outer: usize) {
        self.path.truncate(outer);
    }

    /// Discards the warnings of a conversion that failed. `length` is the length before it.
    pub(crate) fn truncate(&mut self, length: usize) {
        self.list.truncate(length);
    }
}

impl std::ops::Deref for Warnings {
    type Target = [Warning];

    fn deref(&self) -> &[Warning] {
        &self.list
    }
}

impl<'a> IntoIterator for &'a Warnings {
    type Item = &'a Warning;
    type IntoIter = std::slice::Iter<'a, Warning>;

    fn into_iter(self) -> Self::IntoIter {
        self.list.iter()
    }
}
