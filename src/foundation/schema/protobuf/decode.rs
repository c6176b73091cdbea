//! Decodes a payload with the proto3 JSON mapping, using the field names of the `.proto` file.
//! Fields without presence are written even if they are zero or empty, as consumers see them.
//!
//! A well-known type whose value has no special form, such as an `Any` of an unknown type or a
//! `Timestamp` out of range, is written as an ordinary message.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;

use super::fields::{Present, PresentFields, items_of, last_item, present_fields, read_fields};
use super::kind::{Kind, int32, low_bits};
use super::types::{FieldType, MessageType, Types, WellKnown};
use super::validate::validate_message;
use super::well_known;
use super::wire::Item;
use crate::common::{DECODED_BYTES_MAX, PayloadError, exceeds_when_escaped};
use crate::json::write_string;
use crate::warnings::Warnings;

pub(super) fn decode_message(
    types: &Types,
    message: usize,
    payload: &[u8],
    bytes_max: usize,
    warnings: &mut Warnings,
) -> Result<String, PayloadError> {
    // This also bounds the depth of the recursion below.
    validate_message(types, message, payload, 1)?;
    let out = String::new();
    let mut decoder = Decoder {
        types,
        out,
        bytes_max,
        warnings,
    };
    decoder.value(Kind::Message(message), &[Item::Bytes(payload)], 0)?;
    Ok(decoder.out)
}

/// Decodes a validated message whose encoding is the concatenation of `parts`.
pub(super) fn decode_parts(
    types: &Types,
    message: usize,
    parts: &[Item<'_>],
) -> Result<String, PayloadError> {
    let mut decoder = Decoder {
        types,
        out: String::new(),
        bytes_max: DECODED_BYTES_MAX,
        warnings: &mut Warnings::default(),
    };
    decoder.value(Kind::Message(message), parts, 0)?;
    Ok(decoder.out)
}

/// Returns the last entry for each key of a map, by the key's number or bytes.
pub(super) fn map_entries<'a>(
    entry_type: &'a MessageType,
    present: &Present<'a>,
) -> Result<BTreeMap<(i128, &'a [u8]), Item<'a>>, PayloadError> {
    let (key, mut entries) = (&entry_type.fields[0], BTreeMap::new());
    for entry in &present.items {
        let item = last_item(items_of(
            &present_fields(entry_type, &[*entry])?,
            key.number,
        ));
        let order = match key.kind {
            Kind::Bool => i128::from(item.bits() != 0),
            kind => kind.integer(item.bits()),
        };
        entries.insert((order, item.bytes()), *entry);
    }
    Ok(entries)
}

struct Decoder<'a> {
    types: &'a Types,
    out: String,
    bytes_max: usize,
    warnings: &'a mut Warnings,
}

