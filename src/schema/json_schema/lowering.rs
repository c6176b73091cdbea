//! Writes the graph as the draft 2020-12 schema that the `jsonschema` crate compiles. The crate
//! never sees the user's text, and so has no URI to resolve and no format to assert.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::graph::{ANYTHING, Assertions, BOUNDS, Graph, NOTHING, NodeId};
use super::meter;
use super::value::Types;
use crate::common::PayloadError;

/// The maximum number of targets of `$ref`. Compiling them can take quadratic time and memory.
const DEFINITIONS_MAX: usize = 2000;
/// A subschema that is nested this deeply within a definition starts another.
const INLINE_DEPTH_MAX: usize = 8;

/// Pays for a subschema. Its value is the node's id.
pub(super) const PAY: &str = "x-pay";
/// Checks the assertions that are not left to the crate. Its value is the node's id.
pub(super) const CHECK: &str = "x-check";
/// Fails with its value as the message.
pub(super) const FAIL: &str = "x-fail";

/// Which nodes are written, and which of those are definitions.
pub(super) struct Layout<'a> {
    graph: &'a Graph,
    pub(super) is_reachable: Vec<bool>,
    is_definition: Vec<bool>,
}

impl<'a> Layout<'a> {
    pub(super) fn new(graph: &'a Graph) -> Self {
        let mut is_reachable = vec![false; graph.nodes.len()];
        let mut is_definition = is_reachable.clone();
        let mut pending = vec![(graph.root, 0)];
        while let Some((id, depth)) = pending.pop() {
            if std::mem::replace(&mut is_reachable[id], true) {
                is_definition[id] = true;
                continue;
            }
            // The crate compiles inline subschemas again for each `unevaluated...` around them.
            is_definition[id] = depth == INLINE_DEPTH_MAX || graph[id].has_unevaluated();
            let depth = if is_definition[id] { 1 } else { depth + 1 };
            pending.extend(graph[id].children().map(|child| (child, depth)));
        }
        for (node, is_definition) in graph.nodes.iter().zip(&mut is_definition) {
            *is_definition &= !meter::is_free(node);
        }
        Self {
            graph,
            is_reachable,
            is_definition,
        }
    }

    pub(super) fn write(&self) -> Result<Value, PayloadError> {
        let ids = (0..self.graph.nodes.len()).filter(|id| self.is_definition[*id]);
        if ids.clone().count() > DEFINITIONS_MAX {
            return Err(PayloadError::new(format!(
                "the schema is too large to validate records: it has more than {DEFINITIONS_MAX} \
                 shared or deeply nested subschemas"
            )));
        }
        let definitions = ids.map(|id| (id.to_string(), metered(self, id)));
        Ok(Value::from_iter([
            ("$defs", definitions.collect()),
            (
                "allOf",
                Value::Array(vec![subschema(self, self.graph.root)]),
            ),
        ]))
    }
}

/// Returns the schema that applies a node from another.
fn subschema(layout: &Layout<'_>, id: NodeId) -> Value {
    match id {
        ANYTHING => true.into(),
        NOTHING => false.into(),
        _ if layout.is_definition[id] => json!({"$ref": format!("#/$defs/{id}")}),
        _ if meter::is_free(&layout.graph[id]) => lower(layout, id),
        _ => metered(layout, id),
    }
}

fn metered(layout: &Layout<'_>, id: NodeId) -> Value {
    Value::from_iter([("if", json!({PAY: id})), ("then", lower(layout, id))])
}

