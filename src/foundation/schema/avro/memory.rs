//! Estimates the memory of parsed types from above.

use super::model::{Field, Kind, Node, Properties, Types};
use super::names::Name;
use crate::json::Json;

/// What the allocator adds to an allocation.
const ALLOCATION_BYTES: usize = 32;

pub(super) fn types_bytes(types: &Types) -> usize {
    list(&types.nodes, node) + tree(types.names.len())
}

fn node(node: &Node) -> usize {
    // The first use of a name and its definition each have a copy.
    let named = node.named.as_deref().map_or(0, |it| {
        let doc = it.doc.as_ref().map_or(0, text);
        size_of_val(it) + 2 * name(&it.name) + doc + list(&it.aliases, name)
    });
    let content = match &node.kind {
        Kind::Union(it) => {
            let trees = 1 + usize::from(it.overlap.is_some());
            list(&it.branches, |_| 2 * ALLOCATION_BYTES) + trees * tree(it.branches.len())
        }
        Kind::Record(it) => list(&it.fields, field) + 2 * tree(it.fields.len()),
        Kind::Enum(it) => {
            let default = it.default.as_ref().map_or(0, text);
            list(&it.symbols, |it| 2 * text(it)) + tree(it.symbols.len()) + default
        }
        _ => 0,
    };
    named + content + members(&node.properties)
}

fn field(field: &Field) -> usize {
    // The name is also a key of the record's two indexes, once with spare capacity.
    4 * text(&field.name)
        + field.doc.as_ref().map_or(0, text)
        + field.default.as_ref().map_or(0, json)
        + list(&field.aliases, text)
        + members(&field.properties)
}

fn json(value: &Json) -> usize {
    match value {
        Json::Null | Json::Bool(_) => 0,
        Json::Number(it) | Json::String(it) => text(it),
        Json::Array(items) => list(items, json),
        Json::Object(it) => members(it),
    }
}

fn members(members: &Properties) -> usize {
    list(members, |it| text(&it.0) + json(&it.1))
}

fn name(name: &Name) -> usize {
    name.simple.len() + name.space.len() + 3 * ALLOCATION_BYTES
}

fn text(text: &String) -> usize {
    text.capacity() + ALLOCATION_BYTES
}

fn list<T>(items: &Vec<T>, content: impl Fn(&T) -> usize) -> usize {
    items.capacity() * size_of::<T>() + ALLOCATION_BYTES + items.iter().map(content).sum::<usize>()
}

/// A B-tree's node has space for 11 entries of up to 40 bytes, and all but the root hold five.
const fn tree(entries: usize) -> usize {
    512 * (1 + entries / 5)
}
