//! The message indexes by which a record names its type.
//!
//! A nested index counts the nested messages as the schema's descriptor lists them. That includes
//! map entries: in place if the text declares them, which it does if it was printed from a
//! descriptor, and otherwise after the declared messages. Confluent's registry does the same.

use super::kind::Kind;
use super::tree::simple_name;
use super::types::{MessageType, Types};

/// Returns the message at `indexes`, or the first message if there are none.
pub(super) fn message_at(types: &Types, indexes: &[i32]) -> Option<usize> {
    let (first, rest) = indexes.split_first().unwrap_or((&0, &[]));
    let mut message = *types.roots.get(usize::try_from(*first).ok()?)?;
    for index in rest {
        let outer = &types.messages[message];
        message = nested_at(types, outer, usize::try_from(*index).ok()?)?;
    }
    Some(message)
}

fn nested_at(types: &Types, outer: &MessageType, index: usize) -> Option<usize> {
    let message = *outer.nested.get(index)?;
    if !types.messages[message].is_field_body() {
        return Some(message);
    }
    // A map entry is never a record, so the serializer has counted differently. JavaScript's does
    // not count entries. Python's counts them where protoc puts them, which is usually before the
    // nested messages.
    let records = &outer.nested_records;
    let entry_count = outer.nested.len() - records.len();
    let after_entries = || records.get(index.checked_sub(entry_count)?);
    records.get(index).or_else(after_entries).copied()
}

/// Returns the indexes of the message with this full name, name without the package, or unique
/// simple name.
pub(super) fn indexes_of(types: &Types, name: &str) -> Option<Vec<i32>> {
    let name = name.strip_prefix('.').unwrap_or(name);
    let mut found = Vec::new();
    search(
        types,
        &types.roots,
        simple_name(name),
        &mut Vec::new(),
        &mut found,
    );

    let has_full_name = |index: usize| types.type_name(Kind::Message(index)) == name;
    let has_local_name = |index: usize| {
        let message = &types.messages[index];
        types.relative_name(message.scope, message.package) == name
    };
    let position = (found.iter().position(|it| has_full_name(it.0)))
        .or_else(|| found.iter().position(|it| has_local_name(it.0)))
        .or_else(|| (found.len() == 1 && !name.contains('.')).then_some(0))?;
    Some(found.swap_remove(position).1)
}

fn search(
    types: &Types,
    messages: &[usize],
    name: &str,
    path: &mut Vec<i32>,
    found: &mut Vec<(usize, Vec<i32>)>,
) {
    for (message, index) in messages.iter().zip(0..) {
        if types.messages[*message].is_field_body() {
            continue;
        }
        path.push(index);
        if types.simple_name(*message) == name {
            found.push((*message, path.clone()));
        }
        search(types, &types.messages[*message].nested, name, path, found);
        path.pop();
    }
}
