//! Splits a byte stream into lines of bounded length.

use bytes::{Buf, Bytes, BytesMut};
use ottla_cli_common::connect::Failure;
use ottla_record_input::decoded::{LINE_MAX_BYTES, find_line_end, strip_byte_order_mark};

/// Buffers input bytes until they are returned as lines.
#[derive(Debug, Default)]
pub(super) struct Lines {
    buffer: BytesMut,
    /// The length of the buffer prefix that is known to contain no line ending.
    searched: usize,
    taken: u64,
    /// Whether only LF ends a line, and all other bytes are kept.
    is_raw: bool,
    /// Whether a CR has ended the last line, so that an LF after it ends none.
    is_after_cr: bool,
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

    /// Returns the next complete line, without its ending.
    pub(super) fn next_line(&mut self) -> Option<Bytes> {
        let is_lf = *self.buffer.first()? == b'\n';
        if std::mem::take(&mut self.is_after_cr) && is_lf {
            self.buffer.advance(1);
        }
        let unsearched = &self.buffer[self.searched..];
        let found = match self.is_raw {
            true => unsearched.iter().position(|byte| *byte == b'\n'),
            false => find_line_end(unsearched),
        };
        let Some(more) = found else {
            self.searched = self.buffer.len();
            return None;
        };
        let line = self.take(self.searched + more);
        self.is_after_cr = self.buffer.get_u8() == b'\r';
        Some(line)
    }

    /// Returns the final line if it has no line ending.
    pub(super) fn rest(mut self) -> Option<Bytes> {
        (!self.buffer.is_empty()).then(|| self.take(self.buffer.len()))
    }

    fn take(&mut self, length: usize) -> Bytes {
        let line = self.buffer.split_to(length).freeze();
        self.searched = 0;
        self.taken += 1;
        match self.is_raw {
            true => line,
            false => line.slice_ref(strip_byte_order_mark(&line)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(input: &str, chunk_bytes: usize, is_raw: bool) -> Vec<Bytes> {
        let mut lines = Lines::new(is_raw);
        let mut found = Vec::new();
        for chunk in input.as_bytes().chunks(chunk_bytes) {
            lines.push(chunk).unwrap();
            found.extend(std::iter::from_fn(|| lines.next_line()));
        }
        found.extend(lines.rest());
        found
    }

    #[test]
    fn lines_are_reassembled_across_chunk_boundaries() {
        let input = "a\n\nlonger line\r\n\u{feff}b\rc\r\r\nlast";
        for size in 1..8 {
            assert_eq!(
                split(input, size, true),
                ["a", "", "longer line\r", "\u{feff}b\rc\r\r", "last"]
            );
            assert_eq!(
                split(input, size, false),
                ["a", "", "longer line", "b", "c", "", "last"]
            );
            assert_eq!(split("a\r\n", size, false), ["a"]);
        }
        assert_eq!(split("", 1, false), [""; 0]);
    }
}
