//! Formats and parses times. They are in UTC unless the input has an offset.

use chrono::{DateTime, Datelike as _, NaiveDate};

/// Later years have more than four digits.
const YEAR_MAX: i32 = 9999;

/// Formats a duration in the largest unit that fits.
pub fn format_span(ms: i64) -> String {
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
pub fn format_time(ms: i64) -> String {
    match DateTime::from_timestamp_millis(ms).filter(|at| ms >= 0 && at.year() <= YEAR_MAX) {
        Some(at) => at.format("%Y-%m-%d %H:%M:%S%.3f").to_string(),
        None => ms.to_string(),
    }
}

/// Parses a time in the format of [`format_time`] or in RFC 3339. Trailing parts of the time may be
/// omitted. A time without an offset is in UTC.
pub fn parse_time(text: &str) -> Option<i64> {
    let (local, offset_minutes) = split_zone(text)?;
    let ms = parse_utc(local)? - offset_minutes.unwrap_or(0) * 60_000;
    (ms >= 0).then_some(ms)
}

/// Returns whether `text` is a date or time that does not specify its time zone.
pub fn lacks_zone(text: &str) -> bool {
    parse_time(text).is_some() && matches!(split_zone(text), Some((_, None)))
}

/// Splits off a trailing `Z`, `UTC`, `+01:00`, `-0500` or `+01`, and returns it in minutes east of
/// UTC. Returns `None` if the offset is malformed.
fn split_zone(text: &str) -> Option<(&str, Option<i64>)> {
    let text = text.trim_end();
    // The first two hyphens belong to the date.
    let mut signs = text.match_indices(['+', '-']).skip(2);
    let (local, offset) = text.split_at(signs.next().map_or(text.len(), |(at, _)| at));
    let bare = local
        .trim_end()
        .trim_end_matches("UTC")
        .trim_end_matches("utc");
    let bare = bare.trim_end_matches(['Z', 'z', ' ']);
    let Some((sign, digits)) = offset.split_at_checked(1) else {
        return Some((bare, (bare != local).then_some(0)));
    };

    let (hours, minutes) = match digits.split_once(':') {
        Some(parts) => parts,
        None if digits.len() == 4 => digits.split_at_checked(2)?,
        None => (digits, "0"),
    };
    let (hours, minutes) = (hours.parse::<u8>().ok()?, minutes.parse::<u8>().ok()?);
    let east = i64::from(hours) * 60 + i64::from(minutes);
    // In `2026-01-31-14:00`, the last part is more likely a time of day than an offset.
    let is_valid =
        hours < 24 && minutes < 60 && !digits.contains('+') && local.contains([' ', ':']);
    is_valid.then_some((bare, Some(if sign == "-" { -east } else { east })))
}

fn parse_utc(text: &str) -> Option<i64> {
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

    let year = i32::try_from(year).ok().filter(|it| *it <= YEAR_MAX)?;
    let second = of_day.get(2).copied().unwrap_or(0);
    let at = NaiveDate::from_ymd_opt(year, month, day)?.and_hms_opt(hour, minute, second)?;

    digits(fraction)?;
    let ms = digits(&format!("{fraction:0<3}")[..3])?;
    Some(at.and_utc().timestamp_millis() + i64::from(ms))
}
