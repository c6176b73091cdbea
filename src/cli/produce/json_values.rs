//! Cuts JSON text into values: the elements of one array, or values that follow each other. One is in memory at a time.

use std::io::{self, Read};

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::lines::LINE_MAX_BYTES;
use crate::cli::decoded::Decoded;
use crate::cli::record_json::problem;
use crate::cli::value::shown;
use crate::config::lenient;

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Start,
    Sequence,
    InArray,
}

pub(super) struct JsonValues<R> {
    text: Decoded<R>,
    state: State,
}

impl<R: Read> JsonValues<R> {
    pub(super) fn new(text: Decoded<R>) -> Self {
        Self { text, state: State::Start }
    }

    pub(super) fn is_array(&self) -> bool {
        self.state == State::InArray
    }

    /// Returns the next value as it is written, and the line in which it begins.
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
            (State::InArray, Some(_)) => return Err(self.before_next("`,` or `]` is wanted")),
            (State::InArray, None) => {}
        }
        let first = self.skip_space()?;
        let line = self.text.line();
        let value = match first {
            None => return Err(format!("line {line}: the input ends before the array's `]`: it is cut short")),
            Some(b'{' | b'[' | b'"') => self.enclosed()?,
            Some(b']') if self.is_array() => return Err(self.before_next("trailing comma")),
            Some(_) => self.word()?,
        };
        Ok(Some((line, value)))
    }

    /// Ends the array. Lines that are arrays each would otherwise be taken apart.
    fn close(&mut self) -> Result<Option<(u64, Vec<u8>)>, String> {
        self.text.consume(1);
        match self.skip_space()? {
            None => Ok(None),
            Some(_) => Err(self.before_next(
                "more follows the array: `jq -c '.[]'` joins arrays, and plain produce takes each line as it is",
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

    /// Reads an object, an array or a string. The parser reads no byte behind it, and stops at the first wrong one.
    fn enclosed(&mut self) -> Result<Vec<u8>, String> {
        let line = self.text.line();
        let mut copying = Copying { text: &mut self.text, copy: Vec::new(), line, last: (line, 0) };
        let parsed = IgnoredAny::deserialize(&mut serde_json::Deserializer::from_reader(&mut copying));
        let Copying { mut copy, last: (last_line, column), .. } = copying;
        let error = match parsed {
            Ok(_) => return Ok(copy),
            Err(error) if error.is_io() => return Err(io::Error::from(error).to_string()),
            Err(error) if error.is_eof() => {
                return Err(format!("line {line}: the input ends inside the value that begins here: it is cut short"));
            }
            Err(error) => error,
        };
        let begun =
            if last_line == line { String::new() } else { format!(", in the value that begins in line {line}") };
        // The wrong byte is the last one that was copied, and may be the first of a character.
        let mut wrong = copy.split_off(copy.len().saturating_sub(1));
        let follows_comma = copy.iter().rfind(|byte| !is_space(**byte)) == Some(&b',');
        // The parser misses this cause when it only skips a value.
        let why = if follows_comma && matches!(wrong[..], [b'}' | b']']) {
            "trailing comma".to_owned()
        } else {
            problem(&error)
        };
        wrong.extend(self.text.fill().unwrap_or_default().iter().take(3));
        Err(format!("line {last_line}, column {column}: {why}{begun}{}", lookalike(&wrong)))
    }

    /// Reads a number, `true`, `false` or `null`.
    fn word(&mut self) -> Result<Vec<u8>, String> {
        let (line, column) = (self.text.line(), self.text.column() + 1);
        let mut word = Vec::new();
        while let Some(byte) = self.text.peek()?.filter(|byte| !is_space(*byte) && !b",]".contains(byte)) {
            if word.len() == LINE_MAX_BYTES {
                return Err(too_long(line));
            }
            word.push(byte);
            self.text.consume(1);
        }
        match serde_json::from_slice::<IgnoredAny>(&word) {
            Ok(_) => Ok(word),
            Err(_) => {
                let word = if word.is_empty() { self.text.peek()?.into_iter().collect() } else { word };
                let found = shown(&String::from_utf8_lossy(&word[..word.len().min(20)]));
                Err(format!("line {line}, column {column}: a JSON value is wanted, not `{found}`{}", lookalike(&word)))
            }
        }
    }

    fn before_next(&self, problem: &str) -> String {
        format!("line {}, column {}: {problem}", self.text.line(), self.text.column() + 1)
    }
}

/// Hands the parser a byte at a time, and keeps a copy.
struct Copying<'a, R> {
    text: &'a mut Decoded<R>,
    copy: Vec<u8>,
    /// Where the value begins.
    line: u64,
    /// Line and column of the last byte.
    last: (u64, u64),
}

impl<R: Read> Read for Copying<'_, R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let (Some(byte), Some(place)) = (self.text.peek().map_err(io::Error::other)?, out.first_mut()) else {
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
    format!("line {line}: the value that begins here is longer than {LINE_MAX_BYTES} bytes")
}

/// Names the first character of `text` if it only looks like one of JSON's.
fn lookalike(text: &[u8]) -> String {
    let first: String = String::from_utf8_lossy(&text[..text.len().min(4)]).chars().take(1).collect();
    let cause = lenient::describe_confusable(&first);
    cause.map(|cause| format!(" ({})", cause.replacen("column 1", "this", 1))).unwrap_or_default()
}

fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
}

/// Removes the space between the tokens of valid JSON. Numbers, escapes and the order of fields stay as they are.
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
