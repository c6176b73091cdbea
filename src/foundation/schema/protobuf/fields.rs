//! Groups the values of an encoded message by field, with the merge rules of Protobuf's parsers.

use std::collections::BTreeMap;

use super::types::{FieldType, MessageType};
use super::wire::{Item, Reader, WireError};

/// The fields that are present in a message, by number.
pub(super) type PresentFields<'a> = BTreeMap<u32, Present<'a>>;

pub(super) struct Present<'a> {
    pub field: &'a FieldType,
    /// Every occurrence of a repeated field or a message, and the last occurrence of a scalar.
    pub items: Vec<Item<'a>>,
}

impl<'a> Present<'a> {
    /// Returns a field with its zero value.
    pub const fn empty(field: &'a FieldType) -> Self {
        let items = Vec::new();
        Self { field, items }
    }

    /// Returns the elements of a repeated field, unpacking lists of numbers.
    pub fn elements(&self) -> impl Iterator<Item = Result<Item<'a>, WireError>> {
        let wire_type = self.field.kind.wire_type();
        self.items.iter().flat_map(move |item| {
            let (single, packed) = match *item {
                Item::Bytes(packed) if wire_type.is_number() => (None, packed),
                single => (Some(Ok(single)), &[][..]),
            };
            let mut reader = Reader::new(packed);
            let unpack = move || (!reader.rest.is_empty()).then(|| reader.number(wire_type));
            let unpacked = std::iter::from_fn(unpack).map(|it| it.map(Item::Number));
            single.into_iter().chain(unpacked)
        })
    }
}

/// Returns the last of `items`, or the zero value if there is none.
pub(super) fn last_item<'a>(items: &[Item<'a>]) -> Item<'a> {
    items.last().copied().unwrap_or(Item::Number(0))
}

/// Returns the occurrences of a field, of which an absent field has none.
pub(super) fn items_of<'a, 'b>(fields: &'b PresentFields<'a>, number: u32) -> &'b [Item<'a>] {
    fields.get(&number).map_or(&[], |it| &it.items)
}

/// Reads a message whose encoding is the concatenation of `parts`. Unknown fields are skipped, and
/// so are proto3 fields that hold their default.
pub(super) fn present_fields<'a>(
    message: &'a MessageType,
    parts: &[Item<'a>],
) -> Result<PresentFields<'a>, WireError> {
    read_fields(message, parts, |_| {})
}

/// Like [`present_fields`], and passes the number of each unknown field to `on_unknown`.
pub(super) fn read_fields<'a>(
    message: &'a MessageType,
    parts: &[Item<'a>],
    mut on_unknown: impl FnMut(u32),
) -> Result<PresentFields<'a>, WireError> {
    let mut fields = PresentFields::new();
    let mut oneof_members = BTreeMap::new();
    for part in parts {
        let mut reader = Reader::new(part.bytes());
        while let Some((tag, item)) = reader.next_field()? {
            let Some(field) = message.field(tag.number) else {
                on_unknown(tag.number);
                continue;
            };
            let has_values = match field.is_packed_as(tag.wire_type) {
                true => !item.bytes().is_empty(),
                false => tag.wire_type == field.kind.wire_type(),
            };
            if !has_values {
                continue;
            }
            let replaced = field
                .oneof
                .and_then(|it| oneof_members.insert(it, tag.number));
            if let Some(number) = replaced.filter(|it| *it != tag.number) {
                fields.remove(&number);
            }

            let present = fields.entry(tag.number).or_insert(Present::empty(field));
            if !field.is_repeated() && field.kind.message().is_none() {
                present.items.clear();
            }
            present.items.push(item);
        }
    }
    fields.retain(|_, it| {
        !it.field.has_implicit_presence() || !it.field.kind.is_zero(last_item(&it.items))
    });
    Ok(fields)
}