/// Writes a node's keywords.
fn lower(layout: &Layout<'_>, id: NodeId) -> Value {
    let node = &layout.graph[id];
    let mut schema = lower_assertions(id, &node.assertions);
    let mut set = |keyword: &str, value: Value| schema.insert(keyword.to_owned(), value);
    let child = |id: &NodeId| subschema(layout, *id);
    let map = |ids: &BTreeMap<String, NodeId>| -> Value {
        ids.iter().map(|it| (it.0.clone(), child(it.1))).collect()
    };

    let mut all_of: Vec<_> = node.conjuncts().map(|id| child(&id)).collect();
    all_of.extend(lower_union(layout, "anyOf", &node.any_of));
    all_of.extend(lower_union(layout, "oneOf", &node.one_of));
    if !all_of.is_empty() {
        set("allOf", all_of.into());
    }
    let conditional = node.conditional.iter().flatten();
    for (keyword, id) in ["if", "then", "else"].into_iter().zip(conditional) {
        set(keyword, child(id));
    }
    for (keyword, id) in [
        ("not", node.not),
        ("additionalProperties", node.additional_properties),
        ("unevaluatedProperties", node.unevaluated_properties),
        ("propertyNames", node.property_names),
        ("items", node.items),
        ("unevaluatedItems", node.unevaluated_items),
        ("contains", node.contains),
    ] {
        if let Some(id) = id {
            set(keyword, child(&id));
        }
    }

    // Without `properties`, the error for an additional property would not name it.
    if !node.properties.is_empty() || node.additional_properties == Some(NOTHING) {
        set("properties", map(&node.properties));
    }
    if !node.pattern_properties.is_empty() {
        let plain = node.pattern_properties.iter().filter(|it| it.0.is_plain());
        let patterns = plain.map(|it| (it.0.source.clone(), child(&it.1)));
        set("patternProperties", patterns.collect());
    }
    if !node.dependent_schemas.is_empty() {
        set("dependentSchemas", map(&node.dependent_schemas));
    }
    if !node.prefix_items.is_empty() {
        set("prefixItems", node.prefix_items.iter().map(child).collect());
    }
    schema.into()
}

fn lower_assertions(id: NodeId, assertions: &Assertions) -> Map<String, Value> {
    let mut schema = Map::new();
    let mut set = |keyword: &str, value: Option<Value>| {
        schema.extend(value.map(|value| (keyword.to_owned(), value)));
    };
    let types = (assertions.types != Types::ALL).then(|| assertions.types.names());
    set("type", types.map(Value::from));
    let values = assertions.values.as_ref();
    set("enum", values.map(|it| it.values().cloned().collect()));

    for (keyword, bound) in BOUNDS.into_iter().zip(&assertions.bounds) {
        set(keyword, bound.clone().map(Value::from));
    }
    set(
        "multipleOf",
        assertions.multiple_of.clone().map(Value::from),
    );
    for (min, max, range) in [
        ("minLength", "maxLength", assertions.length),
        ("minItems", "maxItems", assertions.item_count),
        ("minContains", "maxContains", assertions.contains_count),
        ("minProperties", "maxProperties", assertions.property_count),
    ] {
        set(min, range.min.map(Value::from));
        set(max, range.max.map(Value::from));
    }

    let (required, dependent) = (&assertions.required, &assertions.dependent_required);
    set("required", (!required.is_empty()).then(|| json!(required)));
    let dependent = (!dependent.is_empty()).then(|| json!(dependent));
    set("dependentRequired", dependent);
    let needs_check = assertions.pattern.is_some()
        || assertions.needs_unique_items
        || assertions.needs_integer_literal;
    set(CHECK, needs_check.then(|| id.into()));
    schema
}

/// Writes `anyOf` or `oneOf` so that the crate does not collect the errors of all branches, each
/// with a copy of the value.
fn lower_union(layout: &Layout<'_>, keyword: &str, branches: &[NodeId]) -> Vec<Value> {
    if branches.is_empty() {
        return Vec::new();
    }
    let graph = layout.graph;
    let types = |id: &NodeId| graph[*id].possible_types.widened();
    let all_types: Types = branches.iter().map(types).collect();
    if all_types.is_empty() {
        return vec![false.into()];
    }

    // The usual nullable field: the error comes from the one branch that has the value's type.
    if graph.have_distinct_types(branches) {
        let possible = branches.iter().filter(|id| !types(id).is_empty());
        let cases = possible
            .map(|id| json!({"if": {"type": types(id).names()}, "then": subschema(layout, *id)}));
        return cases.chain([json!({"type": all_types.names()})]).collect();
    }
    let quantity = match keyword {
        "oneOf" => "exactly one",
        _ => "at least one",
    };
    let count = branches.len();
    let message = format!("the value must match {quantity} of the {count} schemas of {keyword}");
    let branches: Value = branches.iter().map(|id| subschema(layout, *id)).collect();
    vec![json!({"if": {keyword: branches}, "else": {FAIL: message}})]
}
