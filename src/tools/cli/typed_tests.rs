//! Tests that every argument of every command tolerates stray whitespace and quotes around its
//! value.

use clap::{Arg, Command};

use super::*;

/// Candidate values. Each argument is tested with the first one that it accepts.
const VALUES: &[&str] = &[
    "3",
    "300",
    "127.0.0.1:3",
    "3=4",
    "all",
    "none",
    "json",
    "bash",
    "1",
    "plain",
    "ssl",
    "3=a",
    "127.0.0.1",
    "request_percentage",
    "utf-8",
    "tab",
    "readonly",
    "http://127.0.0.1:3",
    "@3",
    "size",
    "3:4",
    "%d.%m.%Y",
    "true",
    "50MB",
];
const LISTS: &[&str] = &[
    "3,4",
    "Empty,Stable",
    "Empty,Ongoing",
    "classic,consumer",
    "ports,seeds",
    "acls,quotas",
    "compaction,bucket",
];

/// The `(command, argument)` pairs whose value is taken verbatim, because whitespace and quotes may
/// be part of the value.
const VERBATIM: &[(&str, &str)] = &[
    ("produce", "key"),
    ("produce", "key_separator"),
    ("produce", "header"),
    ("produce", "null"),
    ("consume", "format"),
    ("consume", "filter"),
    ("consume", "grep"),
    ("view create", "filter"),
    ("consume", "match_key"),
    ("queue work", "command"),
];
/// The `(command, argument)` pairs that are parsed by the configuration loader, which has its own
/// test.
const READ_LATER: &[(&str, &str)] = &[
    ("serve", "listen"),
    ("serve", "data_dir"),
    ("repair", "data_dir"),
    ("cluster unsafe-recover", "data_dir"),
];

/// Prefixes and suffixes that surround values copied from a web page or written for another
/// program.
const STRAY_AFFIXES: [(&str, &str); 8] = [
    (" ", " "),
    ("", "\r"),
    ("\u{a0}", ""),
    ("", "\u{a0}"),
    ("\u{feff}", "\u{200b}"),
    ("\"", "\""),
    ("'", "'"),
    ("\u{201c}", "\u{201d}"),
];

/// Returns every leaf command with its subcommand path.
pub(crate) fn commands(command: &Command, path: &[String]) -> Vec<(Vec<String>, Command)> {
    let inner = command
        .get_subcommands()
        .filter(|inner| inner.get_name() != "help");
    let below = |inner: &Command| commands(inner, &[path, &[inner.get_name().to_owned()]].concat());
    match command.has_subcommands() {
        true => inner.flat_map(below).collect(),
        false => vec![(path.to_vec(), command.clone())],
    }
}

fn word(argument: &Arg, value: &str) -> String {
    argument
        .get_long()
        .map_or_else(|| value.to_owned(), |long| format!("--{long}={value}"))
}

fn is_list(argument: &Arg) -> bool {
    argument
        .get_value_names()
        .is_some_and(|names| names.iter().any(|name| name.ends_with(",...")))
}

/// Parses a command line and returns the debug representation of the result.
fn parse(program: &mut Command, words: &[String]) -> Result<String, clap::Error> {
    let mut line = vec!["ottla"];
    line.extend(words.iter().map(String::as_str));
    if line.starts_with(&["ottla", "queue", "work"]) {
        line.extend(["--", "true"]);
    }
    if line.starts_with(&["ottla", "cluster", "erase"]) {
        line.push("--deleted");
    }
    if line.starts_with(&["ottla", "link", "promote"]) {
        let fences = words.iter().any(|it| it.starts_with("--source-profile"));
        line.push("--schemas");
        line.extend(fences.then_some("--fence"));
    }
    let matches = program.try_get_matches_from_mut(line)?;
    Cli::from_arg_matches(&matches).map(|cli| format!("{cli:?}"))
}

/// Returns a value that the argument accepts when it follows `words`.
fn value_of(program: &mut Command, words: &[String], argument: &Arg) -> &'static str {
    let some = if is_list(argument) { LISTS } else { VALUES };
    let is_taken = |value: &&&str| {
        let parsed = parse(program, &[words, &[word(argument, value)]].concat());
        let kind = parsed.err().map(|error| error.kind());
        !matches!(
            kind,
            Some(clap::error::ErrorKind::ValueValidation | clap::error::ErrorKind::InvalidValue)
        )
    };
    let found = some.iter().find(is_taken);
    found.unwrap_or_else(|| {
        panic!(
            "{words:?} {}: add a value that this argument accepts",
            argument.get_id()
        )
    })
}

