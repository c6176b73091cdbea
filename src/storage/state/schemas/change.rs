//! The controller record that changes the registry, and its encoding.

use std::sync::Arc;

use super::stored::{Mode, StoredSchema, read_optional, write_optional};
use crate::state_codec::{Reader, StateError, Writer};

// Tags are persisted and must never be reused.
const REGISTERED: u8 = 1;
const DELETED: u8 = 2;
const CONFIGURED: u8 = 3;
const MODE_SET: u8 = 4;
const DEFAULT_PORTS_ENABLED: u8 = 5;

/// A change to the registry. A scope is a subject, a context (`:.name:`), or empty for the default
/// context.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemaChange {
    /// A version was added to a subject.
    Registered {
        /// The subject.
        subject: String,
        /// The version number.
        version: i32,
        /// The imported id. Without one, the schema keeps the id that it has or gets the next one.
        id: Option<i32>,
        /// The schema.
        schema: Arc<StoredSchema>,
        /// The time, in milliseconds since the Unix epoch.
        timestamp: i64,
    },
    /// Versions of a subject were deleted.
    Deleted {
        /// The subject.
        subject: String,
        /// The version numbers, in ascending order.
        versions: Vec<i32>,
        /// Whether they are removed instead of being marked as deleted.
        is_permanent: bool,
    },
    /// A scope's config was replaced by this JSON, or removed.
    Configured(String, Option<String>),
    /// A scope's mode was set or removed.
    ModeSet(String, Option<Mode>),
    /// The cluster was bootstrapped by a release that has the registry and the gateway.
    DefaultPortsEnabled,
}

/// A change, with the stamps of the state that it was decided on. Requires cluster version 8.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaUpdate {
    /// The stamp of all configs and modes.
    pub settings_stamp: u64,
    /// The subjects that the decision depends on, each with its stamp.
    pub guards: Vec<(String, u64)>,
    /// The change.
    pub change: SchemaChange,
}

impl SchemaUpdate {
    pub(crate) fn write(&self, out: &mut Writer) {
        out.u64(self.settings_stamp);
        out.count(self.guards.len());
        for (subject, stamp) in &self.guards {
            out.text(subject);
            out.u64(*stamp);
        }
        match &self.change {
            SchemaChange::Registered {
                subject,
                version,
                id,
                schema,
                timestamp,
            } => {
                out.u8(REGISTERED);
                out.text(subject);
                out.i32(*version);
                out.i32(id.unwrap_or(-1));
                schema.write(out);
                out.i64(*timestamp);
            }
            SchemaChange::Deleted {
                subject,
                versions,
                is_permanent,
            } => {
                out.u8(DELETED);
                out.text(subject);
                out.count(versions.len());
                versions.iter().for_each(|version| out.i32(*version));
                out.u8((*is_permanent).into());
            }
            SchemaChange::Configured(scope, config) => {
                out.u8(CONFIGURED);
                out.text(scope);
                write_optional(out, config.as_deref());
            }
            SchemaChange::ModeSet(scope, mode) => {
                out.u8(MODE_SET);
                out.text(scope);
                out.u8(mode.map_or(0, |mode| mode as u8));
            }
            SchemaChange::DefaultPortsEnabled => out.u8(DEFAULT_PORTS_ENABLED),
        }
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let settings_stamp = from.u64("settings stamp")?;
        let mut guards = Vec::new();
        for _ in 0..from.count(12, "guards")? {
            guards.push((from.text("subject")?.to_owned(), from.u64("stamp")?));
        }
        let change = match from.u8("registry change")? {
            REGISTERED => SchemaChange::Registered {
                subject: from.text("subject")?.to_owned(),
                version: from.i32("version")?,
                id: Some(from.i32("schema id")?).filter(|id| *id >= 0),
                schema: StoredSchema::read(from)?.into(),
                timestamp: from.i64("timestamp")?,
            },
            DELETED => SchemaChange::Deleted {
                subject: from.text("subject")?.to_owned(),
                versions: (0..from.count(4, "versions")?)
                    .map(|_| from.i32("version"))
                    .collect::<Result<_, _>>()?,
                is_permanent: from.u8("permanent flag")? != 0,
            },
            CONFIGURED => SchemaChange::Configured(
                from.text("scope")?.to_owned(),
                read_optional(from, "registry config")?,
            ),
            MODE_SET => SchemaChange::ModeSet(from.text("scope")?.to_owned(), Mode::read(from)?),
            DEFAULT_PORTS_ENABLED => SchemaChange::DefaultPortsEnabled,
            number => {
                let (what, number) = ("registry change", number.into());
                return Err(StateError::Newer { what, number });
            }
        };
        Ok(Self {
            settings_stamp,
            guards,
            change,
        })
    }
}
