//! Checks that the troubleshooting page lists exactly the messages logged at WARN or ERROR.
//!
//! A row in a `Message` table holds the whole message, or a unique prefix followed by ` ...`. A row
//! in a `Reason` table holds fragments of error text. Every row gives a cause and a fix.

use std::collections::BTreeSet;

use super::code::{Source, words};

pub const PAGE: &str = "docs/guides/troubleshooting.md";

/// A logging call site.
struct Logged {
    level: &'static str,
    /// The message, including its format placeholders.
    message: String,
    place: String,
}

/// A row below one of the two headings.
struct Row<'a> {
    heading: &'a str,
    cells: Vec<&'a str>,
    place: String,
}

pub fn unexplained(sources: &[Source], page: &str) -> Vec<String> {
    let mut found = Vec::new();
    let logged: Vec<Logged> = sources
        .iter()
        .flat_map(|source| logged(source, &mut found))
        .collect();
    let texts: String = sources.iter().map(shipped_text).collect();
    let mut explained = BTreeSet::new();
    for row in rows(page) {
        let mut wrong = |what: String| found.push(format!("{}: {what}", row.place));
        let is_message = row.heading == "Message";
        if row.cells.len() != 3 + usize::from(is_message)
            || row.cells.iter().any(|cell| cell.is_empty())
        {
            wrong("the row lacks a cell, such as its cause or its cure".to_owned());
        }
        if !is_message {
            let gone = row.cells[0]
                .split('`')
                .skip(1)
                .step_by(2)
                .filter(|reason| !texts.contains(reason));
            gone.for_each(|reason| wrong(format!("no code has the reason `{reason}`")));
            continue;
        }
        let text = row.cells[0].trim_matches('`');
        let fitting: Vec<&Logged> = logged.iter().filter(|it| fits(text, &it.message)).collect();
        match fitting.first() {
            None => wrong(format!("no code logs `{text}` as WARN or ERROR")),
            Some(first) if fitting.iter().any(|it| it.message != first.message) => {
                wrong(format!(
                    "several messages begin with `{text}`: give each a row"
                ));
            }
            Some(first) if explained.contains(&first.message) => {
                wrong(format!("`{text}` has a row already"))
            }
            Some(_) => {}
        }
        for it in fitting {
            explained.insert(&it.message);
            if row.cells.get(1) != Some(&it.level) {
                wrong(format!("the level is {} at {}", it.level, it.place));
            }
        }
    }
    let missing = logged.iter().filter(|it| !explained.contains(&it.message));
    found.extend(missing.map(|it| {
        format!(
            "{}: {PAGE} has no row for the {} {:?}",
            it.place, it.level, it.message
        )
    }));
    found
}

/// Whether a user who searches the log for a row's text finds the message.
fn fits(text: &str, message: &str) -> bool {
    let beginning = text.strip_suffix(" ...");
    !text.contains('{')
        && beginning.map_or(message == text, |beginning| message.starts_with(beginning))
}

fn rows(page: &str) -> Vec<Row<'_>> {
    let (mut heading, mut rows) = (None, Vec::new());
    for (number, line) in (1..).zip(page.lines()) {
        let Some(inner) = line.trim().strip_prefix('|') else {
            heading = None;
            continue;
        };
        let cells: Vec<&str> = inner
            .strip_suffix('|')
            .unwrap_or(inner)
            .split('|')
            .map(str::trim)
            .collect();
        match heading {
            None => heading = Some(cells[0]),
            Some(heading @ ("Message" | "Reason")) if !cells[0].starts_with("---") => {
                rows.push(Row {
                    heading,
                    cells,
                    place: format!("{PAGE}:{number}"),
                });
            }
            Some(_) => {}
        }
    }
    rows
}

/// Returns a file's WARN and ERROR call sites. Calls that cannot be parsed are reported in `found`.
fn logged(source: &Source, found: &mut Vec<String>) -> Vec<Logged> {
    for position in ["warn as", "error as", "event as"]
        .iter()
        .flat_map(|word| words(&source.shipped, word))
    {
        if source.shipped[..position]
            .rsplit(';')
            .next()
            .is_some_and(|item| item.contains("use tracing::"))
        {
            found.push(source.at(position, "a macro that logs keeps its name"));
        }
    }
    for position in words(&source.shipped, "instrument(") {
        let arguments = arguments(source, position + "instrument".len());
        if arguments
            .iter()
            .any(|(code, _)| code.split('(').next() == Some("err"))
        {
            found.push(source.at(position, "`instrument(err)` logs no fixed text"));
        }
    }
    let mut logged = Vec::new();
    for (name, level) in [
        ("warn!", Some("WARN")),
        ("error!", Some("ERROR")),
        ("event!", None),
    ] {
        for position in words(&source.shipped, name) {
            let arguments = arguments(source, position + name.len());
            let is_given = |level: &&str| {
                arguments
                    .iter()
                    .any(|(code, _)| code.ends_with(&format!("Level::{level}")))
            };
            let level = level.or_else(|| {
                ["ERROR", "WARN", "INFO", "DEBUG", "TRACE"]
                    .into_iter()
                    .find(is_given)
            });
            // String literals are blanked in the code view.
            let message = arguments
                .iter()
                .find(|(code, text)| code.is_empty() && text.contains('"'));
            let message = message
                .map(|(_, text)| literal(text))
                .filter(|it| it.starts_with(char::is_alphanumeric));
            match (level, message) {
                (None, _) => found.push(source.at(position, "an event's level is written out")),
                (Some("INFO" | "DEBUG" | "TRACE"), _) => {}
                (Some(_), None) => found
                    .push(source.at(position, "a message begins with fixed text, to search for")),
                (Some(level), Some(message)) => {
                    let place = source.at(position, "").trim_end_matches(": ").to_owned();
                    logged.push(Logged {
                        level,
                        message,
                        place,
                    });
                }
            }
        }
    }
    logged
}

