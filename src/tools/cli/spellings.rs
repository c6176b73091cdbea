//! Translates the command and flag names of Kafka's tools and rpk before the arguments are parsed.
//! Only words that the parser would reject are translated, so no valid command changes its meaning.

use std::collections::VecDeque;
use std::ffi::OsString;

use clap::{Arg, Command};

/// Other names of subcommands. Plural nouns need no entry.
const COMMANDS: [(&str, &str); 5] = [
    ("ls", "list"),
    ("rm", "delete"),
    ("trim-prefix", "trim"),
    ("reset-offsets", "reset"),
    ("metadata", "info"),
];

/// Other names of flags: the command (empty for all), the flag, and the words that replace it.
const FLAGS: [(&str, &str, &[&str]); 11] = [
    ("", "broker-list", &["--brokers"]),
    ("consume", "consumer.config", &["--profile"]),
    ("consume", "include", &["--regex"]),
    ("produce", "producer.config", &["--profile"]),
    ("group reset", "to-earliest", &["--to", "start"]),
    ("group reset", "to-latest", &["--to", "end"]),
    ("group reset", "to-offset", &["--to"]),
    ("group reset", "to-datetime", &["--to"]),
    ("group reset", "shift-by", &["--shift"]),
    ("group reset", "all-topics", &[]),
    ("group reset", "execute", &["--apply"]),
];

/// Returns the arguments in Ottla's own spelling. The first one is the program name.
pub(crate) fn translate(root: &Command, arguments: &[OsString]) -> Vec<OsString> {
    let mut words: VecDeque<OsString> = arguments.iter().cloned().collect();
    let mut translated: Vec<OsString> = words.pop_front().into_iter().collect();
    let (mut command, mut path) = (root, Vec::new());
    while let Some(word) = words.front().and_then(|word| word.to_str()) {
        if path == ["topic"] && ["consume", "produce"].contains(&word) {
            (command, path) = (root, Vec::new());
        }
        let found = match subcommand(command, word) {
            Some(inner) => Some((0, inner)),
            None if path == ["topic"] || path == ["group"] => action_flag(command, &words),
            None => None,
        };
        let Some((at, inner)) = found else { break };
        words.remove(at);
        path.push(inner.get_name());
        command = inner;
    }
    translated.extend(path.iter().map(OsString::from));
    translated.extend(translate_flags(command, &path.join(" "), words));
    translated
}

fn subcommand<'a>(command: &'a Command, word: &str) -> Option<&'a Command> {
    let other = COMMANDS.iter().find(|(other, _)| *other == word);
    let names = [Some(word), other.map(|it| it.1), word.strip_suffix('s')];
    names
        .into_iter()
        .flatten()
        .find_map(|name| command.find_subcommand(name))
}

/// Finds a subcommand that is written as a flag, as in `kafka-topics.sh --topic t --describe`.
fn action_flag<'a>(
    command: &'a Command,
    words: &VecDeque<OsString>,
) -> Option<(usize, &'a Command)> {
    // After a misspelt subcommand, a flag like `--delete` must not select another one.
    words.front()?.to_str()?.strip_prefix('-')?;
    words
        .iter()
        .enumerate()
        .find_map(|(at, word)| Some((at, subcommand(command, word.to_str()?.strip_prefix("--")?)?)))
}

fn own_flag<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|argument| {
        argument.get_long() == Some(name)
            || argument
                .get_all_aliases()
                .is_some_and(|all| all.contains(&name))
    })
}

fn translate_flags(command: &Command, path: &str, mut words: VecDeque<OsString>) -> Vec<OsString> {
    let first_positional = command.get_positionals().next();
    let subject = first_positional.map(|it| it.get_id().as_str().trim_end_matches('s'));
    let subject = subject.filter(|id| ["topic", "group"].contains(id));

    let (mut subjects, mut rest) = (Vec::new(), Vec::new());
    while let Some(word) = words.pop_front() {
        let Some(flag) = word.to_str().and_then(|word| word.strip_prefix("--")) else {
            rest.push(word);
            continue;
        };
        let (name, value) = match flag.split_once('=') {
            Some((name, value)) => (name, Some(OsString::from(value))),
            None => (flag, None),
        };
        let other = FLAGS
            .iter()
            .find(|it| (it.0.is_empty() || it.0 == path) && it.1 == name);

        if flag.is_empty() {
            rest.push(word);
            rest.extend(words.drain(..));
        } else if let Some(own) = own_flag(command, name) {
            let is_value_next = value.is_none() && own.get_action().takes_values();
            rest.push(word);
            rest.extend(words.pop_front_if(|_| is_value_next));
        } else if subject == Some(name) {
            let is_value = |next: &mut OsString| !next.as_encoded_bytes().starts_with(b"-");
            subjects.extend(value.or_else(|| words.pop_front_if(is_value)));
        } else if let Some((_, _, replacement)) = other {
            rest.extend(replacement.iter().map(OsString::from).chain(value));
        } else {
            rest.push(word);
        }
    }
    subjects.extend(rest);
    subjects
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn other_tools_spellings_are_translated_and_valid_commands_are_not() {
        let root = crate::Cli::command();
        let translated = |line: &str| {
            let words = ["ottla"].into_iter().chain(line.split(' '));
            let words = translate(&root, &words.map(OsString::from).collect::<Vec<_>>());
            words[1..].join(" ".as_ref()).into_string().unwrap()
        };
        for (typed, meant) in [
            ("topics ls", "topic list"),
            ("topic consume --topic=a --topic b -e", "consume a b -e"),
            ("topics -b h --topic a --describe", "topic describe a -b h"),
            ("consume --include=a.*", "consume --regex a.*"),
            (
                "groups --reset-offsets --topic a --group g --to-earliest --execute",
                "group reset g --topic a --to start --apply",
            ),
        ] {
            assert_eq!(translated(typed), meant);
        }
        for unchanged in [
            "consume ls --format --topic",
            "topic create topics rm",
            "topic altr a --delete retention.ms",
            "queue work g --topic a -- run --group x --broker-list y",
        ] {
            assert_eq!(translated(unchanged), unchanged);
        }
    }
}
