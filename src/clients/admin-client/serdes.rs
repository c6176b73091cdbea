//! Encodes and decodes keys and values with the schemas of a registry.
//!
//! In a broker, [`SchemaCache::new`] takes the site's [`MemoryBudget`]. Fetching and decoding charge
//! it themselves. Whoever encodes calls [`MemoryBudget::reserve`] with [`Encoder::encoding_bytes`]
//! before parsing a value, and drops the reservation before it produces.

mod encoder;
mod topic_subjects;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

pub use encoder::Encoder;
use ottla_protocol::record::Record;
use ottla_schema::framing::{self, Framed, KEY_HEADER, SchemaRef, VALUE_HEADER};
use ottla_schema::{
    DECODED_BYTES_MAX, DEPENDENCIES_MAX, DEPENDENCY_BYTES_MAX, DecodeOptions, Dependency,
    InvalidSchema, Schema, Strictness, Warnings,
};
use ottla_schema_budget::{CacheKey, CachedSchema, Reservation, WAIT_MAX};
pub use ottla_schema_budget::{MemoryBudget, Shortage};
use ottla_state::schemas::Guid;
use ottla_state::schemas::names::{context_of, qualify};
use tokio::time::{Duration, Instant};
pub use topic_subjects::{Encoding, RecordParts, TopicSubjects};

use crate::registry::{self, RegisteredSchema, Registry, RegistryError, escape};

/// How long a broker relies on a lookup for a topic. The topic's context may be changed, and the
/// schema deleted.
const TOPIC_LOOKUP_TTL: Duration = Duration::from_secs(60);
/// The space for a record's JSON in the first attempt, besides a multiple of its size.
const JSON_BYTES_MIN: usize = 16 << 10;
/// How long a schema that could not be had is not asked for again.
const MISS_TTL: Duration = Duration::from_secs(10);
const INVALID_SCHEMA: u32 = 42201;

/// The key or the value of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl Part {
    /// The key and the value.
    pub const BOTH: [Self; 2] = [Self::Key, Self::Value];

    /// Returns `key` or `value`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// Returns the name of the header that can name this part's schema.
    #[must_use]
    pub const fn header(self) -> &'static str {
        match self {
            Self::Key => KEY_HEADER,
            Self::Value => VALUE_HEADER,
        }
    }

    /// Returns this part of a record, if it names a schema.
    #[must_use]
    pub fn framed(self, record: &Record) -> Option<Framed<'_>> {
        let data = match self {
            Self::Key => &record.key,
            Self::Value => &record.value,
        };
        let header = record.headers.iter().rfind(|it| it.key == self.header());
        Framed::parse(header.and_then(|it| it.value.as_deref()), data.as_deref()?)
    }
}

/// The result of decoding a key or value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decoded {
    /// It is null, or names no schema.
    Plain,
    /// It starts like a schema id, but the schema cannot be had for this reason.
    UnknownSchema(String),
    /// It does not decode under its schema for this reason.
    Invalid(String),
    /// It can never be decoded within the broker's memory budget, for this reason.
    TooLarge(String),
    /// It was decoded.
    Json {
        /// One line of JSON.
        json: String,
        /// The schema that it names.
        schema: SchemaRef,
        /// The name of its Protobuf message, unless that is the schema's first.
        message: Option<String>,
    },
}

/// The schema to encode with.
#[derive(Clone, Copy, Debug)]
pub enum SchemaChoice<'a> {
    /// A subject and its version, which is a number or `latest`, and the topic and part to write.
    Version(&'a str, &'a str, (&'a str, Part)),
    /// An id, and the topic's subject, which selects its context.
    Id(i32, &'a str),
}

/// A lookup of a schema by its id or GUID.
#[derive(Clone, Copy)]
struct Lookup<'a> {
    schema: SchemaRef,
    subject: &'a str,
    /// Whether the subject stands for a topic, whose configured context applies.
    is_for_topic: bool,
}

impl Lookup<'_> {
    async fn send(self, registry: &mut dyn Registry) -> Result<LookupResponse, RegistryError> {
        let subject = escape(self.subject);
        let target = match self.schema {
            SchemaRef::Id(id) if self.is_for_topic => {
                format!("/schemas/ids/{id}?subject={subject}&topicContext=true")
            }
            SchemaRef::Id(id) => format!("/schemas/ids/{id}?subject={subject}"),
            SchemaRef::Guid(guid) => format!("/schemas/guids/{}", Guid(guid)),
        };
        registry::call(registry, "GET", &target, None).await
    }
}

