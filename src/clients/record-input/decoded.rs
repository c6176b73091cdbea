//! Decodes a text stream to UTF-8 and tracks the current line and column.
//!
//! The encoding is taken from a byte-order mark, or else from the user, and defaults to UTF-8. The
//! reader never guesses an encoding or substitutes characters: it returns the text up to an invalid
//! byte or a NUL, and then an error.

use std::borrow::Cow;
use std::io::{self, Read};

use encoding_rs::{Decoder, DecoderResult, UTF_8};
use ottla_config::lenient;

use crate::options::Options;

/// The maximum length of a line, row or value, far above the record size that brokers accept.
pub const LINE_MAX_BYTES: usize = 128 << 20;
const CHUNK_BYTES: usize = 64 << 10;
pub(crate) const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// A reader that decodes its input to UTF-8. Its error messages start with the line number.
pub struct DecodingReader<R> {
    input: R,
    /// The advice to append to errors about invalid bytes.
    advice: String,
    decoder: Decoder,
    allows_nul: bool,
    raw: Vec<u8>,
    text: Vec<u8>,
    taken: usize,
    /// Set once no more text follows `text`: `Ok` at the end of the input, or `Err` with the error
    /// message.
    end: Option<Result<(), String>>,
    line: u64,
    column: u64,
    is_after_cr: bool,
}

impl<R: Read> DecodingReader<R> {
    /// Creates a reader for input whose encoding the user can name.
    pub fn with_options(input: R, options: &Options) -> Self {
        Self {
            decoder: options.encoding.unwrap_or(UTF_8).new_decoder(),
            ..Self::new(input, &advice(options))
        }
    }

    /// Lets the text have NUL bytes, for a user who has chosen them as separators.
    #[must_use]
    pub fn allowing_nul(self, allows_nul: bool) -> Self {
        Self { allows_nul, ..self }
    }

    /// Creates a reader for Unicode text. `advice` follows an error about invalid bytes.
    pub fn new(input: R, advice: &str) -> Self {
        Self {
            input,
            advice: advice.to_owned(),
            decoder: UTF_8.new_decoder(),
            allows_nul: false,
            raw: vec![0; CHUNK_BYTES],
            text: Vec::new(),
            taken: 0,
            end: None,
            line: 1,
            column: 0,
            is_after_cr: false,
        }
    }

    /// Returns the 1-based line number of the next byte. LF, CR LF and CR each end a line.
    pub fn line(&self) -> u64 {
        self.line
    }

    /// Returns the number of characters consumed on the current line.
    pub fn column(&self) -> u64 {
        self.column
    }

    /// Returns the buffered text that has not been consumed. The result is empty at the end of the
    /// input.
    pub fn fill(&mut self) -> Result<&[u8], String> {
        while self.taken == self.text.len() {
            match &self.end {
                Some(Ok(())) => break,
                Some(Err(problem)) => return Err(format!("line {}: {problem}", self.line)),
                None => {
                    if let Err(problem) = self.decode_more() {
                        self.end = Some(Err(problem));
                    }
                }
            }
        }
        Ok(&self.text[self.taken..])
    }

    /// Consumes and returns the buffered text. The result is empty at the end of the input.
    pub fn read_chunk(&mut self) -> Result<Vec<u8>, String> {
        let text = self.fill()?.to_vec();
        self.consume(text.len());
        Ok(text)
    }

    /// Returns the next byte without consuming it.
    pub fn peek(&mut self) -> Result<Option<u8>, String> {
        Ok(self.fill()?.first().copied())
    }

    /// Consumes bytes that [`DecodingReader::fill`] has returned.
    pub fn consume(&mut self, bytes: usize) {
        for byte in &self.text[self.taken..self.taken + bytes] {
            match byte {
                b'\n' if self.is_after_cr => {}
                b'\n' | b'\r' => (self.line, self.column) = (self.line + 1, 0),
                0x80..=0xbf => {}
                _ => self.column += 1,
            }
            self.is_after_cr = *byte == b'\r';
        }
        self.taken += bytes;
    }

    /// Appends the next line and its line ending to `out`. Returns false at the end of the input,
    /// and an error if `out` would exceed `max` bytes.
    pub fn read_line(&mut self, out: &mut Vec<u8>, max: usize) -> Result<bool, String> {
        let (before, line) = (out.len(), self.line);
        loop {
            let text = self.fill()?;
            let end = find_line_end(text);
            let length = end.map_or(text.len(), |end| end + 1);
            if out.len() + length > max {
                return Err(format!(
                    "line {line}: the record is longer than {max} bytes"
                ));
            }
            out.extend_from_slice(&text[..length]);
            self.consume(length);
            // A decoding error right after a CR belongs to the next line, so it is ignored here.
            if end.is_some() && self.is_after_cr && self.peek() == Ok(Some(b'\n')) {
                out.push(b'\n');
                self.consume(1);
            }
            if end.is_some() || length == 0 {
                return Ok(out.len() > before);
            }
        }
    }

    fn decode_more(&mut self) -> Result<(), String> {
        self.text.clear();
        self.taken = 0;
        let length = self.read_raw().map_err(|error| error.to_string())?;
        let raw = &self.raw[..length];
        let decoder = &mut self.decoder;
        self.text.resize(
            decoder
                .max_utf8_buffer_length_without_replacement(length)
                .expect("a chunk is small"),
            0,
        );
        let (result, _, written) =
            decoder.decode_to_utf8_without_replacement(raw, &mut self.text, length == 0);
        self.text.truncate(written);
        if !self.allows_nul && self.text.contains(&0) {
            self.text
                .truncate(self.text.iter().take_while(|byte| **byte != 0).count());
            return Err(format!("the text has a NUL byte: {}", self.advice));
        }
        if let DecoderResult::Malformed(..) = result {
            let encoding = decoder.encoding().name();
            return Err(format!("the text is not valid {encoding}: {}", self.advice));
        }
        self.end = (length == 0).then_some(Ok(()));
        Ok(())
    }

    fn read_raw(&mut self) -> io::Result<usize> {
        loop {
            match self.input.read(&mut self.raw) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => return read,
            }
        }
    }
}

/// Decodes a whole text. UTF-8 is not copied.
///
/// # Errors
/// Names the line of an invalid byte or a NUL.
pub fn to_utf_8<'a>(input: &'a [u8], options: &Options) -> Result<Cow<'a, str>, String> {
    let encoding = options.encoding.unwrap_or(UTF_8);
    lenient::decode_as(input, encoding, &advice(options)).map_err(|error| error.to_string())
}

/// Names the options for input that is not UTF-8.
fn advice(options: &Options) -> String {
    format!(
        "correct the line, or unpack or export a file that is not text. If the whole input has another \
         encoding, name it, like {} or {}. To store bytes unchanged, use {}",
        options.frontend.option("encoding windows-1252"),
        options.frontend.option("encoding utf-16le"),
        options.frontend.raw_input()
    )
}

/// Returns the position of the first line ending. As in Kafka's console producer, LF, CR LF and CR
/// each end a line.
pub fn find_line_end(text: &[u8]) -> Option<usize> {
    memchr::memchr2(b'\n', b'\r', text)
}

/// Strips the byte-order mark that concatenated files leave at the start of a line.
pub fn strip_byte_order_mark(line: &[u8]) -> &[u8] {
    line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line)
}

/// Strips the line ending from a line.
pub fn strip_line_ending(line: &[u8]) -> &[u8] {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}
