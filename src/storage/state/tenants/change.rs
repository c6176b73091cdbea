//! The controller record that changes a tenant or a view, and its encoding.

use std::sync::Arc;

use ottla_base::ids::TopicId;
use prost::Message as _;

use super::tenant::TenantSettings;
use super::views::View;
use crate::access::AccessChange;
use crate::extensions::read_extensions;
use crate::schemas::{SchemaItem, SchemaUpdate};
use crate::state_codec::{Reader, StateError, Writer};

// Tags are persisted and must never be reused.
const SET: u8 = 1;
const DELETED: u8 = 2;
const ACCESS: u8 = 3;
const SCHEMA: u8 = 4;
const SCHEMAS_RESTORED: u8 = 5;
const VIEW_SET: u8 = 6;
const VIEW_DELETED: u8 = 7;

/// A change to a tenant, which is given by its namespace, or to a view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TenantChange {
    /// A tenant was created or altered.
    Set(Arc<TenantSettings>),
    /// A tenant was deleted with its users, ACLs, quotas and schemas.
    Deleted(String),
    /// A tenant's users, ACLs or quotas were changed.
    Access(String, AccessChange),
    /// A tenant's registry was changed.
    Schema(String, SchemaUpdate),
    /// A part of a tenant's registry was restored from a backup.
    SchemasRestored(String, Vec<SchemaItem>),
    /// A view was created, offered or accepted.
    ViewSet(Arc<View>),
    /// A view or an offer was deleted.
    ViewDeleted(TopicId),
}

impl TenantChange {
    pub(crate) fn write(&self, out: &mut Writer) {
        let mut start = |tag, namespace: &str| {
            out.u8(tag);
            out.text(namespace);
        };
        match self {
            Self::Set(settings) => {
                out.u8(SET);
                out.count(settings.encoded_len());
                out.raw(&settings.encode_to_vec());
            }
            Self::Deleted(namespace) => start(DELETED, namespace),
            Self::Access(namespace, change) => {
                start(ACCESS, namespace);
                change.write(out);
            }
            Self::Schema(namespace, update) => {
                start(SCHEMA, namespace);
                update.write(out);
            }
            Self::SchemasRestored(namespace, items) => {
                start(SCHEMAS_RESTORED, namespace);
                out.count(items.len());
                items.iter().for_each(|it| it.write(out));
            }
            Self::ViewSet(view) => {
                out.u8(VIEW_SET);
                view.write(out);
            }
            Self::ViewDeleted(id) => {
                out.u8(VIEW_DELETED);
                out.raw(&id.0);
            }
        }
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Result<Self, StateError> {
        let namespace = |from: &mut Reader<'_>| from.text("namespace").map(str::to_owned);
        Ok(match from.u8("tenant change")? {
            SET => Self::Set(Arc::new(read_extensions(Reader::new(
                from.bytes("tenant")?,
            ))?)),
            DELETED => Self::Deleted(namespace(from)?),
            ACCESS => Self::Access(namespace(from)?, AccessChange::read(from)?),
            SCHEMA => Self::Schema(namespace(from)?, SchemaUpdate::read(from)?),
            SCHEMAS_RESTORED => {
                let (namespace, count) = (namespace(from)?, from.count(5, "registry items")?);
                let items = (0..count).map(|_| SchemaItem::read(from));
                Self::SchemasRestored(namespace, items.collect::<Result<_, _>>()?)
            }
            VIEW_SET => Self::ViewSet(View::read(from)?.into()),
            VIEW_DELETED => Self::ViewDeleted(TopicId(from.array("view id")?)),
            tag => {
                let (what, number) = ("tenant change", tag.into());
                return Err(StateError::Newer { what, number });
            }
        })
    }
}
