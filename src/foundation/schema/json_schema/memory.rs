//! Estimates the memory of a graph from above.

use std::collections::BTreeMap;

use serde_json::Value;

use super::graph::{Graph, Node, NodeId};
use crate::json::string_bytes;

pub(super) struct Footprint {
    /// The graph with everything that it compiles on first use.
    pub(super) bytes: usize,
    /// The most that one of its patterns needs while it is matched.
    pub(super) matching_bytes: usize,
}

impl Footprint {
    pub(super) fn of(graph: &Graph) -> Self {
        let nodes = graph.nodes.iter();
        let patterns =
            (nodes.clone()).flat_map(|it| it.patterns().chain(it.assertions.pattern.as_deref()));
        let patterns: BTreeMap<_, _> = patterns.map(|it| (&it.source, it)).collect();
        let patterns = || patterns.values();
        Self {
            bytes: nodes.map(node_bytes).sum::<usize>()
                + patterns().map(|it| it.memory_bytes).sum::<usize>()
                + patterns().map(|it| it.compiling_bytes).max().unwrap_or(0),
            matching_bytes: patterns().map(|it| it.matching_bytes()).max().unwrap_or(0),
        }
    }
}

/// Returns the memory of a node without its patterns.
pub(super) fn node_bytes(node: &Node) -> usize {
    let assertions = &node.assertions;
    let dependent = &assertions.dependent_required;
    let sets = [&node.defaults, &assertions.required]
        .into_iter()
        .chain(dependent.values());
    let values = assertions.values.iter();
    size_of::<Node>() * 5 / 4
        + string_bytes(&node.location)
        + node.children().count() * 4 * size_of::<NodeId>()
        // The names are copied twice to match the columns of a table.
        + 3 * map_bytes(node.properties.keys(), size_of::<NodeId>())
        + map_bytes(node.dependent_schemas.keys(), size_of::<NodeId>())
        + map_bytes(dependent.keys(), size_of::<String>())
        + sets.map(|it| map_bytes(it.iter(), 0)).sum::<usize>()
        + values.map(|it| members_bytes(it.keys(), it.values())).sum::<usize>()
        + node.allowed_values.as_ref().map_or(0, |it| it.memory_bytes())
}

/// A B-tree's nodes have 11 slots, and are about half full at worst.
fn map_bytes<'a>(keys: impl ExactSizeIterator<Item = &'a String>, value_size: usize) -> usize {
    let node = 64 + 11 * (size_of::<String>() + value_size);
    keys.len().div_ceil(5) * node + keys.map(|it| 16 + it.capacity() * 5 / 4).sum::<usize>()
}

fn members_bytes<'a>(
    keys: impl ExactSizeIterator<Item = &'a String>,
    values: impl Iterator<Item = &'a Value>,
) -> usize {
    map_bytes(keys, size_of::<Value>()) + values.map(value_bytes).sum::<usize>()
}

fn value_bytes(value: &Value) -> usize {
    match value {
        Value::String(text) => string_bytes(text),
        Value::Array(items) => {
            items.capacity() * size_of::<Value>() + items.iter().map(value_bytes).sum::<usize>()
        }
        Value::Object(members) => members_bytes(members.keys(), members.values()),
        _ => 0,
    }
}
