//! Encodes JSON in the proto3 JSON mapping, or a row of text, as a payload.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_PAD_INDIFFERENT, URL_SAFE_PAD_INDIFFERENT};

use super::kind::Kind;
use super::types::{FieldType, MessageType, ROOT_SCOPE, Types, WellKnown};
use super::validate::validate_message;
use super::well_known;
use super::wire::{self, Item, WireError, WireType};
use crate::common::{DEPTH_MAX, Input, PayloadError, excerpt};
use crate::json::{Json, is_number};

type Member = (String, Json);

pub(super) fn encode_message(
    types: &Types,
    message: usize,
    value: &Json,
    input: Input,
) -> Result<Vec<u8>, PayloadError> {
    let encoder = Encoder { types };
    let payload = match (input, value) {
        (Input::Text, Json::Object(row)) => encoder.members(message, row.iter(), input, 1)?,
        _ => encoder.message(message, value, 1)?,
    };
    // This finds the required fields that are missing.
    validate_message(types, message, &payload, 1)?;
    Ok(payload)
}

fn expected(what: &str, value: &Json) -> PayloadError {
    let found = match value {
        Json::String(text) => format!("{:?}", excerpt(text)),
        Json::Number(text) => excerpt(text),
        other => other.kind().to_owned(),
    };
    PayloadError::new(format!("expected {what}, but found {found}"))
}

struct Encoder<'a> {
    types: &'a Types,
}

