//! Converts config values between the numbers that brokers use and the units that people use. The
//! name of a config determines its unit.

use ottla_config::lenient;
use ottla_state::topic_config::{ConfigType, Definition};
use ottla_state::{broker_config, group_config, topic_config};

use crate::quantity::{format_duration, format_size, parse_duration, parse_size};

#[derive(Clone, Copy)]
enum Unit {
    /// A unit of time: its name and its length in milliseconds.
    Time(&'static str, i64),
    Bytes,
    BytesPerSecond,
}

fn unit_of(name: &str) -> Option<Unit> {
    match name.rsplit_once('.')?.1 {
        "ms" => Some(Unit::Time("milliseconds", 1)),
        "seconds" => Some(Unit::Time("seconds", 1000)),
        "minutes" => Some(Unit::Time("minutes", 60_000)),
        "hours" => Some(Unit::Time("hours", 3_600_000)),
        "bytes" => Some(Unit::Bytes),
        "rate" if name.contains("throttle") => Some(Unit::BytesPerSecond),
        "second" if name.ends_with(".bytes.per.second") => Some(Unit::BytesPerSecond),
        _ => None,
    }
}

fn definition(name: &str) -> Option<&'static Definition> {
    topic_config::find(name)
        .or_else(|| topic_config::find_by_broker_name(name))
        .or_else(|| group_config::find(name))
}

/// Returns the number that disables the limit of a config, if there is one.
fn unlimited(name: &str) -> Option<i64> {
    let default = definition(name).and_then(|it| it.default.parse::<i64>().ok());
    let retention = name.trim_start_matches("log.").trim_start_matches("local.");
    if retention.starts_with("retention.") || default == Some(-1) {
        Some(-1)
    } else if default == Some(i64::MAX) || name.contains("message.timestamp.") {
        Some(i64::MAX)
    } else {
        None
    }
}

/// Returns whether the config is a double, and `text` has an exponent, as in Java's `1.0E7`.
fn is_scientific(name: &str, text: &str) -> bool {
    text.contains(['e', 'E'])
        && text.parse::<f64>().is_ok_and(f64::is_finite)
        && broker_config::find(name).is_some_and(|it| matches!(it.kind, ConfigType::Double))
}

/// Converts a value with a unit, such as `7d`, `1GiB` or `forever`, to the number that the config
/// takes. Integers, and the values of configs without a unit, are returned unchanged.
///
/// # Errors
/// Fails for an unknown or ambiguous unit, or if the result does not fit the config.
pub fn parse_value(name: &str, typed: &str) -> Result<String, String> {
    let text = lenient::normalize_dashes(typed);
    match unit_of(name) {
        Some(_) if text.is_empty() || text.parse::<i64>().is_ok() => Ok(text),
        Some(_) if is_scientific(name, &text) => Ok(text),
        Some(unit) => match to_number(name, unit, &text) {
            Ok(number) => Ok(number.to_string()),
            Err(why) => Err(format!("{name}: {why}")),
        },
        None => Ok(typed.to_owned()),
    }
}

fn to_number(name: &str, unit: Unit, text: &str) -> Result<i64, String> {
    if ["forever", "unlimited", "infinite"].contains(&&*text.to_ascii_lowercase()) {
        return unlimited(name).ok_or_else(|| "this config cannot be unlimited".to_owned());
    }
    let number = match unit {
        _ if text.bytes().all(|byte| byte.is_ascii_digit()) => {
            return Err(format!("the maximum is {}", i64::MAX));
        }
        Unit::Bytes => parse_size(text)?,
        Unit::BytesPerSecond => parse_size(text.strip_suffix("/s").unwrap_or(text))?,
        Unit::Time(unit, unit_ms) => match parse_duration(text)? {
            ms if ms % unit_ms == 0 => ms / unit_ms,
            _ => return Err(format!("expected a whole number of {unit}")),
        },
    };
    let is_int = definition(name).is_some_and(|it| matches!(it.kind, ConfigType::Int));
    if is_int && number > i32::MAX.into() {
        return Err(format!(
            "{text} is {number}, but the maximum is {}",
            i32::MAX
        ));
    }
    Ok(number)
}

/// Returns the value of a config in a larger unit, such as `7d` for `604800000`, if one divides it.
/// [`parse_value`] converts the result back to the same number.
#[must_use]
pub fn humanize(name: &str, value: &str) -> Option<String> {
    let (unit, number) = (unit_of(name)?, value.parse::<i64>().ok()?);
    match unit {
        Unit::Time(..) if unlimited(name) == Some(number) => Some("forever".to_owned()),
        _ if unlimited(name) == Some(number) => Some("unlimited".to_owned()),
        Unit::Time(_, unit_ms) => format_duration(number.checked_mul(unit_ms)?),
        Unit::Bytes => format_size(number),
        Unit::BytesPerSecond => format_size(number).map(|size| format!("{size}/s")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_convert_in_both_directions() {
        for (name, typed, number) in [
            ("retention.ms", "7d", "604800000"),
            ("retention.ms", "forever", "-1"),
            ("retention.bytes", "1GiB", "1073741824"),
            ("retention.bytes", "unlimited", "-1"),
            ("max.compaction.lag.ms", "forever", "9223372036854775807"),
            ("log.retention.hours", "7d", "168"),
            ("share.record.lock.duration.ms", "30s", "30000"),
            ("leader.replication.throttled.rate", "50MB/s", "50000000"),
        ] {
            assert_eq!(parse_value(name, typed).as_deref(), Ok(number));
            assert_eq!(humanize(name, number).as_deref(), Some(typed));
        }
        assert_eq!(parse_value("retention.ms", "-1").as_deref(), Ok("-1"));
        assert_eq!(parse_value("cleanup.policy", "7d").as_deref(), Ok("7d"));
        assert_eq!(humanize("max.message.bytes", "1048588"), None);
    }

    #[test]
    fn a_value_that_does_not_fit_is_rejected_with_the_name_of_its_config() {
        for (name, typed, cause) in [
            ("max.message.bytes", "4GiB", "the maximum is 2147483647"),
            ("retention.ms", "99999999999999999999", "the maximum is"),
            ("retention.ms", "1GB", "expected a duration"),
            ("log.retention.hours", "90m", "whole number of hours"),
            ("segment.bytes", "1.0E7", "expected a size"),
            (broker_config::CLEANER_RATE, "1E999", "expected a size"),
            ("segment.bytes", "forever", "cannot be unlimited"),
        ] {
            let error = parse_value(name, typed).unwrap_err();
            assert!(error.starts_with(name) && error.contains(cause), "{error}");
        }
    }
}
