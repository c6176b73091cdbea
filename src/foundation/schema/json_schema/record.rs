//! A parsed record as one flat list of tokens that point into its text.

use std::borrow::Cow;
use std::cmp::Ordering;

use serde_json::Number;

use super::meter::BYTES_PER_STEP;
use super::value::{Types, compare_numbers, float};
use crate::common::PayloadError;
use crate::json::parser::{self, Sink};
use crate::json::{unescaping_bytes, values_max};

/// Offsets into the text and its unescaped strings must fit in 32 bits.
const TEXT_BYTES_MAX: usize = 1 << 30;
/// The memory of a value: its token, and its entries in the lists of keys, which double.
pub(super) const BYTES_PER_VALUE: usize = size_of::<Token>() + 12;

/// The children of an array or object follow it, as far as `end`. A value follows its key.
pub(super) enum Token {
    Null,
    Bool(bool),
    Number(Number),
    /// Offsets beyond the text are in the unescaped strings.
    String {
        start: u32,
        end: u32,
    },
    Array {
        length: u32,
        end: u32,
    },
    Object {
        keys: u32,
        end: u32,
    },
}

pub(super) struct Record<'a> {
    text: Cow<'a, str>,
    unescaped: String,
    tokens: Vec<Token>,
    /// For each object, the number of its keys and then their tokens, sorted by name.
    keys: Vec<u32>,
    /// The number of arrays and objects around the most deeply nested value.
    pub(super) depth: usize,
}

/// A value within a record.
#[derive(Clone, Copy)]
pub(super) struct Instance<'a> {
    record: &'a Record<'a>,
    pub(super) index: u32,
}

#[expect(clippy::cast_possible_truncation, reason = "see TEXT_BYTES_MAX")]
const fn narrow(offset: usize) -> u32 {
    offset as u32
}

impl<'a> Record<'a> {
    /// Of a repeated key, the last value counts, as it does for most consumers.
    pub(super) fn parse(text: &'a str) -> Result<Self, PayloadError> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(PayloadError::new("the record is larger than 1 GiB"));
        }
        let mut builder = Builder {
            record: Self {
                text: text.into(),
                unescaped: String::new(),
                tokens: Vec::with_capacity(values_max(text.as_bytes())),
                keys: Vec::with_capacity(32),
                depth: 0,
            },
            open_keys: Vec::with_capacity(32),
            depth: 0,
        };
        parser::parse(text, false, &mut builder).map_err(|it| PayloadError::new(it.to_string()))?;
        Ok(builder.record)
    }

    /// Returns the memory that parsing needs beside [`BYTES_PER_VALUE`].
    pub(super) fn buffer_bytes(text: &[u8]) -> usize {
        256 + 2 * unescaping_bytes(text)
    }

    pub(super) const fn at(&self, index: u32) -> Instance<'_> {
        Instance {
            record: self,
            index,
        }
    }
}