impl Encoder<'_> {
    fn well_known(&self, kind: Kind) -> Option<WellKnown> {
        self.types.messages[kind.message()?].well_known
    }

    fn message(&self, index: usize, value: &Json, depth: usize) -> Result<Vec<u8>, PayloadError> {
        if depth > DEPTH_MAX {
            return Err(WireError::TooDeep.into());
        }
        let message = &self.types.messages[index];
        let mut out = Vec::new();
        match (message.well_known, value) {
            (Some(WellKnown::Wrapper), _) => {
                self.field(&mut out, &message.fields[0], value, depth)?
            }
            (Some(WellKnown::Value), _) => {
                self.field(&mut out, value_member(message, value), value, depth)?
            }
            (Some(WellKnown::Any), Json::Object(members)) if value.get("@type").is_some() => {
                return self.any(value, members, depth);
            }
            (_, Json::Object(members)) => {
                return self.members(index, members.iter(), Input::Json, depth);
            }
            (well_known, _) => return string_form(well_known, value),
        }
        Ok(out)
    }

    fn any(&self, value: &Json, members: &[Member], depth: usize) -> Result<Vec<u8>, PayloadError> {
        let url = value.get("@type").unwrap_or(&Json::Null);
        let name = url.as_str().unwrap_or_default();
        let index = well_known::any_type(self.types, name).ok_or_else(|| {
            expected("the URL of a type that the schema has", url).in_field("@type")
        })?;

        let others = members.iter().filter(|it| it.0 != "@type");
        let contents = match (self.types.messages[index].well_known, value.get("value")) {
            (None, _) => self.members(index, others, Input::Json, depth + 1)?,
            (Some(_), Some(inner)) if members.len() == 2 => self
                .message(index, inner, depth + 1)
                .map_err(|it| it.in_field("value"))?,
            (Some(_), _) => return Err(PayloadError::new("expected only @type and value")),
        };
        validate_message(self.types, index, &contents, depth + 1)?;

        let mut out = Vec::new();
        wire::put_bytes(&mut out, 1, name);
        if !contents.is_empty() {
            wire::put_bytes(&mut out, 2, contents);
        }
        Ok(out)
    }

    /// Encodes the members of an object in the order of their field numbers.
    fn members<'a>(
        &self,
        index: usize,
        members: impl Iterator<Item = &'a Member>,
        input: Input,
        depth: usize,
    ) -> Result<Vec<u8>, PayloadError> {
        let (mut fields, mut oneofs) = (BTreeMap::new(), BTreeMap::new());
        for (key, value) in members {
            let error = |reason: String| PayloadError::new(reason).in_field(key);
            let field = self.find_field(index, key).ok_or_else(|| {
                let name = self.types.type_name(Kind::Message(index));
                error(format!("the message {name} has no such field"))
            })?;
            let value = match (input, value) {
                (Input::Text, Json::String(text)) => self
                    .convert_text(field, text)
                    .map_err(error)?
                    .map(Cow::Owned),
                (_, Json::Null) if !self.accepts_null(field) => None,
                _ => Some(Cow::Borrowed(value)),
            };
            let Some(value) = value else { continue };

            if let Some((other, ..)) = fields.insert(field.number, (key, field, value)) {
                return Err(error(format!(
                    "the field is also given as {}",
                    excerpt(other)
                )));
            }
            if let Some(other) = field.oneof.and_then(|it| oneofs.insert(it, key)) {
                return Err(error(format!(
                    "{} is in the same oneof and is set too",
                    excerpt(other)
                )));
            }
        }

        let mut out = Vec::new();
        for (key, field, value) in fields.values() {
            self.field(&mut out, field, value, depth)
                .map_err(|it| it.in_field(key))?;
        }
        Ok(out)
    }

    fn find_field(&self, message: usize, key: &str) -> Option<&FieldType> {
        self.types.messages[message].field_named(key).or_else(|| {
            let name = key.strip_prefix('[')?.strip_suffix(']')?;
            self.types.resolve_extension(ROOT_SCOPE, name, message)
        })
    }

    /// Returns whether `null` is a value of the field, and not its absence.
    fn accepts_null(&self, field: &FieldType) -> bool {
        !field.is_repeated()
            && match field.kind {
                Kind::Enum(index) => self.types.enums[index].is_null,
                kind => self.well_known(kind) == Some(WellKnown::Value),
            }
    }

    /// Converts a cell of a text row to the field's JSON, or to `None` if the field is absent.
    fn convert_text(&self, field: &FieldType, text: &str) -> Result<Option<Json>, String> {
        // A row has cells for all members of a oneof, so an empty string cannot select one.
        let is_string = field.kind == Kind::String && !field.is_repeated() && field.oneof.is_none();
        if text.is_empty() && !is_string && !field.is_required() {
            return Ok(None);
        }
        let string = || Json::String(text.to_owned());
        let parsed = || Json::parse(text).map_err(|it| it.to_string());
        let field = match (self.well_known(field.kind), field.kind.message()) {
            (Some(WellKnown::Wrapper), Some(index)) if !field.is_repeated() => {
                &self.types.messages[index].fields[0]
            }
            _ => field,
        };
        Ok(Some(match (field.kind, self.well_known(field.kind)) {
            _ if field.is_repeated() => parsed()?,
            (_, Some(WellKnown::Value)) => parsed().unwrap_or_else(|_| string()),
            (_, Some(WellKnown::Timestamp | WellKnown::Duration | WellKnown::FieldMask)) => {
                string()
            }
            (Kind::Message(_) | Kind::Group(_), _) => parsed()?,
            (Kind::Bool, _) if text == "1" || text.eq_ignore_ascii_case("true") => Json::Bool(true),
            (Kind::Bool, _) if text == "0" || text.eq_ignore_ascii_case("false") => {
                Json::Bool(false)
            }
            _ => string(),
        }))
    }

    /// Appends a field. `depth` is that of the enclosing message.
    fn field(
        &self,
        out: &mut Vec<u8>,
        field: &FieldType,
        value: &Json,
        depth: usize,
    ) -> Result<(), PayloadError> {
        if !field.is_repeated() {
            return self.single(out, field, value, field.has_implicit_presence(), depth);
        }
        match (self.types.map_fields(field), value) {
            (Some(entry), Json::Object(members)) => {
                for member in members {
                    let encoded = self
                        .map_entry(entry, member, depth + 1)
                        .map_err(|it| it.in_field(&member.0))?;
                    wire::put_field(
                        out,
                        field.number,
                        field.kind.wire_type(),
                        Item::Bytes(&encoded),
                    );
                }
            }
            (Some(_), _) => return Err(expected("an object", value)),
            (None, Json::Array(items)) if field.is_packed && !items.is_empty() => {
                let mut packed = Vec::new();
                for (index, item) in items.iter().enumerate() {
                    let bits = self
                        .number(field.kind, item)
                        .map_err(|it| it.in_item(index))?;
                    wire::put_number(&mut packed, field.kind.wire_type(), bits);
                }
                wire::put_bytes(out, field.number, packed);
            }
            (None, Json::Array(items)) => {
                for (index, item) in items.iter().enumerate() {
                    self.single(out, field, item, false, depth)
                        .map_err(|it| it.in_item(index))?;
                }
            }
            (None, _) => return Err(expected("an array", value)),
        }
        Ok(())
    }

    fn map_entry(
        &self,
        (key_field, value_field): (&FieldType, &FieldType),
        (key, value): &Member,
        depth: usize,
    ) -> Result<Vec<u8>, PayloadError> {
        let key = match (key_field.kind, key.parse()) {
            (Kind::Bool, Ok(flag)) => Json::Bool(flag),
            _ => Json::String(key.clone()),
        };
        let mut out = Vec::new();
        self.single(&mut out, key_field, &key, false, depth)?;
        self.single(&mut out, value_field, value, false, depth)?;
        Ok(out)
    }

    /// Appends one value with its tag.
    fn single(
        &self,
        out: &mut Vec<u8>,
        field: &FieldType,
        value: &Json,
        omits_zero: bool,
        depth: usize,
    ) -> Result<(), PayloadError> {
        let bytes;
        let item = match (field.kind, value) {
            (Kind::Message(index) | Kind::Group(index), _) => {
                bytes = self.message(index, value, depth + 1)?;
                Item::Bytes(&bytes)
            }
            (Kind::String, Json::String(text)) => Item::Bytes(text.as_bytes()),
            (Kind::String, _) => return Err(expected("a string", value)),
            (Kind::Bytes, _) => {
                bytes = base64_bytes(value).ok_or_else(|| expected("base64 text", value))?;
                Item::Bytes(&bytes)
            }
            (kind, _) => Item::Number(self.number(kind, value)?),
        };
        if !omits_zero || !field.kind.is_zero(item) {
            wire::put_field(out, field.number, field.kind.wire_type(), item);
        }
        Ok(())
    }

    /// Returns the bits of a number, boolean or enum value.
    fn number(&self, kind: Kind, value: &Json) -> Result<u64, PayloadError> {
        let bits = match (kind, value) {
            (Kind::Bool, Json::Bool(flag)) => Some(u64::from(*flag)),
            (Kind::Enum(index), Json::Null) if self.types.enums[index].is_null => Some(0),
            (_, Json::Number(text) | Json::String(text)) => match kind {
                Kind::Float | Kind::Double => float_bits(kind, text),
                Kind::Enum(index) => {
                    let named = self.types.enums[index]
                        .numbers
                        .get(text)
                        .map(|it| (*it).into());
                    named
                        .or_else(|| integer(text))
                        .and_then(|it| kind.integer_bits(it))
                }
                _ => integer(text).and_then(|it| kind.integer_bits(it)),
            },
            _ => None,
        };
        bits.ok_or_else(|| {
            expected(
                &format!("a value of type {}", self.types.type_name(kind)),
                value,
            )
        })
    }
}

