//! The types and limits that the three schema formats share.

use std::fmt;

use crate::warnings::Setting;

/// The maximum size of a schema's text.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// The maximum number of schemas that one schema refers to, directly or indirectly.
pub const DEPENDENCIES_MAX: usize = 500;
/// The maximum total size of those schemas.
pub const DEPENDENCY_BYTES_MAX: usize = 8 << 20;
/// The maximum nesting depth of a schema's text and of a record.
pub const DEPTH_MAX: usize = 100;
/// The maximum size of the JSON that one record decodes to.
pub const DECODED_BYTES_MAX: usize = 64 << 20;
/// The maximum number of incompatibilities that one comparison reports.
pub const INCOMPATIBILITIES_MAX: usize = 100;
/// The maximum number of steps in the comparisons of one request.
const COMPARISON_STEPS_MAX: u64 = 5_000_000;
/// The start of the reason of [`PayloadError::too_large`].
const TOO_LARGE: &str = "the record's JSON is longer than ";

/// A schema that another schema refers to, directly or indirectly.
#[derive(Clone, Copy, Debug)]
pub struct Dependency<'a> {
    /// The name of the reference: an Avro type name, a Protobuf import path or a JSON Schema URI.
    pub name: &'a str,
    /// The text of the referenced schema.
    pub text: &'a str,
}

/// How strictly a schema is parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    /// For a new schema: everything is validated.
    Strict,
    /// For a stored or imported schema: mistakes that other registries accepted are tolerated.
    Lenient,
}

/// The `compatibilityPolicy` of a subject. It affects only JSON Schema.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// The reader must accept everything that the writer's schema allows.
    #[default]
    Strict,
    /// Optional properties may be added and removed, whether an object is open or closed.
    Lenient,
}

/// How the JSON that is encoded as a record was produced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Input {
    /// Each value has the JSON type that the schema expects.
    #[default]
    Json,
    /// A string or an object of strings, such as a CSV row. Each is converted to its field's type.
    Text,
}

/// The reason why a schema is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidSchema(pub String);

/// One reason why a reader's schema cannot read what a writer's schema allows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incompatibility {
    /// The kind, such as `READER_FIELD_MISSING_DEFAULT_VALUE`.
    pub error_type: &'static str,
    /// The location in the schema.
    pub path: String,
    /// A sentence that explains it in terms of the reader and the writer.
    pub reason: String,
}

/// The reason why a record does not match its schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PayloadError {
    /// The field, such as `customer.emails[2]`. Empty for the record as a whole.
    pub path: String,
    /// What is wrong with it.
    pub reason: String,
}

impl PayloadError {
    /// Creates an error for the record as a whole.
    pub fn new(reason: impl Into<String>) -> Self {
        Self {
            path: String::new(),
            reason: reason.into(),
        }
    }

    /// Creates the error for a record whose JSON exceeds `bytes_max`.
    pub(crate) fn too_large(bytes_max: usize) -> Self {
        Self::new(format!("{TOO_LARGE}{bytes_max} bytes"))
    }

    /// Returns whether decoding stopped at the limit on the size of the JSON.
    #[must_use]
    pub fn is_too_large(&self) -> bool {
        // The kind is part of the reason, because a new field would break the library's users.
        self.reason.starts_with(TOO_LARGE)
    }

    /// Appends the advice to use an option.
    pub(crate) fn settled_by(mut self, setting: Setting) -> Self {
        self.reason += setting.advice();
        self
    }

    /// Returns the option that the end of the reason recommends.
    #[must_use]
    pub fn setting(&self) -> Option<Setting> {
        (Setting::ALL.into_iter()).find(|it| self.reason.ends_with(it.advice()))
    }

    /// Prepends a field name to the path.
    #[must_use]
    pub fn in_field(self, name: &str) -> Self {
        self.prefixed(excerpt(name))
    }

    /// Prepends an array index to the path.
    #[must_use]
    pub fn in_item(self, index: usize) -> Self {
        self.prefixed(format!("[{index}]"))
    }

    fn prefixed(self, mut path: String) -> Self {
        if !self.path.is_empty() && !self.path.starts_with('[') {
            path.push('.');
        }
        path.push_str(&self.path);
        Self { path, ..self }
    }
}

impl fmt::Display for PayloadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.path.as_str() {
            "" => f.write_str(&self.reason),
            path => write!(f, "field {path}: {}", self.reason),
        }
    }
}

impl std::error::Error for PayloadError {}

/// The error of a comparison that exceeds its [`Budget`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the schemas are too complex to compare within the limits on steps and nesting")]
pub struct TooComplex;

/// The number of comparison steps that a request may still take.
#[derive(Debug)]
pub struct Budget(u64);

impl Default for Budget {
    fn default() -> Self {
        Self(COMPARISON_STEPS_MAX)
    }
}

impl Budget {
    /// Takes `steps` from the budget.
    pub(crate) fn spend(&mut self, steps: usize) -> Result<(), TooComplex> {
        self.0 = self.0.checked_sub(steps as u64).ok_or(TooComplex)?;
        Ok(())
    }
}

/// Shortens a user's text for an error message.
pub(crate) fn excerpt(text: &str) -> String {
    const BYTES_MAX: usize = 120;
    match text.len() > BYTES_MAX {
        true => format!("{}...", &text[..text.floor_char_boundary(BYTES_MAX)]),
        false => text.to_owned(),
    }
}

/// Returns whether a string needs more than `space` bytes in JSON, where an escape has up to six.
pub(crate) fn exceeds_when_escaped(text: &str, space: usize) -> bool {
    let escaped = |byte| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' | 0x08 | 0x0c => 2,
        ..b' ' => 6,
        _ => 1,
    };
    text.len() > space / 6 && text.bytes().map(escaped).sum::<usize>() > space
}
