//! A JSON tree that keeps the order of keys and the spelling of numbers, because both are part of
//! a schema's canonical text. `serde_json` keeps them only with features that would change every
//! other crate's output.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use crate::common::DEPTH_MAX;

/// A JSON value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Json {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number, as it was written.
    Number(String),
    /// A string.
    String(String),
    /// An array.
    Array(Vec<Json>),
    /// An object. A repeated key has its first position and its last value.
    Object(Vec<(String, Json)>),
}

/// A syntax error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid JSON at line {line}, column {column}: {reason}")]
pub struct JsonError {
    line: usize,
    column: usize,
    reason: String,
}

impl Json {
    /// Parses one JSON value.
    ///
    /// # Errors
    /// Fails if the text is not JSON or is nested more than [`DEPTH_MAX`] levels deep.
    pub fn parse(text: &str) -> Result<Self, JsonError> {
        Parser::run(text, false)
    }

    /// Parses like [`Json::parse`], but skips `//` and `/* */` comments, as Avro does.
    pub(crate) fn parse_with_comments(text: &str) -> Result<Self, JsonError> {
        Parser::run(text, true)
    }

    /// Returns an object's member. The time is linear in the number of members.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Self> {
        let Self::Object(members) = self else {
            return None;
        };
        members.iter().find(|it| it.0 == key).map(|it| &it.1)
    }

    /// Returns the text of a string.
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the value's type for a message, such as "a string".
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "a boolean",
            Self::Number(_) => "a number",
            Self::String(_) => "a string",
            Self::Array(_) => "an array",
            Self::Object(_) => "an object",
        }
    }

    /// Sorts the keys of all objects.
    pub fn sort_keys(&mut self) {
        match self {
            Self::Array(items) => items.iter_mut().for_each(Self::sort_keys),
            Self::Object(members) => {
                members.sort_by(|a, b| a.0.encode_utf16().cmp(b.0.encode_utf16()));
                members.iter_mut().for_each(|it| it.1.sort_keys());
            }
            _ => {}
        }
    }

    /// Returns the value with one member or item on each line.
    #[must_use]
    pub fn pretty(&self) -> String {
        let mut out = String::new();
        self.write(&mut out, Some(0));
        out
    }

    /// Appends the value to `out`: indented if `level` is given, and compact otherwise.
    pub(crate) fn write(&self, out: &mut String, level: Option<usize>) {
        let inner = level.map(|level| level + 1);
        let separate = |out: &mut String, index: usize, level: Option<usize>| {
            out.extend((index > 0).then_some(','));
            if let Some(level) = level {
                out.push('\n');
                out.extend(std::iter::repeat_n("  ", level));
            }
        };
        match self {
            Self::Null => out.push_str("null"),
            Self::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
            Self::Number(text) => out.push_str(text),
            Self::String(text) => write_string(out, text),
            Self::Array(items) => {
                out.push('[');
                for (index, item) in items.iter().enumerate() {
                    separate(out, index, inner);
                    item.write(out, inner);
                }
                separate(out, 0, level.filter(|_| !items.is_empty()));
                out.push(']');
            }
            Self::Object(members) => {
                out.push('{');
                for (index, (key, value)) in members.iter().enumerate() {
                    separate(out, index, inner);
                    write_string(out, key);
                    out.push_str(if level.is_some() { ": " } else { ":" });
                    value.write(out, inner);
                }
                separate(out, 0, level.filter(|_| !members.is_empty()));
                out.push('}');
            }
        }
    }
}

/// Writes the compact form.
impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = String::new();
        self.write(&mut out, None);
        f.write_str(&out)
    }
}

/// Appends a JSON string with the escapes that Java's Jackson writes, on which GUIDs depend.
pub fn write_string(out: &mut String, text: &str) {
    out.push('"');
    for character in text.chars() {
        match character {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\0'..='\u{1f}' => {
                let _ = write!(out, "\\u{:04X}", u32::from(character));
            }
            other => out.push(other),
        }
    }
    out.push('"');
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
    has_comments: bool,
}

impl<'a> Parser<'a> {
    fn run(text: &'a str, has_comments: bool) -> Result<Json, JsonError> {
        let mut parser = Self {
            text,
            at: 0,
            has_comments,
        };
        let value = parser.value(0)?;
        match parser.peek() {
            None => Ok(value),
            Some(_) => Err(parser.error("unexpected text after the value")),
        }
    }

    fn error(&self, reason: &str) -> JsonError {
        let before = &self.text[..self.text.floor_char_boundary(self.at)];
        JsonError {
            line: before.matches('\n').count() + 1,
            column: before.chars().rev().take_while(|it| *it != '\n').count() + 1,
            reason: reason.to_owned(),
        }
    }

