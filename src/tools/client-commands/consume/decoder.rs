//! Decodes the keys and values that name a schema.

use std::collections::BTreeSet;

use ottla_admin_client::http_registry::HttpRegistry;
use ottla_admin_client::record_filter::RecordFilter;
use ottla_admin_client::registry::Registry;
use ottla_admin_client::registry_command::Retrying;
use ottla_admin_client::serdes::{Decoded, Part, SchemaCache};
use ottla_cli_common::connect::Failure;
use ottla_cli_common::notice;
use ottla_client::Client;
use ottla_notation::value::shown;
use ottla_protocol::record::Record;
use ottla_schema::Warnings;
use ottla_schema::framing::SchemaRef;
use tokio::time::{Duration, Instant};

use super::args::Args;
use super::template::Template;
use crate::record_json::DecodedParts;

/// Binary data can look like a different schema id in every record. After this many unknown ids,
/// new ones are looked up only once per [`LOOKUP_INTERVAL`].
const MISSES_MAX: usize = 100;
const LOOKUP_INTERVAL: Duration = Duration::from_secs(1);
/// How long no new id is looked up after the cluster's registry was unavailable.
const OUTAGE_PAUSE: Duration = Duration::from_secs(30);

/// The lookups for the keys, or for the values.
struct Lookups {
    part: Part,
    known: BTreeSet<SchemaRef>,
    unknown: BTreeSet<SchemaRef>,
    paused_until: Option<Instant>,
    has_warned: bool,
    /// Whether the output has the JSON in place of the bytes.
    is_replaced: bool,
    /// The warnings that have been printed.
    warnings: Warnings,
}

pub(super) struct Decoder {
    /// The registry of `--schema-registry`. Without it, the cluster's registry is used.
    other: Option<Retrying<HttpRegistry>>,
    cache: SchemaCache,
    is_exact: bool,
    /// The parts that the output shows decoded, or that a filter may test.
    parts: Vec<Lookups>,
}

impl Decoder {
    pub(super) fn new(args: &Args, is_filtering: bool) -> Result<Self, Failure> {
        let open = |url| args.registry_login.open(url, args.connect.timeout);
        let template = args.template();
        let is_wanted =
            |part: &Part| !args.no_decode && (is_filtering || template.shows_decoded(*part));
        let lookups = |part| Lookups {
            part,
            known: BTreeSet::new(),
            unknown: BTreeSet::new(),
            paused_until: None,
            has_warned: false,
            is_replaced: template.shows_decoded(part) && !matches!(template, Template::Json),
            warnings: Warnings::default(),
        };
        Ok(Self {
            other: args.registry_url.as_ref().map(open).transpose()?,
            cache: SchemaCache::default(),
            is_exact: args.exact,
            parts: [Part::Key, Part::Value]
                .into_iter()
                .filter(is_wanted)
                .map(lookups)
                .collect(),
        })
    }

    /// Returns the key and the value as JSON, as far as they can be decoded.
    ///
    /// # Errors
    /// Fails only if the registry of `--schema-registry` is unavailable.
    pub(super) async fn decode(
        &mut self,
        client: &mut Client,
        place: (&str, i32),
        record: &Record,
    ) -> Result<DecodedParts, Failure> {
        self.decode_as(self.is_exact, client, place, record).await
    }

    /// Like [`Self::decode`], but returns `None` if the record does not match. The filter tests the
    /// bare values, so that `--exact` does not change which records it selects.
    pub(super) async fn decode_matching(
        &mut self,
        client: &mut Client,
        place: (&str, i32),
        record: &Record,
        filter: &RecordFilter,
    ) -> Result<Option<DecodedParts>, Failure> {
        if filter.is_set() {
            let bare = self.decode_as(false, client, place, record).await?;
            let schemas =
                [Part::Key, Part::Value].map(|it| self.cache.schema_of(place.0, record, it));
            let json = [bare.key.as_deref(), bare.value.as_deref()];
            let is_match =
                filter.matches_with_schemas(record, json, schemas.each_ref().map(Option::as_deref));
            if !is_match || !self.is_exact {
                return Ok(is_match.then_some(bare));
            }
        }
        self.decode(client, place, record).await.map(Some)
    }

