//! The JSON parser. It passes what it reads to a [`Sink`], which need not build a tree.

use super::mistakes;
use crate::common::DEPTH_MAX;

/// A syntax error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid JSON at line {line}, column {column}: {reason}")]
pub struct JsonError {
    line: usize,
    column: usize,
    reason: String,
}

/// Receives the parts of a JSON text in order. An object's members arrive as a key and a value.
pub(crate) trait Sink {
    /// What the sink remembers while an array or an object is open.
    type Open;

    /// Receives `true`, `false` or, as `None`, `null`.
    fn literal(&mut self, value: Option<bool>);
    /// Returns whether the number is within the sink's range.
    fn number(&mut self, text: &str, is_integer: bool) -> bool;
    /// `offset` is the string's position in the text, unless it has escapes.
    fn string(&mut self, text: &str, offset: Option<usize>);
    fn key(&mut self, text: &str, offset: Option<usize>);
    fn open(&mut self, is_object: bool) -> Self::Open;
    fn close(&mut self, open: Self::Open, is_object: bool, length: usize);
}

/// Parses one value. It allocates only for escapes, and at most the size of the text.
pub(crate) fn parse(text: &str, has_comments: bool, sink: &mut impl Sink) -> Result<(), JsonError> {
    let mut parser = Parser {
        text,
        at: 0,
        has_comments,
        unescaped: String::new(),
    };
    parser.value(sink, 0).map_err(|error| *error)?;
    match parser.peek() {
        None => Ok(()),
        Some(_) => Err(*parser.unexpected("unexpected text after the value")),
    }
}

/// The error is boxed so that results are returned in registers.
type Parsed<T> = Result<T, Box<JsonError>>;

struct Parser<'a> {
    text: &'a str,
    at: usize,
    has_comments: bool,
    /// The last string that had escapes.
    unescaped: String,
}

impl Parser<'_> {
    #[cold]
    fn error(&self, reason: &str) -> Box<JsonError> {
        let before = &self.text[..self.at];
        Box::new(JsonError {
            line: before.matches('\n').count() + 1,
            column: before.chars().rev().take_while(|it| *it != '\n').count() + 1,
            reason: reason.to_owned(),
        })
    }

    #[cold]
    fn unexpected(&self, reason: &str) -> Box<JsonError> {
        let (before, rest) = self.text.split_at(self.at);
        match mistakes::between_values(before, rest) {
            Some(mistake) => self.error(&format!("{reason}: {mistake}")),
            None => self.error(reason),
        }
    }

    /// Skips whitespace and returns the next byte.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.text.as_bytes().get(self.at)? {
                b' ' | b'\t' | b'\n' | b'\r' => self.at += 1,
                b'/' if self.has_comments && self.skip_comment() => {}
                other => return Some(other),
            }
        }
    }

    #[cold]
    fn skip_comment(&mut self) -> bool {
        let rest = &self.text[self.at..];
        let length = match rest.as_bytes().get(1) {
            Some(b'/') => rest.find('\n').unwrap_or(rest.len()),
            Some(b'*') => rest[2..].find("*/").map_or(0, |end| end + 4),
            _ => 0,
        };
        self.at += length;
        length > 0
    }

    #[inline]
    fn value(&mut self, sink: &mut impl Sink, depth: usize) -> Parsed<()> {
        let next = self.peek();
        let rest = &self.text.as_bytes()[self.at..];
        let (value, length) = match next {
            Some(bracket @ (b'[' | b'{')) => return self.container(sink, bracket == b'{', depth),
            Some(b'"') => return self.string().map(|it| sink.string(it.0, it.1)),
            Some(b'-' | b'0'..=b'9') => return self.number(sink),
            _ if rest.starts_with(b"null") => (None, 4),
            _ if rest.starts_with(b"true") => (Some(true), 4),
            _ if rest.starts_with(b"false") => (Some(false), 5),
            Some(_) => return Err(self.unexpected("expected a value")),
            None => return Err(self.error("the text ends where a value is expected")),
        };
        self.at += length;
        sink.literal(value);
        Ok(())
    }

    #[inline(never)]
    fn container(&mut self, sink: &mut impl Sink, is_object: bool, depth: usize) -> Parsed<()> {
        if depth >= DEPTH_MAX {
            return Err(self.error(&format!("nested more than {DEPTH_MAX} levels deep")));
        }
        let (end, expected) = match is_object {
            true => (b'}', "expected , or }"),
            false => (b']', "expected , or ]"),
        };
        self.at += 1;
        let open = sink.open(is_object);
        let mut length = 0;
        loop {
            match self.peek() {
                next if next == Some(end) => break,
                _ if length == 0 => {}
                Some(b',') => self.at += 1,
                _ => return Err(self.unexpected(expected)),
            }
            if is_object {
                if self.peek() != Some(b'"') {
                    return Err(self.unexpected("expected a key in double quotes"));
                }
                self.string().map(|it| sink.key(it.0, it.1))?;
                if self.peek() != Some(b':') {
                    return Err(self.unexpected("expected :"));
                }
                self.at += 1;
            }
            self.value(sink, depth + 1)?;
            length += 1;
        }
        self.at += 1;
        sink.close(open, is_object, length);
        Ok(())
    }

    fn string(&mut self) -> Parsed<(&str, Option<usize>)> {
        let first = self.at + 1;
        let mut start = first;
        self.unescaped.clear();
        loop {
            let rest = &self.text[start..];
            let (plain, rest) = rest.split_at(plain_length(rest.as_bytes()));
            let end = start + plain.len();
            if rest.starts_with('"') {
                self.at = end + 1;
                if start == first {
                    return Ok((plain, Some(first)));
                }
                self.unescaped.push_str(plain);
                return Ok((&self.unescaped, None));
            }
            let Some((character, length)) = unescape(rest.as_bytes()) else {
                self.at = if rest.is_empty() { self.at } else { end };
                return Err(self.error(mistakes::in_string(rest)));
            };
            self.unescaped.reserve_exact(self.text.len() - start);
            self.unescaped.push_str(plain);
            self.unescaped.push(character);
            start = end + length;
        }
    }

    #[inline]
    fn number(&mut self, sink: &mut impl Sink) -> Parsed<()> {
        let rest = &self.text[self.at..];
        let Some((length, is_integer)) = scan_number(rest.as_bytes()) else {
            return Err(self.unexpected("invalid number"));
        };
        if !sink.number(&rest[..length], is_integer) {
            return Err(self.error("the number is out of range"));
        }
        self.at += length;
        Ok(())
    }
}

