//! Splits JSON into tokens that together are exactly the input.

use std::borrow::Cow;

use serde::de::IgnoredAny;

const SPACE: [char; 4] = [' ', '\t', '\n', '\r'];

/// The type of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Whitespace.
    Space,
    /// `{` or `[`.
    Open,
    /// `}` or `]`.
    Close,
    /// `,`.
    Comma,
    /// The name of a field, including its colon.
    Key,
    /// A string, including its quotes.
    String,
    /// A number.
    Number,
    /// `true`, `false` or `null`.
    Literal,
}

/// A piece of a JSON text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token<'a> {
    /// The type of the token.
    pub kind: Kind,
    /// The token as it appears in the input.
    pub text: &'a str,
}

impl<'a> Token<'a> {
    /// Returns the content of a key or string with its escapes resolved, or the text of any other
    /// token.
    pub fn content(&self) -> Cow<'a, str> {
        let quoted = match self.kind {
            Kind::Key => self.text.trim_end_matches(':').trim_end_matches(SPACE),
            Kind::String => self.text,
            _ => return self.text.into(),
        };
        if quoted.contains('\\')
            && let Ok(resolved) = serde_json::from_str::<String>(quoted)
        {
            return resolved.into();
        }
        let inner = quoted.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
        inner.unwrap_or(quoted).into()
    }
}

/// The tokens of a text. It does not validate, so check the text with [`is_json`] first.
#[derive(Clone, Debug)]
pub struct Tokens<'a>(pub &'a str);

impl<'a> Iterator for Tokens<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        let rest = self.0;
        let word = || {
            let end = rest.find([' ', '\t', '\n', '\r', ',', '}', ']']);
            end.unwrap_or(rest.len())
        };
        let (kind, len) = match rest.as_bytes().first()? {
            b' ' | b'\t' | b'\n' | b'\r' => {
                let len = rest.len() - rest.trim_start_matches(SPACE).len();
                (Kind::Space, len)
            }
            b'{' | b'[' => (Kind::Open, 1),
            b'}' | b']' => (Kind::Close, 1),
            b',' => (Kind::Comma, 1),
            b'"' => {
                let len = quoted_len(rest).unwrap_or(rest.len());
                match rest[len..].trim_start_matches(SPACE).strip_prefix(':') {
                    Some(after) => (Kind::Key, rest.len() - after.len()),
                    None => (Kind::String, len),
                }
            }
            b'-' | b'0'..=b'9' => (Kind::Number, word()),
            _ => (Kind::Literal, word()),
        };

        let text;
        (text, self.0) = rest.split_at(len);
        Some(Token { kind, text })
    }
}

/// Returns the length of the string that starts `text`, including its quotes, or `None` if the
/// closing quote is missing.
pub(crate) fn quoted_len(text: &str) -> Option<usize> {
    let (bytes, mut at) = (text.as_bytes(), 1);
    loop {
        match bytes.get(at)? {
            b'"' => return Some(at + 1),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}

/// Returns whether a text is one complete JSON value.
pub fn is_json(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// Returns whether a truncated text is the start of a JSON object or array.
pub fn is_json_prefix(text: &str) -> bool {
    // The parser reports a number that ends in one of these as invalid, not as incomplete.
    let text = text.trim_end_matches(['-', '+', '.', 'e', 'E']);
    text.trim_start_matches(SPACE).starts_with(['{', '['])
        && serde_json::from_str::<IgnoredAny>(text).is_err_and(|error| error.is_eof())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_cover_any_text_exactly() {
        for text in [
            r#" {"a" : [1.5e3,"\"é\\"],"b":null}"#,
            "\"é\\",
            "]:é{ \"",
            "",
        ] {
            assert_eq!(Tokens(text).map(|it| it.text).collect::<String>(), text);
        }
        let contents: Vec<_> = Tokens(r#"{"\u00e9:" :"a\"b"}"#)
            .map(|it| it.content())
            .collect();
        assert_eq!(contents, ["{", "é:", "a\"b", "}"]);
    }

    #[test]
    fn every_prefix_of_a_document_is_recognized_but_a_log_line_is_not() {
        let json = r#"{"a":[-1.5e+3,true,null,"\u00e9\n"], "b":{}}"#;
        for end in 1..json.len() {
            assert!(is_json_prefix(&json[..end]), "{}", &json[..end]);
        }
        for text in ["[INFO] started", "{\"a\":1}\n{\"a\":", "\"text", ""] {
            assert!(!is_json_prefix(text), "{text}");
        }
    }
}