/// The response to a [`Lookup`].
#[derive(serde::Deserialize)]
struct LookupResponse {
    /// Absent if the registry does not know the contexts of topics.
    context: Option<String>,
    #[serde(flatten)]
    schema: RegisteredSchema,
}

/// The parsed schemas that one user has fetched from one registry. The default is for a program that
/// is not a broker.
#[derive(Default)]
pub struct SchemaCache {
    budget: MemoryBudget,
    /// The owner of this user's entries in the budget's cache.
    owner: u64,
    topic_ttl: Option<Duration>,
    /// Whether the registry has several contexts and cannot select a topic's.
    has_ambiguous_ids: OnceLock<bool>,
}

impl Drop for SchemaCache {
    fn drop(&mut self) {
        self.budget.cache().evict_owner(self.owner);
    }
}

impl SchemaCache {
    /// Returns the schema with which [`Self::decode`] has just decoded a part of a record.
    #[must_use]
    pub fn schema_of(&self, topic: &str, record: &Record, part: Part) -> Option<Arc<Schema>> {
        let (schema, subject) = (
            part.framed(record)?.schema,
            &format!("{topic}-{}", part.name()),
        );
        self.budget
            .cache()
            .get(&self.key(Lookup {
                schema,
                subject,
                is_for_topic: true,
            }))?
            .ok()
    }

    /// Creates a cache within a broker's budget.
    #[must_use]
    pub fn new(budget: &MemoryBudget) -> Self {
        Self {
            budget: budget.clone(),
            owner: budget.cache().new_owner(),
            topic_ttl: Some(TOPIC_LOOKUP_TTL),
            has_ambiguous_ids: OnceLock::new(),
        }
    }

    /// Decodes a record's key or value, if it names a schema. `is_exact` is that of [`DecodeOptions`].
    ///
    /// # Errors
    /// Fails only if the registry or the memory is unavailable for now.
    pub async fn decode(
        &self,
        registry: &mut dyn Registry,
        topic: &str,
        record: &Record,
        part: Part,
        is_exact: bool,
        warnings: &mut Warnings,
    ) -> Result<Decoded, RegistryError> {
        let Some(framed) = part.framed(record) else {
            return Ok(Decoded::Plain);
        };
        let lookup = Lookup {
            schema: framed.schema,
            subject: &format!("{topic}-{}", part.name()),
            is_for_topic: true,
        };
        let schema = match self.budget.cache().get(&self.key(lookup)) {
            Some(Ok(schema)) => schema,
            Some(Err(miss)) => return Ok(Decoded::UnknownSchema(miss.0)),
            None => match Box::pin(self.fetch(registry, lookup)).await {
                Ok(schema) => schema,
                Err(error) if error.is_retriable() => return Err(error),
                Err(error) => {
                    let miss = Err(InvalidSchema(error.to_string()));
                    // Without space for the miss, the registry is asked again.
                    self.insert(lookup, miss, Some(MISS_TTL)).ok();
                    return Ok(Decoded::UnknownSchema(error.to_string()));
                }
            },
        };
        if self.has_ambiguous_ids.get() == Some(&true) {
            warnings.add("context", None, || {
                "the registry has several contexts and does not know the topic's, so a schema of \
                 another context may have been used"
                    .to_owned()
            });
        }

        let (message, payload) = match framed.split(schema.schema_type() == "PROTOBUF") {
            Ok(split) => split,
            Err(error) => return Ok(Decoded::Invalid(error.to_string())),
        };
        let working_bytes = schema.decoding_bytes(payload);
        // The size of the JSON is unknown, so the space for it grows until it fits.
        let mut bytes_max = DECODED_BYTES_MAX.min(JSON_BYTES_MIN + 4 * payload.len());
        loop {
            // A growing string can have twice the capacity that it uses.
            let _memory = match self.budget.reserve(working_bytes + 2 * bytes_max).await {
                Ok(memory) => memory,
                Err(shortage) if shortage.is_retriable() => return Err(shortage.into()),
                Err(shortage) => return Ok(Decoded::TooLarge(shortage.to_string())),
            };
            let options = DecodeOptions {
                is_exact,
                bytes_max,
            };
            match schema.decode_with(&message, payload, options, warnings) {
                Err(error) if error.is_too_large() && bytes_max < DECODED_BYTES_MAX => {
                    bytes_max = DECODED_BYTES_MAX.min(4 * bytes_max);
                }
                Err(error) => return Ok(Decoded::Invalid(error.to_string())),
                Ok(json) => {
                    let other = Some(&message[..]).filter(|it| !matches!(it, [] | [0]));
                    return Ok(Decoded::Json {
                        json,
                        schema: framed.schema,
                        message: other.and_then(|it| schema.record_name(it)),
                    });
                }
            }
        }
    }