    async fn decode_as(
        &mut self,
        is_exact: bool,
        client: &mut Client,
        (topic, partition): (&str, i32),
        record: &Record,
    ) -> Result<DecodedParts, Failure> {
        let mut decoded = DecodedParts::default();
        for at in 0..self.parts.len() {
            let part = self.parts[at].part;
            let Some(schema) = part.framed(record).map(|it| it.schema) else {
                continue;
            };
            let json = Box::pin(self.decode_part(
                at,
                schema,
                is_exact,
                client,
                (topic, partition, record),
            ))
            .await?;
            match part {
                Part::Key => decoded.key = json,
                Part::Value => decoded.value = json,
            }
        }
        Ok(decoded)
    }

    async fn decode_part(
        &mut self,
        at: usize,
        schema: SchemaRef,
        is_exact: bool,
        client: &mut Client,
        (topic, partition, record): (&str, i32, &Record),
    ) -> Result<Option<String>, Failure> {
        let (lookups, is_other) = (&mut self.parts[at], self.other.is_some());
        if !lookups.known.contains(&schema)
            && lookups.paused_until.is_some_and(|it| Instant::now() < it)
        {
            return Ok(None);
        }
        let registry: &mut dyn Registry = match &mut self.other {
            Some(other) => other,
            None => client,
        };
        let printed = lookups.warnings.len();
        let mut outcome = self
            .cache
            .decode(
                registry,
                topic,
                record,
                lookups.part,
                is_exact,
                &mut lookups.warnings,
            )
            .await;
        if outcome.is_err() && !is_other {
            // The broker may have closed the idle connection, which the second attempt replaces.
            outcome = self
                .cache
                .decode(
                    registry,
                    topic,
                    record,
                    lookups.part,
                    is_exact,
                    &mut lookups.warnings,
                )
                .await;
        }

        if let Ok(Decoded::Json { message, .. }) = &outcome
            && let Some(name) = message.as_ref().filter(|_| lookups.is_replaced)
        {
            lookups.warnings.add("message", None, || {
                format!(
                    "the JSON does not show that it is the message {name}, and not the schema's \
                     first; to copy records, use --format json"
                )
            });
        }

        let (part, offset) = (lookups.part.name(), record.offset);
        let new = lookups.warnings[printed..].iter();
        for warning in new.filter(|it| !self.is_exact || it.setting.is_none()) {
            notice!(
                "ottla: topic {topic}: warning for the {part} at offset {offset} of partition {partition} (reported only once): {}{}",
                shown(&warning.to_string()),
                warning.setting.map_or("", |_| " (--exact)")
            );
        }
        let problem = match outcome {
            Ok(Decoded::Plain) => None,
            Ok(Decoded::Json { json, .. }) => {
                lookups.known.insert(schema);
                return Ok(Some(json));
            }
            Ok(Decoded::Invalid(why)) => {
                lookups.known.insert(schema);
                Some(format!("it does not match its schema: {why}"))
            }
            Ok(Decoded::TooLarge(why)) => Some(why),
            Ok(Decoded::UnknownSchema(why)) => {
                if lookups.unknown.len() < MISSES_MAX {
                    lookups.unknown.insert(schema);
                } else {
                    lookups.paused_until = Some(Instant::now() + LOOKUP_INTERVAL);
                }
                // The cluster may have no registry, and its data no schemas.
                is_other.then_some(why)
            }
            Err(error) if is_other => return Err(error.into()),
            Err(error) => {
                lookups.known.remove(&schema);
                lookups.paused_until = Some(Instant::now() + OUTAGE_PAUSE);
                Some(format!("the schema registry is unavailable: {error}"))
            }
        };
        if let Some(problem) = problem.filter(|_| !std::mem::replace(&mut lookups.has_warned, true))
        {
            notice!(
                "ottla: topic {topic}: the {part} at offset {offset} of partition {partition} is not decoded (reported only once): {}",
                shown(&problem)
            );
        }
        Ok(None)
    }
}
