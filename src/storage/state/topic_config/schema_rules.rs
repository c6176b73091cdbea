//! The topic configs that turn on schema validation.

use std::collections::BTreeMap;

pub(crate) const LOGICAL_VALIDATION: &str = "ottla.schema.logical.type.validation";
const CONTEXT_NAME: &str = "confluent.schema.validation.context.name";

/// How the subject of a record's key or value is named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectStrategy {
    /// The topic name with `-key` or `-value`.
    Topic,
    /// The record's full name.
    Record,
    /// The topic name, a hyphen and the record's full name.
    TopicRecord,
}

/// The validation of either keys or values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SchemaRule {
    /// The subject that the schema id must belong to.
    pub strategy: SubjectStrategy,
    /// Whether the payload must decode under the schema.
    pub checks_payload: bool,
}

/// The schema validation of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaRules {
    /// The rule for keys.
    pub key: Option<SchemaRule>,
    /// The rule for values.
    pub value: Option<SchemaRule>,
    /// The context of the subjects, such as `.` or `.staging`.
    pub context: String,
}

/// Returns whether a topic config belongs to schema validation.
#[must_use]
pub fn is_schema_config(name: &str) -> bool {
    let prefixes = [
        "confluent.",
        "redpanda.",
        "ottla.key.schema.",
        "ottla.schema.",
        "ottla.value.schema.",
    ];
    prefixes.iter().any(|prefix| name.starts_with(prefix))
}

/// Returns whether payload validation checks Avro's logical types, given a topic's overrides.
#[must_use]
pub fn validates_logical_types(topic: &BTreeMap<String, String>) -> bool {
    let value = topic.get(LOGICAL_VALIDATION);
    value.is_none_or(|it| it.trim().eq_ignore_ascii_case("true"))
}

/// Returns the context that a topic's overrides name, and whether its keys or values are validated
/// in it.
#[must_use]
pub fn schema_context(topic: &BTreeMap<String, String>, is_key: bool) -> Option<(String, bool)> {
    let context = context_named(topic.get(CONTEXT_NAME)?.trim());
    let rules = SchemaRules::resolve(|name| topic.get(name).map_or("", |it| it.trim()));
    let rule = rules.and_then(|it| if is_key { it.key } else { it.value });
    Some((context, rule.is_some()))
}

fn context_named(name: &str) -> String {
    match name {
        "default" => ".".to_owned(),
        name => format!(".{}", name.trim_start_matches('.')),
    }
}

impl SchemaRules {
    /// Returns `None` if the topic validates nothing. `text` returns a config's effective value.
    pub(super) fn resolve<'a>(text: impl Fn(&str) -> &'a str) -> Option<Self> {
        let is_on = |name: String| text(&name).eq_ignore_ascii_case("true");
        let rule = |part: &str| {
            let checks_payload = is_on(format!("ottla.{part}.schema.payload.validation"));
            let checks_id = is_on(format!("confluent.{part}.schema.validation"))
                || is_on(format!("redpanda.{part}.schema.id.validation"));
            if !checks_id && !checks_payload {
                return None;
            }
            let strategy = ["confluent", "redpanda"].iter().find_map(|vendor| {
                match text(&format!("{vendor}.{part}.subject.name.strategy"))
                    .rsplit('.')
                    .next()
                {
                    Some("RecordNameStrategy") => Some(SubjectStrategy::Record),
                    Some("TopicRecordNameStrategy") => Some(SubjectStrategy::TopicRecord),
                    _ => None,
                }
            });
            Some(SchemaRule {
                strategy: strategy.unwrap_or(SubjectStrategy::Topic),
                checks_payload,
            })
        };
        let (key, value) = (rule("key"), rule("value"));
        (key.is_some() || value.is_some()).then(|| Self {
            key,
            value,
            context: context_named(text(CONTEXT_NAME)),
        })
    }
}
