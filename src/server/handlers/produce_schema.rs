//! Schema validation of produced batches.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_base::ids::TopicId;
use ottla_protocol::batch::{BatchError, HEADER_BYTES};
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::record::RecordContents;
use ottla_protocol::value::Text;
use ottla_schema::Schema;
use ottla_schema::framing::{Framed, KEY_HEADER, SchemaRef, VALUE_HEADER};
use ottla_state::schemas::names::qualify;
use ottla_state::schemas::{Guid, SchemaStore};
use ottla_state::topic_config::{SchemaRule, SchemaRules, SubjectStrategy};
use tokio::sync::OnceCell;
use tokio::time::{Duration, Instant};

use super::produce_check::{BatchRejection, ValidatedBatch};
use crate::context::Context;
use crate::parsed_schemas::ParsedSchemas;
use crate::schemas::alias_of;

/// The maximum number of invalid records that a response lists.
const RECORD_ERRORS_MAX: usize = 100;
/// The maximum number of different schemas among the keys or the values of a batch.
const SCHEMAS_PER_BATCH_MAX: usize = 1_000;

/// The time limit for the payloads of one batch. Each payload's cost is bounded, but a batch can have
/// millions of them.
const PAYLOAD_TIME_MAX: Duration = Duration::from_secs(5);

/// The reason why a key or value is invalid.
struct Violation {
    message: String,
    /// Whether a registration that this broker has not applied yet could make it valid.
    may_be_stale: bool,
}

impl From<String> for Violation {
    fn from(message: String) -> Self {
        Self {
            message,
            may_be_stale: false,
        }
    }
}

/// Checks that the records of a batch satisfy the topic's rules. `caught_up` is shared by the batches
/// of a request, so that it waits for the controller at most once.
pub(super) async fn validate(
    context: &Arc<Context>,
    topic: TopicId,
    rules: &Arc<SchemaRules>,
    batch: &ValidatedBatch,
    unpacked_max: usize,
    caught_up: &OnceCell<bool>,
) -> Result<(), BatchRejection> {
    let topic = context.controller.topic_name(topic).unwrap_or_default();
    let codec = batch.header.compression()?;
    let needs_parsing =
        |rule: &SchemaRule| rule.checks_payload || rule.strategy != SubjectStrategy::Topic;
    let is_heavy = rules.key.iter().chain(&rules.value).any(needs_parsing);

    let mut has_caught_up = false;
    loop {
        let store = context.controller.read(|it| Arc::clone(it.schemas()));
        let (shared, rules, topic) = (Arc::clone(context), Arc::clone(rules), topic.clone());
        let (packed, count) = (batch.batch.slice(HEADER_BYTES..), batch.header.record_count);
        let check = move || {
            let records: Bytes = codec.decompress(&packed, unpacked_max)?;
            check_records(
                &store,
                &shared.schemas.parsed,
                &topic,
                &rules,
                &records,
                count,
            )
        };
        let violations = match is_heavy {
            false if codec == Compression::None => check()?,
            false => {
                // One request can have thousands of batches to decompress.
                tokio::task::yield_now().await;
                check()?
            }
            true => context
                .schemas
                .validations
                .run(check)
                .await
                .ok_or_else(|| {
                    BatchRejection::new(
                        ErrorCode::UNKNOWN_SERVER_ERROR,
                        "Schema validation failed unexpectedly.",
                    )
                })??,
        };
        if violations.is_empty() {
            return Ok(());
        }

        if has_caught_up || !violations.iter().any(|it| it.1.may_be_stale) {
            context.metrics.http.schema_rejections.inc();
            let message = format!(
                "Record {} of the batch is invalid: {}",
                violations[0].0, violations[0].1.message
            );
            let records = violations
                .into_iter()
                .map(|(index, it)| (index, Text::from(it.message)));
            return Err(BatchRejection::of_records(message, records.collect()));
        }
        if !*caught_up
            .get_or_init(|| context.controller.catch_up_soon())
            .await
        {
            let why =
                "The broker does not know a record's schema, and cannot reach the controller.";
            return Err(BatchRejection::new(ErrorCode::REQUEST_TIMED_OUT, why));
        }
        has_caught_up = true;
    }
}

/// Returns the invalid records, each with its index in the batch.
fn check_records(
    store: &SchemaStore,
    parsed: &ParsedSchemas,
    topic: &str,
    rules: &SchemaRules,
    mut records: &[u8],
    count: i32,
) -> Result<Vec<(i32, Violation)>, BatchError> {
    let checker = |part, rule: Option<SchemaRule>| {
        rule.map(|rule| PartChecker {
            store,
            parsed,
            topic,
            context: &rules.context,
            part,
            rule,
            last: None,
            accepted: BTreeMap::new(),
        })
    };
    let (mut keys, mut values) = (checker("key", rules.key), checker("value", rules.value));
    let mut violations = Vec::new();
    let checks_payloads = rules
        .key
        .iter()
        .chain(&rules.value)
        .any(|it| it.checks_payload);
    let deadline = checks_payloads.then(|| Instant::now() + PAYLOAD_TIME_MAX);
    for index in 0..count {
        if index % 16 == 15 && deadline.is_some_and(|it| it <= Instant::now()) {
            let why = format!(
                "validating the batch takes more than {PAYLOAD_TIME_MAX:?}: send smaller batches"
            );
            violations.push((index, why.into()));
            return Ok(violations);
        }
        let record = RecordContents::take(&mut records)
            .map_err(|error| BatchError::Record { index, error })?;
        let check = |checker: &mut Option<PartChecker<'_>>, header, data| match (checker, data) {
            (Some(checker), Some(data)) => checker.check(record.header(header), data),
            _ => Ok(()),
        };
        let checked = check(&mut keys, KEY_HEADER, record.key)
            .and_then(|()| check(&mut values, VALUE_HEADER, record.value));
        if let Err(violation) = checked {
            violations.push((index, violation));
            if violations.len() == RECORD_ERRORS_MAX {
                return Ok(violations);
            }
        }
    }
    match records.len() {
        0 => Ok(violations),
        trailing => Err(BatchError::TrailingInBatch(trailing)),
    }
}

