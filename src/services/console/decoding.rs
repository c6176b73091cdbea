//! Decodes the keys and values of one scan with the registry's schemas.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_admin_client::registry::Registry;
use ottla_admin_client::serdes::{Decoded, MemoryBudget, Part, SchemaCache};
use ottla_protocol::record::Record;
use ottla_schema::Schema;
use ottla_schema::Warnings;
use ottla_schema::framing::SchemaRef;

/// The maximum number of schemas that one scan looks up. In binary data that is not from a
/// serializer, every record may seem to name another one.
const SCHEMAS_MAX: usize = 200;

/// The outcome of decoding a key or value that names a schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Decoding<T> {
    pub(super) schema: SchemaRef,
    /// The JSON, or the reason why there is none.
    pub(super) json: Result<T, String>,
    /// What the JSON does not preserve.
    pub(super) warnings: Vec<String>,
}

/// Lives for one request, so that a revoked ACL or a deleted schema takes effect on the next page.
pub(super) struct RecordDecoder {
    cache: SchemaCache,
    requested: BTreeSet<SchemaRef>,
    /// The error of a registry or a memory budget that is unavailable. It is not asked again,
    /// because every attempt may take the whole timeout.
    outage: Option<String>,
}

impl RecordDecoder {
    pub(super) fn new(budget: &MemoryBudget) -> Self {
        Self {
            cache: SchemaCache::new(budget),
            requested: BTreeSet::new(),
            outage: None,
        }
    }

    /// Returns the schema that has decoded a part of the record.
    pub(super) fn schema_of(
        &self,
        topic: &str,
        record: &Record,
        part: Part,
    ) -> Option<Arc<Schema>> {
        self.cache.schema_of(topic, record, part)
    }

    /// Returns `None` if the key or value names no schema.
    pub(super) async fn decode(
        &mut self,
        registry: &mut dyn Registry,
        topic: &str,
        record: &Record,
        part: Part,
        is_exact: bool,
    ) -> Option<Decoding<String>> {
        let schema = part.framed(record)?.schema;
        let mut warnings = Warnings::default();
        let json = if let Some(why) = &self.outage {
            Err(why.clone())
        } else if self.requested.len() >= SCHEMAS_MAX && !self.requested.contains(&schema) {
            Err(format!(
                "The scanned records name more than {SCHEMAS_MAX} schemas. Open the message."
            ))
        } else {
            self.requested.insert(schema);
            match self
                .cache
                .decode(registry, topic, record, part, is_exact, &mut warnings)
                .await
            {
                Ok(Decoded::Plain) => return None,
                Ok(Decoded::Json { json, .. }) => Ok(json),
                Ok(
                    Decoded::UnknownSchema(why) | Decoded::Invalid(why) | Decoded::TooLarge(why),
                ) => Err(why),
                Err(error) => Err(self.outage.insert(error.to_string()).clone()),
            }
        };

        let warnings = warnings
            .iter()
            .map(|it| format!("{it}{}", it.setting.map_or("", |_| " (show as exact)")))
            .collect();
        // Every small 64-bit integer starts like the id 0.
        (json.is_ok() || schema != SchemaRef::Id(0)).then_some(Decoding {
            schema,
            json,
            warnings,
        })
    }
}
