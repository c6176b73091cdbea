//! Schema validation of produced batches.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use ottla_base::ids::TopicId;
use ottla_base::namespace::split;
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::record::RecordContents;
use ottla_protocol::value::Text;
use ottla_schema::Schema;
use ottla_schema::framing::{Framed, KEY_HEADER, SchemaRef, VALUE_HEADER};
use ottla_schema_budget::Reservation;
use ottla_state::schemas::names::qualify;
use ottla_state::schemas::{Guid, SchemaStore, StoredSchema};
use ottla_state::topic_config::{
    SchemaRule, SchemaRules, SubjectStrategy, validates_logical_types,
};
use tokio::sync::OnceCell;
use tokio::time::{Duration, Instant};

use super::produce_check::{BatchRejection, ValidatedBatch};
use super::record_stream::for_each_record;
use crate::context::Context;
use crate::parsed_schemas::ParsedSchemas;
use crate::schemas::alias_of;

/// The maximum number of invalid records that a response lists.
const RECORD_ERRORS_MAX: usize = 100;
/// The maximum number of different schemas among the keys or the values of a batch.
const SCHEMAS_PER_BATCH_MAX: usize = 1_000;
/// The maximum number of parsed schemas that a batch holds, which the cache cannot evict.
const PINNED_SCHEMAS_MAX: usize = 8;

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
/// of a request, so that it waits for the controller at most once. `deadline` limits the wait for
/// memory.
pub(super) async fn validate(
    context: &Arc<Context>,
    topic_id: TopicId,
    rules: &Arc<SchemaRules>,
    batch: &ValidatedBatch,
    unpacked_max: usize,
    deadline: Option<Instant>,
    caught_up: &OnceCell<bool>,
) -> Result<(), BatchRejection> {
    let (topic, checks_logical_types) = context.controller.read(|it| {
        it.topic_by_id(topic_id)
            .map(|it| (it.name.clone(), validates_logical_types(&it.configs)))
            .unwrap_or_default()
    });
    let codec = batch.header.compression()?;
    let is_heavy = rules.key.iter().chain(&rules.value).any(needs_parsing);

    let mut has_caught_up = false;
    loop {
        let store = context
            .controller
            .read(|it| Arc::clone(it.schemas_in(split(&topic).0)));
        let (shared, rules, topic) = (Arc::clone(context), Arc::clone(rules), topic.clone());
        let (header, bytes) = (batch.header, batch.batch.clone());
        let check = move |memory: &Reservation| {
            let schemas = PinnedSchemas {
                parsed: &shared.schemas.parsed,
                memory,
                pinned: Vec::new(),
                uncached_bytes: 0,
            };
            let mut checker = BatchChecker::new(
                &store,
                schemas,
                split(&topic).1,
                &rules,
                checks_logical_types,
            );
            for_each_record(&header, &bytes, unpacked_max, memory, |index, record, _| {
                checker.check(index, &record)
            })
            .map(|()| checker.violations)
        };
        let budget = context.schemas.budget();
        let violations = if is_heavy {
            let why = "Schema validation failed unexpectedly.";
            let checked = budget.run_for_topic(topic_id, deadline, check).await?;
            checked.ok_or_else(|| BatchRejection::new(ErrorCode::UNKNOWN_SERVER_ERROR, why))??
        } else {
            if codec != Compression::None {
                // One request can have thousands of batches to decompress.
                tokio::task::yield_now().await;
            }
            budget.run(deadline, check).await??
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

fn needs_parsing(rule: &SchemaRule) -> bool {
    rule.checks_payload || rule.strategy != SubjectStrategy::Topic
}

/// Collects the invalid records of a batch, each with its index.
struct BatchChecker<'a> {
    keys: Option<PartChecker<'a>>,
    values: Option<PartChecker<'a>>,
    schemas: PinnedSchemas<'a>,
    deadline: Option<Instant>,
    violations: Vec<(i32, Violation)>,
}

impl<'a> BatchChecker<'a> {
    fn new(
        store: &'a SchemaStore,
        schemas: PinnedSchemas<'a>,
        topic: &'a str,
        rules: &'a SchemaRules,
        checks_logical_types: bool,
    ) -> Self {
        let checker = |part, rule| PartChecker {
            store,
            topic,
            context: &rules.context,
            part,
            rule,
            checks_logical_types,
            last: None,
            accepted: BTreeMap::new(),
        };
        let checks_payloads = rules
            .key
            .iter()
            .chain(&rules.value)
            .any(|it| it.checks_payload);
        Self {
            keys: rules.key.map(|rule| checker("key", rule)),
            values: rules.value.map(|rule| checker("value", rule)),
            schemas,
            deadline: checks_payloads.then(|| Instant::now() + PAYLOAD_TIME_MAX),
            violations: Vec::new(),
        }
    }

    #[inline]
    fn check(&mut self, index: i32, record: &RecordContents<'_>) -> ControlFlow<()> {
        if index % 16 == 15 && self.deadline.is_some_and(|it| it <= Instant::now()) {
            let why = format!(
                "validating the batch takes more than {PAYLOAD_TIME_MAX:?}: send smaller batches"
            );
            self.violations.push((index, why.into()));
            return ControlFlow::Break(());
        }
        let mut check = |checker: &mut Option<PartChecker<'_>>, header, data| match (checker, data)
        {
            (Some(checker), Some(data)) => {
                checker.check(&mut self.schemas, record.header(header), data)
            }
            _ => Ok(()),
        };
        let checked = check(&mut self.keys, KEY_HEADER, record.key)
            .and_then(|()| check(&mut self.values, VALUE_HEADER, record.value));
        if let Err(violation) = checked {
            self.violations.push((index, violation));
            if self.violations.len() == RECORD_ERRORS_MAX || self.schemas.memory.is_short() {
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }
}

/// The parsed schemas that a batch has used most recently, by id.
struct PinnedSchemas<'a> {
    parsed: &'a ParsedSchemas,
    memory: &'a Reservation,
    pinned: Vec<(i32, Arc<Schema>)>,
    /// The size of those that the cache had no space for.
    uncached_bytes: usize,
}

impl PinnedSchemas<'_> {
    /// Returns the schema's position in `pinned`.
    fn pin(
        &mut self,
        store: &SchemaStore,
        context: &str,
        (id, stored): (i32, &Arc<StoredSchema>),
    ) -> Result<usize, String> {
        if let Some(position) = self.pinned.iter().position(|it| it.0 == id) {
            return Ok(position);
        }
        if self.pinned.len() == PINNED_SCHEMAS_MAX {
            self.pinned.clear();
            self.uncached_bytes = 0;
        }
        let loaded = self.parsed.load(store, context, stored, self.memory);
        let (schema, bytes) =
            loaded.map_err(|error| format!("schema {id} cannot be parsed: {error}"))?;
        self.uncached_bytes += bytes;
        self.pinned.push((id, schema));
        Ok(self.pinned.len() - 1)
    }
}

/// Checks either the keys or the values of a batch.
struct PartChecker<'a> {
    store: &'a SchemaStore,
    topic: &'a str,
    context: &'a str,
    part: &'static str,
    rule: SchemaRule,
    checks_logical_types: bool,
    /// The schema of the previous record, if nothing else needs to be checked.
    last: Option<SchemaRef>,
    /// The schemas found so far, with their ids.
    accepted: BTreeMap<SchemaRef, (i32, &'a Arc<StoredSchema>)>,
}

impl<'a> PartChecker<'a> {
    #[inline]
    fn check(
        &mut self,
        schemas: &mut PinnedSchemas<'_>,
        header: Option<&[u8]>,
        data: &[u8],
    ) -> Result<(), Violation> {
        match Framed::parse(header, data) {
            Some(framed) if Some(framed.schema) == self.last => Ok(()),
            Some(framed) => self.check_framed(schemas, &framed),
            None => Err(format!(
                "the {} names no schema: it must start with byte 0 and a schema id, as a schema \
                 registry serializer writes it",
                self.part
            )
            .into()),
        }
    }

    fn check_framed(
        &mut self,
        schemas: &mut PinnedSchemas<'_>,
        framed: &Framed<'_>,
    ) -> Result<(), Violation> {
        let (id, stored) = match self.accepted.get(&framed.schema) {
            Some(known) => *known,
            None => {
                let found = self.find(framed.schema)?;
                *self.accepted.entry(framed.schema).or_insert(found)
            }
        };
        if !needs_parsing(&self.rule) {
            self.last = Some(framed.schema);
            return Ok(());
        }
        let position = schemas.pin(self.store, self.context, (id, stored))?;
        let schema = &schemas.pinned[position].1;

        let mismatch = |error| format!("the {} does not match schema {id}: {error}", self.part);
        let (message, payload) = framed
            .split(schema.schema_type() == "PROTOBUF")
            .map_err(mismatch)?;
        if self.rule.strategy != SubjectStrategy::Topic {
            let name = schema.record_name(&message).ok_or_else(|| {
                format!("schema {id} has no record name, which the subject name strategy needs")
            })?;
            match self.rule.strategy {
                SubjectStrategy::Record => self.check_subject(&name, id)?,
                _ => self.check_subject(&format!("{}-{name}", self.topic), id)?,
            }
        }
        if self.rule.checks_payload {
            let bytes = schema
                .validation_bytes(payload)
                .saturating_add(schemas.uncached_bytes);
            schemas.memory.fit(bytes).map_err(|it| it.to_string())?;
            let validated = match self.checks_logical_types {
                true => schema.validate(&message, payload),
                false => schema.validate_structure(&message, payload),
            };
            validated.map_err(mismatch)?;
        }
        Ok(())
    }

    fn find(&self, named: SchemaRef) -> Result<(i32, &'a Arc<StoredSchema>), Violation> {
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
        }
        Ok((id, stored))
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
