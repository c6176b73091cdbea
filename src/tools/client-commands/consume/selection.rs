//! The topics that `ottla consume` is asked for: a list of names, or patterns.

use std::collections::BTreeMap;

use ottla_config::lenient;
use ottla_notation::value;
use regex::Regex;

pub(super) enum Selection {
    /// Each topic with the partitions to consume. An empty list means all partitions.
    Named(BTreeMap<String, Vec<i32>>),
    /// Each pattern, and whether it may match internal topics.
    Patterns(Vec<(Regex, bool)>),
}

impl Selection {
    /// Parses topics like `orders` and `orders:0,2`. `partitions` applies to those without a list.
    pub(super) fn named(typed: &[String], partitions: &[i32]) -> Result<Self, String> {
        let mut all = BTreeMap::new();
        for text in typed {
            let (name, own) = parse_topic(text).map_err(|why| {
                let hint = match text.contains(['*', '|', '^', '$']) {
                    true => "; for a pattern, pass --regex",
                    false => "",
                };
                format!(
                    "invalid topic '{}': {}{hint}",
                    value::shown(text),
                    why.trim_end_matches('.')
                )
            })?;
            let own = if own.is_empty() {
                partitions.to_vec()
            } else {
                own
            };
            if all
                .insert(name.clone(), own.clone())
                .is_some_and(|other| other != own)
            {
                return Err(format!(
                    "topic {name} is specified twice; list its partitions like {name}:0,1"
                ));
            }
        }
        Ok(Self::Named(all))
    }

    /// Parses regular expressions. As in Kafka, a pattern must match the whole name.
    pub(super) fn patterns(typed: &[String]) -> Result<Self, String> {
        let parse = |text: &String| {
            // The first attempt reports an error in terms of what the user typed.
            let whole = Regex::new(text).and_then(|_| Regex::new(&format!("^(?:{text})$")));
            let whole =
                whole.map_err(|why| format!("invalid pattern (`.*` matches any text): {why}"))?;
            Ok((whole, text.trim_start_matches('^').starts_with("__")))
        };
        typed
            .iter()
            .map(parse)
            .collect::<Result<_, String>>()
            .map(Self::Patterns)
    }

    pub(super) fn matches(&self, name: &str) -> bool {
        match self {
            Self::Named(all) => all.contains_key(name),
            Self::Patterns(all) => all.iter().any(|(pattern, with_internal)| {
                (*with_internal || !name.starts_with("__")) && pattern.is_match(name)
            }),
        }
    }

    /// Returns the name of the topic, if exactly one is selected.
    pub(super) fn only_topic(&self) -> Option<&str> {
        match self {
            Self::Named(all) if all.len() == 1 => all.keys().next().map(String::as_str),
            _ => None,
        }
    }

    /// Returns the partitions that are listed for a topic, or `None` for all partitions.
    pub(super) fn partitions(&self, name: &str) -> Option<&[i32]> {
        match self {
            Self::Named(all) => all.get(name).map(Vec::as_slice).filter(|it| !it.is_empty()),
            Self::Patterns(_) => None,
        }
    }

    pub(super) fn lists_partitions(&self) -> bool {
        matches!(self, Self::Named(all) if all.values().any(|it| !it.is_empty()))
    }
}

/// Parses a topic and an optional partition list, like `orders:0,2`.
fn parse_topic(text: &str) -> Result<(String, Vec<i32>), String> {
    let (name, partitions) = match lenient::unquoted(text).split_once(':') {
        Some((_, partitions)) if lenient::list(partitions).is_empty() => {
            return Err("expected TOPIC:PARTITION,...".to_owned());
        }
        Some((name, partitions)) => (name, lenient::list(partitions)),
        None => (text, Vec::new()),
    };
    let partitions = partitions
        .into_iter()
        .map(value::number(0, i32::MAX))
        .collect::<Result<_, _>>()?;
    Ok((value::topic(name)?, partitions))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_list_is_parsed_after_the_topic_name() {
        assert_eq!(parse_topic("a"), Ok(("a".to_owned(), vec![])));
        for typed in ["a:0,12", " a: 0, 12,", "'a:0 12'\r", "a:[\"0\", \"12\"]"] {
            assert_eq!(
                parse_topic(typed),
                Ok(("a".to_owned(), vec![0, 12])),
                "{typed:?}"
            );
        }
        for typed in ["a:", "a:x", "a:-1", "a:0,,1"] {
            assert!(parse_topic(typed).is_err(), "{typed}");
        }
    }

    #[test]
    fn a_pattern_matches_whole_names_and_internal_topics_only_on_request() {
        let matches = |pattern: &str, name| {
            Selection::patterns(&[pattern.to_owned()])
                .unwrap()
                .matches(name)
        };
        assert!(matches("a|b", "b") && !matches("a|b", "ab"));
        assert!(matches("__.*", "__consumer_offsets") && !matches(".*", "__consumer_offsets"));
        assert!(Selection::patterns(&["a)|(b".to_owned()]).is_err());
    }
}
