//! Finds the schemas that a topic's values name, in this broker's copy of the registry.

use std::sync::Arc;

use ottla_base::namespace::{local, namespace_of};
use ottla_schema::Schema;
use ottla_schema::framing::SchemaRef;
use ottla_server::Context;
use ottla_server::schemas::alias_of;
use ottla_state::schemas::names::qualify;
use ottla_state::schemas::{Guid, SchemaStore};
use ottla_state::tables::ValueFormat;
use ottla_state::topic_config::{SubjectStrategy, schema_context};

use crate::columns::{Columns, Source};
use crate::environment::View;

const HISTORY_MAX: usize = 100;

pub(super) struct Registry {
    broker: Arc<Context>,
    store: Arc<SchemaStore>,
    context: String,
    /// The topic's value subject, or the one that it is an alias of.
    subject: String,
    /// Whether a schema need not belong to that subject.
    accepts_any: bool,
    /// Whether values are expected to name schemas. Other bytes may start like an id by chance.
    pub(super) is_typed: bool,
}

impl Registry {
    pub(super) fn new(broker: &Arc<Context>, view: &View, columns: &Columns) -> Self {
        let (store, configs, rule) = broker.controller.read(|metadata| {
            let configs = metadata
                .topic_by_id(view.table.topic)
                .map(|it| it.configs.clone())
                .unwrap_or_default();
            let rules = broker.controller.topic_config(metadata, &configs).schemas;
            (
                Arc::clone(metadata.schemas_in(namespace_of(&view.name))),
                configs,
                rules.and_then(|it| it.value),
            )
        });
        let context = schema_context(&configs, false).map_or_else(|| ".".to_owned(), |it| it.0);
        let subject = qualify(&context, &format!(":{context}:{}-value", local(&view.name)));
        let subject = alias_of(&store, &subject).unwrap_or(subject);
        let has_subject = store.versions(&subject).next().is_some();
        Self {
            accepts_any: view.config.format == ValueFormat::Schema
                || rule.is_some_and(|it| it.strategy != SubjectStrategy::Topic),
            is_typed: match view.config.format {
                ValueFormat::Auto => has_subject || rule.is_some() || columns.is_typed(),
                format => format == ValueFormat::Schema,
            },
            broker: Arc::clone(broker),
            store,
            context,
            subject,
        }
    }

    /// Returns a schema with its id. Blocks, because it may have to be parsed.
    pub(super) fn find(&self, named: SchemaRef) -> Result<(i32, Arc<Schema>), String> {
        let is_own = |id: &i32| self.store.has_id(&self.subject, *id);
        let id = match named {
            SchemaRef::Id(id) => id,
            SchemaRef::Guid(guid) => {
                let ids = self
                    .store
                    .ids_of(Guid(guid))
                    .filter(|it| **it.0 == *self.context);
                (ids.map(|it| it.1).max_by_key(is_own))
                    .ok_or_else(|| format!("schema {} is not registered", Guid(guid)))?
            }
        };
        let stored = (self.store.schema(&self.context, id))
            .ok_or_else(|| format!("schema {id} is not registered"))?;
        if !self.accepts_any && !is_own(&id) {
            let subject = &self.subject;
            return Err(format!(
                "schema {id} is not a version of subject {subject:?}; to accept it, set ottla.table.value.format=schema"
            ));
        }
        let parsed = self
            .broker
            .schemas
            .parsed
            .get(&self.store, &self.context, stored);
        Ok((
            id,
            parsed.map_err(|why| format!("schema {id} cannot be parsed: {why}"))?,
        ))
    }

    /// Returns the schema's version in the subject. Only their ids order other schemas.
    pub(super) fn source(&self, id: i32) -> Source {
        let version = self
            .store
            .last_version_with(&self.subject, id)
            .unwrap_or(id);
        Source::Schema { id, version }
    }

    /// Returns the ids of the subject's last versions, oldest first.
    pub(super) fn history(&self) -> Vec<i32> {
        let live = self
            .store
            .versions(&self.subject)
            .filter(|it| !it.is_deleted);
        let mut ids = Vec::from_iter(live.rev().take(HISTORY_MAX).map(|it| it.id));
        ids.reverse();
        ids
    }
}