impl<'a> Instance<'a> {
    pub(super) fn token(self) -> &'a Token {
        &self.record.tokens[self.index as usize]
    }

    /// Returns the index after the value's last token.
    pub(super) fn end(self) -> u32 {
        match self.token() {
            Token::Array { end, .. } | Token::Object { end, .. } => *end,
            _ => self.index + 1,
        }
    }

    pub(super) fn types(self) -> Types {
        match self.token() {
            Token::Null => Types::NULL,
            Token::Bool(_) => Types::BOOLEAN,
            Token::Number(number) => Types::of_number(number),
            Token::String { .. } => Types::STRING,
            Token::Array { .. } => Types::ARRAY,
            Token::Object { .. } => Types::OBJECT,
        }
    }

    /// Returns the text of a string or key. It is empty for other values.
    #[inline]
    pub(super) fn text(self) -> &'a str {
        let Token::String { start, end } = *self.token() else {
            return "";
        };
        let (start, end, text) = (start as usize, end as usize, &*self.record.text);
        match start < text.len() {
            true => &text[start..end],
            false => &self.record.unescaped[start - text.len()..end - text.len()],
        }
    }

    pub(super) fn items(self) -> impl ExactSizeIterator<Item = Self> {
        let length = match self.token() {
            Token::Array { length, .. } => *length,
            _ => 0,
        };
        let mut next = self.index + 1;
        (0..length).map(move |_| {
            let item = self.record.at(next);
            next = item.end();
            item
        })
    }

    /// Returns the keys and values of an object, sorted by the keys.
    pub(super) fn members(self) -> impl ExactSizeIterator<Item = (Self, Self)> {
        self.keys()
            .iter()
            .map(move |key| (self.record.at(*key), self.record.at(key + 1)))
    }

    pub(super) fn get(self, name: &str) -> Option<Self> {
        let compare = |key: &u32| compare_names(self.record.at(*key).text(), name);
        let keys = self.keys();
        Some(
            self.record
                .at(keys[keys.binary_search_by(compare).ok()?] + 1),
        )
    }

    fn keys(self) -> &'a [u32] {
        let Token::Object { keys, .. } = *self.token() else {
            return &[];
        };
        let keys = &self.record.keys[keys as usize..];
        &keys[1..=keys[0] as usize]
    }

    /// Sorts, because a record could choose items whose hashes collide.
    pub(super) fn has_unique_items(self, steps: &mut usize) -> bool {
        let at = |index| self.record.at(index);
        let sorted = self.sorted_items(steps);
        sorted
            .windows(2)
            .all(|it| at(it[0]).compare(at(it[1]), steps).is_ne())
    }

    fn sorted_items(self, steps: &mut usize) -> Vec<u32> {
        let mut items: Vec<_> = self.items().map(|it| it.index).collect();
        items.sort_unstable_by(|a, b| self.record.at(*a).compare(self.record.at(*b), steps));
        items
    }

    /// Orders values so that those are equal that JSON Schema regards as equal, and counts the work.
    fn compare(self, other: Self, steps: &mut usize) -> Ordering {
        *steps += 1;
        let difference = match (self.token(), other.token()) {
            (Token::Bool(a), Token::Bool(b)) => return a.cmp(b),
            (Token::Number(a), Token::Number(b)) => return compare_numbers(a, b),
            (Token::String { .. }, Token::String { .. }) => {
                let (a, b) = (self.text(), other.text());
                *steps += a.len().min(b.len()) / BYTES_PER_STEP;
                return compare_names(a, b);
            }
            (Token::Array { .. }, Token::Array { .. }) => {
                let pairs = self.items().zip(other.items());
                pairs
                    .map(|(a, b)| a.compare(b, steps))
                    .find(|it| it.is_ne())
            }
            (Token::Object { .. }, Token::Object { .. }) => (self.members().zip(other.members()))
                .map(|(a, b)| {
                    a.0.compare(b.0, steps)
                        .then_with(|| a.1.compare(b.1, steps))
                })
                .find(|it| it.is_ne()),
            _ => return self.types().cmp(&other.types()),
        };
        difference.unwrap_or_else(|| self.child_count().cmp(&other.child_count()))
    }

    /// Returns a number that is the same for equal values, in constant time.
    fn hash(self) -> u64 {
        let mix = |hash: u64, byte| hash.rotate_left(7) ^ u64::from(byte);
        match self.token() {
            Token::Number(number) => float(number).abs().to_bits(),
            _ => self.text().bytes().rev().take(24).fold(0, mix),
        }
    }

    pub(super) fn child_count(self) -> usize {
        self.items().len() + self.keys().len()
    }
}

/// Compares like `str::cmp`, but saves its call where the first byte decides.
#[inline]
pub(super) fn compare_names(a: &str, b: &str) -> Ordering {
    let first = |it: &str| it.as_bytes().first().copied().unwrap_or(0);
    first(a).cmp(&first(b)).then_with(|| a.cmp(b))
}

/// The values of an `enum`.
pub(super) struct ValueSet {
    record: Record<'static>,
    /// The hash and index of each value, sorted by the hash and then by the value.
    sorted: Vec<(u64, u32)>,
}

