//! Encodes the values that are scalars in JSON: numbers, enums, bytes and some well-known types.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_PAD_INDIFFERENT, URL_SAFE_PAD_INDIFFERENT};

use super::fields::present_fields;
use super::kind::{Kind, int32, low_bits};
use super::types::{EnumType, MessageType, Types, WellKnown};
use super::well_known;
use super::wire::{self, Item, WireType};
use crate::common::{Input, PayloadError, excerpt};
use crate::json::{Json, is_number};
use crate::text::{
    TextOptions, TimeType, exact_integer, invalid, mismatch, warn_if_digits_are_lost,
    warn_if_rounded,
};
use crate::warnings::Warnings;

pub(super) const NON_FINITE: [&str; 3] = ["NaN", "Infinity", "-Infinity"];

pub(super) fn expected(what: &str, value: &Json) -> PayloadError {
    mismatch(what, value, Input::Json)
}

/// Returns the bits of a number, boolean or enum value.
pub(super) fn number_bits(
    types: &Types,
    kind: Kind,
    value: &Json,
    warnings: &mut Warnings,
) -> Result<u64, PayloadError> {
    let bits = match (kind, value) {
        (Kind::Bool, Json::Bool(flag)) => Some(u64::from(*flag)),
        (Kind::Enum(index), Json::Null) if types.enums[index].is_null => Some(0),
        (_, Json::Number(text) | Json::String(text)) => match kind {
            Kind::Float | Kind::Double => float_bits(kind, text, warnings),
            Kind::Enum(index) => enum_bits(&types.enums[index], text, warnings),
            _ => {
                warn_if_rounded(text, warnings);
                exact_integer(text).and_then(|it| kind.integer_bits(it))
            }
        },
        _ => None,
    };
    bits.ok_or_else(|| {
        let what = format!("a value of type {}", types.type_name(kind));
        match value {
            // A number may be in quotes, so they are not the cause.
            Json::String(text) if is_number(text) => expected(&what, &Json::Number(excerpt(text))),
            _ => expected(&what, value),
        }
    })
}

fn float_bits(kind: Kind, text: &str, warnings: &mut Warnings) -> Option<u64> {
    let bits = kind.float_bits(text)?;
    match kind {
        _ if !is_number(text) => {}
        Kind::Float => warn_if_digits_are_lost(text, f32::from_bits(low_bits(bits)), warnings),
        _ => warn_if_digits_are_lost(text, f64::from_bits(bits), warnings),
    }
    (kind.float(bits).is_finite() || NON_FINITE.contains(&text)).then_some(bits)
}

fn enum_bits(enumeration: &EnumType, text: &str, warnings: &mut Warnings) -> Option<u64> {
    let named = enumeration.numbers.get(text).map(|it| (*it).into());
    let bits = Kind::Int32.integer_bits(named.or_else(|| exact_integer(text))?)?;
    let (number, name) = (int32(bits), &enumeration.name);
    if enumeration.is_closed && !enumeration.names.contains_key(&number) {
        warnings.add("closed enum", None, || {
            format!("{number} is not a value of the proto2 enum {name}, so consumers skip it")
        });
    }
    Some(bits)
}

/// Returns the seconds and nanoseconds of a timestamp. `options` is set for a cell.
pub(super) fn timestamp(
    text: &str,
    options: Option<&TextOptions>,
    warnings: &mut Warnings,
) -> Result<(i64, i32), PayloadError> {
    const TYPE: TimeType = TimeType::Timestamp(9);
    let refuse = |problem: &str| invalid(&Json::String(excerpt(text)), problem);
    let parsed = match options {
        Some(options) => options.time(text, TYPE, warnings),
        None => TYPE.parse(text, warnings).map_err(|it| refuse(&it)),
    };
    match parsed {
        Ok(nanos) => well_known::split_timestamp(nanos)
            .ok_or_else(|| refuse("is not in the years 1 to 9999")),
        Err(error) => {
            let (seconds, nanos) = well_known::parse_incomplete_timestamp(text).ok_or(error)?;
            warnings.add("incomplete time", None, || {
                let read = well_known::format_timestamp(seconds, nanos).unwrap_or_default();
                format!(
                    "{:?} is read as {read}; write the time with its time zone offset",
                    excerpt(text)
                )
            });
            Ok((seconds, nanos))
        }
    }
}

/// Warns about a time that was given by its fields, such as milliseconds in `seconds`. It is not
/// refused, because it may have been decoded from a record.
pub(super) fn warn_if_out_of_range(
    message: &MessageType,
    encoded: &[u8],
    warnings: &mut Warnings,
) -> Result<(), PayloadError> {
    if let Some(kind @ (WellKnown::Timestamp | WellKnown::Duration)) = message.well_known
        && well_known::format(kind, &present_fields(message, &[Item::Bytes(encoded)])?).is_none()
    {
        warnings.add("time range", None, || {
            format!("the seconds or nanos are outside the range of a {kind:?}")
        });
    }
    Ok(())
}

/// Encodes a message whose JSON is not an object.
pub(super) fn string_form(
    well_known: Option<WellKnown>,
    value: &Json,
    warnings: &mut Warnings,
) -> Result<Vec<u8>, PayloadError> {
    let mut out = Vec::new();
    let text = value.as_str();
    let (seconds, nanos) = match well_known {
        Some(WellKnown::Timestamp) => {
            let text = text
                .ok_or_else(|| expected("a timestamp such as \"2024-05-01T12:00:00Z\"", value))?;
            timestamp(text, None, warnings)?
        }
        Some(WellKnown::Duration) => text
            .and_then(well_known::parse_duration)
            .ok_or_else(|| expected("a duration such as \"1.5s\"", value))?,
        Some(WellKnown::FieldMask) => {
            let paths = text.ok_or_else(|| expected("a string of field paths", value))?;
            for path in paths.split(',').filter(|it| !it.is_empty()) {
                wire::put_bytes(&mut out, 1, well_known::parse_mask_path(path));
            }
            return Ok(out);
        }
        _ => return Err(expected("an object", value)),
    };
    for (number, part) in [(1, seconds), (2, nanos.into())] {
        if part != 0 {
            wire::put_field(
                &mut out,
                number,
                WireType::Varint,
                Item::Number(part.cast_unsigned()),
            );
        }
    }
    Ok(out)
}

pub(super) fn base64_bytes(value: &Json) -> Option<Vec<u8>> {
    let text = value.as_str()?;
    let standard = STANDARD_PAD_INDIFFERENT.decode(text);
    standard
        .or_else(|_| URL_SAFE_PAD_INDIFFERENT.decode(text))
        .ok()
}