    /// Skips whitespace and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        loop {
            let rest = &self.text[self.at..];
            self.at += match rest.as_bytes() {
                [b' ' | b'\t' | b'\n' | b'\r', ..] => 1,
                [b'/', b'/', ..] if self.has_comments => rest.find('\n').unwrap_or(rest.len()),
                [b'/', b'*', ..] if self.has_comments => match rest[2..].find("*/") {
                    Some(end) => end + 4,
                    None => return Some(b'/'),
                },
                other => return other.first().copied(),
            };
        }
    }

    fn accept(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    fn value(&mut self, depth: usize) -> Result<Json, JsonError> {
        match self.peek() {
            Some(b'[' | b'{') if depth >= DEPTH_MAX => {
                Err(self.error(&format!("nested more than {DEPTH_MAX} levels deep")))
            }
            Some(b'[') => self.array(depth + 1),
            Some(b'{') => self.object(depth + 1),
            Some(b'"') => self.string().map(Json::String),
            Some(b'-' | b'0'..=b'9') => self.number(),
            Some(_) => {
                let words = [
                    ("null", Json::Null),
                    ("true", Json::Bool(true)),
                    ("false", Json::Bool(false)),
                ];
                let rest = &self.text[self.at..];
                let word = words.into_iter().find(|it| rest.starts_with(it.0));
                let (word, value) = word.ok_or_else(|| self.error("expected a value"))?;
                self.at += word.len();
                Ok(value)
            }
            None => Err(self.error("the text ends where a value is expected")),
        }
    }

    fn array(&mut self, depth: usize) -> Result<Json, JsonError> {
        self.at += 1;
        let mut items = Vec::new();
        while !self.accept(b']') {
            if !items.is_empty() && !self.accept(b',') {
                return Err(self.error("expected , or ]"));
            }
            items.push(self.value(depth)?);
        }
        Ok(Json::Array(items))
    }

    fn object(&mut self, depth: usize) -> Result<Json, JsonError> {
        self.at += 1;
        let mut members = Vec::new();
        while !self.accept(b'}') {
            if !members.is_empty() && !self.accept(b',') {
                return Err(self.error("expected , or }"));
            }
            if self.peek() != Some(b'"') {
                return Err(self.error("expected a key in double quotes"));
            }
            let key = self.string()?;
            if !self.accept(b':') {
                return Err(self.error("expected :"));
            }
            members.push((key, self.value(depth)?));
        }
        Ok(Json::Object(without_repeated_keys(members)))
    }

    fn string(&mut self) -> Result<String, JsonError> {
        let bytes = self.text.as_bytes();
        let (mut end, mut is_plain) = (self.at + 1, true);
        loop {
            match bytes.get(end) {
                None => return Err(self.error("the string does not end")),
                Some(b'"') => break,
                Some(b'\\') => (end, is_plain) = (end + 2, false),
                Some(byte) => (end, is_plain) = (end + 1, is_plain && *byte >= b' '),
            }
        }
        let text = match is_plain {
            true => self.text[self.at + 1..end].to_owned(),
            false => serde_json::from_str(&self.text[self.at..=end]).map_err(|_| {
                self.error("the string has an invalid escape or a control character")
            })?,
        };
        self.at = end + 1;
        Ok(text)
    }

    fn number(&mut self) -> Result<Json, JsonError> {
        let rest = &self.text[self.at..];
        let is_part = |byte: &u8| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E');
        let text = &rest[..rest.bytes().take_while(is_part).count()];
        if !is_number(text) {
            return Err(self.error("invalid number"));
        }
        self.at += text.len();
        Ok(Json::Number(text.to_owned()))
    }
}

/// Returns whether `text` is a JSON number.
pub(crate) fn is_number(text: &str) -> bool {
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|it| it.is_ascii_digit());
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
    is_digits(whole)
        && (whole == "0" || !whole.starts_with('0'))
        && is_digits(fraction)
        && is_digits(exponent.strip_prefix(['+', '-']).unwrap_or(exponent))
}

fn without_repeated_keys(members: Vec<(String, Json)>) -> Vec<(String, Json)> {
    let is_first = |at: usize| members[..at].iter().all(|it| it.0 != members[at].0);
    if members.len() <= 16 && (1..members.len()).all(is_first) {
        return members;
    }
    let mut positions: BTreeMap<String, usize> = BTreeMap::new();
    let mut unique: Vec<(String, Json)> = Vec::with_capacity(members.len());
    for (key, value) in members {
        match positions.get(&key) {
            Some(position) => unique[*position].1 = value,
            None => {
                positions.insert(key.clone(), unique.len());
                unique.push((key, value));
            }
        }
    }
    unique
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn key_order_and_number_spelling_are_kept() {
        let json = Json::parse(r#" {"b": 1.50, "a": [1E+3, "\u001f\u00e9"], "b": -0} "#).unwrap();
        assert_eq!(json.to_string(), r#"{"b":-0,"a":[1E+3,"\u001Fé"]}"#);
        assert_eq!(Json::parse(&json.pretty()), Ok(json));
    }

    #[test]
    fn errors_name_the_position() {
        let error = Json::parse("{\n \"a\": [1,]}").unwrap_err().to_string();
        assert_eq!(error, "invalid JSON at line 2, column 10: expected a value");
        assert!(Json::parse(&"[".repeat(1 << 20)).is_err());
        assert!(Json::parse("/**/1").is_err() && Json::parse_with_comments("/**/1//").is_ok());
    }

    proptest! {
        #[test]
        fn the_parser_agrees_with_serde_json(
            text in r#"([\[\]{},:"\\ é]|"a"|"a":|-|0|1|\.|e|null|true|\\u00e9){0,10}"#
        ) {
            let ours = Json::parse(&text).ok().map(|it| it.to_string());
            let read = |text: &str| serde_json::from_str::<serde_json::Value>(text).ok();
            prop_assert_eq!(ours.as_deref().and_then(read), read(&text));
            prop_assert!(ours.is_none() || text.contains('e') || read(&text).is_some());
        }
    }
}