impl Decoder<'_> {
    /// Writes a comma, unless an object or array has just started.
    fn separate(&mut self) {
        if !self.out.ends_with(['{', '[']) {
            self.out.push(',');
        }
    }

    fn key(&mut self, key: &str) -> Result<(), PayloadError> {
        self.separate();
        self.string(key)?;
        self.out.push(':');
        Ok(())
    }

    fn string(&mut self, text: &str) -> Result<(), PayloadError> {
        if exceeds_when_escaped(text, self.bytes_max.saturating_sub(self.out.len())) {
            return Err(PayloadError::too_large(self.bytes_max));
        }
        write_string(&mut self.out, text);
        Ok(())
    }

    fn check_size(&self, more: usize) -> Result<(), PayloadError> {
        if self.out.len() + more > self.bytes_max {
            return Err(PayloadError::too_large(self.bytes_max));
        }
        Ok(())
    }

    /// Reports a value that the JSON mapping cannot express.
    fn warn(&mut self, reason: &'static str) {
        self.warnings.add(reason, None, || reason.to_owned());
    }

    /// Reads a string, which in proto2 can have any bytes.
    fn text<'b>(&mut self, bytes: &'b [u8]) -> Cow<'b, str> {
        let text = String::from_utf8_lossy(bytes);
        if matches!(text, Cow::Owned(_)) {
            self.warn("the bytes of a string that are not UTF-8 are printed as U+FFFD");
        }
        text
    }

    fn read<'b>(
        &mut self,
        message: &'b MessageType,
        parts: &[Item<'b>],
    ) -> Result<PresentFields<'b>, PayloadError> {
        let mut unknown = None;
        let fields = read_fields(message, parts, |it| unknown = unknown.or(Some(it)))?;
        if let Some(number) = unknown {
            self.warnings.add("unknown field", None, || {
                format!("the unknown field number {number} is left out; the producer's schema differs from the registered one")
            });
        }
        Ok(fields)
    }

    /// Writes the single value that `items` add up to. `depth` is that of the enclosing message.
    fn value(&mut self, kind: Kind, items: &[Item<'_>], depth: usize) -> Result<(), PayloadError> {
        let last = last_item(items);
        match kind {
            Kind::Message(index) | Kind::Group(index) => {
                self.message(&self.types.messages[index], items, depth + 1)?;
            }
            Kind::Enum(index) if self.types.enums[index].is_null => {
                if !kind.is_zero(last) {
                    self.warn("an unknown number of a NullValue is printed as null");
                }
                self.out.push_str("null");
            }
            Kind::String => {
                let text = self.text(last.bytes());
                self.string(&text)?;
            }
            _ => {
                self.check_size(last.bytes().len() / 3 * 4)?;
                self.scalar(kind, last);
            }
        }
        self.check_size(0)
    }

    fn scalar(&mut self, kind: Kind, item: Item<'_>) {
        let (out, bits) = (&mut self.out, item.bits());
        let _ = match kind {
            Kind::Bytes => write!(out, "\"{}\"", Base64Display::new(item.bytes(), &STANDARD)),
            Kind::Bool => write!(out, "{}", bits != 0),
            Kind::Float | Kind::Double => match kind.float(bits) {
                f64::INFINITY => write!(out, "\"Infinity\""),
                f64::NEG_INFINITY => write!(out, "\"-Infinity\""),
                value if value.is_nan() => write!(out, "\"NaN\""),
                _ if kind == Kind::Float => write!(out, "{:?}", f32::from_bits(low_bits(bits))),
                value => write!(out, "{value:?}"),
            },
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
        let fields = self.read(message, parts)?;
        match (message.well_known, fields.values().next()) {
            (Some(WellKnown::Value | WellKnown::Wrapper), Some(present)) => {
                let number = f64::from_bits(last_item(items_of(&fields, 2)).bits());
                if !number.is_finite() {
                    self.warn("a Value that is NaN or infinite is printed as a string");
                }
                self.field(present, depth)?;
            }
            (Some(WellKnown::Wrapper), None) => {
                self.field(&Present::empty(&message.fields[0]), depth)?
            }
            (Some(WellKnown::Value), None) => {
                self.warn("a Value without a kind is printed as null");
                self.out.push_str("null");
            }
            (Some(WellKnown::Any), _) if self.any(&fields, depth)? => {}
            (well_known, _) => match well_known.and_then(|it| well_known::format(it, &fields)) {
                Some(text) => self.string(&text)?,
                None => {
                    self.out.push('{');
                    self.members(message, &fields, depth)?;
                    self.out.push('}');
                }
            },
        }
        Ok(())
    }

    fn members(
        &mut self,
        message: &MessageType,
        fields: &PresentFields<'_>,
        depth: usize,
    ) -> Result<(), PayloadError> {
        // An empty `Any` is `{}` in the JSON mapping.
        let printed = message
            .always_printed
            .iter()
            .filter(|_| message.well_known.is_none());
        let mut printed = printed.map(|it| &message.fields[*it]).peekable();
        for (number, present) in fields {
            while let Some(field) = printed.next_if(|it| it.number <= *number) {
                if field.number < *number {
                    self.member(&Present::empty(field), depth)?;
                }
            }
            self.member(present, depth)?;
        }
        printed.try_for_each(|it| self.member(&Present::empty(it), depth))
    }

    fn member(&mut self, present: &Present<'_>, depth: usize) -> Result<(), PayloadError> {
        let key = self.types.field_key(present.field);
        self.key(&key)?;
        let outer = self.warnings.enter(&key);
        self.field(present, depth).map_err(|it| it.in_field(&key))?;
        self.warnings.leave(outer);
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

    /// Writes a map in the order of its keys.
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
        let entry_type = &self.types.messages[entry_type];
        self.out.push('{');
        for ((number, bytes), entry) in map_entries(entry_type, present)? {
            let name = match key.kind {
                Kind::String => self.text(bytes),
                Kind::Bool => (number != 0).to_string().into(),
                _ => number.to_string().into(),
            };
            self.key(&name)?;
            let fields = self.read(entry_type, &[entry])?;
            self.value(value.kind, items_of(&fields, value.number), depth)
                .map_err(|it| it.in_field(&name))?;
        }
        self.out.push('}');
        Ok(())
    }

    /// Writes an `Any` with its contents, or returns `false` if they cannot be decoded.
    fn any(&mut self, fields: &PresentFields<'_>, depth: usize) -> Result<bool, PayloadError> {
        let types = self.types;
        let url = self.text(last_item(items_of(fields, 1)).bytes());
        let contents = last_item(items_of(fields, 2));
        let is_valid =
            |it: &usize| validate_message(types, *it, contents.bytes(), depth + 1).is_ok();
        let Some(index) = well_known::any_type(types, &url).filter(is_valid) else {
            return Ok(false);
        };

        let message = &types.messages[index];
        self.out.push_str("{\"@type\":");
        self.string(&url)?;
        if message.well_known.is_some() {
            self.key("value")?;
            self.message(message, &[contents], depth + 1)?;
        } else {
            let fields = self.read(message, &[contents])?;
            self.members(message, &fields, depth + 1)?;
        }
        self.out.push('}');
        Ok(true)
    }
}
