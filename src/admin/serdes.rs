//! Encodes and decodes keys and values with the schemas of a registry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_base::sync::Mutex;
use ottla_protocol::record::Record;
use ottla_schema::framing::{self, Framed, KEY_HEADER, SchemaRef, VALUE_HEADER};
use ottla_schema::json::Json;
use ottla_schema::{
    DEPENDENCIES_MAX, DEPENDENCY_BYTES_MAX, Dependency, Input, InvalidSchema, PayloadError, Schema,
    Strictness,
};
use ottla_state::schemas::Guid;
use ottla_state::schemas::names::{context_of, qualify};

use crate::registry::{self, RegisteredSchema, Registry, RegistryError, escape};

/// The size of the schema texts at which the cache is emptied.
const CACHE_BYTES_MAX: usize = 4 << 20;
/// The size that a cached schema counts for, besides its texts.
const ENTRY_BYTES: usize = 2 << 10;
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
    /// Returns `key` or `value`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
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
    /// It decoded to one line of JSON.
    Json(String),
}

/// The schema to encode with.
#[derive(Clone, Copy, Debug)]
pub enum SchemaChoice<'a> {
    /// A subject and its version, which is a number or `latest`.
    Version(&'a str, &'a str),
    /// An id, and the subject that is passed as a hint for its context.
    Id(i32, &'a str),
}

/// Encodes JSON as keys or values of one schema.
#[derive(Clone)]
pub struct Encoder {
    /// The schema's id.
    pub id: i32,
    schema: Arc<Schema>,
    message: Vec<i32>,
    prefix: Vec<u8>,
}

impl Encoder {
    /// Returns `AVRO`, `PROTOBUF` or `JSON`.
    #[must_use]
    pub fn schema_type(&self) -> &'static str {
        self.schema.schema_type()
    }

    /// Returns the schema id followed by the payload.
    ///
    /// # Errors
    /// Names the field that does not match the schema.
    pub fn encode(&self, value: &Json, input: Input) -> Result<Vec<u8>, PayloadError> {
        let mut out = self.prefix.clone();
        self.schema.encode(&self.message, value, input, &mut out)?;
        Ok(out)
    }
}

/// A schema, or the reason for a miss and when that expires.
type CacheEntry = Result<Arc<Schema>, (String, Instant)>;

#[derive(Default)]
struct Entries {
    /// The schemas by subject and id.
    schemas: BTreeMap<(String, SchemaRef), CacheEntry>,
    bytes: usize,
}

/// The parsed schemas that one user has fetched from one registry.
#[derive(Default)]
pub struct SchemaCache(Mutex<Entries>);

impl SchemaCache {
    /// Decodes a record's key or value, if it names a schema.
    ///
    /// # Errors
    /// Fails only if the registry is unavailable.
    pub async fn decode(
        &self,
        registry: &mut dyn Registry,
        topic: &str,
        record: &Record,
        part: Part,
    ) -> Result<Decoded, RegistryError> {
        let (name, data) = match part {
            Part::Key => (KEY_HEADER, &record.key),
            Part::Value => (VALUE_HEADER, &record.value),
        };
        let header = record
            .headers
            .iter()
            .rfind(|it| it.key == name)
            .and_then(|it| it.value.as_deref());
        let Some(framed) = data.as_deref().and_then(|data| Framed::parse(header, data)) else {
            return Ok(Decoded::Plain);
        };

        let key = (format!("{topic}-{}", part.name()), framed.schema);
        let cached = self.0.lock().schemas.get(&key).cloned();
        let schema = match cached {
            Some(Ok(schema)) => schema,
            Some(Err((why, until))) if Instant::now() < until => {
                return Ok(Decoded::UnknownSchema(why));
            }
            _ => match self.fetch(registry, &key).await {
                Ok(schema) => schema,
                Err(error) if error.is_retriable() => return Err(error),
                Err(error) => {
                    let why = error.to_string();
                    self.insert(
                        key,
                        Err((why.clone(), Instant::now() + MISS_TTL)),
                        why.len(),
                    );
                    return Ok(Decoded::UnknownSchema(why));
                }
            },
        };
        let split = framed.split(schema.schema_type() == "PROTOBUF");
        Ok(
            match split.and_then(|(message, payload)| schema.decode(&message, payload)) {
                Ok(json) => Decoded::Json(json),
                Err(error) => Decoded::Invalid(error.to_string()),
            },
        )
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
        let (id, subject) = match choice {
            SchemaChoice::Id(id, subject) => (id, subject),
            SchemaChoice::Version(subject, version) => (
                registry::version(registry, subject, version, false)
                    .await?
                    .id,
                subject,
            ),
        };
        let key = (subject.to_owned(), SchemaRef::Id(id));
        let cached = self.0.lock().schemas.get(&key).cloned();
        let schema = match cached {
            Some(Ok(schema)) => schema,
            _ => self.fetch(registry, &key).await?,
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
            prefix: framing::prefix(id, &message),
            schema,
            message,
        })
    }

    async fn fetch(
        &self,
        registry: &mut dyn Registry,
        key: &(String, SchemaRef),
    ) -> Result<Arc<Schema>, RegistryError> {
        let target = match key.1 {
            SchemaRef::Id(id) => format!("/schemas/ids/{id}?subject={}", escape(&key.0)),
            SchemaRef::Guid(guid) => format!("/schemas/guids/{}", Guid(guid)),
        };
        let found: RegisteredSchema = registry::call(registry, "GET", &target, None).await?;
        let (schema, bytes) = parse(registry, context_of(&key.0), &found).await?;
        let schema = Arc::new(schema);
        self.insert(key.clone(), Ok(Arc::clone(&schema)), bytes);
        Ok(schema)
    }

    fn insert(&self, key: (String, SchemaRef), entry: CacheEntry, bytes: usize) {
        let mut entries = self.0.lock();
        if entries.bytes > CACHE_BYTES_MAX {
            *entries = Entries::default();
        }
        entries.bytes += ENTRY_BYTES + bytes;
        entries.schemas.insert(key, entry);
    }
}

/// Fetches a schema's references and parses it. Also returns the size of all their texts.
async fn parse(
    registry: &mut dyn Registry,
    context: &str,
    schema: &RegisteredSchema,
) -> Result<(Schema, usize), RegistryError> {
    let references = |it: &RegisteredSchema| it.references.clone().unwrap_or_default().into_iter();
    let (mut found, mut seen, mut bytes) = (Vec::new(), BTreeSet::new(), 0);
    let mut path = vec![(None, context.to_owned(), references(schema))];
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

    let owned = schema.clone();
    let parsing = tokio::task::spawn_blocking(move || {
        let dependencies: Vec<_> = found
            .iter()
            .map(|(name, text)| Dependency { name, text })
            .collect();
        Schema::parse(
            owned.schema_type(),
            &owned.schema,
            &dependencies,
            Strictness::Lenient,
        )
    });
    let parsed = parsing
        .await
        .unwrap_or_else(|_| Err(InvalidSchema("the parser failed".to_owned())));
    let parsed = parsed
        .map_err(|error| RegistryError::new(INVALID_SCHEMA, format!("Invalid schema: {error}")))?;
    Ok((parsed, bytes + schema.schema.len()))
}
