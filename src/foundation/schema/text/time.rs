//! Reads dates and times, in RFC 3339 or in a format that the user gives.

use std::str::FromStr;

use chrono::format::{Fixed, Item, Numeric, Parsed, StrftimeItems, parse_and_remainder};
use chrono::{NaiveTime, Timelike as _};

use crate::common::excerpt;
use crate::warnings::Warnings;

pub(super) const SECONDS_PER_DAY: i128 = 86_400;
const FORMAT_BYTES_MAX: usize = 100;

/// A type that counts time. The number is that of the digits after the seconds, at most 9.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeType {
    /// Days since 1970.
    Date,
    TimeOfDay(u32),
    /// An instant, counted from 1970 in UTC.
    Timestamp(u32),
    /// A date and time without a time zone.
    LocalTimestamp(u32),
}

impl TimeType {
    /// Reads RFC 3339 text. The error continues a sentence that starts with the text.
    pub fn parse(self, text: &str, warnings: &mut Warnings) -> Result<i128, String> {
        parse(text, self, None, warnings)
    }

    pub const fn units_per_day(self) -> i128 {
        match self {
            Self::Date => 1,
            _ => SECONDS_PER_DAY * 10_i128.pow(self.digits()),
        }
    }

    pub(super) const fn digits(self) -> u32 {
        match self {
            Self::Date => 0,
            Self::TimeOfDay(it) | Self::Timestamp(it) | Self::LocalTimestamp(it) => it,
        }
    }

    const fn example(self) -> &'static str {
        match self {
            Self::Date => "a date like 2024-01-31",
            Self::TimeOfDay(_) => "a time like 13:45:00",
            Self::Timestamp(_) => "a timestamp like 2024-01-31T13:45:00Z",
            Self::LocalTimestamp(_) => "a timestamp like 2024-01-31T13:45:00",
        }
    }
}

/// A notation of dates in the syntax of `strftime`, such as `%d.%m.%Y` or `%m/%d/%Y %I:%M %p`.
///
/// One format serves a table's dates and timestamps: a cell may end after the date, and a time
/// like `13:45:00+01` may follow a format that has none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DateFormat(String);

impl FromStr for DateFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // chrono's %f counts nanoseconds, unlike Python's, and its %z requires minutes.
        let format = text.replace(".%f", "%.f").replace("%z", "%#z");
        let (mut has_year, mut has_month, mut has_day) = (false, false, false);
        let mut is_supported = text.len() <= FORMAT_BYTES_MAX;
        for item in StrftimeItems::new(&format).take(8 * FORMAT_BYTES_MAX) {
            match item {
                Item::Numeric(Numeric::Year | Numeric::YearMod100, _) => has_year = true,
                Item::Numeric(Numeric::Month, _)
                | Item::Fixed(Fixed::ShortMonthName | Fixed::LongMonthName) => has_month = true,
                Item::Numeric(Numeric::Day, _) => has_day = true,
                // chrono would skip the name of a time zone without applying it.
                Item::Numeric(Numeric::Nanosecond | Numeric::Timestamp, _)
                | Item::Fixed(Fixed::TimezoneName)
                | Item::Error => is_supported = false,
                _ => {}
            }
        }
        match is_supported && has_year && has_month && has_day {
            true => Ok(Self(format)),
            false => Err(format!(
                "{:?} is not a date format like %d.%m.%Y: it needs a year (%Y, %y), a month (%m, \
                 %b, %B) and a day (%d), and may have a time (%H, %I, %p, %M, %S, .%f, %z)",
                excerpt(text)
            )),
        }
    }
}

impl DateFormat {
    pub(super) fn matches(&self, text: &str) -> bool {
        scan(text, &self.0).is_some()
    }
}

/// Reads `format` from the start of `rest`. A failure changes nothing.
fn accept(parts: &mut Parsed, rest: &mut &str, format: &str) -> bool {
    let mut more = parts.clone();
    let result = parse_and_remainder(&mut more, rest, StrftimeItems::new(format));
    result.map(|after| (*parts, *rest) = (more, after)).is_ok()
}

