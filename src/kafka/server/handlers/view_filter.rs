//! Tests one record against a view's filter, with the schemas of the source's tenant.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::record::RecordContents;
use ottla_schema::filter::{Condition, Data, Filter, Source, Verdict};
use ottla_schema::framing::{Framed, KEY_HEADER, SchemaRef, VALUE_HEADER};
use ottla_schema::{DECODED_BYTES_MAX, DecodeOptions, Schema};
use ottla_schema_budget::Reservation;
use ottla_state::schemas::names::DEFAULT_CONTEXT;
use ottla_state::schemas::{Guid, SchemaStore};
use ottla_state::topic_config::{Values, schema_context};

use crate::parsed_schemas::ParsedSchemas;

/// The most parsed schemas that one scan holds on to.
const PINNED_MAX: usize = 16;
/// The room for a record's JSON in the first attempt, in addition to four times its size.
const JSON_BYTES_MIN: usize = 16 << 10;

/// The source's schemas, and the contexts of its keys and values.
pub(super) struct Registry {
    store: Arc<SchemaStore>,
    contexts: [String; 2],
}

impl Registry {
    pub(super) fn new(store: &Arc<SchemaStore>, configs: &Values) -> Self {
        let context = |is_key| {
            schema_context(configs, is_key).map_or_else(|| DEFAULT_CONTEXT.to_owned(), |it| it.0)
        };
        Self {
            store: Arc::clone(store),
            contexts: [true, false].map(context),
        }
    }
}

/// How a record relates to a filter. "and" takes the least of its conditions, and "or" the greatest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    NoMatch,
    /// The filter cannot be evaluated.
    Unknown,
    Match,
}

impl From<Verdict<'_>> for Outcome {
    fn from(verdict: Verdict<'_>) -> Self {
        match verdict {
            Verdict::True => Self::Match,
            Verdict::False | Verdict::Missing => Self::NoMatch,
            Verdict::NotComparable(_) | Verdict::Unreadable => Self::Unknown,
        }
    }
}

/// A key or a value.
enum Part {
    /// It names no schema.
    Raw,
    Json(String, Arc<Schema>),
    Undecodable,
}

pub(super) struct Matcher<'a> {
    filter: &'a Filter,
    /// The fields that the filter needs of the key and of the value.
    fields: [Option<Vec<&'a str>>; 2],
    registry: &'a Registry,
    parsed: &'a ParsedSchemas,
    memory: &'a Reservation,
    pinned: BTreeMap<(usize, SchemaRef), Option<Arc<Schema>>>,
    has_unknown_schema: bool,
}

impl<'a> Matcher<'a> {
    pub(super) fn new(
        filter: &'a Filter,
        registry: &'a Registry,
        parsed: &'a ParsedSchemas,
        memory: &'a Reservation,
    ) -> Self {
        Self {
            filter,
            fields: [Source::Key, Source::Value].map(|it| filter.fields(&it)),
            registry,
            parsed,
            memory,
            pinned: BTreeMap::new(),
            has_unknown_schema: false,
        }
    }

    pub(super) const fn has_unknown_schema(&self) -> bool {
        self.has_unknown_schema
    }

    pub(super) fn test(&mut self, record: &RecordContents<'_>) -> Outcome {
        let (mut parts, mut best) = ([None, None], Outcome::NoMatch);
        for conditions in self.filter.alternatives() {
            let mut worst = Outcome::Match;
            for condition in conditions {
                worst = worst.min(self.evaluate(condition, record, &mut parts));
                if worst == Outcome::NoMatch {
                    break;
                }
            }
            best = best.max(worst);
            if best == Outcome::Match {
                break;
            }
        }
        best
    }

    fn evaluate(
        &mut self,
        condition: &Condition,
        record: &RecordContents<'_>,
        parts: &mut [Option<Part>; 2],
    ) -> Outcome {
        let (index, header, data) = match &condition.source {
            Source::Key => (0, KEY_HEADER, record.key),
            Source::Value => (1, VALUE_HEADER, record.value),
            Source::Header(name) => {
                let each = record
                    .headers_named(name)
                    .map(|it| condition.evaluate(Data::Raw(it)).into());
                return each.max().unwrap_or(Outcome::NoMatch);
            }
        };
        let part = parts[index].get_or_insert_with(|| {
            match data.and_then(|it| Framed::parse(record.header(header), it)) {
                Some(framed) => self.decode(index, &framed).unwrap_or(Part::Undecodable),
                None => Part::Raw,
            }
        });
        match part {
            Part::Raw => condition.evaluate(Data::Raw(data)).into(),
            Part::Json(json, schema) => {
                condition.evaluate(Data::Decoded(json, Some(schema))).into()
            }
            Part::Undecodable => Outcome::Unknown,
        }
    }

    fn decode(&mut self, part: usize, framed: &Framed<'_>) -> Option<Part> {
        let schema = self.schema(part, framed.schema)?;
        let (message, payload) = framed.split(schema.schema_type() == "PROTOBUF").ok()?;
        let mut bytes_max = DECODED_BYTES_MAX.min(JSON_BYTES_MIN + 4 * payload.len());
        loop {
            self.memory
                .fit(schema.decoding_bytes(payload) + 2 * bytes_max)
                .ok()?;
            let options = DecodeOptions {
                is_exact: false,
                bytes_max,
            };
            match schema.decode_fields(&message, payload, options, self.fields[part].as_deref()) {
                Err(error) if error.is_too_large() && bytes_max < DECODED_BYTES_MAX => {
                    bytes_max = DECODED_BYTES_MAX.min(4 * bytes_max)
                }
                decoded => return Some(Part::Json(decoded.ok()?, schema)),
            }
        }
    }

    fn schema(&mut self, part: usize, named: SchemaRef) -> Option<Arc<Schema>> {
        if let Some(known) = self.pinned.get(&(part, named)) {
            return known.clone();
        }
        let (store, context) = (&*self.registry.store, &*self.registry.contexts[part]);
        let place = match named {
            SchemaRef::Id(id) => Some((context, id)),
            SchemaRef::Guid(guid) => store
                .ids_of(Guid(guid))
                .next()
                .map(|(context, id)| (&**context, id)),
        };
        let stored = place.and_then(|(context, id)| Some((context, store.schema(context, id)?)));
        self.has_unknown_schema |= stored.is_none();
        let loaded =
            stored.and_then(|(context, it)| self.parsed.load(store, context, it, self.memory).ok());
        let schema = loaded.and_then(|(schema, uncached_bytes)| {
            self.memory.keep(uncached_bytes).ok().map(|()| schema)
        });
        if self.pinned.len() == PINNED_MAX {
            self.pinned.clear();
        }
        self.pinned.insert((part, named), schema.clone());
        schema
    }
}
