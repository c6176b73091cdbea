//! Splits text into rows and cells according to RFC 4180, with any line endings.
//!
//! The `csv` crate is not used because it accepts any input: an unclosed quote silently consumes
//! all following rows, without a size limit.

use std::io::Read;

use crate::decoded::{BYTE_ORDER_MARK, DecodingReader, LINE_MAX_BYTES, strip_line_ending};
use crate::options::{Frontend, Options};

/// The maximum number of cells per row, far above spreadsheet and database limits. It bounds memory
/// use, because even empty cells take memory.
const CELLS_MAX: usize = 100_000;

#[derive(Debug, Default)]
pub(crate) struct Row {
    /// The line number at which the row starts.
    pub(crate) line: u64,
    pub(crate) cells: Vec<String>,
    /// The distinct separator characters found in the row.
    pub(crate) separators: Vec<char>,
    /// Whether a cell kept its quotes because a space precedes them.
    pub(crate) has_literal_quotes: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Plain,
    /// Inside a quoted cell. Holds the line number of the opening quote.
    Quoted(u64),
    Closed,
}

pub(crate) struct Rows<R> {
    text: DecodingReader<R>,
    /// Whether to trim the spaces around a cell, outside its quotes.
    trims: bool,
    has_gateway_rules: bool,
    frontend: Frontend,
    /// Whether a line of spaces is a row rather than a blank line.
    pub(crate) keeps_spaces: bool,
    /// The lines of the next row that have been read so far.
    lines: Vec<u8>,
    /// The line number at which the next row starts.
    line: u64,
}

impl<R: Read> Rows<R> {
    pub(crate) fn new(input: R, options: &Options) -> Self {
        Self {
            text: DecodingReader::with_options(input, options),
            trims: options.trims,
            has_gateway_rules: options.has_gateway_rules,
            frontend: options.frontend,
            keeps_spaces: false,
            lines: Vec::new(),
            line: 0,
        }
    }

    /// Consumes one line without parsing it. Returns the line, or `None` at the end of the input.
    pub(crate) fn skip_line(&mut self) -> Result<Option<Vec<u8>>, String> {
        let is_there =
            !self.lines.is_empty() || self.text.read_line(&mut self.lines, LINE_MAX_BYTES)?;
        Ok(is_there.then(|| strip_line_ending(&std::mem::take(&mut self.lines)).to_vec()))
    }

    /// Returns the next non-blank line without consuming it.
    pub(crate) fn peek_line(&mut self) -> Result<Option<&[u8]>, String> {
        let blank: &[u8] = if self.keeps_spaces { b"\r\n" } else { b" \r\n" };
        while self.lines.iter().all(|byte| blank.contains(byte)) {
            self.lines.clear();
            self.line = self.text.line();
            if !self.text.read_line(&mut self.lines, LINE_MAX_BYTES)? {
                return Ok(None);
            }
            // Concatenated files may have a byte-order mark mid-stream, which would hide the
            // opening quote of the first cell.
            if self.lines.starts_with(BYTE_ORDER_MARK) {
                self.lines.drain(..BYTE_ORDER_MARK.len());
            }
        }
        Ok(Some(strip_line_ending(&self.lines)))
    }

    /// Parses the next row. Any character in `separators` ends a cell.
    pub(crate) fn next(&mut self, separators: &[char]) -> Result<Option<Row>, String> {
        if self.peek_line()?.is_none() {
            return Ok(None);
        }
        let mut row = Row {
            line: self.line,
            ..Row::default()
        };
        let (mut cell, mut state, mut at, mut line) = (Vec::new(), State::Plain, 0, self.line);
        loop {
            let byte = self.lines.get(at).copied();
            if !matches!(state, State::Quoted(_))
                && let Some(separator) = leading(&self.lines[at..], separators)
            {
                self.add(&mut row, std::mem::take(&mut cell), state)?;
                (state, at) = (State::Plain, at + separator.len_utf8());
                if !row.separators.contains(&separator) {
                    row.separators.push(separator);
                }
                continue;
            }
            at += 1;
            match (state, byte) {
                (State::Quoted(opened), None) => {
                    (at, line) = (at - 1, self.text.line());
                    self.read_continuation_line(opened)?;
                }
                (State::Quoted(_), Some(b'"')) if self.lines.get(at) == Some(&b'"') => {
                    cell.push(b'"');
                    at += 1;
                }
                (State::Quoted(_), Some(b'"')) => state = State::Closed,
                (State::Quoted(_), Some(byte)) => cell.push(byte),
                (_, None | Some(b'\r' | b'\n')) => break,
                (State::Closed, Some(b' ')) if self.trims => {}
                (State::Closed, Some(byte)) => {
                    return Err(after_quote(&row, line, byte, self.frontend));
                }
                (State::Plain, Some(b'"')) if cell.iter().rev().all(|byte| *byte == b' ') => {
                    if cell.is_empty() || self.trims {
                        cell.clear();
                        state = State::Quoted(line);
                    } else if self.has_gateway_rules {
                        cell.push(b'"');
                        row.has_literal_quotes = true;
                    } else {
                        let (number, trim) = (row.cells.len() + 1, self.frontend.option("trim"));
                        return Err(format!(
                            "line {line}: cell {number} has a space before its quote: pass {trim}"
                        ));
                    }
                }
                (State::Plain, Some(byte)) => cell.push(byte),
            }
        }
        self.add(&mut row, cell, state)?;
        self.lines.clear();
        Ok(Some(row))
    }

    /// Reads the next line of a quoted cell.
    fn read_continuation_line(&mut self, opened: u64) -> Result<(), String> {
        match self.text.read_line(&mut self.lines, LINE_MAX_BYTES) {
            Ok(true) => Ok(()),
            Ok(false) => Err(format!("line {opened}: a quote is opened and never closed")),
            Err(problem) => Err(format!(
                "{problem} (inside a quote opened on line {opened})"
            )),
        }
    }

    fn add(&self, row: &mut Row, cell: Vec<u8>, state: State) -> Result<(), String> {
        if row.cells.len() == CELLS_MAX {
            return Err(format!(
                "line {}: a row has more than {CELLS_MAX} cells",
                row.line
            ));
        }
        let cell = String::from_utf8(cell).expect("UTF-8 split at characters stays valid");
        row.cells.push(if self.trims && state == State::Plain {
            cell.trim().to_owned()
        } else {
            cell
        });
        Ok(())
    }
}

/// Returns the separator with which `text` starts.
fn leading(text: &[u8], separators: &[char]) -> Option<char> {
    let first = *text.first()?;
    separators.iter().copied().find(|it| match it.is_ascii() {
        true => *it == char::from(first),
        false => text.starts_with(it.encode_utf8(&mut [0; 4]).as_bytes()),
    })
}

fn after_quote(row: &Row, line: u64, byte: u8, frontend: Frontend) -> String {
    let advice = match byte {
        b' ' => &format!(
            "a quote inside a quoted cell must be doubled; use {} to drop spaces around cells",
            frontend.option("trim")
        ),
        b',' | b';' | b'\t' | b'|' => "that character is not the separator of this input",
        _ => "a quote inside a quoted cell must be doubled",
    };
    let begun = if line == row.line {
        String::new()
    } else {
        format!(" of the row that starts on line {}", row.line)
    };
    let (byte, number) = (byte.escape_ascii(), row.cells.len() + 1);
    format!("line {line}: `{byte}` follows the closing quote of cell {number}{begun}: {advice}")
}
