//! Splits the registry into items, so that a restore can commit it in several log entries.

use std::sync::Arc;

use super::SchemaStore;
use crate::schemas::names::context_of;
use crate::schemas::stored::{Mode, Name, StoredSchema, Version};
use crate::state_codec::{Reader, StateError, Writer};

// Tags are persisted and must never be reused.
const CONTEXT: u8 = 1;
const SCHEMA: u8 = 2;
const VERSION: u8 = 3;
const CONFIG: u8 = 4;
const MODE: u8 = 5;

/// One item of a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SchemaItem {
    /// A context and the highest id that it has ever had.
    Context(Name, i32),
    /// A context, an id and its schema.
    Schema(Name, i32, Arc<StoredSchema>),
    /// A version, whose schema is an earlier item.
    Version {
        /// The subject.
        subject: Name,
        /// The version number.
        number: i32,
        /// The schema's id.
        id: i32,
        /// The time of the registration.
        timestamp: i64,
        /// Whether the version is soft-deleted.
        is_deleted: bool,
    },
    /// A scope and its config.
    Config(Name, Arc<str>),
    /// A scope and its mode.
    Mode(Name, Mode),
}

impl SchemaItem {
    /// Returns the approximate encoded size.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        24 + match self {
            Self::Context(name, _) | Self::Version { subject: name, .. } | Self::Mode(name, _) => {
                name.len()
            }
            Self::Schema(context, _, schema) => context.len() + schema.size_bytes(),
            Self::Config(scope, config) => scope.len() + config.len(),
        }
    }

    pub(crate) fn write(&self, out: &mut Writer) {
        match self {
            Self::Context(context, last_id) => {
                out.u8(CONTEXT);
                out.text(context);
                out.i32(*last_id);
            }
            Self::Schema(context, id, schema) => {
                out.u8(SCHEMA);
                out.text(context);
                out.i32(*id);
                schema.write(out);
            }
            Self::Version {
                subject,
                number,
                id,
                timestamp,
                is_deleted,
            } => {
                out.u8(VERSION);
                out.text(subject);
                out.i32(*number);
                out.i32(*id);
                out.i64(*timestamp);
                out.u8((*is_deleted).into());
            }
            Self::Config(scope, config) => {
                out.u8(CONFIG);
                out.text(scope);
                out.text(config);
            }
            Self::Mode(scope, mode) => {
                out.u8(MODE);
                out.text(scope);
                out.u8(*mode as u8);
            }
        }
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let (tag, name) = (from.u8("registry item")?, Name::from(from.text("name")?));
        Ok(match tag {
            CONTEXT => Self::Context(name, from.i32("last id")?),
            SCHEMA => Self::Schema(
                name,
                from.i32("schema id")?,
                StoredSchema::read(from)?.into(),
            ),
            VERSION => Self::Version {
                subject: name,
                number: from.i32("version")?,
                id: from.i32("schema id")?,
                timestamp: from.i64("timestamp")?,
                is_deleted: from.u8("deleted flag")? != 0,
            },
            CONFIG => Self::Config(name, from.text("registry config")?.into()),
            MODE => Self::Mode(name, Mode::read(from)?.ok_or(StateError::Invalid("mode"))?),
            number => {
                let (what, number) = ("registry item", number.into());
                return Err(StateError::Newer { what, number });
            }
        })
    }
}

impl SchemaStore {
    /// Iterates over the items that re-create this registry, in the order in which to add them.
    pub fn items(&self) -> impl Iterator<Item = SchemaItem> {
        let contexts = self.last_ids.iter();
        let contexts = contexts.map(|(name, id)| SchemaItem::Context(Arc::clone(name), *id));
        let schemas = self.schemas.iter().map(|((context, id), schema)| {
            SchemaItem::Schema(Arc::clone(context), *id, Arc::clone(schema))
        });
        let versions = self.versions.iter().map(|(key, it)| SchemaItem::Version {
            subject: Arc::clone(&key.0),
            number: it.number,
            id: it.id,
            timestamp: it.timestamp,
            is_deleted: it.is_deleted,
        });
        let configs = self.configs.iter();
        let configs =
            configs.map(|(name, it)| SchemaItem::Config(Arc::clone(name), Arc::clone(it)));
        let modes = self.modes.iter();
        let modes = modes.map(|(name, mode)| SchemaItem::Mode(Arc::clone(name), *mode));
        contexts
            .chain(schemas)
            .chain(versions)
            .chain(configs)
            .chain(modes)
    }

    /// Adds an item, unless it is already present or its schema is missing.
    pub fn add_item(&mut self, item: SchemaItem) {
        self.changes += 1;
        match item {
            SchemaItem::Context(context, last_id) => {
                let last_id = last_id.max(self.last_id(&context));
                self.last_ids.insert_mut(context, last_id);
            }
            SchemaItem::Schema(context, id, schema) => {
                if self.schema(&context, id).is_none() {
                    self.define(&context, id, schema);
                }
            }
            SchemaItem::Version {
                subject,
                number,
                id,
                timestamp,
                is_deleted,
            } => {
                let is_new = self.version(&subject, number).is_none();
                let schema = self.schema(context_of(&subject), id).cloned();
                if let Some(schema) = schema.filter(|_| is_new) {
                    let subject = self.touch(&subject);
                    let version = Version {
                        number,
                        id,
                        schema,
                        timestamp,
                        is_deleted,
                    };
                    self.insert(&subject, version);
                }
            }
            SchemaItem::Config(scope, config) => self.set_config(&scope, Some(&*config)),
            SchemaItem::Mode(scope, mode) => self.set_mode(&scope, Some(mode)),
        }
    }

    /// Makes this registry the successor of `replaced`, whose pending updates it then rejects.
    pub(crate) fn succeed(&mut self, replaced: &Self) {
        self.changes = self.changes.max(replaced.changes) + 1;
        self.settings_stamp = self.changes;
        self.opens_default_ports = replaced.opens_default_ports;
    }
}
