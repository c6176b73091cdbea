//! A JSON tree that keeps the order of keys and the spelling of numbers, because both are part of
//! a schema's canonical text. `serde_json` keeps them only with features that would change every
//! other crate's output.

mod mistakes;
pub(crate) mod parser;
pub mod tokens;

use std::fmt::{self, Write as _};

use crate::common::DEPTH_MAX;
pub use mistakes::between_values as mistake_between_values;
pub use parser::JsonError;
use parser::Sink;

/// A text up to this size is assumed to be as dense as possible, and is not scanned.
const SMALL_TEXT_BYTES_MAX: usize = 1 << 10;
/// The peak for a value or key while a tree is built: its slot in the stack, which doubles, its
/// slot in its parent, and the smallest allocation.
const TREE_BYTES_PER_VALUE: usize = 120;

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

impl Json {
    /// Parses one JSON value.
    ///
    /// # Errors
    /// Fails if the text is not JSON or is nested more than [`DEPTH_MAX`] levels deep.
    pub fn parse(text: &str) -> Result<Self, JsonError> {
        Ok(Tree::parse(text, false)?.0)
    }

    /// Parses like [`Json::parse`], and also returns a key that an object repeats with
    /// another value. Only its last value is kept, which the caller should report.
    ///
    /// # Errors
    /// Fails as [`Json::parse`] does.
    pub fn parse_with_repeated_key(text: &str) -> Result<(Self, Option<String>), JsonError> {
        Tree::parse(text, false)
    }

    /// Returns an upper bound of the memory that [`Json::parse`] needs, without allocating.
    #[must_use]
    pub fn tree_bytes(text: &[u8]) -> usize {
        values_max(text) * TREE_BYTES_PER_VALUE + text.len() * 5 / 4 + unescaping_bytes(text)
    }

    /// Returns an upper estimate of the memory that the tree occupies.
    pub(crate) fn memory_bytes(&self) -> usize {
        let member = |it: &(String, Self)| string_bytes(&it.0) + it.1.memory_bytes();
        size_of::<Self>() * 5 / 4
            + match self {
                Self::Null | Self::Bool(_) => 0,
                Self::Number(text) | Self::String(text) => string_bytes(text) - size_of::<String>(),
                Self::Array(items) => items.iter().map(Self::memory_bytes).sum(),
                Self::Object(members) => members.iter().map(member).sum(),
            }
    }

