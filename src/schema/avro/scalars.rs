//! Encodes the JSON values that contain no other values.

use super::binary::{write_bytes, write_long, write_size};
use super::decimal::{DECIMAL_BYTES_MAX, Decimal, unscaled_digits};
use super::model::{Kind, Node};
use super::names::quoted;
use super::time;
use crate::common::{PayloadError, excerpt};
use crate::json::{Json, is_number};

/// Where a value comes from, which decides how it is interpreted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// Plain JSON or Avro's JSON encoding.
    Json,
    /// An object whose strings are yet to be converted, such as a CSV row.
    Row,
    /// One string of a row that is taken as a string.
    Cell,
    /// A default in the schema.
    Default,
}

pub(super) fn encode(
    node: &Node,
    value: &Json,
    source: Source,
    out: &mut Vec<u8>,
) -> Result<(), PayloadError> {
    match (&node.kind, value) {
        (Kind::Null, Json::Null) => {}
        (Kind::Boolean, Json::Bool(value)) => out.push(u8::from(*value)),
        (Kind::Int | Kind::Long, _) => write_long(out, integer(node, value)?),
        (Kind::Float | Kind::Double, _) => floating(node, value, out)?,
        (Kind::String, Json::String(text)) => write_bytes(out, text.as_bytes()),
        (Kind::Bytes, _) => write_bytes(out, &bytes(node, value, source)?),
        (Kind::Fixed(size), _) => match bytes(node, value, source)? {
            bytes if bytes.len() == *size => out.extend(bytes),
            bytes => {
                let found = bytes.len();
                return Err(PayloadError::new(format!(
                    "expected {size} bytes, but found {found}"
                )));
            }
        },
        (Kind::Enum(enumeration), Json::String(symbol)) => {
            let position = enumeration.positions.get(symbol);
            let unknown = || invalid(value, &format!("is not a symbol of {}", node.describe()));
            write_size(out, *position.ok_or_else(unknown)?);
        }
        _ => return Err(mismatch(&node.describe(), value)),
    }
    Ok(())
}

fn integer(node: &Node, value: &Json) -> Result<i64, PayloadError> {
    const LONG_DIGITS_MAX: usize = 19;
    let example = node.logical.and_then(time::example);
    let number = match (value, node.logical.zip(example)) {
        (Json::Number(text), _) => text.parse().ok().or_else(|| {
            // Many JSON writers spell integers as 1.0 or 1e3.
            let sign = if text.starts_with('-') { "-" } else { "" };
            let digits = unscaled_digits(text, 0, LONG_DIGITS_MAX)?;
            format!("{sign}0{digits}").parse().ok()
        }),
        (Json::String(text), Some((logical, example))) => {
            let expected = || mismatch(&format!("an integer or text like {example:?}"), value);
            Some(time::parse(text, logical).ok_or_else(expected)?)
        }
        _ => return Err(mismatch(node.kind.name(), value)),
    };
    let bits = match node.kind {
        Kind::Int => 32,
        _ => 64,
    };
    number
        .filter(|it| bits == 64 || i32::try_from(*it).is_ok())
        .ok_or_else(|| invalid(value, &format!("is not a {bits}-bit integer")))
}

fn floating(node: &Node, value: &Json, out: &mut Vec<u8>) -> Result<(), PayloadError> {
    let (text, must_be_finite) = match value {
        Json::Number(text) => (text, true),
        Json::String(text) if matches!(&**text, "NaN" | "Infinity" | "-Infinity") => (text, false),
        _ => return Err(mismatch(node.kind.name(), value)),
    };
    let written = if matches!(node.kind, Kind::Float) {
        let number = text.parse::<f32>().ok();
        let number = number.filter(|it| it.is_finite() == must_be_finite);
        number.map(|it| out.extend(it.to_le_bytes()))
    } else {
        let number = text.parse::<f64>().ok();
        let number = number.filter(|it| it.is_finite() == must_be_finite);
        number.map(|it| out.extend(it.to_le_bytes()))
    };
    written.ok_or_else(|| invalid(value, &format!("is too large for a {}", node.kind.name())))
}

/// Returns the content of a value of a `bytes` or fixed type.
pub(super) fn bytes(node: &Node, value: &Json, source: Source) -> Result<Vec<u8>, PayloadError> {
    match (value, Decimal::of(node)) {
        (Json::Number(text), Some(decimal)) => {
            decimal.parse(text).map_err(|it| invalid(value, &it))
        }
        (Json::String(_), Some(_)) if matches!(source, Source::Row | Source::Cell) => {
            Err(mismatch("a decimal number", value))
        }
        // In Avro's JSON encoding "12" is the two bytes of 12594. Either guess could corrupt data.
        (Json::String(text), Some(_))
            if source == Source::Json && text.len() <= DECIMAL_BYTES_MAX && is_number(text) =>
        {
            let advice = "could mean digits or bytes: write the decimal as a JSON number";
            Err(invalid(value, advice))
        }
        (Json::String(text), _) => {
            let bytes: Result<_, _> = text.chars().map(u8::try_from).collect();
            bytes.map_err(|_| invalid(value, "has a character above U+00FF, which is not a byte"))
        }
        (_, Some(_)) => Err(mismatch("a decimal number", value)),
        (_, None) => Err(mismatch(&node.describe(), value)),
    }
}

pub(super) fn mismatch(expected: &str, value: &Json) -> PayloadError {
    PayloadError::new(format!("expected {expected}, but found {}", show(value)))
}

fn invalid(value: &Json, problem: &str) -> PayloadError {
    PayloadError::new(format!("{} {problem}", show(value)))
}

fn show(value: &Json) -> String {
    match value {
        Json::Number(text) => excerpt(text),
        Json::String(text) => quoted(text),
        _ => value.kind().to_owned(),
    }
}
