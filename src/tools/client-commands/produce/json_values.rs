//! Splits JSON text into values: the elements of a single array, or a sequence of top-level values.
//! Only one value is held in memory at a time.

use std::io::{self, Read};

use ottla_config::lenient;
use ottla_notation::value::shown;
use ottla_record_input::decoded::{DecodingReader, LINE_MAX_BYTES};
use ottla_record_input::json::{common_mistake, problem};
use serde::Deserialize;
use serde::de::IgnoredAny;

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Start,
    Sequence,
    InArray,
}

pub(super) struct JsonValues<R> {
    text: DecodingReader<R>,
    state: State,
}

impl<R: Read> JsonValues<R> {
    pub(super) fn new(text: DecodingReader<R>) -> Self {
        Self {
            text,
            state: State::Start,
        }
    }

    pub(super) fn is_array(&self) -> bool {
        self.state == State::InArray
    }

    /// Returns the line number and the original text of the next value.
    pub(super) fn next(&mut self) -> Result<Option<(u64, Vec<u8>)>, String> {
        match (self.state, self.skip_space()?) {
            (State::Start | State::Sequence, None) => return Ok(None),
            (State::Start, Some(b'[')) => {
                self.state = State::InArray;
                self.text.consume(1);
                if self.skip_space()? == Some(b']') {
                    return self.close();
                }
            }
            (State::Start | State::Sequence, Some(_)) => self.state = State::Sequence,
            (State::InArray, Some(b',')) => self.text.consume(1),
            (State::InArray, Some(b']')) => return self.close(),
            (State::InArray, Some(_)) => return Err(self.before_next("expected `,` or `]`")),
            (State::InArray, None) => {}
        }

        let first = self.skip_space()?;
        let line = self.text.line();
        let value = match first {
            None => {
                return Err(format!(
                    "line {line}: the input is truncated: it ends before the array's `]`"
                ));
            }
            Some(b'{' | b'[' | b'"') => self.enclosed()?,
            Some(b']') if self.is_array() => return Err(self.before_next("trailing comma")),
            Some(_) => self.word()?,
        };
        Ok(Some((line, value)))
    }

    /// Consumes the closing bracket and rejects any further input. Otherwise, input with one array
    /// per line would silently be split into elements.
    fn close(&mut self) -> Result<Option<(u64, Vec<u8>)>, String> {
        self.text.consume(1);
        match self.skip_space()? {
            None => Ok(None),
            Some(_) => Err(self.before_next(
                "unexpected input after the array: use `jq -c '.[]'` to merge arrays, or omit the \
                 JSON flag to produce each line unchanged",
            )),
        }
    }

    fn skip_space(&mut self) -> Result<Option<u8>, String> {
        loop {
            match self.text.peek()? {
                Some(byte) if is_space(byte) => self.text.consume(1),
                other => return Ok(other),
            }
        }
    }

    /// Reads an object, an array or a string. The parser does not read past the value, and stops at
    /// the first invalid byte.
    fn enclosed(&mut self) -> Result<Vec<u8>, String> {
        let line = self.text.line();
        let mut copying = CopyingReader {
            text: &mut self.text,
            copy: Vec::new(),
            line,
            last: (line, 0),
        };
        let parsed =
            IgnoredAny::deserialize(&mut serde_json::Deserializer::from_reader(&mut copying));
        let CopyingReader {
            mut copy,
            last: (last_line, column),
            ..
        } = copying;
        let error = match parsed {
            Ok(_) => return Ok(copy),
            Err(error) if error.is_io() => return Err(io::Error::from(error).to_string()),
            Err(error) if error.is_eof() => {
                return Err(format!(
                    "line {line}: the input is truncated: it ends inside the value that starts \
                     here"
                ));
            }
            Err(error) => error,
        };

        let begun = if last_line == line {
            String::new()
        } else {
            format!(", in the value that starts on line {line}")
        };
        // The invalid byte is the last one copied, and may be the first byte of a multi-byte
        // character.
        let mut wrong = copy.split_off(copy.len().saturating_sub(1));
        let follows_comma = copy.iter().rfind(|byte| !is_space(**byte)) == Some(&b',');
        // serde_json does not report a trailing comma as such when it is only skipping a value.
        let is_trailing_comma = follows_comma && matches!(wrong[..], [b'}' | b']']);
        let why = if is_trailing_comma {
            "trailing comma".to_owned()
        } else {
            problem(&error)
        };
        wrong.extend(self.text.fill().unwrap_or_default().iter().take(20));
        let mut cause = lookalike(&wrong);
        if cause.is_empty() && !is_trailing_comma {
            cause = common_mistake(&[&copy[..], &wrong].concat(), copy.len());
        }
        Err(format!(
            "line {last_line}, column {column}: {why}{begun}{cause}"
        ))
    }

