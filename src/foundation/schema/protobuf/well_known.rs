//! Recognizes the types of `google.protobuf` that have a special JSON form, and converts those
//! that are strings in JSON.

use prost_reflect::prost_types::Timestamp;

use super::fields::{PresentFields, items_of, last_item};
use super::kind::{Kind, int32};
use super::tree::camel_case;
use super::types::{MessageType, ROOT_SCOPE, Types, WellKnown};

pub(super) const PACKAGE: &str = "google.protobuf";

/// The years 1 to 9999.
const TIMESTAMP_SECONDS: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
/// 10,000 years.
const DURATION_SECONDS_MAX: u64 = 315_576_000_000;
const NANOS_PER_SECOND: u32 = 1_000_000_000;

const TYPES: [(&str, WellKnown); 16] = [
    ("Any", WellKnown::Any),
    ("Timestamp", WellKnown::Timestamp),
    ("Duration", WellKnown::Duration),
    ("FieldMask", WellKnown::FieldMask),
    ("Value", WellKnown::Value),
    ("Struct", WellKnown::Wrapper),
    ("ListValue", WellKnown::Wrapper),
    ("DoubleValue", WellKnown::Wrapper),
    ("FloatValue", WellKnown::Wrapper),
    ("Int64Value", WellKnown::Wrapper),
    ("UInt64Value", WellKnown::Wrapper),
    ("Int32Value", WellKnown::Wrapper),
    ("UInt32Value", WellKnown::Wrapper),
    ("BoolValue", WellKnown::Wrapper),
    ("StringValue", WellKnown::Wrapper),
    ("BytesValue", WellKnown::Wrapper),
];

/// Marks the well-known types. A schema can declare other types with their names, so the fields
/// are checked too.
pub(super) fn mark_types(types: &mut Types) {
    for (name, well_known) in TYPES {
        if let Some(index) = types.message_in(ROOT_SCOPE, &format!("{PACKAGE}.{name}")) {
            let message = &mut types.messages[index];
            message.well_known = has_fields_of(message, well_known).then_some(well_known);
        }
    }
}

fn has_fields_of(message: &MessageType, well_known: WellKnown) -> bool {
    let fields = message.fields.iter();
    let shape: Vec<_> = fields
        .map(|it| (it.number, it.kind, it.is_repeated()))
        .collect();
    match well_known {
        WellKnown::Any => shape == [(1, Kind::String, false), (2, Kind::Bytes, false)],
        WellKnown::Timestamp | WellKnown::Duration => {
            shape == [(1, Kind::Int64, false), (2, Kind::Int32, false)]
        }
        WellKnown::FieldMask => shape == [(1, Kind::String, true)],
        WellKnown::Wrapper => {
            matches!(shape[..], [(1, kind, is_repeated)] if is_repeated || kind.message().is_none())
        }
        WellKnown::Value => {
            shape.iter().map(|it| it.0).eq(1..=6)
                && message.fields.iter().all(|it| it.oneof == Some(0))
        }
    }
}

/// Returns the message that the type URL of an `Any` names, if the schema has it.
pub(super) fn any_type(types: &Types, url: &str) -> Option<usize> {
    types.message_in(ROOT_SCOPE, url.rsplit_once('/')?.1)
}

/// Returns the string that a message is in JSON, if it has that form.
pub(super) fn format(well_known: WellKnown, fields: &PresentFields<'_>) -> Option<String> {
    let seconds = last_item(items_of(fields, 1)).bits().cast_signed();
    let nanos = int32(last_item(items_of(fields, 2)).bits());
    match well_known {
        WellKnown::Timestamp => format_timestamp(seconds, nanos),
        WellKnown::Duration => format_duration(seconds, nanos),
        WellKnown::FieldMask => items_of(fields, 1)
            .iter()
            .try_fold(String::new(), |text, it| {
                let comma = if text.is_empty() { "" } else { "," };
                Some(text + comma + &format_mask_path(it.bytes())?)
            }),
        _ => None,
    }
}

pub(super) fn format_timestamp(seconds: i64, nanos: i32) -> Option<String> {
    let is_valid =
        TIMESTAMP_SECONDS.contains(&seconds) && u32::try_from(nanos).ok()? < NANOS_PER_SECOND;
    is_valid.then(|| Timestamp { seconds, nanos }.to_string())
}

/// Splits nanoseconds since 1970 into the fields of a timestamp.
pub(super) fn split_timestamp(nanos: i128) -> Option<(i64, i32)> {
    let seconds = nanos.div_euclid(NANOS_PER_SECOND.into()).try_into().ok()?;
    let nanos = nanos.rem_euclid(NANOS_PER_SECOND.into()).try_into().ok()?;
    TIMESTAMP_SECONDS
        .contains(&seconds)
        .then_some((seconds, nanos))
}

/// Reads a timestamp whose time or offset may be missing, as midnight or UTC.
pub(super) fn parse_incomplete_timestamp(text: &str) -> Option<(i64, i32)> {
    // prost also reads years with a sign and any number of digits.
    if !text.starts_with(|it: char| it.is_ascii_digit()) {
        return None;
    }
    let Timestamp { seconds, nanos } = text.parse().ok()?;
    TIMESTAMP_SECONDS
        .contains(&seconds)
        .then_some((seconds, nanos))
}

fn format_duration(seconds: i64, nanos: i32) -> Option<String> {
    let (whole, fraction) = (seconds.unsigned_abs(), nanos.unsigned_abs());
    let has_mixed_signs = seconds.signum() * i64::from(nanos.signum()) < 0;
    if whole > DURATION_SECONDS_MAX || fraction >= NANOS_PER_SECOND || has_mixed_signs {
        return None;
    }
    let sign = if seconds < 0 || nanos < 0 { "-" } else { "" };
    let digits = format!("{fraction:09}");
    let digits = digits.trim_end_matches("000");
    let point = if digits.is_empty() { "" } else { "." };
    Some(format!("{sign}{whole}{point}{digits}s"))
}

pub(super) fn parse_duration(text: &str) -> Option<(i64, i32)> {
    let text = text.strip_suffix('s')?;
    let (sign, unsigned) = text.strip_prefix('-').map_or((1, text), |it| (-1, it));
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, "0"));
    if fraction.len() > 9
        || !whole
            .bytes()
            .chain(fraction.bytes())
            .all(|it| it.is_ascii_digit())
    {
        return None;
    }
    let seconds: i64 = whole.parse().ok()?;
    let nanos: i32 = format!("{fraction:0<9}").parse().ok()?;
    let is_valid = seconds.unsigned_abs() <= DURATION_SECONDS_MAX;
    is_valid.then_some((i64::from(sign) * seconds, sign * nanos))
}

/// Returns the JSON form of a field mask's path, unless it cannot be converted back.
fn format_mask_path(path: &[u8]) -> Option<String> {
    let path = str::from_utf8(path).ok()?;
    let converted = camel_case(path);
    let is_valid = !path.is_empty() && !path.contains(',') && parse_mask_path(&converted) == path;
    is_valid.then_some(converted)
}

pub(super) fn parse_mask_path(text: &str) -> String {
    let mut path = String::new();
    for character in text.chars() {
        path.extend(character.is_ascii_uppercase().then_some('_'));
        path.push(character.to_ascii_lowercase());
    }
    path
}