/// Returns the member of `google.protobuf.Value` that holds this kind of JSON.
fn value_member<'a>(message: &'a MessageType, value: &Json) -> &'a FieldType {
    &message.fields[match value {
        Json::Null => 0,
        Json::Number(_) => 1,
        Json::String(_) => 2,
        Json::Bool(_) => 3,
        Json::Object(_) => 4,
        Json::Array(_) => 5,
    }]
}

/// Encodes a message whose JSON is not an object.
fn string_form(well_known: Option<WellKnown>, value: &Json) -> Result<Vec<u8>, PayloadError> {
    let mut out = Vec::new();
    let text = value.as_str();
    let (seconds, nanos) = match well_known {
        Some(WellKnown::Timestamp) => text
            .and_then(well_known::parse_timestamp)
            .ok_or_else(|| expected("a timestamp such as \"2024-05-01T12:00:00Z\"", value))?,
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

fn base64_bytes(value: &Json) -> Option<Vec<u8>> {
    let text = value.as_str()?;
    let standard = STANDARD_PAD_INDIFFERENT.decode(text);
    standard
        .or_else(|_| URL_SAFE_PAD_INDIFFERENT.decode(text))
        .ok()
}

fn float_bits(kind: Kind, text: &str) -> Option<u64> {
    let bits = kind.float_bits(text)?;
    let is_valid = kind.float(bits).is_finite() || matches!(text, "NaN" | "Infinity" | "-Infinity");
    is_valid.then_some(bits)
}

/// Parses an integer exactly, also if it is written with a fraction or an exponent.
fn integer(text: &str) -> Option<i128> {
    if let Ok(plain) = text.parse() {
        return Some(plain);
    }
    if !is_number(text) {
        return None;
    }
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let fraction = fraction.trim_end_matches('0');
    let digits: i128 = format!("{whole}{fraction}").parse().ok()?;
    let shift = exponent
        .parse::<i32>()
        .ok()?
        .checked_sub(fraction.len().try_into().ok()?)?;
    let scale = 10_i128.checked_pow(shift.unsigned_abs())?;
    match shift {
        0.. => digits.checked_mul(scale),
        _ => (digits % scale == 0).then(|| digits / scale),
    }
}
