//! Strips text file artifacts from input lines: the byte-order mark, and the CR of CR LF line
//! endings.

use bytes::{Buf, Bytes};
use ottla_cli_common::connect::Failure;
use ottla_cli_common::notice;

const UTF_8_MARK: &[u8] = b"\xef\xbb\xbf";
const UTF_16_MARKS: [&[u8]; 2] = [b"\xff\xfe", b"\xfe\xff"];

/// Normalizes text input line by line. The first line determines the line ending of the whole
/// input.
#[derive(Debug, Default)]
pub(super) struct LineNormalizer {
    has_begun: bool,
    has_cr: bool,
}

impl LineNormalizer {
    /// Returns the content of a line. `is_ended` indicates that a line feed followed the line.
    pub(super) fn line(&mut self, mut line: Bytes, is_ended: bool) -> Result<Bytes, Failure> {
        if !std::mem::replace(&mut self.has_begun, true) {
            if is_utf_16(&line) {
                let what = "standard input is UTF-16: convert it first (iconv -f UTF-16 -t \
                            UTF-8), or pass --raw to write the bytes unchanged";
                return Err(Failure::Usage(what.to_owned()));
            }
            if line.starts_with(UTF_8_MARK) {
                line.advance(UTF_8_MARK.len());
            }
            self.has_cr = is_ended && line.ends_with(b"\r");
            if self.has_cr {
                notice!("ottla: lines end in CR LF: the CR is not written (--raw writes it)");
            }
        }
        if self.has_cr && is_ended && line.ends_with(b"\r") {
            line.truncate(line.len() - 1);
        }
        Ok(line)
    }
}

/// Returns whether the first line looks like UTF-16: it starts with a byte-order mark, and the rest
/// is empty or contains a zero byte, as ASCII characters do in UTF-16.
fn is_utf_16(first: &[u8]) -> bool {
    UTF_16_MARKS.iter().any(|mark| {
        first
            .strip_prefix(*mark)
            .is_some_and(|rest| rest.is_empty() || rest.contains(&0))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(given: &[&'static [u8]]) -> Result<Vec<Bytes>, Failure> {
        let mut text = LineNormalizer::default();
        given
            .iter()
            .map(|line| text.line(Bytes::from_static(line), true))
            .collect()
    }

    #[test]
    fn a_leading_bom_is_stripped_and_crs_only_if_the_first_line_ends_in_crlf() {
        assert_eq!(
            lines(&[b"\xef\xbb\xbfa\r", b"b\r", b"c", b"\r\r"]).unwrap(),
            ["a", "b", "c", "\r"]
        );
        assert_eq!(
            lines(&[b"a", b"b\r", b"\xef\xbb\xbfc"]).unwrap(),
            ["a", "b\r", "\u{feff}c"]
        );
        assert_eq!(
            LineNormalizer::default()
                .line(Bytes::from_static(b"a\r"), false)
                .unwrap(),
            "a\r"
        );
    }

    #[test]
    fn utf_16_input_is_rejected_but_binary_data_is_not_mistaken_for_it() {
        for first in [&b"\xff\xfea\0"[..], b"\xfe\xff\0a\0", b"\xff\xfe"] {
            let error = lines(&[first]).unwrap_err().to_string();
            assert!(
                error.contains("UTF-16") && error.contains("iconv"),
                "{error}"
            );
        }
        assert_eq!(lines(&[b"\xff\xfeab"]).unwrap(), [&b"\xff\xfeab"[..]]);
    }
}
