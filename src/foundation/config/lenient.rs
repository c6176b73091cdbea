//! Lenient parsing of user input. Tolerates stray quotes, whitespace, URL schemes and UTF-16
//! encoding.
//!
//! An unambiguous value is parsed as if it had been written in its canonical form. For any other
//! value, the error names the cause.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};

use crate::host_port::HostPort;

/// The URL schemes that Kafka and other programs put in front of a plaintext address.
const PLAIN_SCHEMES: [&str; 4] = ["PLAINTEXT", "tcp", "kafka", "http"];
/// The URL schemes that imply TLS or SASL. They are rejected, because an address alone cannot
/// enable either.
const SECURE_SCHEMES: [&str; 6] = ["SSL", "SASL_SSL", "SASL_PLAINTEXT", "https", "tls", "ssl"];

const QUOTES: [char; 10] = [
    '"', '\'', '`', '\u{201c}', '\u{201d}', '\u{201e}', '\u{2018}', '\u{2019}', '\u{ab}', '\u{bb}',
];

/// Splits a list on commas, semicolons and whitespace. Brackets around the list and quotes around
/// its items are optional.
///
/// A trailing comma is ignored, and two consecutive commas produce an empty item. Use this only for
/// items that cannot contain the separators.
#[must_use]
pub fn list(text: &str) -> Vec<&str> {
    let is_comma = |c: char| c == ',' || c == ';';
    let text = unquoted(text);
    // Strip brackets only around quoted items: `["a", "b"]` is a list, but `[::1]` is an IPv6
    // address.
    let is_quoted = |inner: &&str| inner.trim_start().starts_with(['"', '\'']);
    let inner = text
        .strip_prefix('[')
        .and_then(|inner| inner.strip_suffix(']'))
        .filter(is_quoted);
    let text = inner
        .unwrap_or(text)
        .trim_end_matches(|c| is_blank(c) || is_comma(c));

    let mut parts = Vec::new();
    for part in text.split(is_comma).filter(|_| !text.is_empty()) {
        let some = parts.len();
        parts.extend(
            part.split(char::is_whitespace)
                .map(unquoted)
                .filter(|part| !part.is_empty()),
        );
        if parts.len() == some {
            parts.push("");
        }
    }
    parts
}

/// Strips surrounding whitespace and quotes.
#[must_use]
pub fn unquoted(text: &str) -> &str {
    text.trim_matches(|c: char| is_blank(c) || QUOTES.contains(&c))
}

fn is_blank(c: char) -> bool {
    c.is_whitespace() || is_invisible(c)
}

