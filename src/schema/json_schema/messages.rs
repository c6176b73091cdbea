//! Explains why a record is invalid. The crate's own messages quote whole values.

use jsonschema::ValidationError;
use jsonschema::error::{TypeKind, ValidationErrorKind as Kind};
use serde_json::Value;

use super::graph::Graph;
use super::meter::{self, Halt};
use super::uri;
use crate::common::{PayloadError, excerpt};

/// The number of an enum's values that a message lists.
const LISTED_VALUES_MAX: usize = 8;
/// The maximum length of a string that a message quotes.
const QUOTED_BYTES_MAX: usize = 60;

pub(super) fn halted(graph: &Graph, halt: Halt, record_bytes: usize) -> PayloadError {
    PayloadError::new(match halt {
        Halt::Exhausted => format!(
            "the schema is too complex for this record: validation takes more than {} steps",
            meter::allowance(record_bytes)
        ),
        Halt::Pattern(id) => format!(
            "the record cannot be validated: a regular expression at {} of the schema is too \
             large, or uses a backreference or a lookaround that is not supported",
            graph[id].location
        ),
    })
}

pub(super) fn mismatch(error: &ValidationError<'_>, record: &Value) -> PayloadError {
    let mut steps = Vec::new();
    let mut value = record;
    for key in uri::pointer_keys(error.instance_path().as_str()) {
        let index = key.parse::<usize>().ok().filter(|_| value.is_array());
        value = match index {
            Some(index) => &value[index],
            None => &value[&key],
        };
        steps.push((key, index));
    }
    let prepend = |error: PayloadError, (key, index): (String, Option<usize>)| match index {
        Some(index) => error.in_item(index),
        None => error.in_field(&key),
    };
    let error = explain(error.kind(), value);
    steps.into_iter().rev().fold(error, prepend)
}

/// Quotes a short value, and names the type of any other.
pub(super) fn describe(value: &Value) -> String {
    match value {
        Value::String(text) if text.len() > QUOTED_BYTES_MAX => {
            format!("a string of {} bytes", text.len())
        }
        Value::Array(_) => "an array".to_owned(),
        Value::Object(_) => "an object".to_owned(),
        other => other.to_string(),
    }
}

fn explain(kind: &Kind, value: &Value) -> PayloadError {
    let in_field = |name: Option<&str>, reason: &str| {
        PayloadError::new(reason).in_field(name.unwrap_or_default())
    };
    let found = describe(value);
    PayloadError::new(match kind {
        Kind::Required { property } => {
            return in_field(property.as_str(), "the required field is missing");
        }
        Kind::AdditionalProperties { unexpected } | Kind::UnevaluatedProperties { unexpected } => {
            let name = unexpected.first().map(String::as_str);
            return in_field(name, "the schema does not allow this field");
        }
        Kind::PropertyNames { error } => {
            return in_field(error.instance().as_str(), "the name violates propertyNames");
        }
        Kind::Custom { message, .. } => message.clone(),
        Kind::Type { kind } => {
            let names: Vec<_> = match kind {
                TypeKind::Single(name) => vec![name.to_string()],
                TypeKind::Multiple(names) => names.iter().map(|it| it.to_string()).collect(),
            };
            format!("expected {}, found {found}", names.join(" or "))
        }
        Kind::Enum { options } => {
            let options = options.as_array().map(Vec::as_slice).unwrap_or_default();
            let listed = options.iter().take(LISTED_VALUES_MAX);
            let mut listed: Vec<_> = listed.map(describe).collect();
            listed.extend((options.len() > listed.len()).then(|| "...".to_owned()));
            format!("{found} is not an allowed value: {}", listed.join(", "))
        }
        Kind::Minimum { limit } => format!("{found} is less than the minimum of {limit}"),
        Kind::Maximum { limit } => format!("{found} is greater than the maximum of {limit}"),
        Kind::ExclusiveMinimum { limit } => format!("{found} is not greater than {limit}"),
        Kind::ExclusiveMaximum { limit } => format!("{found} is not less than {limit}"),
        Kind::MultipleOf { multiple_of } => format!("{found} is not a multiple of {multiple_of}"),
        Kind::MinLength { limit } => format!("{found} is shorter than {limit} characters"),
        Kind::MaxLength { limit } => format!("{found} is longer than {limit} characters"),
        Kind::MinItems { limit } => format!("the array has fewer than {limit} items"),
        Kind::MaxItems { limit } => format!("the array has more than {limit} items"),
        Kind::MinProperties { limit } => format!("the object has fewer than {limit} fields"),
        Kind::MaxProperties { limit } => format!("the object has more than {limit} fields"),
        Kind::FalseSchema => "the schema allows no value here".to_owned(),
        Kind::Not { .. } => format!("{found} matches the schema under \"not\""),
        other => format!("{found} violates {}", excerpt(other.keyword())),
    })
}
