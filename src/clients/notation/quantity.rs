//! Durations and sizes with units, such as `1h30m` and `1.5GiB`.

use ottla_config::lenient;

/// The units of time in milliseconds, largest first. The first spelling is the one that is printed.
const TIME_UNITS: [(&[&str], i64); 6] = [
    (&["w", "week", "weeks"], 604_800_000),
    (&["d", "day", "days"], 86_400_000),
    (&["h", "hr", "hrs", "hour", "hours"], 3_600_000),
    (&["m", "min", "mins", "minute", "minutes"], 60_000),
    (&["s", "sec", "secs", "second", "seconds"], 1000),
    (&["ms", "millis", "milliseconds"], 1),
];
/// The units of size in bytes, in the order of preference for printing.
const SIZE_UNITS: [(&str, i64); 10] = [
    ("PiB", 1 << 50),
    ("PB", 1_000_000_000_000_000),
    ("TiB", 1 << 40),
    ("TB", 1_000_000_000_000),
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("kB", 1000),
];
const EXPECTED_DURATION: &str = "expected a duration like 500ms, 30s, 15m, 1.5h, 7d or 1h30m";
const EXPECTED_SIZE: &str = "expected a size like 4096, 512KiB, 100MB or 1.5GiB";
const TOO_LARGE: &str = "the value is too large";

/// Splits `1.5h30m` into `1.5`, `h` and `30m`.
fn split_term(text: &str) -> (&str, &str, &str) {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let number = &text[..text.len() - rest.len()];
    let rest = rest.trim_start();
    let after = rest.trim_start_matches(|c: char| c.is_ascii_alphabetic());
    (
        number,
        &rest[..rest.len() - after.len()],
        after.trim_start(),
    )
}

/// Multiplies a decimal number by a unit without floating-point error. Returns the product rounded
/// down, and whether it is exact.
fn scale(number: &str, unit: i64, expected: &str) -> Result<(i64, bool), String> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if fraction.contains('.') || fraction.len() > 18 || whole.len() + fraction.len() == 0 {
        return Err(expected.to_owned());
    }
    let divisor: i128 = fraction.bytes().map(|_| 10).product();
    let digits = format!("{whole}{fraction}").parse::<i128>().ok();
    let product = digits
        .and_then(|digits| digits.checked_mul(unit.into()))
        .ok_or(TOO_LARGE)?;
    let scaled = i64::try_from(product / divisor).map_err(|_| TOO_LARGE)?;
    Ok((scaled, product % divisor == 0))
}

/// Parses a duration into milliseconds. Every number needs a unit.
///
/// # Errors
/// Fails for an unknown or ambiguous unit, a fraction of a millisecond, or an overflow.
pub fn parse_duration(text: &str) -> Result<i64, String> {
    let mut rest = lenient::unquoted(text);
    let mut total: i64 = 0;
    loop {
        let (number, unit, after) = split_term(rest);
        if number.is_empty() {
            return Err(EXPECTED_DURATION.to_owned());
        }
        let (ms, is_exact) = scale(number, time_unit(unit)?, EXPECTED_DURATION)?;
        if !is_exact {
            return Err("expected a whole number of milliseconds".to_owned());
        }
        total = total.checked_add(ms).ok_or(TOO_LARGE)?;
        if after.is_empty() {
            return Ok(total);
        }
        rest = after;
    }
}

fn time_unit(unit: &str) -> Result<i64, &'static str> {
    if unit == "M" {
        return Err("M could mean minutes or months: use m for minutes, or d for days");
    }
    let unit = unit.to_ascii_lowercase();
    match TIME_UNITS.iter().find(|(names, _)| names.contains(&&*unit)) {
        Some((_, ms)) => Ok(*ms),
        None if ["mo", "month", "months", "y", "year", "years"].contains(&&*unit) => {
            Err("months and years vary in length: use days, like 30d or 365d")
        }
        None => Err(EXPECTED_DURATION),
    }
}

