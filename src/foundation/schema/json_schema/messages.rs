//! Explains why a record is invalid, without quoting large values.

use serde_json::{Number, Value};

use super::meter::{Halt, Meter};
use super::pattern::Pattern;
use super::record::{Instance, Token, ValueSet};
use super::value::{Types, float};
use crate::common::{PayloadError, excerpt};
use crate::text::json_mistake;

/// The number of an enum's values that a message lists.
const LISTED_VALUES_MAX: usize = 8;
/// The maximum length of a string that a message quotes.
const QUOTED_BYTES_MAX: usize = 60;
/// What a number is if it violates each of the bounds.
const BEYOND_BOUNDS: [&str; 4] = [
    "less than the minimum of",
    "not greater than",
    "greater than the maximum of",
    "not less than",
];

/// What is wrong with a value.
#[derive(Clone, Copy)]
pub(super) enum Fault<'a> {
    Type(Types),
    Enum(&'a ValueSet),
    /// The index of the bound, and its value.
    Bound(usize, &'a Number),
    Multiple(&'a Number),
    /// The limit on characters, items or fields.
    TooFew(u64),
    TooMany(u64),
    Pattern(&'a Pattern),
    /// Matching the pattern halted.
    Undecided(&'a Pattern),
    Repeated,
    Missing(&'a str),
    Undeclared,
    Name,
    /// The number of branches, and whether only one may match.
    Union(usize, bool),
    Not,
    Violates(&'static str),
}

pub(super) fn halted(halt: Halt, pattern: Option<&Pattern>, record_bytes: usize) -> PayloadError {
    let source = excerpt(pattern.map_or("", |it| &it.source));
    let too_complex = "the schema is too complex for this record";
    let steps = Meter::for_record(record_bytes).0;
    PayloadError::new(match (halt, pattern) {
        (Halt::Exhausted, None) => {
            format!("{too_complex}: validation takes more than {steps} steps")
        }
        (Halt::Exhausted, _) => format!(
            "{too_complex}: validation takes more than {steps} steps; simplify the pattern {source}"
        ),
        (Halt::Backtracking, _) => format!(
            "{too_complex}: the pattern {source} backtracks too far; remove its backreferences \
             and very large counts"
        ),
        (Halt::Pattern(defect), _) => {
            format!("the record cannot be validated with the pattern {source}: {defect}")
        }
    })
}

/// Prepends the path from `parent` to the value or key with this index.
pub(super) fn locate(error: PayloadError, parent: Instance<'_>, index: u32) -> PayloadError {
    let spans =
        |first: Instance<'_>, last: Instance<'_>| (first.index..last.end()).contains(&index);
    if let Some((key, value)) = parent.members().find(|it| spans(it.0, it.1)) {
        return locate(error, value, index).in_field(key.text());
    }
    match parent.items().enumerate().find(|it| spans(it.1, it.1)) {
        Some((position, item)) => locate(error, item, index).in_item(position),
        None => error,
    }
}

pub(super) fn explain(fault: Fault<'_>, value: Instance<'_>) -> PayloadError {
    let found = describe(value);
    let count = |length: &str, amount: &str, limit: u64| match value.token() {
        Token::Array { .. } => format!("the array has {amount} than {limit} items"),
        Token::Object { .. } => format!("the object has {amount} than {limit} fields"),
        _ => format!("{found} is {length} than {limit} characters"),
    };
    PayloadError::new(match fault {
        Fault::Type(Types::NONE) => "the schema allows no value here".to_owned(),
        Fault::Type(types) => {
            match json_mistake(value.text()).filter(|_| value.types() == Types::STRING) {
                Some(cause) => format!("expected {types}, found {found}: {cause}"),
                None => format!("expected {types}, found {found}"),
            }
        }
        Fault::Enum(allowed) => {
            let mut values = allowed.values().map(describe);
            let mut listed: Vec<_> = values.by_ref().take(LISTED_VALUES_MAX).collect();
            listed.extend(values.next().map(|_| "...".to_owned()));
            format!("{found} is not an allowed value: {}", listed.join(", "))
        }
        Fault::Bound(index, limit) => format!("{found} is {} {limit}", BEYOND_BOUNDS[index]),
        Fault::Multiple(divisor) => format!("{found} is not a multiple of {}", float(divisor)),
        Fault::TooFew(limit) => count("shorter", "fewer", limit),
        Fault::TooMany(limit) => count("longer", "more", limit),
        Fault::Pattern(it) | Fault::Undecided(it) => {
            format!("{found} does not match the pattern {}", excerpt(&it.source))
        }
        Fault::Repeated => "the items are not unique".to_owned(),
        Fault::Missing(name) => {
            return PayloadError::new("the required field is missing").in_field(name);
        }
        Fault::Undeclared => "the schema does not allow this field".to_owned(),
        Fault::Name => "the name violates propertyNames".to_owned(),
        Fault::Union(count, true) => {
            format!("the value must match exactly one of the {count} schemas of oneOf")
        }
        Fault::Union(count, false) => {
            format!("the value must match at least one of the {count} schemas of anyOf")
        }
        Fault::Not => format!("{found} matches the schema under \"not\""),
        Fault::Violates(keyword) => format!("{found} violates {keyword}"),
    })
}

/// Quotes a short value, and names the type of any other.
fn describe(value: Instance<'_>) -> String {
    match value.token() {
        Token::Null => "null".to_owned(),
        Token::Bool(value) => value.to_string(),
        Token::Number(number) => number.to_string(),
        Token::String { .. } if value.text().len() > QUOTED_BYTES_MAX => {
            format!("a string of {} bytes", value.text().len())
        }
        Token::String { .. } => Value::from(value.text()).to_string(),
        Token::Array { .. } => "an array".to_owned(),
        Token::Object { .. } => "an object".to_owned(),
    }
}