    /// Parses like [`Json::parse`], but skips `//` and `/* */` comments, as Avro does.
    pub(crate) fn parse_with_comments(text: &str) -> Result<Self, JsonError> {
        Ok(Tree::parse(text, true)?.0)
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

/// Returns whether `text` is a JSON number.
pub(crate) fn is_number(text: &str) -> bool {
    parser::scan_number(text.as_bytes()).is_some_and(|it| it.0 == text.len())
}

/// Returns the memory of a `String`. The allocator rounds a size up by at most a quarter.
pub(crate) const fn string_bytes(text: &str) -> usize {
    size_of::<String>() + 16 + text.len() * 5 / 4
}

/// Returns an upper bound of the number of values and keys that the parser finds in a text.
pub(crate) fn values_max(text: &[u8]) -> usize {
    // Each takes two bytes, except for brackets that are never closed.
    let densest = (text.len() + text.len().min(DEPTH_MAX)) / 2 + 2;
    if text.len() <= SMALL_TEXT_BYTES_MAX {
        return densest;
    }
    // Counting in strings too, and without branches, lets the compiler vectorize the loop.
    let is_opener = |it: &u8| u8::from((*it == b',') | (*it == b':') | (it | 0x20 == b'{'));
    let count = |chunk: &[u8]| usize::from(chunk.iter().map(is_opener).fold(0, u8::wrapping_add));
    let (chunks, rest) = text.as_chunks::<128>();
    densest.min(4 + count(rest) + chunks.iter().map(|it| count(it)).sum::<usize>())
}

/// Returns an upper bound of the size of a buffer for the text's strings with escapes.
pub(crate) fn unescaping_bytes(text: &[u8]) -> usize {
    match text.len() <= SMALL_TEXT_BYTES_MAX || text.contains(&b'\\') {
        true => text.len(),
        false => 0,
    }
}

/// Returns the compact form of a text, which is never longer. Repeated keys are kept.
pub(crate) fn compact(text: &str) -> Result<String, JsonError> {
    let mut out = Compact(String::with_capacity(text.len()));
    parser::parse(text, false, &mut out)?;
    Ok(out.0)
}

struct Compact(String);

impl Compact {
    fn separated(&mut self) -> &mut String {
        if !matches!(self.0.as_bytes(), [] | [.., b'[' | b'{' | b':']) {
            self.0.push(',');
        }
        &mut self.0
    }
}

impl Sink for Compact {
    type Open = ();

    fn literal(&mut self, value: Option<bool>) {
        let json = value.map_or(Json::Null, Json::Bool);
        json.write(self.separated(), None);
    }

    fn number(&mut self, text: &str, _: bool) -> bool {
        self.separated().push_str(text);
        true
    }

    fn string(&mut self, text: &str, _: Option<usize>) {
        write_string(self.separated(), text);
    }

    fn key(&mut self, text: &str, offset: Option<usize>) {
        self.string(text, offset);
        self.0.push(':');
    }

    fn open(&mut self, is_object: bool) {
        self.separated().push(if is_object { '{' } else { '[' });
    }

    fn close(&mut self, (): (), is_object: bool, _: usize) {
        self.0.push(if is_object { '}' } else { ']' });
    }
}

/// Builds a tree. Children wait on stacks, so that each parent is allocated with its exact size.
#[derive(Default)]
struct Tree {
    values: Vec<Json>,
    keys: Vec<String>,
    repeated_key: Option<String>,
}

impl Tree {
    fn parse(text: &str, has_comments: bool) -> Result<(Json, Option<String>), JsonError> {
        let mut tree = Self::default();
        parser::parse(text, has_comments, &mut tree)?;
        Ok((tree.values.pop().unwrap_or(Json::Null), tree.repeated_key))
    }

    fn merge_repeated_keys(&mut self, members: &mut Vec<(String, Json)>) {
        let is_first = |at: usize| members[..at].iter().all(|it| it.0 != members[at].0);
        if members.len() <= 16 && (1..members.len()).all(is_first) {
            return;
        }
        let mut order: Vec<_> = (0..members.len()).collect();
        order.sort_unstable_by_key(|at| (&members[*at].0, *at));
        let mut is_kept = vec![true; members.len()];
        for pair in order.windows(2).rev() {
            let (earlier, later) = (pair[0], pair[1]);
            if members[earlier].0 == members[later].0 {
                members.swap(earlier, later);
                is_kept[later] = false;
                if self.repeated_key.is_none() && members[earlier].1 != members[later].1 {
                    self.repeated_key = Some(std::mem::take(&mut members[later].0));
                }
            }
        }
        let mut is_kept = is_kept.into_iter();
        members.retain(|_| is_kept.next() == Some(true));
        members.shrink_to_fit();
    }
}

impl Sink for Tree {
    type Open = ();

    fn literal(&mut self, value: Option<bool>) {
        self.values.push(value.map_or(Json::Null, Json::Bool));
    }

    fn number(&mut self, text: &str, _: bool) -> bool {
        self.values.push(Json::Number(text.to_owned()));
        true
    }

    fn string(&mut self, text: &str, _: Option<usize>) {
        self.values.push(Json::String(text.to_owned()));
    }

    fn key(&mut self, text: &str, _: Option<usize>) {
        self.keys.push(text.to_owned());
    }

    fn open(&mut self, _: bool) {}

    fn close(&mut self, (): (), is_object: bool, length: usize) {
        let values = self.values.drain(self.values.len() - length..);
        let parent = if is_object {
            let keys = self.keys.drain(self.keys.len() - length..);
            let mut members = keys.zip(values).collect();
            self.merge_repeated_keys(&mut members);
            Json::Object(members)
        } else {
            Json::Array(values.collect())
        };
        self.values.push(parent);
    }
}

#[cfg(test)]
mod tests;