/// Splits text into the parts of `format`, and of the time and offset that may follow them.
fn scan(text: &str, format: &str) -> Option<Parsed> {
    let (mut parts, mut rest) = (Parsed::new(), text.trim());
    for item in StrftimeItems::new(format) {
        if rest.is_empty() && parts.hour_mod_12().is_none() && parts.to_naive_date().is_ok() {
            break;
        }
        rest = parse_and_remainder(&mut parts, rest, [item].iter()).ok()?;
    }
    if !rest.is_empty() && parts.hour_mod_12().is_none() {
        if !format.is_empty() {
            rest = rest.strip_prefix(['T', 't', ' '])?;
        }
        let times = ["%I:%M:%S%.f %p", "%I:%M %p", "%H:%M:%S%.f", "%H:%M"];
        let skipped = if rest.contains(['M', 'm']) { 0 } else { 2 };
        times[skipped..]
            .iter()
            .find(|it| accept(&mut parts, &mut rest, it))?;
    }
    if rest.trim_start() == "UTC" {
        rest = "Z";
    }
    let is_complete = rest.is_empty() || (accept(&mut parts, &mut rest, " %#z") && rest.is_empty());

    // chrono also reads short numbers: 24 as the year 24, and 2024111 as 1 November.
    let is_full =
        |year| (0..=9999).contains(&year) && (year > 999 || text.contains(&format!("{year:04}")));
    let is_short = text.trim().len() % 2 == 1
        && text.trim().bytes().all(|it| it.is_ascii_digit())
        && parts.nanosecond().is_none();
    (is_complete && !is_short && parts.year().is_none_or(is_full)).then_some(parts)
}

/// Returns the count of the type's units. The error continues a sentence that starts with the text.
pub(super) fn parse(
    text: &str,
    time_type: TimeType,
    format: Option<&DateFormat>,
    warnings: &mut Warnings,
) -> Result<i128, String> {
    let has_date = !matches!(time_type, TimeType::TimeOfDay(_));
    let format = format.filter(|_| has_date);
    let unreadable = || match format {
        Some(DateFormat(format)) => format!("does not match the date format {format:?}"),
        None => format!("is not {}", time_type.example()),
    };
    let parts = format.and_then(|it| scan(text, &it.0));
    let parts = parts.or_else(|| scan(text, if has_date { "%Y-%m-%d" } else { "" }));
    let parts = parts.ok_or_else(unreadable)?;

    let has_time = parts.hour_mod_12().or(parts.minute()).is_some();
    if format.is_none() && has_time == (time_type == TimeType::Date) {
        return Err(unreadable());
    }
    let time = match has_time {
        true => parts
            .to_naive_time()
            .ok()
            .filter(|_| parts.second() != Some(60)),
        false => Some(NaiveTime::MIN),
    };
    let time = time.ok_or("has no valid time of day")?;
    let seconds = match has_date {
        true => {
            let date = parts
                .to_naive_date()
                .map_err(|_| "is not a day of the calendar")?;
            date.and_time(time).and_utc().timestamp()
        }
        false => time.num_seconds_from_midnight().into(),
    };
    if time_type == TimeType::Date && time != NaiveTime::MIN {
        return Err("has a time of day, which a date cannot store".to_owned());
    }

    let mut warn =
        |problem| warnings.add(problem, None, || format!("{:?} {problem}", excerpt(text)));
    let offset = match (time_type, parts.offset().map(i128::from)) {
        (TimeType::Timestamp(_), Some(offset)) if offset.abs() < SECONDS_PER_DAY => offset,
        (TimeType::Timestamp(_), None) if format.is_some() => {
            warn("has no time zone offset, and is read as UTC");
            0
        }
        (TimeType::Timestamp(_), _) => {
            return Err("needs a time zone offset, such as Z or +01:00".to_owned());
        }
        (_, Some(_)) => {
            return Err("has a time zone offset, which the type cannot store".to_owned());
        }
        (_, None) => 0,
    };
    if parts.year().is_none() && parts.year_mod_100().is_some() {
        warn("has a two-digit year, which is read as one from 1970 to 2069");
    }
    let nanos_per_unit = 10_u32.pow(9 - time_type.digits());
    if !time.nanosecond().is_multiple_of(nanos_per_unit) {
        warn("is more precise than its type, so its last digits are dropped");
    }
    let whole = (i128::from(seconds) - offset) * time_type.units_per_day() / SECONDS_PER_DAY;
    Ok(whole + i128::from(time.nanosecond() / nanos_per_unit))
}
