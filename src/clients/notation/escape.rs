//! Parses backslash escapes such as `\t`, `\n` and `\x1f`, for characters that are hard to type in
//! a shell.

use std::str::Chars;

/// Parses the escape sequence after a backslash.
///
/// # Errors
/// Fails if the escape sequence is invalid.
pub fn escape(rest: &mut Chars<'_>) -> Result<u8, String> {
    match rest.next() {
        Some('n') => Ok(b'\n'),
        Some('r') => Ok(b'\r'),
        Some('t') => Ok(b'\t'),
        Some('0') => Ok(0),
        Some('\\') => Ok(b'\\'),
        Some('x') => {
            let digits: String = rest.by_ref().take(2).collect();
            let is_hex = digits.len() == 2 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
            let byte = u8::from_str_radix(&digits, 16).ok().filter(|_| is_hex);
            byte.ok_or_else(|| format!("\\x{digits}: expected two hexadecimal digits"))
        }
        Some(other) => Err(format!(
            "unknown escape \\{other}: expected one of \\n \\r \\t \\0 \\\\ \\xHH"
        )),
        None => Err("a lone backslash at the end".to_owned()),
    }
}

/// Replaces the escape sequences in `text` with their bytes. A backslash that does not start a
/// valid escape is kept: `\|` stays `\|`.
#[must_use]
pub fn unescape(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(c) = rest.next() {
        let mut behind = rest.clone();
        match escape(&mut behind) {
            Ok(byte) if c == '\\' => {
                bytes.push(byte);
                rest = behind;
            }
            _ => bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_escapes_are_decoded_and_other_text_is_unchanged() {
        assert_eq!(unescape(r"\t"), b"\t");
        assert_eq!(unescape(r"a\x1f\x7C\n\\t"), b"a\x1f|\n\\t");
        assert_eq!(unescape(r"tn::ü"), "tn::ü".as_bytes());
        for literal in [r"\|", r"\", r"\x1", r"\x+1", r"\xü"] {
            assert_eq!(unescape(literal), literal.as_bytes());
        }
    }
}
