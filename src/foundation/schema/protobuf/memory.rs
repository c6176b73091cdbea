//! Upper estimates of the memory of a parsed schema, and of the work on a record.

use std::collections::BTreeMap;

use super::types::{EnumType, MessageType, Scope, Types};
use super::wire::{Item, Reader, WireError, WireType};
use crate::common::DEPTH_MAX;
use crate::json::string_bytes;

/// A payload up to this size is assumed to be as dense as possible, and is not scanned.
const SMALL_PAYLOAD_BYTES_MAX: usize = 256;
/// The decoder's peak for an encoded value: its slot in a list that doubles, or half of a map entry.
const BYTES_PER_VALUE: usize = 80;
/// The decoder's entry for a field of an open message, and the smallest list of its values.
const BYTES_PER_FIELD: usize = 192;
/// The first nodes of the trees of an open message, and its field's name.
const BYTES_PER_LEVEL: usize = 2 << 10;
/// The peak for a byte of a field mask, or of a string whose invalid UTF-8 is replaced.
const BYTES_PER_BYTE: usize = 6;
/// The validator's note that a required field is present.
const BYTES_PER_REQUIRED_FIELD: usize = 32;

/// The sizes of a schema that determine its memory.
#[derive(Debug)]
pub(super) struct Footprint {
    pub types_bytes: usize,
    /// The most fields that one message has.
    fields_max: usize,
    required_max: usize,
}

impl Footprint {
    pub fn of(types: &Types) -> Self {
        let scope = |it: &Scope| string_bytes(&it.name) + names_bytes(&it.symbols);
        // Its map from numbers to names is not larger.
        let enumeration = |it: &EnumType| string_bytes(&it.name) + 2 * names_bytes(&it.numbers);
        let max =
            |count: fn(&MessageType) -> usize| types.messages.iter().map(count).max().unwrap_or(0);
        Self {
            types_bytes: list_bytes(&types.scopes, scope)
                + list_bytes(&types.messages, message_bytes)
                + list_bytes(&types.enums, enumeration)
                + list_bytes(&types.visible, |_| 0)
                + list_bytes(&types.roots, |_| 0),
            fields_max: max(|it| it.fields.len()),
            required_max: max(|it| it.required.len()),
        }
    }

    pub fn validation_bytes(&self, payload: &[u8]) -> usize {
        (payload.len() / 2).min(DEPTH_MAX * self.required_max) * BYTES_PER_REQUIRED_FIELD
    }

    pub fn decoding_bytes(&self, payload: &[u8]) -> usize {
        let values = match payload.len() <= SMALL_PAYLOAD_BYTES_MAX {
            true => payload.len() / 2,
            // An invalid payload is refused before it is decoded.
            false => count_values(payload, 1).unwrap_or(0),
        };
        self.validation_bytes(payload)
            + payload.len() * BYTES_PER_BYTE
            + values * BYTES_PER_VALUE
            + values.min(DEPTH_MAX * self.fields_max) * BYTES_PER_FIELD
            + (values + 1).min(DEPTH_MAX) * BYTES_PER_LEVEL
    }
}

/// Counts the tagged values of a message, and of everything in it that could be a message.
fn count_values(payload: &[u8], depth: usize) -> Result<usize, WireError> {
    let (mut reader, mut count) = (Reader::new(payload), 0);
    while depth <= DEPTH_MAX && !reader.rest.is_empty() {
        let tag = reader.tag()?;
        count += usize::from(tag.wire_type != WireType::EndGroup);
        if !matches!(tag.wire_type, WireType::StartGroup | WireType::EndGroup)
            && let Item::Bytes(inner) = reader.item(tag, depth)?
        {
            count += count_values(inner, depth + 1).unwrap_or(0);
        }
    }
    Ok(count)
}

fn message_bytes(message: &MessageType) -> usize {
    let positions = [
        &message.required,
        &message.always_printed,
        &message.nested,
        &message.nested_records,
    ];
    // The index of column names, which is built on first use, is as large as `numbers`.
    2 * names_bytes(&message.numbers)
        + list_bytes(&message.fields, |it| string_bytes(&it.name))
        + list_bytes(&message.oneofs, |it| string_bytes(it))
        + list_bytes(&message.extension_ranges, |_| 0)
        + positions
            .map(|it| list_bytes(it, |_| 0))
            .iter()
            .sum::<usize>()
}

/// The allocator rounds a size up by at most a quarter.
fn list_bytes<T>(list: &Vec<T>, owned_bytes: impl Fn(&T) -> usize) -> usize {
    16 + list.capacity() * size_of::<T>() * 5 / 4 + list.iter().map(owned_bytes).sum::<usize>()
}

/// A node of a B-tree has space for 11 entries, and all but the root have at least 5.
fn names_bytes<V>(map: &BTreeMap<String, V>) -> usize {
    let node_bytes = 14 * size_of::<(String, V)>();
    map.len().div_ceil(5) * node_bytes + map.keys().map(|it| string_bytes(it)).sum::<usize>()
}
