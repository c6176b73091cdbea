//! Reads and spells the numbers of a schema as Java does, because the GUID depends on the spelling.

use std::fmt::LowerExp;

use crate::json::Json;

/// What becomes of a number that is too large for a double.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Overflow {
    /// The string `"Infinity"`, as in Java.
    Quote,
    /// It is unchanged. Inside a default, Java's string would be invalid when it is parsed again.
    Keep,
}

/// Returns whether a JSON number has neither a fraction nor an exponent.
pub(super) fn is_integer(text: &str) -> bool {
    !text.contains(['.', 'e', 'E'])
}

/// Returns whether `value` contains an integer that needs more than 64 bits.
pub(super) fn has_big_integer(value: &Json) -> bool {
    match value {
        Json::Number(text) => is_integer(text) && text.parse::<i64>().is_err(),
        Json::Array(items) => items.iter().any(has_big_integer),
        Json::Object(members) => members.iter().any(|it| has_big_integer(&it.1)),
        _ => false,
    }
}

/// Returns `value` as Java prints it after parsing it.
pub(super) fn respelled(value: &Json, overflow: Overflow) -> Json {
    let nested = |value: &Json| respelled(value, overflow);
    match value {
        Json::Number(text) if text == "-0" => Json::Number("0".to_owned()),
        Json::Number(text) if !is_integer(text) => match text.parse::<f64>() {
            Ok(number) if number.is_finite() || overflow == Overflow::Quote => double(number),
            _ => value.clone(),
        },
        Json::Array(items) => Json::Array(items.iter().map(nested).collect()),
        Json::Object(members) => {
            let members = members.iter().map(|it| (it.0.clone(), nested(&it.1)));
            Json::Object(members.collect())
        }
        _ => value.clone(),
    }
}

/// Returns a double as Java prints it in JSON.
pub(super) fn double(number: f64) -> Json {
    match non_finite_name(number) {
        Some(name) => Json::String(name.to_owned()),
        None => Json::Number(spell(number)),
    }
}

/// Returns the string that stands for a number that JSON cannot express.
pub(super) fn non_finite_name(number: f64) -> Option<&'static str> {
    match number {
        f64::INFINITY => Some("Infinity"),
        f64::NEG_INFINITY => Some("-Infinity"),
        _ => number.is_nan().then_some("NaN"),
    }
}

/// Spells a finite number like `Double.toString` and `Float.toString` since Java 19.
pub(super) fn spell(number: impl LowerExp) -> String {
    let mut text = format!("{number:e}");
    if !text.contains('.') {
        // Java chooses the closest two digits, so 5e-324 is 4.9E-324.
        text = format!("{number:.1e}");
    }
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let sign = if text.starts_with('-') { "-" } else { "" };
    let digits = mantissa.replace(['-', '.'], "");
    let digits = digits.trim_end_matches('0');

    let power: isize = exponent.parse().unwrap_or(0);
    match power {
        -3..0 => format!("{sign}0.{}{digits}", "0".repeat(power.unsigned_abs() - 1)),
        0..7 => {
            let point = power.unsigned_abs() + 1;
            let padded = format!("{digits:0<width$}", width = point + 1);
            format!("{sign}{}.{}", &padded[..point], &padded[point..])
        }
        _ => format!("{mantissa}E{exponent}"),
    }
}

/// Parses like `Double.parseDouble`, except for hexadecimal numbers.
pub(super) fn parse_double(text: &str) -> Option<f64> {
    let text = text.trim_matches(|it| it <= ' ');
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    if matches!(unsigned, "NaN" | "Infinity") {
        return text.parse().ok();
    }
    let number = text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text);
    let is_numeric = unsigned.starts_with(|it| matches!(it, '0'..='9' | '.'));
    number.parse().ok().filter(|_| is_numeric)
}
