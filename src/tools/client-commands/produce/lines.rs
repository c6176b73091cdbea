//! Splits a byte stream into lines of bounded length.

use bytes::{Buf, Bytes, BytesMut};
use ottla_cli_common::connect::Failure;
use ottla_record_input::decoded::LINE_MAX_BYTES;

/// Buffers input bytes until they are returned as lines.
#[derive(Debug, Default)]
pub(super) struct Lines {
    buffer: BytesMut,
    /// The length of the buffer prefix that is known to contain no line feed.
    searched: usize,
    taken: u64,
}

impl Lines {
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
        Some(line)
    }

    /// Returns the final line if the input does not end with a line feed.
    pub(super) fn rest(self) -> Option<Bytes> {
        (!self.buffer.is_empty()).then(|| self.buffer.freeze())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_reassembled_across_chunk_boundaries() {
        for size in 1..8 {
            let mut lines = Lines::default();
            let mut got = Vec::new();
            for chunk in b"a\n\nlonger line\r\nlast".chunks(size) {
                lines.push(chunk).unwrap();
                got.extend(std::iter::from_fn(|| lines.next_line()));
            }
            got.extend(lines.rest());
            assert_eq!(got, ["a", "", "longer line\r", "last"]);
        }
        assert_eq!(Lines::default().rest(), None);
    }
}
