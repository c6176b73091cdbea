//! Formats sizes, counts and rates for tables. No figure contains a space, so that scripts can split
//! a row into fields.

use ottla_admin_client::activity::Traffic;
use serde_json::Value;

const BYTE_UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
const COUNT_UNITS: [&str; 5] = ["", "k", "M", "G", "T"];

/// Rounds to at most three digits in the largest unit that fits.
fn scaled(mut value: f64, base: f64, units: &[&str]) -> String {
    let mut unit = 0;
    while value >= 999.5 && unit + 1 < units.len() {
        value /= base;
        unit += 1;
    }
    let has_decimal = value < 9.95 && (unit > 0 || (value * 10.0).round() % 10.0 != 0.0);
    format!("{value:.*}{}", usize::from(has_decimal), units[unit])
}

pub(crate) fn size(bytes: u64) -> String {
    scaled(bytes as f64, 1024.0, &BYTE_UNITS)
}

pub(crate) fn count(number: u64) -> String {
    scaled(number as f64, 1000.0, &COUNT_UNITS)
}

fn messages(per_second: f64) -> String {
    scaled(per_second, 1000.0, &COUNT_UNITS)
}

pub(crate) fn message_rate(per_second: f64) -> String {
    format!("{}/s", messages(per_second))
}

pub(crate) fn byte_rate(per_second: f64) -> String {
    format!("{}/s", scaled(per_second.round(), 1024.0, &BYTE_UNITS))
}

/// Returns the cell for a figure that the brokers may not have reported.
pub(crate) fn or_unknown(figure: Option<String>) -> String {
    figure.unwrap_or_else(|| "-".to_owned())
}

/// Describes both rates of one direction in a phrase.
pub(crate) fn throughput(records: f64, bytes: f64) -> String {
    format!("{} messages/s, {}", messages(records), byte_rate(bytes))
}

/// Rounds a rate for JSON output.
pub(crate) fn rounded(rate: f64) -> f64 {
    (rate * 10.0).round() / 10.0
}

/// Adds the four rates to a JSON object. They are null if `traffic` is unknown.
pub(crate) fn with_rates(mut object: Value, traffic: Option<Traffic>) -> Value {
    let rates = traffic.unwrap_or_default();
    for (key, rate) in [
        ("produced_records_per_second", rates.produced_records),
        ("produced_bytes_per_second", rates.produced_bytes),
        ("fetched_records_per_second", rates.fetched_records),
        ("fetched_bytes_per_second", rates.fetched_bytes),
    ] {
        object[key] = traffic.map(|_| rounded(rate)).into();
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_have_at_most_three_digits() {
        assert_eq!(
            [0, 999, 1000, 1536, 10_230, 5 << 30].map(size),
            ["0B", "999B", "1.0KiB", "1.5KiB", "10KiB", "5.0GiB"]
        );
        assert_eq!(
            [0.0, 0.2, 3.001, 9.96, 999.6, 25_400.0].map(message_rate),
            ["0/s", "0.2/s", "3/s", "10/s", "1.0k/s", "25k/s"]
        );
    }
}