/// Returns whether `c` is an invisible character that often appears in pasted text, such as a
/// zero-width joiner or a direction mark.
fn is_invisible(c: char) -> bool {
    matches!(c, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

/// Returns whether `c` is one of the Unicode dashes that word processors substitute for a hyphen.
#[must_use]
pub fn is_dash(c: char) -> bool {
    matches!(c, '\u{2010}'..='\u{2015}' | '\u{2212}')
}

/// Applies [`unquoted`] and replaces every Unicode dash with an ASCII hyphen.
#[must_use]
pub fn normalize_dashes(text: &str) -> String {
    unquoted(text).replace(is_dash, "-")
}

/// Parses an integer from `min` to `max`, inclusive. As in TOML, digits may be separated by `_`.
///
/// # Errors
/// Returns a description of the valid range, and a hint if the text mixes digits with other
/// characters.
pub fn number<T>(text: &str, min: T, max: T) -> Result<T, (String, Option<&'static str>)>
where
    T: Copy + TryFrom<i128> + TryInto<i128>,
{
    const UNIT: &str = "use digits only, without a unit or separators";
    let digits = normalize_dashes(text).replace('_', "");
    let number = digits.parse::<i128>().ok();
    let has = |is_digit: bool| digits.contains(|c: char| c.is_ascii_digit() == is_digit);
    let is_odd = number.is_none() && has(true) && has(false);
    within(number, min, max).map_err(|wanted| (wanted, is_odd.then_some(UNIT)))
}

/// Returns the number if it is between `min` and `max`, inclusive.
///
/// # Errors
/// Returns a description of the valid range.
pub(super) fn within<T>(number: Option<i128>, min: T, max: T) -> Result<T, String>
where
    T: Copy + TryFrom<i128> + TryInto<i128>,
{
    let wide = |limit: T| limit.try_into().unwrap_or(i128::MAX);
    let (low, high) = (wide(min), wide(max));
    let number = number.filter(|number| (low..=high).contains(number));
    number
        .and_then(|number| T::try_from(number).ok())
        .ok_or_else(|| format!("an integer from {low} to {high}"))
}

/// Strips a URL scheme such as `PLAINTEXT://` and any trailing slashes from an address.
///
/// # Errors
/// Fails if the scheme is unknown, or implies TLS or SASL.
pub fn strip_scheme(text: &str) -> Result<&str, String> {
    let text = unquoted(text);
    let Some((scheme, rest)) = text.split_once("://") else {
        return Ok(text.trim_end_matches('/'));
    };
    let is = |name: &str| name.eq_ignore_ascii_case(scheme);
    if PLAIN_SCHEMES.iter().any(|name| is(name)) {
        return Ok(rest.trim_end_matches('/'));
    }
    Err(match SECURE_SCHEMES.iter().any(|name| is(name)) {
        true => format!(
            "{scheme}:// implies TLS or SASL, which are configured separately from the address: \
             write {rest}"
        ),
        false => format!("{scheme}:// is not a supported scheme: write {rest}"),
    })
}

/// Parses a `host:port` address, ignoring surrounding quotes, whitespace and a plaintext URL
/// scheme.
///
/// # Errors
/// Fails if the text is not an address. The error contains a specific cause when one is known.
pub fn address(text: &str) -> Result<HostPort, Option<String>> {
    let bare = strip_scheme(text).map_err(Some)?;
    HostPort::parse(bare).ok_or_else(|| match bare {
        list if list.contains([',', ';']) => Some("expected one address, not a list".to_owned()),
        port if port
            .strip_prefix(':')
            .is_some_and(|port| port.parse::<u16>().is_ok()) =>
        {
            Some(format!(
                "the host is missing; use 0.0.0.0{port} for all interfaces"
            ))
        }
        bare if bare.matches(':').count() > 1 && !bare.starts_with('[') => {
            Some("an IPv6 address must be in brackets, like [::1]:9092".to_owned())
        }
        _ => None,
    })
}

/// An error for a file that cannot be decoded as text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {what}")]
pub struct TextDecodeError {
    /// The 1-based line number of the error.
    pub line: usize,
    /// A description of the problem.
    pub what: String,
}

/// Decodes a text file in UTF-8, or in UTF-16 with a byte order mark. Accepts LF, CRLF and CR line
/// endings.
///
/// # Errors
/// Fails like [`decode_as`].
pub fn decode(bytes: &[u8]) -> Result<String, TextDecodeError> {
    let text = decode_as(bytes, UTF_8, "save it as UTF-8")?;
    // Some editors end lines with CR alone.
    Ok(match text.contains('\n') {
        true => text.into_owned(),
        false => text.replace('\r', "\n"),
    })
}

/// Decodes text in the encoding of its byte order mark, or else in `encoding`.
///
/// # Errors
/// Names the first line with an invalid byte or a NUL, followed by `advice`.
pub fn decode_as<'a>(
    bytes: &'a [u8],
    encoding: &'static Encoding,
    advice: &str,
) -> Result<Cow<'a, str>, TextDecodeError> {
    let (text, encoding, has_errors) = encoding.decode(bytes);
    // The text may have replacement characters of its own, so they do not locate the error.
    let invalid = has_errors.then(|| {
        let mut valid = String::with_capacity(text.len() + 4);
        let _ =
            (encoding.new_decoder()).decode_to_string_without_replacement(bytes, &mut valid, true);
        (
            valid.len(),
            format!("the text is not valid {}", encoding.name()),
        )
    });
    let nul = text
        .find('\0')
        .map(|at| (at, "the text has a NUL byte".to_owned()));
    match invalid.into_iter().chain(nul).min() {
        None => Ok(text),
        Some((at, what)) => Err(TextDecodeError {
            line: text[..at].matches('\n').count() + 1,
            what: format!("{what}: {advice}"),
        }),
    }
}

/// Describes the first character in `line` that is easily mistaken for ASCII, giving its column,
/// its name and the character to type instead.
#[must_use]
pub fn describe_confusable(line: &str) -> Option<String> {
    let names = |c: char| match c {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => Some(("a no-break space", "a space".to_owned())),
        '\u{2000}'..='\u{2006}' | '\u{2008}'..='\u{200a}' | '\u{3000}' => {
            Some(("a non-standard space", "a space".to_owned()))
        }
        '\u{201c}' | '\u{201d}' | '\u{201e}' | '\u{ab}' | '\u{bb}' => {
            Some(("a typographic quote", "\"".to_owned()))
        }
        '\u{2018}' | '\u{2019}' => Some(("a typographic apostrophe", "'".to_owned())),
        '\u{ff01}'..='\u{ff5e}' => {
            let usual = char::from_u32(u32::from(c) - 0xfee0)?;
            Some(("a full-width character", usual.to_string()))
        }
        c if is_invisible(c) => Some(("an invisible character", "nothing".to_owned())),
        c if is_dash(c) => Some(("a dash", "-".to_owned())),
        _ => None,
    };
    let found = line
        .chars()
        .enumerate()
        .find_map(|(at, c)| Some((at + 1, names(c)?)));
    found.map(|(column, (name, meant))| format!("column {column} is {name}: type {meant}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_accept_common_separators_quotes_and_brackets() {
        let clean = ["a:1", "[::1]:2"];
        for typed in [
            "a:1,[::1]:2",
            " a:1 , [::1]:2 ,",
            "a:1;[::1]:2",
            "a:1 [::1]:2",
            r#""a:1","[::1]:2""#,
            r#"["a:1", "[::1]:2"]"#,
            "'a:1,[::1]:2'\r",
            "a:1,\u{a0}[::1]:2",
        ] {
            assert_eq!(list(typed), clean, "{typed:?}");
        }
        assert_eq!(list("[::1]"), ["[::1]"]);
        assert_eq!(list("[::1]:1,[::2]"), ["[::1]:1", "[::2]"]);
        assert_eq!(
            list("a:1, ,b:2"),
            ["a:1", "", "b:2"],
            "a missing item is empty"
        );
        assert!(list(" ,").is_empty());
    }

    #[test]
    fn an_address_tolerates_quotes_and_a_plaintext_scheme() {
        let clean = HostPort::new("broker-1", 9092);
        for typed in [
            "PLAINTEXT://broker-1:9092",
            "plaintext://broker-1:9092/",
            " 'broker-1:9092'",
            "\u{201c}broker-1:9092\u{201d}",
        ] {
            assert_eq!(address(typed).unwrap(), clean, "{typed}");
        }
        for (typed, cause) in [
            ("SASL_SSL://broker-1:9092", "TLS or SASL"),
            ("EXTERNAL://broker-1:9092", "write broker-1:9092"),
            ("PLAINTEXT://:9092", "use 0.0.0.0:9092 for all interfaces"),
        ] {
            let said = address(typed).unwrap_err().unwrap();
            assert!(said.contains(cause), "{said}");
        }
        assert_eq!(address("broker-1"), Err(None));
    }

    #[test]
    fn files_with_a_bom_utf_16_or_cr_line_endings_are_decoded() {
        let clean = "a = \"\u{fc}\"\nb = 1\n";
        let little: Vec<u8> = format!("\u{feff}{clean}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        let big: Vec<u8> = format!("\u{feff}{clean}")
            .encode_utf16()
            .flat_map(u16::to_be_bytes)
            .collect();
        for bytes in [
            clean.as_bytes(),
            format!("\u{feff}{clean}").as_bytes(),
            clean.replace('\n', "\r").as_bytes(),
            &little,
            &big,
        ] {
            assert_eq!(decode(bytes).unwrap(), clean);
        }
        let latin = decode(b"a = \xef\xbf\xbd\n# f\xfcr\n")
            .unwrap_err()
            .to_string();
        assert_eq!(
            latin,
            "line 2: the text is not valid UTF-8: save it as UTF-8"
        );
        assert!(decode(&little[2..]).unwrap_err().what.contains("NUL byte"));
        assert!(
            decode(&little[..little.len() - 1])
                .unwrap_err()
                .what
                .contains("not valid UTF-16LE")
        );
    }
}
