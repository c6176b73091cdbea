//! Decodes a payload with the proto3 JSON mapping, using the field names of the `.proto` file.
//!
//! A well-known type whose value has no special form, such as an `Any` of an unknown type or a
//! `Timestamp` out of range, is written as an ordinary message.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::fields::{Present, PresentFields, items_of, last_item, present_fields};
use super::kind::{Kind, int32, low_bits};
use super::types::{FieldType, MessageType, Types, WellKnown};
use super::validate::validate_message;
use super::well_known;
use super::wire::Item;
use crate::common::{DECODED_BYTES_MAX, PayloadError};
use crate::json::write_string;

pub(super) fn decode_message(
    types: &Types,
    message: usize,
    payload: &[u8],
) -> Result<String, PayloadError> {
    // This also bounds the depth of the recursion below.
    validate_message(types, message, payload, 1)?;
    let out = String::new();
    let mut decoder = Decoder { types, out };
    decoder.value(Kind::Message(message), &[Item::Bytes(payload)], 0)?;
    Ok(decoder.out)
}

struct Decoder<'a> {
    types: &'a Types,
    out: String,
}

impl Decoder<'_> {
    /// Writes a comma, unless an object or array has just started.
    fn separate(&mut self) {
        if !self.out.ends_with(['{', '[']) {
            self.out.push(',');
        }
    }

    fn key(&mut self, key: &str) {
        self.separate();
        write_string(&mut self.out, key);
        self.out.push(':');
    }

    fn check_size(&self, more: usize) -> Result<(), PayloadError> {
        if self.out.len() + more > DECODED_BYTES_MAX {
            let reason = format!("the record's JSON is larger than {DECODED_BYTES_MAX} bytes");
            return Err(PayloadError::new(reason));
        }
        Ok(())
    }

    /// Writes the single value that `items` add up to. `depth` is that of the enclosing message.
    fn value(&mut self, kind: Kind, items: &[Item<'_>], depth: usize) -> Result<(), PayloadError> {
        match kind.message() {
            Some(index) => self.message(&self.types.messages[index], items, depth + 1)?,
            None => {
                self.check_size(last_item(items).bytes().len())?;
                self.scalar(kind, last_item(items));
            }
        }
        self.check_size(0)
    }

    fn scalar(&mut self, kind: Kind, item: Item<'_>) {
        let (out, bits) = (&mut self.out, item.bits());
        let _ = match kind {
            Kind::String => return write_string(out, &String::from_utf8_lossy(item.bytes())),
            Kind::Bytes => write!(out, "\"{}\"", STANDARD.encode(item.bytes())),
            Kind::Bool => write!(out, "{}", bits != 0),
            Kind::Float | Kind::Double => match kind.float(bits) {
                f64::INFINITY => write!(out, "\"Infinity\""),
                f64::NEG_INFINITY => write!(out, "\"-Infinity\""),
                value if value.is_nan() => write!(out, "\"NaN\""),
                _ if kind == Kind::Float => write!(out, "{:?}", f32::from_bits(low_bits(bits))),
                value => write!(out, "{value:?}"),
            },
            Kind::Enum(index) if self.types.enums[index].is_null => write!(out, "null"),
            Kind::Enum(index) => match self.types.enums[index].names.get(&int32(bits)) {
                Some(name) => write!(out, "\"{name}\""),
                None => write!(out, "{}", int32(bits)),
            },
            _ if kind.is_64_bit_integer() => write!(out, "\"{}\"", kind.integer(bits)),
            _ => write!(out, "{}", kind.integer(bits)),
        };
    }

    fn message(
        &mut self,
        message: &MessageType,
        parts: &[Item<'_>],
        depth: usize,
    ) -> Result<(), PayloadError> {
        let fields = present_fields(message, parts)?;
        match (message.well_known, fields.values().next()) {
            (Some(WellKnown::Value | WellKnown::Wrapper), Some(present)) => {
                return self.field(present, depth);
            }
            (Some(WellKnown::Wrapper), None) => {
                let (field, items) = (&message.fields[0], Vec::new());
                return self.field(&Present { field, items }, depth);
            }
            (Some(WellKnown::Value), None) => self.out.push_str("null"),
            (Some(WellKnown::Any), _) if self.any(&fields, depth)? => {}
            (well_known, _) => match well_known.and_then(|it| string_form(it, &fields)) {
                Some(text) => write_string(&mut self.out, &text),
                None => {
                    self.out.push('{');
                    self.members(&fields, depth)?;
                    self.out.push('}');
                }
            },
        }
        Ok(())
    }

    fn members(&mut self, fields: &PresentFields<'_>, depth: usize) -> Result<(), PayloadError> {
        for present in fields.values() {
            let key = self.types.field_key(present.field);
            self.key(&key);
            self.field(present, depth).map_err(|it| it.in_field(&key))?;
        }
        Ok(())
    }

    fn field(&mut self, present: &Present<'_>, depth: usize) -> Result<(), PayloadError> {
        let field = present.field;
        if !field.is_repeated() {
            return self.value(field.kind, &present.items, depth);
        }
        if let Some((key, value)) = self.types.map_fields(field) {
            return self.map(present, key, value, depth + 1);
        }
        self.out.push('[');
        for (index, item) in present.elements().enumerate() {
            self.separate();
            self.value(field.kind, &[item?], depth)
                .map_err(|it| it.in_item(index))?;
        }
        self.out.push(']');
        Ok(())
    }

    /// Writes a map in the order of its keys. The last entry for a key counts.
    fn map(
        &mut self,
        present: &Present<'_>,
        key: &FieldType,
        value: &FieldType,
        depth: usize,
    ) -> Result<(), PayloadError> {
        let Some(entry_type) = present.field.kind.message() else {
            return Ok(());
        };
        let mut entries = BTreeMap::new();
        for item in &present.items {
            let mut fields = present_fields(&self.types.messages[entry_type], &[*item])?;
            let item = last_item(items_of(&fields, key.number));
            let order = match key.kind {
                Kind::Bool => i128::from(item.bits() != 0),
                kind => kind.integer(item.bits()),
            };
            let items = fields.remove(&value.number).map(|it| it.items);
            entries.insert(
                (order, String::from_utf8_lossy(item.bytes())),
                items.unwrap_or_default(),
            );
        }

        self.out.push('{');
        for ((number, text), items) in entries {
            let name = match key.kind {
                Kind::String => text,
                Kind::Bool => (number != 0).to_string().into(),
                _ => number.to_string().into(),
            };
            self.key(&name);
            self.value(value.kind, &items, depth)
                .map_err(|it| it.in_field(&name))?;
        }
        self.out.push('}');
        Ok(())
    }

    /// Writes an `Any` with its contents, or returns `false` if they cannot be decoded.
    fn any(&mut self, fields: &PresentFields<'_>, depth: usize) -> Result<bool, PayloadError> {
        let types = self.types;
        let url = String::from_utf8_lossy(last_item(items_of(fields, 1)).bytes());
        let contents = last_item(items_of(fields, 2));
        let is_valid =
            |it: &usize| validate_message(types, *it, contents.bytes(), depth + 1).is_ok();
        let Some(index) = well_known::any_type(types, &url).filter(is_valid) else {
            return Ok(false);
        };

        let message = &types.messages[index];
        self.out.push_str("{\"@type\":");
        write_string(&mut self.out, &url);
        if message.well_known.is_some() {
            self.key("value");
            self.message(message, &[contents], depth + 1)?;
        } else {
            self.members(&present_fields(message, &[contents])?, depth + 1)?;
        }
        self.out.push('}');
        Ok(true)
    }
}

fn string_form(well_known: WellKnown, fields: &PresentFields<'_>) -> Option<String> {
    let seconds = last_item(items_of(fields, 1)).bits().cast_signed();
    let nanos = int32(last_item(items_of(fields, 2)).bits());
    match well_known {
        WellKnown::Timestamp => well_known::format_timestamp(seconds, nanos),
        WellKnown::Duration => well_known::format_duration(seconds, nanos),
        WellKnown::FieldMask => {
            let paths = items_of(fields, 1).iter();
            let paths = paths.map(|it| well_known::format_mask_path(it.bytes()));
            Some(paths.collect::<Option<Vec<_>>>()?.join(","))
        }
        _ => None,
    }
}
