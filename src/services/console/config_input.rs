//! Config values as they are typed into forms. A retention needs a unit, because `30` typed over
//! `7d` would mean 30 milliseconds. Programs may post plain numbers, as they may with the CLI.

use ottla_admin_client::configs::{humanize, parse_value};
use ottla_config::lenient;

/// Returns the base unit and some examples, if `value` is a retention without a unit.
fn missing_unit(name: &str, value: &str) -> Option<(&'static str, &'static str)> {
    let (stem, unit) = name.rsplit_once('.')?;
    let is_retention = stem.ends_with("retention") || stem.ends_with("compaction.lag");
    // Negative numbers are markers, such as -1 for no limit.
    let is_amount = value.parse::<i64>().is_ok_and(|it| it >= 0);
    match unit {
        "ms" if is_retention && is_amount => Some(("ms", "12h, 30d")),
        "bytes" if is_retention && is_amount => Some(("B", "500MB, 30GiB")),
        _ => None,
    }
}

/// Converts a typed value to the one that the broker takes.
pub(super) fn parse(name: &str, typed: &str) -> Result<String, String> {
    let value = parse_value(name, lenient::unquoted(typed.trim()))?;
    match missing_unit(name, &value) {
        Some((unit, examples)) if !typed.contains(|it: char| it.is_ascii_alphabetic()) => Err(
            format!("{name}: the value needs a unit, as in {examples} or {value}{unit}"),
        ),
        _ => Ok(value),
    }
}

/// Formats a broker's value so that [`parse`] accepts it.
pub(super) fn editable(name: &str, value: &str) -> String {
    let unit = missing_unit(name, value).map_or("", |(unit, _)| unit);
    humanize(name, value).unwrap_or_else(|| format!("{value}{unit}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_retention_needs_a_unit_and_is_offered_with_one() {
        let names = "retention.ms retention.bytes local.retention.ms local.retention.bytes \
                     delete.retention.ms min.compaction.lag.ms max.compaction.lag.ms";
        for name in names.split(' ') {
            for typed in ["30", " 30 ", "\"30\"", "+30", "30.0", "0", "604800000"] {
                assert!(parse(name, typed).is_err(), "{name}={typed}");
            }
            for value in ["-2", "-1", "0", "31", "604800000", "9223372036854775807"] {
                assert_eq!(parse(name, &editable(name, value)).as_deref(), Ok(value));
            }
        }
        assert_eq!(parse("segment.ms", "30").as_deref(), Ok("30"));
    }
}
