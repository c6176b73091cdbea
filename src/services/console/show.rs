//! Formatting helpers for numbers, times, names, tables and form controls. `html!` escapes all
//! interpolated text.

use maud::{Markup, Render, html};
use ottla_notation::position::Position;
use ottla_notation::times::parse_time;
pub(super) use ottla_notation::times::{format_span as span, format_time as time};

use crate::page_request::link;

/// The placeholder for a value that no broker has reported.
pub(super) const UNKNOWN: &str = "?";

/// Formats a number with commas as thousands separators.
pub(super) fn count(number: impl ToString) -> String {
    let (plain, mut grouped) = (number.to_string(), String::new());
    for (at, digit) in plain.chars().enumerate() {
        if grouped.ends_with(|last: char| last.is_ascii_digit())
            && (plain.len() - at).is_multiple_of(3)
        {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    grouped
}

pub(super) fn count_if_known(number: Option<i64>) -> String {
    number.map_or_else(|| UNKNOWN.to_owned(), count)
}

/// Formats a number that was converted to floating point for sorting or for a chart.
pub(super) fn rounded(number: f64) -> String {
    count(number.round())
}

/// Formats events per second. A slow rate keeps one decimal, so that it does not look like none.
pub(super) fn per_second(rate: f64) -> String {
    match rate {
        _ if rate <= 0.0 || rate >= 9.95 => format!("{}/s", rounded(rate)),
        _ => format!("{}/s", ((rate * 10.0).round() / 10.0).max(0.1)),
    }
}

pub(super) fn bytes_per_second(rate: f64) -> String {
    bytes(rate) + "/s"
}

/// Formats a count with its noun: "1 topic", "2 topics".
pub(super) fn counted(number: usize, what: &str) -> String {
    format!(
        "{} {what}{}",
        count(number),
        if number == 1 { "" } else { "s" }
    )
}

/// Formats a byte count in decimal units (powers of 1,000).
pub(super) fn bytes(mut amount: f64) -> String {
    for unit in ["B", "kB", "MB", "GB", "TB"] {
        if amount < 999.5 {
            return if unit == "B" || amount >= 9.95 {
                format!("{amount:.0} {unit}")
            } else {
                format!("{amount:.1} {unit}")
            };
        }
        amount /= 1000.0;
    }
    format!("{amount:.1} PB")
}

/// Parses a position in the CLI's syntax, or a UTC time in the format of [`time()`]. Trailing parts
/// of the time may be omitted.
pub(super) fn position(text: &str) -> Result<Position, String> {
    let wanted = || {
        format!(
            "{text:?} is not one of start, end, an offset, +N, -N, an age like -1h, or a time in \
             UTC like 2026-01-31 14:00"
        )
    };
    if text.as_bytes().get(4) != Some(&b'-') {
        return text
            .parse()
            .map_err(|why| if text.starts_with('@') { why } else { wanted() });
    }
    parse_time(text).map(Position::Time).ok_or_else(wanted)
}

/// Turns a message in the CLI's style into a sentence.
pub(super) fn sentence(message: &str) -> String {
    let mut text = format!("{message}.");
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

/// Renders a message in the CLI's style, with the parts between backticks as code.
pub(super) fn with_code(message: &str) -> Markup {
    html! {
        @for (at, part) in message.split('`').enumerate() {
            @if at % 2 == 1 { (command(part)) } @else { (part) }
        }
    }
}

/// Renders a command. Browsers would otherwise break a line after the hyphens of a flag.
pub(super) fn command(text: &str) -> Markup {
    html! {
        code {
            @for (at, word) in text.split(' ').enumerate() {
                @if at > 0 { " " }
                @if word.starts_with('-') { span.nowrap { (word) } } @else { (word) }
            }
        }
    }
}

pub(super) fn list(brokers: &[i32]) -> String {
    brokers
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join(", ")
}

pub(super) fn topic_link(topic: &str) -> Markup {
    html! { a href=(link("/topic", &[("topic", topic)])) { (topic) } }
}

pub(super) fn group_link(group: &str) -> Markup {
    html! { a href=(link("/group", &[("group", group)])) { bdi { @if group.is_empty() { "(no name)" } @else { (group) } } } }
}

pub(super) fn queue_link(group: &str) -> Markup {
    html! { a href=(link("/queue", &[("group", group)])) { bdi { (group) } } }
}

/// Renders a status as text, with a symbol so that the meaning does not depend on color alone.
pub(super) fn state(is_good: bool, words: &str) -> Markup {
    html! { span class=(if is_good { "good" } else { "bad" }) { (words) } }
}

/// Renders a group's state as a badge.
pub(super) fn group_state(state: &str) -> Markup {
    let class = match state {
        "Stable" => "badge ok",
        "Empty" | "Dead" => "badge",
        _ => "badge warn",
    };
    html! { span class=(class) { (state) } }
}

/// Renders one figure for a row of `.stats`.
pub(super) fn stat(label: &str, value: impl Render) -> Markup {
    html! { div.stat { span { (label) } strong { (value) } } }
}

/// Renders a table, or the text `empty` if there are no rows. A column name that starts with `#`
/// marks a numeric column.
pub(super) fn table(name: &str, columns: &[&str], rows: &Markup, empty: &str) -> Markup {
    let head = html! {
        @for column in columns {
            th scope="col" class=[column.starts_with('#').then_some("num")] { (column.trim_start_matches('#')) }
        }
    };
    table_frame(name, None, &head, rows, empty)
}

/// Renders a table from its heading cells and rows, in a region that scrolls if it is too wide.
pub(super) fn table_frame(
    name: &str,
    class: Option<&str>,
    head: &Markup,
    rows: &Markup,
    empty: &str,
) -> Markup {
    html! {
        @if rows.0.is_empty() { p.empty { (empty) } } @else {
            div.scroll role="region" aria-label=(name) tabindex="0" {
                table class=[class] { thead { tr { (head) } } tbody { (rows) } }
            }
        }
    }
}

/// Renders warnings about data that could not be fetched.
pub(super) fn gaps(gaps: &[String]) -> Markup {
    html! { @for gap in gaps.iter().take(5) { p.warning { "Some data is missing: " (with_code(gap)) } } }
}

pub(super) fn input(label: &str, name: &str, value: &str, hint: &str) -> Markup {
    html! { label { (label) input name=(name) value=(value) placeholder=(hint) autocomplete="off" spellcheck="false"; } }
}

pub(super) fn choice(label: &str, name: &str, options: &[&str], chosen: &str) -> Markup {
    html! { label { (label) select name=(name) { @for it in options { option value=(it) selected[*it == chosen] { (it) } } } } }
}

pub(super) fn checkbox(label: &str, name: &str, is_set: bool) -> Markup {
    html! { label.tick { input type="checkbox" name=(name) checked[is_set]; (label) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_sizes_and_durations_are_formatted_in_human_readable_form() {
        assert_eq!(
            [count(0), count(999), count(1000), count(-123_456)],
            ["0", "999", "1,000", "-123,456"]
        );
        assert_eq!(
            [0.0, 999.0, 999.9, 12_345.0, 2.5e9].map(bytes),
            ["0 B", "999 B", "1.0 kB", "12 kB", "2.5 GB"]
        );
        assert_eq!(
            [0.0, 0.01, 2.0, 2.46, 1234.5].map(per_second),
            ["0/s", "0.1/s", "2/s", "2.5/s", "1,235/s"]
        );
        assert_eq!(
            [5, 1000, 90_000, 604_800_000].map(span),
            ["5 ms", "1 second", "1.5 minutes", "7 days"]
        );
    }

    #[test]
    fn backticks_become_escaped_code_whose_flags_do_not_wrap() {
        assert_eq!(
            with_code("run `a --b <c>`.").into_string(),
            r#"run <code>a <span class="nowrap">--b</span> &lt;c&gt;</code>."#
        );
    }

    #[test]
    fn timestamps_round_trip_and_invalid_ones_are_rejected() {
        assert_eq!(time(1_700_000_000_050), "2023-11-14 22:13:20.050");
        assert_eq!(
            [time(-1), time(i64::MAX)],
            ["-1".to_owned(), i64::MAX.to_string()]
        );
        for typed in [
            "2023-11-14 22:13:20.050",
            "2023-11-14T22:13:20.05Z",
            "2023-11-14T23:13:20.05+01:00",
            "2023-11-14 22:13:20.050999 UTC",
        ] {
            assert_eq!(
                position(typed),
                Ok(Position::Time(1_700_000_000_050)),
                "{typed}"
            );
        }
        assert_eq!(position("1970-01-02"), Ok(Position::Time(86_400_000)));
        assert_eq!(position("-5"), Ok(Position::BeforeEnd(5)));
        for typed in ["2023-02-30", "2023-1-1 2", "2023-1-1 1:1:1.é", ""] {
            assert!(position(typed).is_err(), "{typed}");
        }
    }
}