/// Adds up to `limit` of the arguments that clap reports as missing, until `last` completes the line.
fn add_missing(
    program: &mut Command,
    words: &[String],
    others: &[&Arg],
    last: &str,
    limit: usize,
) -> Option<Vec<String>> {
    let Err(error) = parse(program, &[words, &[last.to_owned()]].concat()) else {
        return Some(words.to_vec());
    };
    if limit == 0 || error.kind() != clap::error::ErrorKind::MissingRequiredArgument {
        return None;
    }
    let missing = error.get(clap::error::ContextKind::InvalidArg)?.to_string();
    let is_missing = |other: &&&Arg| {
        let long = other.get_long();
        long.is_none_or(|long| missing.contains(&format!("--{long} ")))
    };
    others.iter().filter(is_missing).find_map(|other| {
        VALUES.iter().chain(LISTS).find_map(|value| {
            let more = [words, &[word(other, value)]].concat();
            add_missing(program, &more, others, last, limit - 1)
        })
    })
}

/// Returns a command line that is complete except for `argument`, and a valid value for `argument`.
fn line(
    program: &mut Command,
    path: &[String],
    command: &Command,
    argument: &Arg,
) -> (Vec<String>, &'static str) {
    let others = command
        .get_arguments()
        .filter(|other| other.get_action().takes_values());
    let others: Vec<&Arg> = others
        .filter(|other| other.get_id() != argument.get_id() && !other.is_last_set())
        .collect();
    let mut words = path.to_vec();
    for other in others.iter().filter(|other| other.is_required_set()) {
        let value = value_of(program, &words, other);
        words.push(word(other, value));
    }

    let value = value_of(program, &words, argument);
    let mut is_whole =
        |words: &[String]| parse(program, &[words, &[word(argument, value)]].concat()).is_ok();
    if is_whole(&words) {
        return (words, value);
    }

    // Some arguments require another argument.
    for other in others.iter().filter(|other| !other.is_required_set()) {
        for of_other in VALUES.iter().chain(LISTS) {
            let more = [&words[..], &[word(other, of_other)]].concat();
            if is_whole(&more) {
                return (more, value);
            }
        }
    }
    // Others require several.
    if let Some(more) = add_missing(program, &words, &others, &word(argument, value), 3) {
        return (more, value);
    }
    panic!(
        "{path:?} {}: found no valid command line with this argument",
        argument.get_id()
    );
}

#[test]
fn arguments_tolerate_surrounding_whitespace_and_quotes() {
    let mut program = with_lenient_parsing(Cli::command());
    program.build();
    let (mut wrong, mut arguments, mut left_out) = (Vec::new(), 0, Vec::new());
    for (path, command) in commands(&program.clone(), &[]) {
        for argument in command
            .get_arguments()
            .filter(|argument| argument.get_action().takes_values())
        {
            let named = (path.join(" "), argument.get_id().as_str());
            if let Some(known) = VERBATIM
                .iter()
                .chain(READ_LATER)
                .find(|known| (known.0, known.1) == (&*named.0, named.1))
            {
                left_out.push(known);
                continue;
            }
            arguments += 1;
            let (words, value) = line(&mut program, &path, &command, argument);
            let mut typed: Vec<_> = STRAY_AFFIXES
                .iter()
                .map(|(before, behind)| format!("{before}{value}{behind}"))
                .collect();
            if is_list(argument) {
                typed.extend([value.replace(',', ", "), value.replace(',', "\",\"")]);
            }
            let mut read = |value: &str| {
                parse(
                    &mut program,
                    &[&words[..], &[word(argument, value)]].concat(),
                )
            };
            let clean = read(value).expect("the value was accepted above");
            for typed in typed {
                let told = match read(&typed) {
                    Ok(same) if same == clean => continue,
                    // A group name may really contain these characters, so it is rejected rather
                    // than trimmed.
                    Err(error) if error.to_string().contains("to include such a character") => {
                        continue;
                    }
                    Ok(_) => "silently parsed as a different value".to_owned(),
                    Err(error) => error
                        .to_string()
                        .lines()
                        .next()
                        .unwrap_or_default()
                        .to_owned(),
                };
                wrong.push(format!(
                    "{} {:?}: {told}",
                    words.join(" "),
                    word(argument, &typed)
                ));
            }
        }
    }
    assert!(
        wrong.is_empty(),
        "{} wrong:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
    assert!(arguments > 200, "{arguments} arguments were found");
    assert_eq!(
        left_out.len(),
        VERBATIM.len() + READ_LATER.len(),
        "every exception exists: {left_out:?}"
    );
}
