//! Formats schemas for reading, and compares them line by line.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use ottla_schema::json::Json;
use similar::{Algorithm, capture_diff_slices_deadline};

/// After this time, a comparison settles for a diff that is correct but not minimal.
const DIFF_TIME_MAX: Duration = Duration::from_millis(250);
/// The maximum size of indented text. Deep nesting can multiply the size of a schema.
const PRETTY_BYTES_MAX: usize = 8 << 20;
/// The number of unchanged lines around each change in a unified diff.
const CONTEXT_LINES: usize = 3;

/// Returns an Avro or JSON schema indented. Protobuf, invalid JSON and JSON that would become too
/// large are returned unchanged. Control characters are not escaped.
#[must_use]
pub fn pretty(schema_type: &str, text: &str) -> String {
    if schema_type == "PROTOBUF" {
        return text.to_owned();
    }
    match Json::parse(text) {
        Ok(json) if text.len() + indentation_bytes(&json, 1) <= PRETTY_BYTES_MAX => json.pretty(),
        _ => text.to_owned(),
    }
}

/// Returns an upper bound for the white space that indenting a value at this depth adds.
fn indentation_bytes(json: &Json, depth: usize) -> usize {
    let line = 2 * depth + 2;
    let child = |child| line + indentation_bytes(child, depth + 1);
    match json {
        Json::Array(items) => line + items.iter().map(child).sum::<usize>(),
        Json::Object(members) => line + members.iter().map(|it| child(&it.1)).sum::<usize>(),
        _ => 0,
    }
}

/// Returns all lines of both texts, without line endings. Each is tagged `' '` if it is in both,
/// `'-'` if it is only in `old`, and `'+'` if it is only in `new`.
#[must_use]
pub fn diff(old: &str, new: &str) -> Vec<(char, String)> {
    let (old, new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    let deadline = Instant::now() + DIFF_TIME_MAX;
    let mut lines = Vec::new();
    for step in capture_diff_slices_deadline(Algorithm::Myers, &old, &new, Some(deadline)) {
        let (kind, in_old, in_new) = step.as_tag_tuple();
        let mut add = |tag, texts: &[&str]| {
            lines.extend(texts.iter().map(|text| (tag, (*text).to_owned())));
        };
        if kind == similar::DiffTag::Equal {
            add(' ', &old[in_old]);
        } else {
            add('-', &old[in_old]);
            add('+', &new[in_new]);
        }
    }
    lines
}

/// Formats the result of [`diff`] as the hunks of a unified diff, which are empty if no line
/// changed. Control characters are not escaped.
#[must_use]
pub fn unified(lines: &[(char, String)]) -> String {
    let mut hunks: Vec<std::ops::Range<usize>> = Vec::new();
    for at in (0..lines.len()).filter(|at| lines[*at].0 != ' ') {
        let start = at.saturating_sub(CONTEXT_LINES);
        let end = lines.len().min(at + 1 + CONTEXT_LINES);
        match hunks.last_mut() {
            Some(last) if start <= last.end => last.end = end,
            _ => hunks.push(start..end),
        }
    }

    let (mut text, mut passed, mut before) = (String::new(), 0, [0, 0]);
    for hunk in hunks {
        text.push_str("@@");
        for (before, (own, other)) in before.iter_mut().zip([('-', '+'), ('+', '-')]) {
            let count = |lines: &[(char, String)]| lines.iter().filter(|it| it.0 != other).count();
            *before += count(&lines[passed..hunk.start]);
            let length = count(&lines[hunk.clone()]);
            // An empty range is named by the line before it.
            let _ = write!(text, " {own}{},{length}", *before + length.min(1));
            *before += length;
        }
        text.push_str(" @@\n");
        passed = hunk.end;
        for (tag, line) in &lines[hunk] {
            let _ = writeln!(text, "{tag}{line}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_indented_in_its_own_order_and_other_text_is_unchanged() {
        assert_eq!(
            pretty("JSON", r#"{"b":1.50,"a":[]}"#),
            "{\n  \"b\": 1.50,\n  \"a\": []\n}"
        );
        assert_eq!(pretty("AVRO", "{broken"), "{broken");
        assert_eq!(pretty("PROTOBUF", "message A {}\n"), "message A {}\n");
    }

    #[test]
    fn json_that_would_grow_too_much_is_not_indented() {
        let text = format!(
            "{}{}0{}",
            "[".repeat(30),
            "0,".repeat(200_000),
            "]".repeat(30)
        );
        assert_eq!(pretty("JSON", &text).len(), text.len());
    }

    #[test]
    fn a_diff_contains_both_texts_even_if_they_have_little_in_common() {
        let text = |step: usize| -> String {
            (0..20_000)
                .map(|it| format!("{}\n", it * step % 997))
                .collect()
        };
        let (old, new) = (text(3), text(7));
        let lines = diff(&old, &new);
        let without = |tag| -> String {
            let kept = lines.iter().filter(|it| it.0 != tag);
            kept.map(|it| format!("{}\n", it.1)).collect()
        };
        assert!(without('+') == old && without('-') == new);
    }

    #[test]
    fn distant_changes_get_their_own_hunks() {
        let old: String = (1..=12).map(|it| format!("{it}\n")).collect();
        let new = format!("0\n{}", old.replace("12\n", "twelve\n"));
        assert_eq!(
            unified(&diff(&old, &new)),
            "@@ -1,3 +1,4 @@\n+0\n 1\n 2\n 3\n@@ -9,4 +10,4 @@\n 9\n 10\n 11\n-12\n+twelve\n"
        );
        assert_eq!(unified(&diff("", "a")), "@@ -0,0 +1,1 @@\n+a\n");
        assert_eq!(unified(&diff(&old, &old)), "");
    }
}
