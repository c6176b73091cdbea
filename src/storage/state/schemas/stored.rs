//! The values that the registry stores, and their encoding.

use std::fmt;
use std::sync::Arc;

use crate::state_codec::{Reader, StateError, Writer};

/// The name of a subject or a context. The indexes share one copy.
pub type Name = Arc<str>;

/// A hash of a schema.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Guid(pub [u8; 16]);

impl Guid {
    /// Parses a GUID in UUID notation.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Some(Self(uuid::Uuid::try_parse(text).ok()?.into_bytes()))
    }
}

impl fmt::Display for Guid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        uuid::Uuid::from_bytes(self.0).fmt(f)
    }
}

/// A schema's reference to a version of another subject.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    /// The name by which the schema's text refers to it.
    pub name: String,
    /// The subject, which is in the schema's own context unless it names another.
    pub subject: String,
    /// The version.
    pub version: i32,
}

/// The schema that an id stands for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredSchema {
    /// `AVRO`, `PROTOBUF` or `JSON`.
    pub schema_type: String,
    /// The canonical text, or the text as it was imported.
    pub text: String,
    /// The references.
    pub references: Vec<Reference>,
    /// The metadata, as JSON.
    pub metadata: Option<String>,
    /// The rule set, as JSON.
    pub rule_set: Option<String>,
    /// The hash by which records can name the schema.
    pub guid: Guid,
    /// The hash of the normalized text and the references, by which lookups find the schema.
    pub fingerprint: Guid,
}

impl StoredSchema {
    /// Returns whether the two schemas are the same, regardless of their hashes.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        self.schema_type == other.schema_type
            && self.text == other.text
            && self.references == other.references
            && self.metadata == other.metadata
            && self.rule_set == other.rule_set
    }

    /// Returns the approximate encoded size.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        let texts = [&self.metadata, &self.rule_set].into_iter().flatten();
        let references = self.references.iter();
        64 + self.text.len()
            + texts.map(String::len).sum::<usize>()
            + references
                .map(|it| 12 + it.name.len() + it.subject.len())
                .sum::<usize>()
    }

    pub(super) fn write(&self, out: &mut Writer) {
        out.text(&self.schema_type);
        out.text(&self.text);
        out.count(self.references.len());
        for reference in &self.references {
            out.text(&reference.name);
            out.text(&reference.subject);
            out.i32(reference.version);
        }
        write_optional(out, self.metadata.as_deref());
        write_optional(out, self.rule_set.as_deref());
        out.raw(&self.guid.0);
        out.raw(&self.fingerprint.0);
    }

    pub(super) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let schema_type = from.text("schema type")?.to_owned();
        let text = from.text("schema")?.to_owned();
        let mut references = Vec::new();
        for _ in 0..from.count(12, "references")? {
            references.push(Reference {
                name: from.text("reference name")?.to_owned(),
                subject: from.text("referenced subject")?.to_owned(),
                version: from.i32("referenced version")?,
            });
        }
        Ok(Self {
            schema_type,
            text,
            references,
            metadata: read_optional(from, "metadata")?,
            rule_set: read_optional(from, "rule set")?,
            guid: Guid(from.array("GUID")?),
            fingerprint: Guid(from.array("fingerprint")?),
        })
    }
}

/// One version of a subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    /// The version number.
    pub number: i32,
    /// The schema's id in the subject's context.
    pub id: i32,
    /// The schema.
    pub schema: Arc<StoredSchema>,
    /// The time of the registration, in milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// Whether the version is soft-deleted.
    pub is_deleted: bool,
}

/// The changes that a subject or a context allows. The discriminants are persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// All changes.
    ReadWrite = 1,
    /// No changes.
    ReadOnly = 2,
    /// Registrations that bring their own id.
    Import = 3,
    /// No changes, whatever the modes of the subjects are.
    ReadOnlyOverride = 4,
}

impl Mode {
    /// All modes.
    pub const ALL: [Self; 4] = [
        Self::ReadWrite,
        Self::ReadOnly,
        Self::Import,
        Self::ReadOnlyOverride,
    ];

    /// Returns the mode's name in the REST API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ReadWrite => "READWRITE",
            Self::ReadOnly => "READONLY",
            Self::Import => "IMPORT",
            Self::ReadOnlyOverride => "READONLY_OVERRIDE",
        }
    }

    /// Reads a mode, where 0 means none.
    pub(super) fn read(from: &mut Reader<'_>) -> Result<Option<Self>, StateError> {
        let number = from.u8("registry mode")?;
        match Self::ALL.into_iter().find(|it| *it as u8 == number) {
            None if number != 0 => Err(StateError::Newer {
                what: "registry mode",
                number: number.into(),
            }),
            mode => Ok(mode),
        }
    }
}

pub(super) fn write_optional(out: &mut Writer, text: Option<&str>) {
    out.u8(text.is_some().into());
    text.into_iter().for_each(|text| out.text(text));
}

pub(super) fn read_optional(
    from: &mut Reader<'_>,
    what: &'static str,
) -> Result<Option<String>, StateError> {
    match from.u8(what)? {
        0 => Ok(None),
        _ => Ok(Some(from.text(what)?.to_owned())),
    }
}