/// The arguments in the bracket that follows `after`, each as code and as text.
fn arguments(source: &Source, after: usize) -> Vec<(&str, &str)> {
    let open = source.code.len() - source.code[after..].trim_start().len();
    let (mut depth, mut from, mut arguments) = (0, open + 1, Vec::new());
    for (position, byte) in source.code.bytes().enumerate().skip(open) {
        depth += i32::from(b"([{".contains(&byte)) - i32::from(b")]}".contains(&byte));
        if position >= from && (depth == 0 || (depth == 1 && byte == b',')) {
            arguments.push((
                source.code[from..position].trim(),
                &source.text[from..position],
            ));
            from = position + 1;
        }
        if depth == 0 {
            break;
        }
    }
    arguments
}

/// Returns the contents of a string literal, skipping leading comments.
fn literal(text: &str) -> String {
    let text = without_comments(text);
    let quoted = text
        .split_once('"')
        .and_then(|(_, rest)| rest.rsplit_once('"'));
    quoted.map_or("", |(inner, _)| inner).replace("\\\"", "\"")
}

/// Removes comment lines and joins the lines of continued strings.
fn without_comments(text: &str) -> String {
    let lines = text
        .lines()
        .map(str::trim_start)
        .filter(|line| !line.starts_with("//"));
    lines.collect::<Vec<_>>().join("\n").replace("\\\n", "")
}

/// Returns a file's code and strings, without the trailing tests.
fn shipped_text(source: &Source) -> String {
    without_comments(&source.text[..source.shipped.trim_end().len()])
}

/// Runs the rule on one file and one message table.
fn check(code: &str, rows: &str) -> Vec<String> {
    unexplained(
        &[Source::new("a.rs", code)],
        &format!("| Message | Level | Cause | Cure |\n|---|---|---|---|\n{rows}"),
    )
}

#[test]
fn an_undocumented_log_message_is_reported_for_every_macro_form() {
    for code in [
        "tracing::warn!(\"it is full\");",
        "use tracing::warn; warn!(%id, why = f(\"a, b\", [1, 2]), \"it is full\");",
        "warn! { target: \"t\", \"a.b\" = 1, \"it is full\" }",
        "tracing::event!(tracing::Level::WARN, ?id, \"it is full\");",
        "if limiter.is_due() { warn!(\n  id,\n  // \"why\"\n  \"it is \\\n   full\",\n) }",
    ] {
        assert_eq!(
            check(code, ""),
            [format!(
                "src/a.rs:1: {PAGE} has no row for the WARN \"it is full\""
            )],
            "{code}"
        );
        assert!(
            check(code, "| `it is full` | WARN | a | b |").is_empty(),
            "{code}"
        );
    }
    let quiet = "info!(\"a\"); event!(Level::INFO, \"b\"); compile_error!(\"c\"); // \
                 warn!(\"d\")\n#[cfg(test)] mod tests { fn f() { warn!(\"e\") } }";
    assert!(check(quiet, "").is_empty());
}

#[test]
fn a_log_message_that_is_not_searchable_is_reported() {
    for bad in [
        "error!(%error);",
        "fn say(what: &str) { warn!(\"{what}\") }",
        "warn!(\"{} are left\", count);",
        "event!(level, \"it is full\");",
        "use tracing::{info, warn as say};",
        "#[tracing::instrument(skip(a), err)] fn f() {}",
    ] {
        assert_eq!(check(bad, "").len(), 1, "{bad}");
    }
}

#[test]
fn a_wrong_incomplete_or_stale_troubleshooting_row_is_reported() {
    let code = "error!(\"it is full: {bytes} are left\"); error!(\"it is gone\");";
    let good = "| `it is full: ...` | ERROR | a | b |\n";
    assert!(check(code, &format!("{good}| `it is gone` | ERROR | a | b |")).is_empty());
    for (row, told) in [
        (
            "| `it is gone` | WARN | a | b |",
            "the level is ERROR at src/a.rs:1",
        ),
        ("| `it is gone` | ERROR | | b |", "lacks a cell"),
        ("| `it is gone` | ERROR | a | |", "lacks a cell"),
        ("| `it is gone` | ERROR | a |", "lacks a cell"),
        ("| `it is ...` | ERROR | a | b |", "several messages"),
        (
            "| `it is gone` | ERROR | a | b |\n| `it is gone` | ERROR | a | b |",
            "has a row already",
        ),
        (
            "| `it is gone` | ERROR | a | b |\n| `it is late` | ERROR | a | b |",
            "no code logs `it is late`",
        ),
        (
            "| `it is gone` | ERROR | a | b |\n\n| Reason |\n|---|\n| `are left`, `is late` | a | \
             b |",
            "reason `is late`",
        ),
    ] {
        let found = check(code, &format!("{good}{row}"));
        assert!(
            found.len() == 1 && found[0].contains(told),
            "{row}: {found:?}"
        );
    }
}
