//! Splits a byte stream into lines of bounded length.

use bytes::{Buf, Bytes, BytesMut};
use ottla_cli_common::connect::Failure;
use ottla_record_input::decoded::{LINE_MAX_BYTES, line_content};

use super::structured::input_error;

/// Buffers input bytes until they are returned as lines.
#[derive(Debug, Default)]
pub(super) struct Lines {
    buffer: BytesMut,
    /// The length of the buffer prefix that is known to contain no line feed.
    searched: usize,
    taken: u64,
    /// Whether a line keeps every byte but its line feed.
    is_raw: bool,
}

impl Lines {
    pub(super) fn new(is_raw: bool) -> Self {
        Self {
            is_raw,
            ..Self::default()
        }
    }

    /// Appends bytes to the buffer. The caller must have consumed all complete lines first.
    pub(super) fn push(&mut self, chunk: &[u8]) -> Result<(), Failure> {
        if self.buffer.len() + chunk.len() > LINE_MAX_BYTES {
            let line = self.taken + 1;
            return Err(Failure::Usage(format!(
                "line {line} is longer than {LINE_MAX_BYTES} bytes"
            )));
        }
        self.buffer.extend_from_slice(chunk);
        Ok(())
    }

    /// Returns the next complete line, without its line feed.
    pub(super) fn next_line(&mut self) -> Option<Bytes> {
        let Some(more) = self.buffer[self.searched..]
            .iter()
            .position(|byte| *byte == b'\n')
        else {
            self.searched = self.buffer.len();
            return None;
        };
        let line = self.buffer.split_to(self.searched + more).freeze();
        self.buffer.advance(1);
        self.searched = 0;
        self.taken += 1;
        Some(self.content(line))
    }

    /// Returns the final line if the input does not end with a line feed.
    pub(super) fn rest(mut self) -> Result<Option<Bytes>, Failure> {
        if self.buffer.is_empty() {
            return Ok(None);
        }
        let rest = self.buffer.split().freeze();
        let line = self.content(rest);
        // All the lines of such a file would become one record.
        if !self.is_raw && self.taken == 0 && line.contains(&b'\r') {
            return Err(input_error(
                "the lines end in CR, but must end in LF or CR LF: convert them with \
                 `tr '\\r' '\\n'`, or store the input as one record with --raw"
                    .to_owned(),
            ));
        }
        Ok(Some(line))
    }

    fn content(&self, line: Bytes) -> Bytes {
        match self.is_raw {
            true => line,
            false => line.slice_ref(line_content(&line)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(input: &str, chunk_bytes: usize, is_raw: bool) -> Result<Vec<Bytes>, Failure> {
        let mut lines = Lines::new(is_raw);
        let mut found = Vec::new();
        for chunk in input.as_bytes().chunks(chunk_bytes) {
            lines.push(chunk)?;
            found.extend(std::iter::from_fn(|| lines.next_line()));
        }
        found.extend(lines.rest()?);
        Ok(found)
    }

    #[test]
    fn lines_are_reassembled_across_chunk_boundaries() {
        let input = "a\n\nlonger line\r\n\u{feff}b\rc\r\r\nlast";
        for size in 1..8 {
            assert_eq!(
                split(input, size, true).unwrap(),
                ["a", "", "longer line\r", "\u{feff}b\rc\r\r", "last"]
            );
            assert_eq!(
                split(input, size, false).unwrap(),
                ["a", "", "longer line", "b\rc\r", "last"]
            );
        }
        assert_eq!(split("", 1, false).unwrap(), [""; 0]);
    }

    #[test]
    fn text_whose_lines_end_in_cr_is_refused() {
        let refusal = split("a\rb\r", 1, false).unwrap_err().to_string();
        assert!(refusal.contains("the lines end in CR"), "{refusal}");
        assert_eq!(split("a\rb\r", 1, true).unwrap(), ["a\rb\r"]);
        assert_eq!(split("a\nb\rc", 1, false).unwrap(), ["a", "b\rc"]);
    }
}
