//! Reads the members of JSON objects without building a tree, and explains syntax errors.

use std::fmt;

use serde::Deserializer;
use serde::de::{MapAccess, Visitor};
use serde_json::value::RawValue;

/// The maximum number of names in a field's path. Each costs one pass over the value.
const PATH_NAMES_MAX: usize = 16;

/// Calls `visit` with the name and the JSON text of each member of an object.
///
/// # Errors
/// Fails if the text is not an object.
pub fn members<'a>(json: &'a [u8], visit: impl FnMut(&str, &'a str)) -> Result<(), String> {
    serde_json::Deserializer::from_slice(json)
        .deserialize_map(Members(visit))
        .map_err(|error| problem(&error))
}

struct Members<F>(F);

impl<'de, F: FnMut(&str, &'de str)> Visitor<'de> for Members<F> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an object")
    }

    fn visit_map<M: MapAccess<'de>>(mut self, mut object: M) -> Result<(), M::Error> {
        while let Some((name, value)) = object.next_entry::<String, &RawValue>()? {
            self.0(&name, value.get());
        }
        Ok(())
    }
}

/// Finds the member named `path`, or else a nested one such as `customer.id`. Returns its last
/// text, and whether it is repeated. The error continues "the field ...".
pub(crate) fn find_field<'a>(json: &'a [u8], path: &str) -> Result<(&'a str, bool), String> {
    let mut is_repeated = false;
    let mut member = |json: &'a [u8], wanted: &str| {
        let mut found = None;
        members(json, |name, text| {
            if name == wanted {
                is_repeated |= found.replace(text).is_some();
            }
        })
        .map_err(|why| format!("is missing: {why}"))?;
        found.ok_or_else(|| "is missing".to_owned())
    };
    let text = member(json, path).or_else(|error| {
        let (first, rest) = path.split_once('.').ok_or(error)?;
        let outer = member(json, first)?;
        rest.splitn(PATH_NAMES_MAX - 1, '.')
            .try_fold(outer, |json, name| member(json.as_bytes(), name))
    })?;
    Ok((text, is_repeated))
}

/// Returns the name of the member that [`find_field`] finds: `id` for a nested `customer.id`.
pub(crate) fn own_name<'a>(json: &[u8], path: &'a str) -> &'a str {
    let Some((_, last)) = path.rsplit_once('.') else {
        return path;
    };
    let mut is_member = false;
    let is_object = members(json, |name, _| is_member |= name == path).is_ok();
    if is_object && is_member { path } else { last }
}

/// Phrases in serde's error messages, each with its replacement in JSON terminology.
const JSON_TERMS: [(&str, &str); 9] = [
    ("invalid type: map", "invalid type: object"),
    ("invalid type: sequence", "invalid type: array"),
    ("expected a sequence", "expected an array"),
    ("expected i64", "expected an integer of at most 64 bits"),
    ("expected i32", "expected an integer of at most 32 bits"),
    (
        "key must be a string",
        "a field name must be in double quotes",
    ),
    ("unexpected end of hex escape", UNPAIRED_SURROGATE),
    ("lone leading surrogate in hex escape", UNPAIRED_SURROGATE),
    ("invalid unicode code point", "the text is not valid UTF-8"),
];
const UNPAIRED_SURROGATE: &str =
    "a \\u escape is an unpaired surrogate, which is not valid Unicode";

/// Returns the parser's message without its line and column, which are relative to the value rather
/// than to the whole input.
#[must_use]
pub fn problem(error: &serde_json::Error) -> String {
    /// The length limit of the message, which may quote an arbitrarily long value.
    const CHARACTERS_MAX: usize = 300;
    let message = error.to_string();
    let place = format!(" at line {} column {}", error.line(), error.column());
    let message: String = message
        .strip_suffix(&place)
        .unwrap_or(&message)
        .chars()
        .take(CHARACTERS_MAX)
        .collect();
    ottla_notation::value::shown(&JSON_TERMS.iter().fold(message, |message, (serde, json)| {
        message.replace(serde, json)
    }))
}

/// Returns the parser's message about `json`, and the cause if it is a common mistake.
#[must_use]
pub fn syntax_error(json: &[u8], error: &serde_json::Error) -> String {
    if str::from_utf8(json).is_err() {
        return format!("{error} (the text is not UTF-8)");
    }
    let lines = json
        .split_inclusive(|byte| *byte == b'\n')
        .take(error.line().saturating_sub(1));
    let at = lines.map(<[u8]>::len).sum::<usize>() + error.column().saturating_sub(1);
    let cause = error.is_syntax().then(|| common_mistake(json, at));
    format!("{error}{}", cause.unwrap_or_default())
}

/// Returns the cause of a syntax error at the byte `at` in parentheses, or nothing if it is unknown.
#[must_use]
pub fn common_mistake(json: &[u8], at: usize) -> String {
    const CONTEXT_BYTES: usize = 100;
    // A parser notices a word like `nan` only after its start.
    let at = at.min(json.len());
    let is_in_word = |byte: &&u8| byte.is_ascii_alphanumeric() || **byte == b'-';
    let start = at - json[..at].iter().rev().take_while(is_in_word).count();
    let before = String::from_utf8_lossy(&json[start.saturating_sub(CONTEXT_BYTES)..start]);
    let rest = String::from_utf8_lossy(&json[start..json.len().min(start + CONTEXT_BYTES)]);
    if rest.starts_with("```") {
        return " (remove the Markdown code fence)".to_owned();
    }
    let mistake = ottla_schema::json::mistake_between_values(&before, &rest);
    mistake.map_or_else(String::new, |it| {
        format!(" ({})", ottla_notation::value::shown(&it))
    })
}
