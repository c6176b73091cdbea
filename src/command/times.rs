//! Formats and parses times, which are always in UTC.

use time::{Date, Month, OffsetDateTime};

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

/// Parses a time in the format of [`format_time`], or in RFC 3339 with the offset `Z`. Trailing
/// parts of the time may be omitted.
pub fn parse_time(text: &str) -> Option<i64> {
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