    /// Returns an encoder for a schema. `message` names a Protobuf message other than the first.
    ///
    /// # Errors
    /// Fails if the schema or the message does not exist, or if a request fails.
    pub async fn encoder(
        &self,
        registry: &mut dyn Registry,
        choice: SchemaChoice<'_>,
        message: Option<&str>,
    ) -> Result<Encoder, RegistryError> {
        let mut earlier_versions = 0;
        let (id, subject, warning) = match choice {
            SchemaChoice::Id(id, subject) => (id, subject, None),
            SchemaChoice::Version(subject, version, destination) => {
                let chosen = registry::version(registry, subject, version, false).await?;
                let warning = Box::pin(context_warning(registry, &chosen, destination)).await;
                if version == "latest" {
                    earlier_versions = chosen.version - 1;
                }
                (chosen.id, subject, warning)
            }
        };
        let lookup = Lookup {
            schema: SchemaRef::Id(id),
            subject,
            is_for_topic: matches!(choice, SchemaChoice::Id(..)),
        };
        let schema = match self.budget.cache().get(&self.key(lookup)) {
            Some(Ok(schema)) => schema,
            _ => Box::pin(self.fetch(registry, lookup)).await?,
        };
        let message = match message {
            Some(name) => schema.message_indexes(name).ok_or_else(|| {
                RegistryError::new(
                    INVALID_SCHEMA,
                    format!("Schema {id} has no Protobuf message named {name:?}."),
                )
            })?,
            None if schema.schema_type() == "PROTOBUF" => vec![0],
            None => Vec::new(),
        };
        Ok(Encoder {
            id,
            warning,
            may_miss_keys: earlier_versions > 0,
            prefix: framing::prefix(id, &message),
            schema,
            message,
        })
    }

    async fn fetch(
        &self,
        registry: &mut dyn Registry,
        lookup: Lookup<'_>,
    ) -> Result<Arc<Schema>, RegistryError> {
        let needs_context = lookup.is_for_topic && matches!(lookup.schema, SchemaRef::Id(_));
        let found = lookup.send(registry).await?;
        let is_certain = found.context.is_some() || found.schema.subject.ends_with(lookup.subject);
        if needs_context && !is_certain && self.has_ambiguous_ids.get().is_none() {
            let contexts = registry::call::<Vec<String>>(registry, "GET", "/contexts", None).await;
            self.has_ambiguous_ids
                .get_or_init(|| contexts.is_ok_and(|it| it.len() > 1));
        }

        let context = found
            .context
            .as_deref()
            .unwrap_or(context_of(lookup.subject));
        let schema = Arc::new(parse(registry, &self.budget, context, found.schema).await?);
        let ttl = self.topic_ttl.filter(|_| lookup.is_for_topic);
        self.insert(lookup, Ok(Arc::clone(&schema)), ttl)
            .map_err(|it| self.budget.refuse(it))?;
        Ok(schema)
    }

    fn key(&self, lookup: Lookup<'_>) -> CacheKey {
        let kind = if lookup.is_for_topic {
            "topic "
        } else {
            "subject "
        };
        CacheKey::Owned(self.owner, [kind, lookup.subject].concat(), lookup.schema)
    }

    fn insert(
        &self,
        lookup: Lookup<'_>,
        parsed: Result<Arc<Schema>, InvalidSchema>,
        ttl: Option<Duration>,
    ) -> Result<(), Shortage> {
        let entry = CachedSchema {
            parsed,
            expires: ttl.map(|it| Instant::now() + it),
            source: None,
        };
        self.budget.cache().insert(self.key(lookup), entry)
    }
}