/// Checks either the keys or the values of a batch.
struct PartChecker<'a> {
    store: &'a SchemaStore,
    parsed: &'a ParsedSchemas,
    topic: &'a str,
    context: &'a str,
    part: &'static str,
    rule: SchemaRule,
    /// The schema of the previous record, if nothing else needs to be checked.
    last: Option<SchemaRef>,
    /// The schemas found so far: the id, and the parsed schema if the rule needs it.
    accepted: BTreeMap<SchemaRef, (i32, Option<Arc<Schema>>)>,
}

impl PartChecker<'_> {
    #[inline]
    fn check(&mut self, header: Option<&[u8]>, data: &[u8]) -> Result<(), Violation> {
        match Framed::parse(header, data) {
            Some(framed) if Some(framed.schema) == self.last => Ok(()),
            Some(framed) => self.check_framed(&framed),
            None => Err(format!(
                "the {} names no schema: it must start with byte 0 and a schema id, as a schema \
                 registry serializer writes it",
                self.part
            )
            .into()),
        }
    }

    fn check_framed(&mut self, framed: &Framed<'_>) -> Result<(), Violation> {
        if !self.accepted.contains_key(&framed.schema) {
            let found = self.find(framed.schema)?;
            self.accepted.insert(framed.schema, found);
        }
        let (id, Some(schema)) = &self.accepted[&framed.schema] else {
            self.last = Some(framed.schema);
            return Ok(());
        };

        let mismatch = |error| format!("the {} does not match schema {id}: {error}", self.part);
        let (message, payload) = framed
            .split(schema.schema_type() == "PROTOBUF")
            .map_err(mismatch)?;
        if self.rule.strategy != SubjectStrategy::Topic {
            let name = schema.record_name(&message).ok_or_else(|| {
                format!("schema {id} has no record name, which the subject name strategy needs")
            })?;
            match self.rule.strategy {
                SubjectStrategy::Record => self.check_subject(&name, *id)?,
                _ => self.check_subject(&format!("{}-{name}", self.topic), *id)?,
            }
        }
        if self.rule.checks_payload {
            schema.validate(&message, payload).map_err(mismatch)?;
        }
        Ok(())
    }

    fn find(&self, named: SchemaRef) -> Result<(i32, Option<Arc<Schema>>), Violation> {
        if self.accepted.len() >= SCHEMAS_PER_BATCH_MAX {
            return Err(format!("the batch uses more than {SCHEMAS_PER_BATCH_MAX} schemas").into());
        }
        let unknown = |name: String| Violation {
            message: format!(
                "the {} names schema {name}, which is not registered",
                self.part
            ),
            may_be_stale: true,
        };
        let subject = format!("{}-{}", self.topic, self.part);
        let id = match named {
            SchemaRef::Id(id) => id,
            SchemaRef::Guid(guid) => {
                // An import can give one schema several ids.
                let ids = self
                    .store
                    .ids_of(Guid(guid))
                    .filter(|it| **it.0 == *self.context);
                let best = ids
                    .map(|it| it.1)
                    .max_by_key(|id| self.check_subject(&subject, *id).is_ok());
                best.ok_or_else(|| unknown(Guid(guid).to_string()))?
            }
        };
        let stored = self
            .store
            .schema(self.context, id)
            .ok_or_else(|| unknown(id.to_string()))?;
        if self.rule.strategy == SubjectStrategy::Topic {
            self.check_subject(&subject, id)?;
            if !self.rule.checks_payload {
                return Ok((id, None));
            }
        }
        let schema = self.parsed.get(self.store, self.context, stored);
        Ok((
            id,
            Some(schema.map_err(|error| format!("schema {id} cannot be parsed: {error}"))?),
        ))
    }

    fn check_subject(&self, subject: &str, id: i32) -> Result<(), Violation> {
        // The subject is qualified by hand, so that a record name cannot select another context.
        let subject = qualify(self.context, &format!(":{}:{subject}", self.context));
        let has_id = |subject: &str| self.store.has_id(subject, id);
        if has_id(&subject) || alias_of(self.store, &subject).is_some_and(|it| has_id(&it)) {
            return Ok(());
        }
        Err(Violation {
            message: format!(
                "the {} names schema {id}, which is not a version of subject {subject:?}",
                self.part
            ),
            may_be_stale: true,
        })
    }
}
