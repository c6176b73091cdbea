//! Names what scripts and people commonly write into JSON by mistake.

/// Explains the text at which parsing stopped, if it is a known mistake.
#[must_use]
pub fn between_values(before: &str, rest: &str) -> Option<String> {
    let previous = before.trim_end().chars().next_back();
    let is_at_value = matches!(previous, None | Some('[' | '{' | ',' | ':'));
    let mistake = match rest.chars().next()? {
        '\u{feff}' => "remove the byte order mark (BOM), or save the file as UTF-8 without one",
        '\'' => "JSON needs double quotes, not single quotes",
        '“' | '”' | '„' | '‘' | '’' => {
            "JSON needs straight double quotes, not typographic ones"
        }
        ']' | '}' if previous == Some(',') => "remove the trailing comma",
        _ if ["//", "/*", "#"].iter().any(|it| rest.starts_with(it)) => "JSON has no comments",
        _ if is_at_value => return in_word(rest),
        _ => return None,
    };
    Some(mistake.to_owned())
}

fn in_word(rest: &str) -> Option<String> {
    const WORD_BYTES_MAX: usize = 40;
    let is_part = |it: char| it.is_alphanumeric() || "_$+-.".contains(it);
    let start = &rest[..rest.floor_char_boundary(WORD_BYTES_MAX)];
    let word = start.split(|it| !is_part(it)).next()?;
    let unsigned = word.trim_start_matches(['-', '+']).to_ascii_lowercase();
    let is_key = rest[word.len()..].trim_start().starts_with(':');
    let mistake = match unsigned.as_bytes() {
        [] => return None,
        _ if is_key => "is unquoted",
        b"nan" | b"inf" | b"infinity" => "is not a JSON number; write null or a string",
        b"none" | b"null" | b"nil" | b"undefined" => "is not JSON; write null",
        b"true" => "is not JSON; write true",
        b"false" => "is not JSON; write false",
        [b'0', b'0'..=b'9', ..] => "has a leading zero; remove it, or write a string to keep it",
        _ if word.starts_with('+') => "has a plus sign; remove it, or write a string to keep it",
        [b'.', b'0'..=b'9', ..] | [b'0'..=b'9', .., b'.'] => {
            "needs a digit on each side of the point"
        }
        _ => "is unquoted; a string needs double quotes",
    };
    Some(format!("{word} {mistake}"))
}

/// Explains why a string cannot continue with `rest`.
pub(super) fn in_string(rest: &str) -> &'static str {
    match rest.as_bytes() {
        [] | [b'\\'] => "the string does not end",
        [b'\n' | b'\r', ..] => r"the string has a raw newline: write \n, or add the closing quote",
        [b'\t', ..] => r"the string has a raw tab: write \t",
        [b'\\', b'\'', ..] => "the string has an invalid escape: write ' without a backslash",
        [b'\\', b'u', b'd' | b'D', ..] => r"the string has a \u escape with half a surrogate pair",
        [b'\\', ..] => r"the string has an invalid escape: write a backslash as \\",
        _ => r"the string has a control character: write it as a \u escape",
    }
}
