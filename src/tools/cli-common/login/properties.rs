//! Parses Java properties files and JAAS configuration lines. librdkafka's file format is a subset
//! of Java properties.

use std::collections::BTreeMap;

/// Parses a properties file. If a key is repeated, the last value wins.
pub(super) fn properties(text: &str) -> BTreeMap<String, String> {
    let (mut all, mut lines) = (BTreeMap::new(), text.lines().map(str::trim_start));
    while let Some(line) = lines.next() {
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        let mut whole = line.trim_end_matches('\r').to_owned();
        while whole.chars().rev().take_while(|c| *c == '\\').count() % 2 == 1 {
            whole.pop();
            whole.push_str(lines.next().unwrap_or_default());
        }
        let (key, rest) = whole.split_at(
            whole
                .find(|c: char| c == '=' || c == ':' || c.is_whitespace())
                .unwrap_or(whole.len()),
        );
        let rest = rest.trim_start();
        all.insert(
            key.to_owned(),
            rest.strip_prefix(['=', ':'])
                .unwrap_or(rest)
                .trim()
                .to_owned(),
        );
    }
    all
}

/// Decodes the escape sequences in a Java properties value. librdkafka has no escapes.
pub(super) fn unescaped(value: &str) -> String {
    let (mut units, mut rest) = (Vec::new(), value.chars());
    while let Some(next) = rest.next() {
        let meant = match (next == '\\').then(|| rest.next()).flatten() {
            None => next,
            Some('t') => '\t',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('f') => '\x0c',
            Some('u') => match rest
                .as_str()
                .get(..4)
                .and_then(|digits| u16::from_str_radix(digits, 16).ok())
            {
                Some(unit) => {
                    units.push(unit);
                    rest.nth(3);
                    continue;
                }
                None => 'u',
            },
            Some(other) => other,
        };
        units.extend_from_slice(meant.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16_lossy(&units)
}

/// Escapes a value for a Java properties file. The result is ASCII, because Java reads these files
/// as Latin-1.
pub fn escaped(value: &str) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(b'\\') => r"\\".to_owned(),
        Ok(byte @ b' '..=b'~') => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    value.encode_utf16().map(escape).collect()
}

/// Parses the options of a JAAS line like `Module required username="ann" password="secret";`.
/// Returns `None` if a quote is not closed or an option has no value.
pub(super) fn jaas_options(line: &str) -> Option<BTreeMap<String, String>> {
    let (mut options, mut rest) = (BTreeMap::new(), line);
    while let Some((before, behind)) = rest.split_once('=') {
        let (name, mut behind) = (
            before.split_whitespace().next_back()?,
            behind.trim_start().chars(),
        );
        let mut value = String::new();
        match behind.next()? {
            quote @ ('"' | '\'') => loop {
                match behind.next()? {
                    '\\' => value.push(behind.next()?),
                    next if next == quote => break,
                    next => value.push(next),
                }
            },
            first => {
                value.push(first);
                value.extend(
                    behind
                        .by_ref()
                        .take_while(|next| *next != ';' && !next.is_whitespace()),
                );
            }
        }
        options.insert(name.to_owned(), value);
        rest = behind.as_str();
    }
    Some(options)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_support_all_separators_and_backslash_line_continuations() {
        let all = properties(
            "# a=0 \\\r\n a = 1 \r\n! b\r\nb:2\r\nc 3\r\nd=4,\\\r\n   \
             5\r\ne=6\\\\\r\nf\r\na=7=8\r\ng=\\",
        );
        let all: Vec<String> = all
            .iter()
            .map(|(key, value)| format!("{key}>{value}"))
            .collect();
        assert_eq!(all, ["a>7=8", "b>2", "c>3", "d>4,5", r"e>6\\", "f>", "g>"]);
    }

    #[test]
    fn escaped_values_round_trip() {
        assert_eq!(unescaped(r"a\:b\u00f6\t\uX"), "a:bö\tuX");
        let odd = "C:\\new \"ö\"\n😀";
        assert!(escaped(odd).is_ascii());
        assert_eq!(unescaped(&escaped(odd)), odd);
    }

    #[test]
    fn jaas_options_can_be_single_quoted_double_quoted_or_unquoted() {
        let options =
            jaas_options(r#"a.Module required username = 'ann' password="a=\"b; c\\" more=x;"#)
                .unwrap();
        assert_eq!(
            options.values().collect::<Vec<_>>(),
            ["x", r#"a="b; c\"#, "ann"]
        );
        assert_eq!(jaas_options(r#"a.Module required password="open;"#), None);
    }
}
