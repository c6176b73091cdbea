//! Notices numbers in date and time fields that do not count the type's units.

use std::ops::Range;

use chrono::{Datelike as _, NaiveDate, TimeDelta};

use super::time::TimeType;
use crate::common::{Input, PayloadError};
use crate::warnings::{Setting, Warnings};

/// The years 1 to 9999 in days since 1970. Many libraries cannot read other years.
const READABLE_DAYS: Range<i128> = -719_162..2_932_897;
/// The years 1900 to 2199.
const PLAUSIBLE_DAYS: Range<i128> = -25_567..84_006;
/// The years 1990 to 2099.
const RECENT_DAYS: Range<i128> = 7_305..47_482;
/// By the number of digits after the seconds, divided by three.
const UNITS: [&str; 4] = ["seconds", "milliseconds", "microseconds", "nanoseconds"];

/// Warns about a doubtful count, and refuses text that is plainly none. JSON is never refused,
/// because it may have been decoded from a record.
pub(crate) fn check_time_count(
    count: i64,
    time_type: TimeType,
    input: Input,
    warnings: &mut Warnings,
) -> Result<(), PayloadError> {
    let is_text = input == Input::Text;
    let days_as = |it: TimeType| i128::from(count).div_euclid(it.units_per_day());
    let days = days_as(time_type);
    let (is_plausible, is_doubtful, other_unit) = match time_type {
        TimeType::TimeOfDay(_) => (true, is_text, None),
        TimeType::Date => (PLAUSIBLE_DAYS.contains(&days), is_text, None),
        _ if count == 0 || RECENT_DAYS.contains(&days) => return Ok(()),
        _ => {
            // Every count of a larger unit falls into 1970.
            let is_plausible = PLAUSIBLE_DAYS.contains(&days) && !(0..365).contains(&days);
            let fits =
                |it: &(u32, _)| RECENT_DAYS.contains(&days_as(TimeType::Timestamp(3 * it.0)));
            let unit = (0..).zip(UNITS).find(fits).map(|it| it.1);
            (
                is_plausible,
                unit.is_some() || (is_text && !is_plausible),
                unit,
            )
        }
    };
    let is_calendar = spells_calendar_time(count, time_type);
    let is_readable = READABLE_DAYS.contains(&days);

    let describe = || {
        let meaning = meaning(days, time_type);
        match (is_calendar, other_unit) {
            (true, _) => format!("{count} looks like a calendar date, but counts {meaning}"),
            (_, Some(unit)) => format!("{count} looks like {unit}, but counts {meaning}"),
            _ => format!("{count} counts {meaning}"),
        }
    };
    // Programs use the limits of a type for "never".
    let is_limit = [i64::MIN, i64::MAX, i32::MIN.into(), i32::MAX.into()].contains(&count);
    if is_text && is_calendar && !is_plausible {
        return Err(PayloadError::new(describe()).settled_by(Setting::DateFormat));
    }
    if is_text && !is_readable && !is_limit {
        return Err(PayloadError::new(describe()).settled_by(Setting::TimeCounts));
    }
    if is_doubtful || is_calendar || !is_readable {
        warnings.add(
            "time count",
            is_text.then_some(Setting::TimeCounts),
            describe,
        );
    }
    Ok(())
}

fn meaning(days: i128, time_type: TimeType) -> String {
    let unit = match (time_type, UNITS[time_type.digits() as usize / 3]) {
        (TimeType::TimeOfDay(_), unit) => return format!("{unit} since midnight"),
        (TimeType::Date, _) => "days",
        (_, unit) => unit,
    };
    let elapsed = i64::try_from(days).ok().and_then(TimeDelta::try_days);
    let date = match elapsed.and_then(|it| NaiveDate::default().checked_add_signed(it)) {
        Some(date) if READABLE_DAYS.contains(&days) => date.to_string(),
        Some(date) => format!("the year {}", date.year()),
        None => "no date".to_owned(),
    };
    format!("{unit} since 1970, which gives {date}")
}

/// Recognizes digits like 20240131, 31012024 and 20240131134500, and for dates also 240131.
fn spells_calendar_time(count: i64, time_type: TimeType) -> bool {
    let is_month_and_day = |month, day| (1..=12).contains(&month) && (1..=31).contains(&day);
    let is_either =
        |it: i64| is_month_and_day(it / 100, it % 100) || is_month_and_day(it % 100, it / 100);
    let is_year = |it| (1900..2200).contains(&it);
    let ends_with_day = |it: i64| is_month_and_day(it / 100 % 100, it % 100);
    let is_date = |it: i64| is_year(it / 10_000) && ends_with_day(it);
    let is_minute = |it: i64| is_date(it / 10_000) && it / 100 % 100 < 24 && it % 100 < 60;
    match (time_type, count) {
        (TimeType::TimeOfDay(_), _) => false,
        (TimeType::Date, 100_000..1_000_000) => ends_with_day(count) || is_either(count / 100),
        _ => {
            is_date(count)
                || (is_year(count % 10_000) && is_either(count / 10_000))
                || [1, 100, 100_000].iter().any(|it| is_minute(count / it))
        }
    }
}