/// Parses a size into bytes. `GB` is decimal, and `GiB` or `Gi` is binary.
///
/// # Errors
/// Fails for an unknown or ambiguous unit, a fraction of a byte, or an overflow.
pub fn parse_size(text: &str) -> Result<i64, String> {
    let (number, unit, after) = split_term(lenient::unquoted(text));
    if number.is_empty() || !after.is_empty() {
        return Err(EXPECTED_SIZE.to_owned());
    }
    let find = |unit: &str| {
        let found = SIZE_UNITS.iter().find(|it| it.0.eq_ignore_ascii_case(unit));
        found.map(|(_, bytes)| *bytes)
    };
    let bytes = match unit.as_bytes() {
        b"" | b"B" | b"b" | b"byte" | b"bytes" => Some(1),
        // Tools disagree on whether `G` is decimal or binary, and `Gb` is also a gigabit.
        [prefix] | [prefix @ b'A'..=b'Z', b'b']
            if b"KMGTP".contains(&prefix.to_ascii_uppercase()) =>
        {
            let prefix = char::from(prefix.to_ascii_uppercase());
            return Err(format!(
                "{number}{unit} is ambiguous: use {number}{prefix}B (powers of 1000) or \
                 {number}{prefix}iB (powers of 1024)"
            ));
        }
        [_, b'i'] => find(&format!("{unit}B")),
        _ => find(unit),
    };
    match scale(number, bytes.ok_or(EXPECTED_SIZE)?, EXPECTED_SIZE)? {
        // `1.1GiB` is rounded down, but `0.5` is a mistake.
        (size, false) if bytes == Some(1) || size == 0 => {
            Err("expected a whole number of bytes".to_owned())
        }
        (size, _) => Ok(size),
    }
}

/// Formats milliseconds in the largest unit from seconds to days that divides them.
#[must_use]
pub fn format_duration(ms: i64) -> Option<String> {
    let mut units = TIME_UNITS[1..5].iter();
    let (names, unit) = units.find(|(_, unit)| ms > 0 && ms % unit == 0)?;
    Some(format!("{}{}", ms / unit, names[0]))
}

/// Formats bytes in the largest unit that divides them.
#[must_use]
pub fn format_size(bytes: i64) -> Option<String> {
    let mut units = SIZE_UNITS.iter();
    let (name, unit) = units.find(|(_, unit)| bytes > 0 && bytes % unit == 0)?;
    Some(format!("{}{name}", bytes / unit))
}

/// Returns a parser for a size from `min` to `max` bytes, with or without a unit.
pub fn size<T>(min: T, max: T) -> impl Fn(&str) -> Result<T, String> + Clone + Send + Sync + 'static
where
    T: Copy + TryFrom<i128> + TryInto<i128> + Send + Sync + 'static,
{
    move |text| {
        let number = match text.contains(|c: char| c.is_ascii_alphabetic()) {
            true => parse_size(text)?.to_string(),
            false => text.to_owned(),
        };
        lenient::number(&number, min, max).map_err(|(wanted, _)| format!("expected {wanted}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_exact() {
        for (text, ms) in [
            ("7d", 604_800_000),
            ("1.5h", 5_400_000),
            ("1h 30m", 5_400_000),
            (" '2 Weeks'\r", 1_209_600_000),
            ("0.001s", 1),
            ("9223372036854775807ms", i64::MAX),
        ] {
            assert_eq!(parse_duration(text), Ok(ms), "{text:?}");
        }
        for (text, cause) in [
            ("1M", "minutes or months"),
            ("1y", "use days"),
            ("0.5ms", "whole number"),
            ("9999999999999999d", "too large"),
            ("9223372036854775807ms1ms", "too large"),
            ("1h30", "expected a duration"),
            ("1,5h", "expected a duration"),
            ("1.2.3h", "expected a duration"),
            ("-1h", "expected a duration"),
            (".h", "expected a duration"),
            ("７d", "expected a duration"),
            ("", "expected a duration"),
        ] {
            assert!(
                parse_duration(text).unwrap_err().contains(cause),
                "{text:?}"
            );
        }
    }

    #[test]
    fn sizes_are_decimal_or_binary_and_never_guessed() {
        for (text, bytes) in [
            ("1GiB", 1 << 30),
            ("1Gi", 1 << 30),
            ("1 gb", 1_000_000_000),
            ("1.5KiB", 1536),
            ("1.1KiB", 1126),
            ("12", 12),
        ] {
            assert_eq!(parse_size(text), Ok(bytes), "{text:?}");
        }
        for (text, cause) in [
            ("1G", "use 1GB (powers of 1000) or 1GiB"),
            ("10Mb", "ambiguous"),
            ("8192PiB", "too large"),
            ("0.5", "whole number"),
            ("1e9", "expected a size"),
            ("1GB2", "expected a size"),
            ("7d", "expected a size"),
            ("GB", "expected a size"),
        ] {
            assert!(parse_size(text).unwrap_err().contains(cause), "{text:?}");
        }
    }

    #[test]
    fn formatted_values_parse_to_the_same_number() {
        for number in [
            1000,
            90_000,
            1 << 30,
            86_400_000,
            604_800_000,
            5_000_000_000,
        ] {
            assert_eq!(parse_size(&format_size(number).unwrap()), Ok(number));
            let duration = format_duration(number);
            assert!(duration.is_none_or(|text| parse_duration(&text) == Ok(number)));
        }
    }
}