/// Returns a warning if a schema's id stands for another schema in the topic's context.
async fn context_warning(
    registry: &mut dyn Registry,
    chosen: &RegisteredSchema,
    (topic, part): (&str, Part),
) -> Option<String> {
    let (id, part) = (chosen.id, part.name());
    let lookup = Lookup {
        schema: SchemaRef::Id(id),
        subject: &format!("{topic}-{part}"),
        is_for_topic: true,
    };
    let found = lookup.send(registry).await.ok()?;
    let (own, other) = (context_of(&chosen.subject), found.context?);
    (own != other && found.schema.schema != chosen.schema).then(|| {
        format!(
            "the {part} is encoded with schema {id} of the context {own:?}, but would be decoded \
             with schema {id} of the context {other:?}; use a subject of that context, or set the \
             topic's confluent.schema.validation.context.name"
        )
    })
}

/// Fetches a schema's references and parses it.
async fn parse(
    registry: &mut dyn Registry,
    budget: &MemoryBudget,
    context: &str,
    schema: RegisteredSchema,
) -> Result<Schema, RegistryError> {
    let references = |it: &RegisteredSchema| it.references.clone().unwrap_or_default().into_iter();
    let (mut found, mut seen, mut bytes) = (Vec::new(), BTreeSet::new(), 0);
    let mut path = vec![(None, context.to_owned(), references(&schema))];
    while let Some((_, context, rest)) = path.last_mut() {
        let Some(reference) = rest.next() else {
            found.extend(path.pop().and_then(|it| it.0));
            continue;
        };
        let subject = qualify(context, &reference.subject);
        if !seen.insert((reference.name.clone(), subject.clone(), reference.version)) {
            continue;
        }
        let next =
            registry::version(registry, &subject, &reference.version.to_string(), true).await?;
        bytes += next.schema.len();
        if seen.len() > DEPENDENCIES_MAX || bytes > DEPENDENCY_BYTES_MAX {
            return Err(RegistryError::new(
                INVALID_SCHEMA,
                "The schema has too many references.",
            ));
        }
        let rest = references(&next);
        path.push((
            Some((reference.name, next.schema)),
            context_of(&subject).to_owned(),
            rest,
        ));
    }

    let parse = move |memory: &Reservation| {
        let dependencies: Vec<_> = found
            .iter()
            .map(|(name, text)| Dependency { name, text })
            .collect();
        memory.fit_parsing(&schema.schema, &dependencies).ok()?;
        Some(Schema::parse(
            schema.schema_type(),
            &schema.schema,
            &dependencies,
            Strictness::Lenient,
        ))
    };
    let parsed = budget
        .run_blocking(Some(Instant::now() + WAIT_MAX), parse)
        .await?;
    parsed
        .flatten()
        .unwrap_or_else(|| Err(InvalidSchema("the parser failed".to_owned())))
        .map_err(|error| RegistryError::new(INVALID_SCHEMA, format!("Invalid schema: {error}")))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use ottla_net::BoxFuture;

    use super::*;

    struct OneSchema;

    impl Registry for OneSchema {
        fn send<'a>(
            &'a mut self,
            _method: &'a str,
            _target: &'a str,
            _body: Bytes,
        ) -> BoxFuture<'a, Result<(u16, Bytes), RegistryError>> {
            let body = Bytes::from_static(br#"{"context": ".", "schema": "\"int\""}"#);
            Box::pin(async move { Ok((200, body)) })
        }
    }

    #[tokio::test]
    async fn a_schema_expires_whether_a_record_names_its_id_or_its_guid() {
        let mut cache = SchemaCache::new(&MemoryBudget::default());
        cache.topic_ttl = Some(Duration::ZERO);
        for schema in [SchemaRef::Id(1), SchemaRef::Guid([7; 16])] {
            let lookup = Lookup {
                schema,
                subject: "orders-value",
                is_for_topic: true,
            };
            Box::pin(cache.fetch(&mut OneSchema, lookup)).await.unwrap();
            let cached = cache.budget.cache().get(&cache.key(lookup));
            assert!(cached.is_none(), "{schema:?}");
        }
    }
}