/// Returns the length of the number that `bytes` starts with, and whether it has only digits.
#[inline]
pub(super) fn scan_number(bytes: &[u8]) -> Option<(usize, bool)> {
    let after_digits = |start: usize| {
        let mut end = start;
        while let Some(b'0'..=b'9') = bytes.get(end) {
            end += 1;
        }
        (end > start).then_some(end)
    };
    let start = usize::from(bytes.first() == Some(&b'-'));
    let whole = after_digits(start).filter(|end| bytes[start] != b'0' || *end == start + 1)?;
    let mut end = whole;
    if let Some(b'.') = bytes.get(end) {
        end = after_digits(end + 1)?;
    }
    if let Some(b'e' | b'E') = bytes.get(end) {
        end = after_digits(end + 1 + usize::from(matches!(bytes.get(end + 1), Some(b'+' | b'-'))))?;
    }
    let continues = matches!(bytes.get(end), Some(b'-' | b'+' | b'.' | b'e' | b'E'));
    (!continues).then_some((end, end == whole))
}

/// Returns the number of bytes before the first quote, backslash or control character.
fn plain_length(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 255;
    // The lowest set bit of the result is in the first byte that is less than `limit`.
    let below = |word: u64, limit: u64| word.wrapping_sub(ONES * limit) & !word & (ONES << 7);
    let (words, rest) = bytes.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        let equal = |byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
        let found = below(word, 0x20) | equal(b'"') | equal(b'\\');
        if found != 0 {
            return index * 8 + found.trailing_zeros() as usize / 8;
        }
    }
    let is_plain = |byte: &&u8| !matches!(byte, b'"' | b'\\' | ..0x20);
    words.len() * 8 + rest.iter().take_while(is_plain).count()
}

/// Returns the character and the length of the escape that `bytes` starts with.
fn unescape(bytes: &[u8]) -> Option<(char, usize)> {
    let character = match *bytes.strip_prefix(b"\\")?.first()? {
        byte @ (b'"' | b'\\' | b'/') => char::from(byte),
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        _ => {
            let (code, length) = unicode_escape(bytes)?;
            return Some((char::from_u32(code)?, length));
        }
    };
    Some((character, 2))
}

/// Reads `\uXXXX`, or two that form a surrogate pair. Returns the code point and the length.
#[inline]
pub(crate) fn unicode_escape(bytes: &[u8]) -> Option<(u32, usize)> {
    let unit = |bytes: &[u8]| {
        let mut digits = bytes.strip_prefix(b"\\u")?.first_chunk::<4>()?.iter();
        digits.try_fold(0, |code, it| {
            Some(code * 16 + char::from(*it).to_digit(16)?)
        })
    };
    let first = unit(bytes)?;
    if (0xD800..0xDC00).contains(&first)
        && let Some(second @ 0xDC00..0xE000) = unit(&bytes[6..])
    {
        return Some((0x10000 + ((first & 0x3FF) << 10) + (second & 0x3FF), 12));
    }
    Some((first, 6))
}
