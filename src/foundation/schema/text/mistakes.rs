//! Explains what scripts and exports commonly write in place of a typed value.

use crate::common::{Input, PayloadError, excerpt};
use crate::json::{Json, is_number};
use crate::warnings::{Setting, Warnings};

/// What programs print for a missing value.
const PRINTED_NULLS: [&str; 9] = [
    "null",
    "NULL",
    "None",
    "NaN",
    "nan",
    "NaT",
    "<NA>",
    "undefined",
    "\\N",
];
/// What people write for one. These are also ordinary text, so they cause no warning.
const WRITTEN_NULLS: [&str; 5] = ["NA", "N/A", "#N/A", "nil", "-"];

pub(super) fn is_null_word(text: &str) -> bool {
    let mut words = PRINTED_NULLS.iter().chain(&WRITTEN_NULLS);
    words.any(|it| it.eq_ignore_ascii_case(text.trim()))
}

/// Warns about a word like `NULL` that is stored as a string in a field that could be null.
pub(crate) fn warn_if_null_word(text: &str, input: Input, warnings: &mut Warnings) {
    if PRINTED_NULLS.contains(&text) {
        let setting = (input == Input::Text).then_some(Setting::NullMarkers);
        warnings.add("null word", setting, || {
            format!("{text:?} is stored as a string, not as null")
        });
    }
}

/// Returns the likely cause of a JSON string in a place where no string is allowed.
pub(crate) fn json_mistake(text: &str) -> Option<&'static str> {
    let text = text.trim();
    Some(match text.as_bytes() {
        _ if is_number(text) => "it is a string; write a number without quotes",
        _ if text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false") => {
            "it is a string; write a boolean as true or false, without quotes"
        }
        _ if text.is_empty() || is_null_word(text) => {
            "it is a string; write a missing value as null, without quotes"
        }
        [b'{', b'\'', .., b'}'] | [b'[', b'\'', .., b']'] | b"[object Object]" => {
            "it is a value that was printed into a string; serialize it as JSON"
        }
        [b'{', .., b'}'] | [b'[', .., b']'] | [b'"', .., b'"'] => {
            "it is a string that contains JSON, so the value was probably encoded twice"
        }
        _ => return None,
    })
}

/// Returns the error for a value of the wrong type, with the likely cause.
pub(crate) fn mismatch(expected: &str, value: &Json, input: Input) -> PayloadError {
    let reason = format!("expected {expected}, but found {}", show(value));
    let cause = match (value, input) {
        (Json::String(text), Input::Text) if is_null_word(text) => {
            return PayloadError::new(reason).settled_by(Setting::NullMarkers);
        }
        (Json::String(text), Input::Text) if text.trim().is_empty() => Some("the cell is blank"),
        (Json::String(text), Input::Json) => json_mistake(text),
        _ => None,
    };
    PayloadError::new(match cause {
        Some(cause) => format!("{reason}: {cause}"),
        None => reason,
    })
}

/// Returns an error that consists of the value and `problem`.
pub(crate) fn invalid(value: &Json, problem: &str) -> PayloadError {
    PayloadError::new(format!("{} {problem}", show(value)))
}

fn show(value: &Json) -> String {
    match value {
        Json::Number(text) => excerpt(text),
        Json::String(text) => format!("{:?}", excerpt(text)),
        _ => value.kind().to_owned(),
    }
}