    /// Reads a number, `true`, `false` or `null`.
    fn word(&mut self) -> Result<Vec<u8>, String> {
        let (line, column) = (self.text.line(), self.text.column() + 1);
        let mut word = Vec::new();
        while let Some(byte) = self
            .text
            .peek()?
            .filter(|byte| !is_space(*byte) && !b",]".contains(byte))
        {
            if word.len() == LINE_MAX_BYTES {
                return Err(too_long(line));
            }
            word.push(byte);
            self.text.consume(1);
        }
        match serde_json::from_slice::<IgnoredAny>(&word) {
            Ok(_) => Ok(word),
            Err(_) => {
                let word = if word.is_empty() {
                    self.text.peek()?.into_iter().collect()
                } else {
                    word
                };
                let found = shown(&String::from_utf8_lossy(&word[..word.len().min(20)]));
                Err(format!(
                    "line {line}, column {column}: expected a JSON value, found `{found}`{}",
                    lookalike(&word)
                ))
            }
        }
    }

    fn before_next(&self, problem: &str) -> String {
        format!(
            "line {}, column {}: {problem}",
            self.text.line(),
            self.text.column() + 1
        )
    }
}

/// A reader that feeds the parser one byte at a time and keeps a copy of the bytes.
struct CopyingReader<'a, R> {
    text: &'a mut DecodingReader<R>,
    copy: Vec<u8>,
    /// The line number at which the value starts.
    line: u64,
    /// The line and column of the last byte read.
    last: (u64, u64),
}

impl<R: Read> Read for CopyingReader<'_, R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let (Some(byte), Some(place)) =
            (self.text.peek().map_err(io::Error::other)?, out.first_mut())
        else {
            return Ok(0);
        };
        if self.copy.len() == LINE_MAX_BYTES {
            return Err(io::Error::other(too_long(self.line)));
        }
        self.last = (self.text.line(), self.text.column() + 1);
        self.text.consume(1);
        self.copy.push(byte);
        *place = byte;
        Ok(1)
    }
}

fn too_long(line: u64) -> String {
    format!("line {line}: the value that starts here is longer than {LINE_MAX_BYTES} bytes")
}

/// Returns a hint if the first character of `text` is a look-alike of a JSON character, such as a
/// typographic quote.
fn lookalike(text: &[u8]) -> String {
    let first: String = String::from_utf8_lossy(&text[..text.len().min(4)])
        .chars()
        .take(1)
        .collect();
    let cause = lenient::describe_confusable(&first);
    cause
        .map(|cause| format!(" ({})", cause.replacen("column 1", "this", 1)))
        .unwrap_or_default()
}

fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
}

/// Removes the whitespace between the tokens of valid JSON. Numbers, escapes and field order are
/// preserved.
pub(super) fn compact(json: &mut Vec<u8>) {
    let (mut is_in_string, mut is_escaped) = (false, false);
    json.retain(|byte| {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_in_string = !is_in_string,
            _ => {}
        }
        is_in_string || !is_space(*byte)
    });
}