impl ValueSet {
    /// Takes the JSON text of each value.
    pub(super) fn new(values: &[&str]) -> Result<Self, PayloadError> {
        let text = format!("[{}]", values.join(","));
        let parsed = Record::parse(&text)?;
        let mut record = Record {
            text: text.clone().into(),
            unescaped: parsed.unescaped,
            tokens: parsed.tokens,
            keys: parsed.keys,
            depth: parsed.depth,
        };
        record.tokens.shrink_to_fit();
        record.keys.shrink_to_fit();
        let items = record.at(0).sorted_items(&mut 0).into_iter();
        let mut sorted: Vec<_> = items.map(|it| (record.at(it).hash(), it)).collect();
        sorted.sort_by_key(|it| it.0);
        Ok(Self { record, sorted })
    }

    pub(super) fn contains(&self, value: Instance<'_>, steps: &mut usize) -> bool {
        *steps += 2;
        let hash = value.hash();
        let rest = &self.sorted[self.sorted.partition_point(|it| it.0 < hash)..];
        let has_collision = rest.get(1).is_some_and(|it| it.0 == hash);
        let mut compare = |it: &(u64, u32)| {
            it.0.cmp(&hash)
                .then_with(|| self.record.at(it.1).compare(value, steps))
        };
        match has_collision {
            true => rest.binary_search_by(compare).is_ok(),
            false => rest.first().is_some_and(|it| compare(it).is_eq()),
        }
    }

    pub(super) fn values(&self) -> impl Iterator<Item = Instance<'_>> {
        self.record.at(0).items()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        2 * size_of::<Self>()
            + self.record.tokens.len() * BYTES_PER_VALUE
            + size_of_val(&*self.sorted)
            + 3 * self.record.text.len()
    }
}

struct Builder<'a> {
    record: Record<'a>,
    /// The keys of the objects that are open.
    open_keys: Vec<u32>,
    depth: usize,
}

impl Sink for Builder<'_> {
    type Open = usize;

    fn literal(&mut self, value: Option<bool>) {
        self.record
            .tokens
            .push(value.map_or(Token::Null, Token::Bool));
    }

    #[inline]
    fn number(&mut self, text: &str, is_integer: bool) -> bool {
        let integer = match (is_integer, text.starts_with('-')) {
            (true, true) => text.parse::<i64>().ok().map(Number::from),
            (true, false) => text.parse::<u64>().ok().map(Number::from),
            (false, _) => None,
        };
        let number = integer.or_else(|| Number::from_f64(text.parse().ok()?));
        number
            .map(|it| self.record.tokens.push(Token::Number(it)))
            .is_some()
    }

    #[inline]
    fn string(&mut self, text: &str, offset: Option<usize>) {
        let record = &mut self.record;
        let start = offset.unwrap_or_else(|| {
            let used = record.unescaped.len();
            record.unescaped.reserve_exact(record.text.len() - used);
            record.unescaped.push_str(text);
            record.text.len() + used
        });
        let (start, end) = (narrow(start), narrow(start + text.len()));
        record.tokens.push(Token::String { start, end });
    }

    fn key(&mut self, text: &str, offset: Option<usize>) {
        self.open_keys.push(narrow(self.record.tokens.len()));
        self.string(text, offset);
    }

    fn open(&mut self, _: bool) -> usize {
        self.depth += 1;
        self.record.depth = self.record.depth.max(self.depth);
        self.record.tokens.push(Token::Null);
        self.record.tokens.len() - 1
    }

    fn close(&mut self, index: usize, is_object: bool, length: usize) {
        self.depth -= 1;
        let record = &mut self.record;
        let end = narrow(record.tokens.len());
        if !is_object {
            let length = narrow(length);
            record.tokens[index] = Token::Array { length, end };
            return;
        }

        let mut all = std::mem::take(&mut record.keys);
        let (start, outer) = (all.len(), self.open_keys.len() - length);
        let own = &mut self.open_keys[outer..];
        let name = |key: &u32| record.at(*key).text();
        own.sort_unstable_by(|a, b| compare_names(name(a), name(b)).then(b.cmp(a)));
        all.push(0);
        all.extend(own.chunk_by(|a, b| name(a) == name(b)).map(|it| it[0]));
        all[start] = narrow(all.len() - start - 1);

        self.open_keys.truncate(outer);
        record.keys = all;
        let keys = narrow(start);
        record.tokens[index] = Token::Object { keys, end };
    }
}
