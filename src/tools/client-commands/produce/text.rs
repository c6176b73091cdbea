//! Strips the CR of CR LF line endings from input lines.

use bytes::Bytes;
use ottla_cli_common::notice;

/// The first line determines the line ending of the whole input.
#[derive(Debug, Default)]
pub(super) struct LineNormalizer {
    has_cr: Option<bool>,
}

impl LineNormalizer {
    /// Returns the content of a line that a line feed has ended.
    pub(super) fn line(&mut self, mut line: Bytes) -> Bytes {
        let ends_in_cr = line.ends_with(b"\r");
        if self.has_cr.is_none() && ends_in_cr {
            notice!("ottla: lines end in CR LF: the CR is not written (--raw writes it)");
        }
        if *self.has_cr.get_or_insert(ends_in_cr) && ends_in_cr {
            line.truncate(line.len() - 1);
        }
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(given: &[&'static str]) -> Vec<Bytes> {
        let mut text = LineNormalizer::default();
        given.iter().map(|line| text.line((*line).into())).collect()
    }

    #[test]
    fn crs_are_stripped_only_if_the_first_line_ends_in_crlf() {
        assert_eq!(lines(&["a\r", "b\r", "c", "\r\r"]), ["a", "b", "c", "\r"]);
        assert_eq!(lines(&["a", "b\r"]), ["a", "b\r"]);
    }
}
