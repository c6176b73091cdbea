//! Decodes a text stream to UTF-8 and tracks the current line and column.
//!
//! The encoding is taken from a byte-order mark, or else from the user, and defaults to UTF-8. The
//! reader never guesses an encoding or substitutes characters: it returns the text up to an invalid
//! byte, and then an error.

use std::io::{self, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

use crate::container::not_text;
use crate::options::{Frontend, Options};

/// The maximum length of a line, row or value, far above the record size that brokers accept.
pub const LINE_MAX_BYTES: usize = 128 << 20;
const CHUNK_BYTES: usize = 64 << 10;

const MAGIC_BYTES: usize = 4;

/// A reader that decodes its input to UTF-8. Its error messages start with the line number.
pub struct DecodingReader<R> {
    input: R,
    named: &'static Encoding,
    /// The advice to append to errors about invalid bytes.
    advice: String,
    frontend: Frontend,
    /// `None` until the first bytes have been read.
    decoder: Option<Decoder>,
    is_ascii_so_far: bool,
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
        let advice = format!(
            "specify the input's encoding, like {} or {}",
            options.frontend.option("encoding windows-1252"),
            options.frontend.option("encoding utf-16le")
        );
        Self {
            named: options.encoding.unwrap_or(UTF_8),
            frontend: options.frontend,
            ..Self::new(input, &advice)
        }
    }

    /// Creates a reader for Unicode text. `advice` follows an error about invalid bytes.
    pub fn new(input: R, advice: &str) -> Self {
        Self {
            input,
            named: UTF_8,
            advice: advice.to_owned(),
            frontend: Frontend::default(),
            decoder: None,
            is_ascii_so_far: true,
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
            let end = text.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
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
        if self.decoder.is_none()
            && let Some(what) = not_text(raw)
        {
            return Err(what);
        }

        let marked = || Encoding::for_bom(raw).map_or(self.named, |(encoding, _)| encoding);
        let decoder = self
            .decoder
            .get_or_insert_with(|| marked().new_decoder_with_bom_removal());
        let encoding = decoder.encoding();
        // A single-byte encoding accepts almost any input, and would silently turn each multi-byte
        // UTF-8 character into several wrong ones.
        if encoding.is_single_byte() && self.is_ascii_so_far && !raw.is_ascii() {
            self.is_ascii_so_far = false;
            if is_utf_8(raw) {
                return Err(format!(
                    "the text is UTF-8, not {}: leave out {}",
                    encoding.name(),
                    self.frontend.option("encoding")
                ));
            }
        }

        self.text.resize(
            decoder
                .max_utf8_buffer_length_without_replacement(length)
                .expect("a chunk is small"),
            0,
        );
        let (result, read, written) =
            decoder.decode_to_utf8_without_replacement(raw, &mut self.text, length == 0);
        self.text.truncate(written);
        if let Some((at, what)) = first_misdecoded(&self.text, encoding) {
            self.text.truncate(at);
            return Err(format!("{what}: {}", self.advice));
        }
        if let DecoderResult::Malformed(bad, behind) = result {
            let first = read
                .checked_sub(usize::from(bad + behind))
                .and_then(|at| raw.get(at));
            let what = first.map_or_else(
                || "a character".to_owned(),
                |byte| format!("byte 0x{byte:02X}"),
            );
            return Err(format!(
                "{what} is not valid in {}: {}",
                encoding.name(),
                self.advice
            ));
        }

        self.end = (length == 0).then_some(Ok(()));
        Ok(())
    }

    /// Reads the available bytes. The first call reads enough to detect a byte-order mark, unless a
    /// line ends first.
    fn read_raw(&mut self) -> io::Result<usize> {
        let mut length = 0;
        loop {
            match self.input.read(&mut self.raw[length..]) {
                Ok(0) => return Ok(length),
                Ok(read) => length += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            }
            if self.decoder.is_some()
                || length >= MAGIC_BYTES
                || self.raw[..length].contains(&b'\n')
            {
                return Ok(length);
            }
        }
    }
}

/// Converts a whole text that has a named encoding or is marked as UTF-16. Returns `None` for any
/// other, which needs no copy.
///
/// # Errors
/// Names the line of an invalid byte.
pub fn to_utf_8(input: &[u8], options: &Options) -> Result<Option<String>, String> {
    if options.encoding.is_none() && Encoding::for_bom(input).is_none_or(|it| it.0 == UTF_8) {
        return Ok(None);
    }
    let (mut reader, mut text) = (DecodingReader::with_options(input, options), Vec::new());
    while reader.read_line(&mut text, LINE_MAX_BYTES)? {}
    String::from_utf8(text)
        .map(Some)
        .map_err(|error| error.to_string())
}

/// Returns whether a chunk is valid UTF-8 with at least one non-ASCII character. The chunk may end
/// in the middle of a character.
fn is_utf_8(raw: &[u8]) -> bool {
    match std::str::from_utf8(raw) {
        Ok(text) => !text.is_ascii(),
        Err(error) => error.error_len().is_none() && !raw[..error.valid_up_to()].is_ascii(),
    }
}

/// Finds the first character that decodes without error but indicates a wrong encoding.
fn first_misdecoded(text: &[u8], encoding: &'static Encoding) -> Option<(usize, String)> {
    if text.contains(&0) {
        let at = text.iter().position(|byte| *byte == 0)?;
        return Some((
            at,
            "found a zero byte, as in UTF-16 without a byte-order mark".to_owned(),
        ));
    }
    if !encoding.is_single_byte() {
        return None;
    }
    // The decoders map bytes that a code page leaves undefined to C1 control characters.
    let at = text
        .windows(2)
        .position(|pair| matches!(pair, [0xc2, 0x80..=0x9f]))?;
    Some((
        at,
        format!(
            "byte 0x{:02X} is not valid in {}",
            text[at + 1],
            encoding.name()
        ),
    ))
}

/// Strips the line ending from a line.
pub fn strip_line_ending(line: &[u8]) -> &[u8] {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line.strip_suffix(b"\r").unwrap_or(line)
}
