//! The types of JSON values, and JSON Schema's rules for equality and numbers.

use std::cmp::Ordering;
use std::fmt::{self, Write as _};
use std::ops::{BitAnd, BitOr};

use serde_json::{Number, Value};

/// A set of JSON types.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Types(u8);

impl Types {
    pub(super) const NONE: Self = Self(0);
    pub(super) const NULL: Self = Self(1);
    pub(super) const BOOLEAN: Self = Self(2);
    pub(super) const INTEGER: Self = Self(4);
    const FRACTION: Self = Self(8);
    pub(super) const NUMBER: Self = Self(4 | 8);
    pub(super) const STRING: Self = Self(16);
    pub(super) const ARRAY: Self = Self(32);
    pub(super) const OBJECT: Self = Self(64);
    pub(super) const ALL: Self = Self(127);

    const NAMES: [(&str, Self); 7] = [
        ("boolean", Self::BOOLEAN),
        ("integer", Self::INTEGER),
        ("number", Self::NUMBER),
        ("string", Self::STRING),
        ("array", Self::ARRAY),
        ("object", Self::OBJECT),
        ("null", Self::NULL),
    ];

    pub(super) fn named(name: &str) -> Option<Self> {
        Self::NAMES.iter().find(|it| it.0 == name).map(|it| it.1)
    }

    pub(super) fn of(value: &Value) -> Self {
        match value {
            Value::Null => Self::NULL,
            Value::Bool(_) => Self::BOOLEAN,
            Value::Number(number) => Self::of_number(number),
            Value::String(_) => Self::STRING,
            Value::Array(_) => Self::ARRAY,
            Value::Object(_) => Self::OBJECT,
        }
    }

    pub(super) fn of_number(number: &Number) -> Self {
        match !number.is_f64() || float(number).fract() == 0.0 {
            true => Self::INTEGER,
            false => Self::FRACTION,
        }
    }

    pub(super) fn is_empty(self) -> bool {
        self == Self::NONE
    }

    pub(super) fn overlaps(self, other: Self) -> bool {
        !(self & other).is_empty()
    }

    pub(super) fn contains(self, other: Self) -> bool {
        self & other == other
    }

    /// Returns the set without the distinction between integers and other numbers.
    pub(super) fn widened(self) -> Self {
        match self.overlaps(Self::NUMBER) {
            true => self | Self::NUMBER,
            false => self,
        }
    }

    /// Returns each type as a set of its own.
    pub(super) fn each(self) -> impl Iterator<Item = Self> {
        let types = (0..7).map(|bit| Self(1 << bit));
        types.filter(move |it| self.contains(*it))
    }

    /// Returns the names for the `type` keyword.
    pub(super) fn names(self) -> Vec<&'static str> {
        let is_named = |types: Self| match types {
            Self::INTEGER => self & Self::NUMBER == Self::INTEGER,
            Self::NUMBER => self.overlaps(Self::FRACTION),
            other => self.overlaps(other),
        };
        let named = Self::NAMES.iter().filter(|it| is_named(it.1));
        named.map(|it| it.0).collect()
    }
}

impl Default for Types {
    fn default() -> Self {
        Self::ALL
    }
}

impl BitAnd for Types {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl BitOr for Types {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl FromIterator<Self> for Types {
    fn from_iter<I: IntoIterator<Item = Self>>(sets: I) -> Self {
        sets.into_iter().fold(Self::NONE, BitOr::bitor)
    }
}

impl fmt::Display for Types {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::NONE => f.write_str("no value"),
            Self::ALL => f.write_str("any type"),
            _ => f.write_str(&self.names().join(" or ")),
        }
    }
}

/// Appends a JSON text that is the same for equal values, such as `1` and `1.0`.
pub(super) fn write_identity(out: &mut String, value: &Value) {
    match value {
        Value::Number(number) => {
            let _ = match integer(number) {
                Some(integer) => write!(out, "{integer}"),
                None => write!(out, "{number}"),
            };
        }
        Value::Array(items) => {
            out.push('[');
            for (index, item) in items.iter().enumerate() {
                out.extend((index > 0).then_some(','));
                write_identity(out, item);
            }
            out.push(']');
        }
        Value::Object(members) => {
            let mut members: Vec<_> = members.iter().collect();
            members.sort_unstable_by_key(|it| it.0);
            out.push('{');
            for (index, (key, member)) in members.into_iter().enumerate() {
                out.extend((index > 0).then_some(','));
                crate::json::write_string(out, key);
                out.push(':');
                write_identity(out, member);
            }
            out.push('}');
        }
        other => {
            let _ = write!(out, "{other}");
        }
    }
}

pub(super) fn float(number: &Number) -> f64 {
    number.as_f64().unwrap_or_default()
}

/// Returns the exact value of a whole number, however it was written.
#[expect(clippy::cast_possible_truncation, reason = "the range is checked")]
pub(super) fn integer(number: &Number) -> Option<i128> {
    let float = float(number);
    let whole = (float.fract() == 0.0 && float.abs() < 1e38).then_some(float as i128);
    number.as_i128().or(whole)
}

pub(super) fn compare_numbers(a: &Number, b: &Number) -> Ordering {
    match (float(a), float(b)) {
        (a, b) if a != b => a.total_cmp(&b),
        // Different integers can round to the same float.
        (a, _) if a.abs() < 1e15 => Ordering::Equal,
        _ => integer(a).cmp(&integer(b)),
    }
}

/// Returns whether a positive number is a multiple of another. The arithmetic is decimal, because
/// 0.3 is not a multiple of 0.1 in binary.
pub(super) fn is_multiple(number: &Number, divisor: &Number) -> bool {
    let (Some((digits, exponent)), Some((divisor, divisor_exponent))) =
        (decimal(number), decimal(divisor))
    else {
        return false;
    };
    // Beyond 64 factors of ten, the divisor has no factor of two or five left to cancel.
    let zeros = 0..(exponent - divisor_exponent).min(64);
    exponent >= divisor_exponent && zeros.fold(digits % divisor, |it, _| it * 10 % divisor) == 0
}

/// Returns a positive number's digits, without trailing zeros, and its power of ten.
fn decimal(number: &Number) -> Option<(u128, i32)> {
    let text = match number.as_u64() {
        Some(integer) => format!("{integer:e}"),
        None => format!("{:e}", float(number)),
    };
    let (mantissa, exponent) = text.split_once('e')?;
    let digits = mantissa.replace('.', "");
    let digits = digits.trim_end_matches('0');
    let exponent = exponent.parse::<i32>().ok()? + 1 - i32::try_from(digits.len()).ok()?;
    Some((digits.parse().ok()?, exponent))
}
