//! Checks a payload in one pass over its wire format. It is at least as strict as the common
//! parsers: a known field with another wire type is an error, although some of them skip it.

use std::collections::BTreeSet;

use super::kind::{Kind, int32};
use super::types::{FieldType, MessageType, Types};
use super::wire::{Reader, Tag, WireError, WireType};
use crate::common::{DEPTH_MAX, PayloadError};

/// Checks a message. `depth` is 1 for a record.
pub(super) fn validate_message(
    types: &Types,
    message: usize,
    payload: &[u8],
    depth: usize,
) -> Result<(), PayloadError> {
    let mut reader = Reader::new(payload);
    check_message(types, &types.messages[message], &mut reader, None, depth)
}

/// The required fields that a message has had. Only more than 128 of them need an allocation.
#[derive(Default)]
struct SeenFields {
    first: u128,
    others: Option<BTreeSet<usize>>,
    count: usize,
}

impl SeenFields {
    const INLINE: usize = u128::BITS as usize;

    fn contains(&self, index: usize) -> bool {
        match index < Self::INLINE {
            true => self.first >> index & 1 == 1,
            false => self.others.as_ref().is_some_and(|it| it.contains(&index)),
        }
    }

    fn insert(&mut self, index: usize) {
        self.count += usize::from(!self.contains(index));
        match index < Self::INLINE {
            true => self.first |= 1 << index,
            false => _ = self.others.get_or_insert_default().insert(index),
        }
    }
}

/// Checks fields up to the end of the input, or up to the end tag of `group`.
fn check_message(
    types: &Types,
    message: &MessageType,
    reader: &mut Reader<'_>,
    group: Option<u32>,
    depth: usize,
) -> Result<(), PayloadError> {
    if depth > DEPTH_MAX {
        return Err(WireError::TooDeep.into());
    }
    let start = reader.rest;
    let (mut seen, mut has_map_value) = (SeenFields::default(), false);
    while group.is_some() || !reader.rest.is_empty() {
        let offset = start.len() - reader.rest.len();
        let tag = reader.tag()?;
        if tag.wire_type == WireType::EndGroup && group == Some(tag.number) {
            break;
        }
        let Some(field) = message.field(tag.number) else {
            reader
                .item(tag, depth)
                .map_err(|it| in_unknown_field(it, tag))?;
            continue;
        };
        check_field(types, field, tag, reader, depth)
            .map_err(|error| in_field(error, types, field, &start[..offset]))?;
        if field.is_required() {
            seen.insert(field.required_index);
        }
        has_map_value |= tag.number == 2;
    }

    // The value of such an entry is an empty message, which may lack required fields.
    if message.is_map_entry
        && !has_map_value
        && let Some(index) = message.fields[1].kind.message()
    {
        validate_message(types, index, &[], depth + 1).map_err(|it| it.in_field("value"))?;
    }
    if seen.count < message.required.len()
        && let Some(index) = (0..message.required.len()).find(|it| !seen.contains(*it))
    {
        let name = &message.fields[message.required[index]].name;
        return Err(PayloadError::new("the required field is missing").in_field(name));
    }
    Ok(())
}

#[inline]
fn check_field(
    types: &Types,
    field: &FieldType,
    tag: Tag,
    reader: &mut Reader<'_>,
    depth: usize,
) -> Result<(), PayloadError> {
    let wire_type = field.kind.wire_type();
    if tag.wire_type != wire_type {
        if !field.is_packed_as(tag.wire_type) {
            return Err(wrong_wire_type(field, tag));
        }
        let mut packed = Reader::new(reader.delimited()?);
        while !packed.rest.is_empty() {
            packed.number(wire_type)?;
        }
        return Ok(());
    }
    match field.kind {
        Kind::Message(index) => validate_message(types, index, reader.delimited()?, depth + 1)?,
        Kind::Group(index) => {
            check_message(
                types,
                &types.messages[index],
                reader,
                Some(tag.number),
                depth + 1,
            )?;
        }
        Kind::String if field.is_proto3 => {
            str::from_utf8(reader.delimited()?)
                .map_err(|_| PayloadError::new("the string is not valid UTF-8"))?;
        }
        // Parsers skip an unknown value of a proto2 enum, and then the field is missing.
        Kind::Enum(index) if field.is_required() && types.enums[index].is_closed => {
            let number = int32(reader.number(wire_type)?);
            if !types.enums[index].names.contains_key(&number) {
                let reason = format!("{number} is not a value of the required enum");
                return Err(PayloadError::new(reason));
            }
        }
        _ => _ = reader.item(tag, depth)?,
    }
    Ok(())
}

#[cold]
fn wrong_wire_type(field: &FieldType, tag: Tag) -> PayloadError {
    PayloadError::new(format!(
        "the type {} needs {}, but the record has {}",
        field.kind.name(),
        field.kind.wire_type().description(),
        tag.wire_type.description()
    ))
}

#[cold]
fn in_unknown_field(error: WireError, tag: Tag) -> PayloadError {
    PayloadError::from(error).in_field(&format!("#{}", tag.number))
}

/// Adds a field to an error's path. An element's index is counted from the bytes `before` it.
#[cold]
fn in_field(
    mut error: PayloadError,
    types: &Types,
    field: &FieldType,
    before: &[u8],
) -> PayloadError {
    if field.is_repeated() && !field.kind.wire_type().is_number() {
        let mut reader = Reader::new(before);
        let earlier = std::iter::from_fn(|| reader.next_field().ok().flatten());
        error = error.in_item(earlier.filter(|it| it.0.number == field.number).count());
    }
    error.in_field(&types.field_key(field))
}
