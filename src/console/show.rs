//! Formatting helpers for numbers, times, names, tables and form controls. `html!` escapes all
//! interpolated text.

use maud::{Markup, html};
use ottla_command::position::Position;
use time::{Date, Month, OffsetDateTime};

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

/// Formats a duration in the largest unit that fits.
pub(super) fn span(ms: i64) -> String {
    let units = [
        (86_400_000, "day"),
        (3_600_000, "hour"),
        (60_000, "minute"),
        (1000, "second"),
    ];
    let Some((size, unit)) = units.into_iter().find(|(size, _)| ms >= *size) else {
        return format!("{ms} ms");
    };
    let amount = format!("{:.1}", ms as f64 / size as f64);
    let amount = amount.trim_end_matches(".0");
    format!("{amount} {unit}{}", if amount == "1" { "" } else { "s" })
}

/// Formats a timestamp as a UTC date and time. A negative or out-of-range timestamp is shown as a
/// plain number.
pub(super) fn time(ms: i64) -> String {
    let Some(at) = OffsetDateTime::from_unix_timestamp(ms / 1000)
        .ok()
        .filter(|_| ms >= 0)
    else {
        return ms.to_string();
    };
    let ((year, month, day), (hour, minute, second)) = (at.to_calendar_date(), at.to_hms());
    format!(
        "{year}-{:02}-{day:02} {hour:02}:{minute:02}:{second:02}.{:03}",
        u8::from(month),
        ms % 1000
    )
}

/// Parses a position in the CLI's syntax, or a UTC time in the format of [`time()`]. Trailing parts
/// of the time may be omitted.
pub(super) fn position(text: &str) -> Result<Position, String> {
    let wanted = || {
        format!(
            "{text:?} is not one of start, end, an offset, +N, -N, or a time in UTC like \
             2026-01-31 14:00"
        )
    };
    if text.as_bytes().get(4) != Some(&b'-') {
        return text
            .parse()
            .map_err(|why| if text.starts_with('@') { why } else { wanted() });
    }
    read_time(text).map(Position::Time).ok_or_else(wanted)
}

fn read_time(text: &str) -> Option<i64> {
    let text = text
        .trim_end_matches("UTC")
        .trim_end_matches(['Z', 'z', ' ']);
    let (text, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let (date, of_day) = text.split_once([' ', 'T', 't']).unwrap_or((text, "0:0"));
    let digits = |part: &str| part.parse::<u32>().ok().filter(|_| !part.starts_with('+'));
    let date: Vec<u32> = date.split('-').map(digits).collect::<Option<_>>()?;
    let of_day: Vec<u32> = of_day
        .trim()
        .split(':')
        .map(digits)
        .collect::<Option<_>>()?;
    let (&[year, month, day], &[hour, minute] | &[hour, minute, _]) = (&date[..], &of_day[..])
    else {
        return None;
    };

    let small = |number: u32| u8::try_from(number).ok();
    let date = Date::from_calendar_date(
        year.try_into().ok()?,
        Month::try_from(small(month)?).ok()?,
        small(day)?,
    )
    .ok()?;
    let at = date
        .with_hms(
            small(hour)?,
            small(minute)?,
            small(of_day.get(2).copied().unwrap_or(0))?,
        )
        .ok()?;

    digits(fraction)?;
    let ms = digits(&format!("{fraction:0<3}")[..3])?;
    Some(at.assume_utc().unix_timestamp() * 1000 + i64::from(ms)).filter(|ms| *ms >= 0)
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

/// Renders a table, or the text `empty` if there are no rows. A column name that starts with `#`
/// marks a numeric column.
pub(super) fn table(name: &str, columns: &[&str], rows: &Markup, empty: &str) -> Markup {
    html! {
        @if rows.0.is_empty() { p.quiet { (empty) } } @else {
            div.scroll role="region" aria-label=(name) tabindex="0" {
                table {
                    thead { tr { @for column in columns {
                        th scope="col" class=[column.starts_with('#').then_some("n")] { (column.trim_start_matches('#')) }
                    } } }
                    tbody { (rows) }
                }
            }
        }
    }
}

/// Renders warnings about data that could not be fetched.
pub(super) fn gaps(gaps: &[String]) -> Markup {
    html! { @for gap in gaps.iter().take(5) { p.warning { "Some data is missing: " (gap) } } }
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
            [5, 1000, 90_000, 604_800_000].map(span),
            ["5 ms", "1 second", "1.5 minutes", "7 days"]
        );
    }

    #[test]
    fn timestamps_round_trip_and_non_utc_offsets_are_rejected() {
        assert_eq!(time(1_700_000_000_050), "2023-11-14 22:13:20.050");
        assert_eq!(
            [time(-1), time(i64::MAX)],
            ["-1".to_owned(), i64::MAX.to_string()]
        );
        for typed in [
            "2023-11-14 22:13:20.050",
            "2023-11-14T22:13:20.05Z",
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
        for typed in [
            "2023-11-14T22:13+01:00",
            "2023-11-14 22:13:20.5-01",
            "2023-02-30",
            "2023-1-1 2",
            "2023-1-1 1:1:1.é",
            "",
        ] {
            assert!(position(typed).is_err(), "{typed}");
        }
    }
}
