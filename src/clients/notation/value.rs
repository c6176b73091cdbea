//! Lenient parsers for typed values. A value with stray whitespace or quotes is either parsed like
//! the clean value or rejected with an error that explains why.

use std::net::IpAddr;

pub use ottla_base::printable::shown;
use ottla_config::lenient;
use ottla_state::metadata::{ErrorKind, names};

use crate::escape::unescape;

/// Returns a parser for an integer from `min` to `max`.
pub fn number<T>(
    min: T,
    max: T,
) -> impl Fn(&str) -> Result<T, String> + Clone + Send + Sync + 'static
where
    T: Copy + TryFrom<i128> + TryInto<i128> + Send + Sync + 'static,
{
    move |text| {
        lenient::number(text, min, max).map_err(|(wanted, cause)| {
            let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
            format!("expected {wanted}{cause}")
        })
    }
}

/// Parses a `host:port` address.
pub fn address(text: &str) -> Result<String, String> {
    let address = lenient::address(text)
        .map_err(|cause| cause.unwrap_or_else(|| "expected host:port".to_owned()))?;
    Ok(address.to_string())
}

/// Parses a name that cannot contain whitespace or quotes, and strips any that surround it.
pub fn name(text: &str) -> Result<String, String> {
    let name = lenient::unquoted(text);
    if name.is_empty() {
        Err("expected a name".to_owned())
    } else {
        Ok(name.to_owned())
    }
}

/// Parses a topic name.
pub fn topic(text: &str) -> Result<String, String> {
    let name = lenient::unquoted(text);
    match names::check_stored_name(name) {
        Err(refusal) if refusal.kind == ErrorKind::InvalidTopic => Err(refusal.message),
        _ => Ok(name.to_owned()),
    }
}

/// Parses a group name. Any text is a valid group name, so leading or trailing whitespace and
/// quotes are rejected rather than stripped. The user can write them as `\xHH`.
pub fn group(text: &str) -> Result<String, String> {
    let is_plain =
        !text.is_empty() && lenient::unquoted(text) == text && !text.starts_with(lenient::is_dash);
    match is_plain {
        false => {
            Err(r"is empty or has a stray first or last character; to include such a character, write \xHH, like \x20 for a space".to_owned())
        }
        true if text.contains(r"\x") => String::from_utf8(unescape(text)).map_err(|_| "is not UTF-8".to_owned()),
        true => Ok(text.to_owned()),
    }
}

/// Parses a transactional id. Like a group name, it may be any text.
pub fn transactional_id(text: &str) -> Result<String, String> {
    group(text)
}

/// Returns a parser that accepts one of `words`, ignoring case and all characters other than
/// letters and digits.
pub fn one_of(
    words: &'static [&'static str],
) -> impl Fn(&str) -> Result<String, String> + Clone + Send + Sync + 'static {
    move |text| find_word(words.iter().map(|word| (*word, *word)), text).map(str::to_owned)
}

/// Returns a parser that maps one of `words` to its value. Words are matched as in [`one_of`].
pub fn word<T: Copy + Sync>(
    words: &'static [(&'static str, T)],
) -> impl Fn(&str) -> Result<T, String> + Clone + Send + Sync + 'static {
    move |text| find_word(words.iter().copied(), text)
}

/// Returns the value of the word that matches `text`, ignoring case and all characters other than
/// letters and digits.
pub fn find_word<T>(
    words: impl Iterator<Item = (&'static str, T)> + Clone,
    text: &str,
) -> Result<T, String> {
    let letters = |text: &str| {
        text.chars()
            .filter(char::is_ascii_alphanumeric)
            .collect::<String>()
            .to_ascii_lowercase()
    };
    let found = words
        .clone()
        .find(|(word, _)| letters(word) == letters(text))
        .map(|(_, value)| value);
    found.ok_or_else(|| {
        format!(
            "expected one of {}",
            words.map(|(word, _)| word).collect::<Vec<_>>().join(", ")
        )
    })
}

/// Parses a user name, with or without the `User:` prefix of ACL principals.
pub fn user(text: &str) -> Result<String, String> {
    let text = lenient::unquoted(text);
    let user = name(
        text.strip_prefix("User:")
            .or_else(|| text.strip_prefix("user:"))
            .unwrap_or(text),
    )?;
    if user.contains(char::is_control) {
        Err("a name must not contain control characters".to_owned())
    } else {
        Ok(user)
    }
}

/// Parses an IP address.
pub fn ip(text: &str) -> Result<IpAddr, String> {
    let address = lenient::unquoted(text)
        .trim_matches(['[', ']'])
        .parse::<IpAddr>();
    address
        .map(|address| address.to_canonical())
        .map_err(|_| "expected an IP address, not a host name".to_owned())
}

/// Quotes `text`, if necessary, so that a shell reads it as one word.
pub fn shell_quote(text: &str) -> String {
    let is_plain = text
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
    if is_plain {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

/// Parses the `acks` setting.
pub fn acks(text: &str) -> Result<i16, String> {
    match &*lenient::normalize_dashes(text).to_lowercase() {
        "all" | "-1" => Ok(-1),
        "1" => Ok(1),
        "0" => Ok(0),
        _ => Err("expected one of all, 1, 0".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_or_out_of_range_number_is_rejected_with_a_reason() {
        let read = number(1, 100_u16);
        assert_eq!((read("7"), read(" 1_0\r")), (Ok(7), Ok(10)));
        for wrong in [
            "0",
            "-1",
            "101",
            "99999999999999999999999999999999999999999",
            "x",
            "",
        ] {
            assert_eq!(
                read(wrong).unwrap_err(),
                "expected an integer from 1 to 100",
                "{wrong:?}"
            );
        }
        assert!(read("1k").unwrap_err().contains("digits only"));
        assert_eq!(number(-1, i32::MAX)("\u{2212}1"), Ok(-1));
    }

    #[test]
    fn a_group_id_is_used_verbatim_and_stray_characters_are_rejected() {
        assert_eq!(
            group(r"DOMAIN\name of mine"),
            Ok(r"DOMAIN\name of mine".to_owned())
        );
        assert_eq!(group(r"billing\x20"), Ok("billing ".to_owned()));
        for wrong in [
            "",
            " ",
            "billing ",
            "billing\r",
            "\"billing\"",
            "\u{2013}format",
            r"a\xff",
        ] {
            assert!(group(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn an_invalid_topic_name_is_rejected_during_argument_parsing() {
        assert_eq!(topic(" 'orders'\r"), Ok("orders".to_owned()));
        assert!(
            topic("\u{2013}partitions")
                .unwrap_err()
                .contains("characters other than ASCII")
        );
        assert!(topic("a,b").is_err() && topic("").is_err());
        assert_eq!(
            topic("__cluster_metadata"),
            Ok("__cluster_metadata".to_owned()),
            "Kafka has this topic"
        );
    }

    #[test]
    fn enum_values_match_regardless_of_case_and_word_separators() {
        let read = one_of(&["Empty", "PreparingRebalance"]);
        assert_eq!(
            read(" PREPARING_REBALANCE"),
            Ok("PreparingRebalance".to_owned())
        );
        assert_eq!(
            read("Full"),
            Err("expected one of Empty, PreparingRebalance".to_owned())
        );
    }
}
