//! Turns nodes into a graph: rejects cycles that consume no input, collapses chains of references,
//! and limits how many subschemas apply to one value.

use super::graph::{ANYTHING, Assertions, DOCUMENT, Graph, Node, NodeId};
use super::value::Types;
use crate::common::{DEPTH_MAX, InvalidSchema};
use crate::text::TimeType;

/// The maximum nesting of subschemas that apply to the same value. A subschema that is only a
/// `$ref` does not count.
const IN_PLACE_DEPTH_MAX: usize = 32;
/// The maximum weight of the subschemas that apply to one value, with references expanded.
const EXPANSION_MAX: usize = 1_000_000;
/// The maximum sum of the expansions of subschemas with `unevaluatedProperties` or
/// `unevaluatedItems`, each of which the validator walks again.
const UNEVALUATED_EXPANSION_MAX: usize = 250_000;
/// The maximum number of subschemas that are being applied at once, which bounds the stack. With
/// a recursive schema, this can limit the depth of records to less than [`DEPTH_MAX`].
const NESTING_MAX: usize = 400;
/// Reading this many bytes of names and values counts as one step.
const BYTES_PER_STEP: usize = 32;

pub(super) fn analyze(mut nodes: Vec<Node>) -> Result<Graph, InvalidSchema> {
    let order = in_place_order(&nodes)?;
    collect_defaults(&mut nodes, &order);
    let root = collapse_references(&mut nodes, &order);
    for id in &order {
        nodes[*id].possible_types = possible_types(&nodes, &nodes[*id]);
        nodes[*id].weight = weight(&nodes[*id]);
        nodes[*id].discriminator = discriminator(&nodes, &nodes[*id]);
        nodes[*id].time_type = time_type(&nodes, &nodes[*id]);
    }
    check_expansion(&nodes, &order)?;
    count_references(&mut nodes, root);
    nodes.shrink_to_fit();
    Ok(Graph {
        record_depth_max: record_depth_max(&nodes, &order, root),
        nodes,
        root,
    })
}

/// Sorts the nodes topologically, without recursion.
fn in_place_order(nodes: &[Node]) -> Result<Vec<NodeId>, InvalidSchema> {
    let mut order = Vec::with_capacity(nodes.len());
    let mut is_entered = vec![false; nodes.len()];
    let mut is_finished = vec![false; nodes.len()];
    let mut stack: Vec<_> = (0..nodes.len()).rev().map(|id| (id, false)).collect();
    while let Some((id, is_leaving)) = stack.pop() {
        if is_leaving {
            is_finished[id] = true;
            order.push(id);
        } else if !is_entered[id] {
            is_entered[id] = true;
            stack.push((id, true));
            stack.extend(nodes[id].in_place().map(|child| (child, false)));
        } else if !is_finished[id] {
            return Err(nodes[id].invalid(
                "the subschema refers to itself without descending into a property or an item, \
                 so validation would never end",
            ));
        }
    }
    Ok(order)
}

fn collect_defaults(nodes: &mut [Node], order: &[NodeId]) {
    for id in order {
        let inherits = nodes[*id].conjuncts().any(|it| nodes[it].has_default);
        nodes[*id].has_default |= inherits;
    }
    for id in order {
        let properties = nodes[*id].properties.iter();
        let defaults = properties.filter(|it| nodes[*it.1].has_default);
        nodes[*id].defaults = defaults.map(|it| it.0.clone()).collect();
    }
}

/// Bypasses the nodes that are empty or only a `$ref`, and returns the root.
fn collapse_references(nodes: &mut [Node], order: &[NodeId]) -> NodeId {
    let mut targets: Vec<NodeId> = (0..nodes.len()).collect();
    for id in order {
        let node = &mut nodes[*id];
        let references = usize::from(node.reference.is_some());
        if node.assertions == Assertions::default() && node.children().count() == references {
            targets[*id] = targets[node.reference.take().unwrap_or(ANYTHING)];
        }
    }
    for node in nodes {
        node.replace_children(&targets);
    }
    targets[DOCUMENT]
}

fn possible_types(nodes: &[Node], node: &Node) -> Types {
    let mut types = node.assertions.types;
    if let Some(values) = &node.assertions.values {
        types = types & values.values().map(Types::of).collect();
    }
    for id in node.conjuncts() {
        types = types & nodes[id].possible_types;
    }
    for union in [&node.any_of, &node.one_of] {
        if !union.is_empty() {
            types = types & union.iter().map(|id| nodes[*id].possible_types).collect();
        }
    }
    match node.not {
        Some(ANYTHING) => Types::NONE,
        _ => types,
    }
}

fn weight(node: &Node) -> usize {
    let assertions = &node.assertions;
    let dependent = &assertions.dependent_required;
    let texts = (node.properties.keys().chain(node.dependent_schemas.keys()))
        .chain(node.patterns().map(|it| &it.source))
        .chain(assertions.pattern.iter().map(|it| &it.source))
        .chain(assertions.values.iter().flat_map(|it| it.keys()))
        .chain(&assertions.required)
        .chain(dependent.keys().chain(dependent.values().flatten()));
    let texts: usize = texts.map(|it| 1 + it.len() / BYTES_PER_STEP).sum();
    1 + texts + node.in_place().count() + node.prefix_items.len()
}

fn check_expansion(nodes: &[Node], order: &[NodeId]) -> Result<(), InvalidSchema> {
    let mut depths = vec![0; nodes.len()];
    let mut expansions = vec![0; nodes.len()];
    let mut unevaluated = 0;
    for &id in order {
        let node = &nodes[id];
        depths[id] = 1 + node.in_place().map(|it| depths[it]).max().unwrap_or(0);
        if depths[id] > IN_PLACE_DEPTH_MAX {
            return Err(node.invalid(&format!(
                "$ref, allOf, anyOf, oneOf, not and if are nested more than {IN_PLACE_DEPTH_MAX} \
                 levels deep"
            )));
        }

        let children = node.in_place().map(|it| expansions[it]);
        expansions[id] = children.fold(node.weight, usize::saturating_add);
        if expansions[id] > EXPANSION_MAX {
            return Err(node.invalid(&format!(
                "the subschemas that apply to one value expand to more than {EXPANSION_MAX} entries"
            )));
        }

        if node.has_unevaluated() {
            unevaluated += expansions[id];
        }
        if unevaluated > UNEVALUATED_EXPANSION_MAX {
            return Err(node.invalid(&format!(
                "the subschemas with unevaluatedProperties or unevaluatedItems expand to more \
                 than {UNEVALUATED_EXPANSION_MAX} entries"
            )));
        }
    }
    Ok(())
}

fn discriminator(nodes: &[Node], node: &Node) -> Option<(String, NodeId)> {
    let count = |id: NodeId| nodes[id].assertions.values.as_ref().map(|it| it.len());
    let mut properties = node.properties.iter();
    let found = properties.find(|it| count(*it.1) == Some(1) && it.0.len() <= BYTES_PER_STEP)?;
    Some((found.0.clone(), *found.1))
}

fn time_type(nodes: &[Node], node: &Node) -> Option<TimeType> {
    let branches = node.any_of.iter().chain(&node.one_of).map(|id| &nodes[*id]);
    let strings = branches.filter(|it| it.possible_types.contains(Types::STRING));
    let common = strings
        .map(|it| it.time_type)
        .reduce(|a, b| a.filter(|_| a == b));
    let inherited = node.conjuncts().find_map(|id| nodes[id].time_type);
    node.time_type.or(inherited).or(common.flatten())
}

fn count_references(nodes: &mut [Node], root: NodeId) {
    let mut counts = vec![0_usize; nodes.len()];
    for id in nodes.iter().flat_map(Node::children).chain([root]) {
        counts[id] += 1;
    }
    for (node, count) in nodes.iter_mut().zip(counts) {
        node.has_children = node.children().count() > 0;
        // To find what is unevaluated, an enclosing subschema tries its branches again.
        node.is_shared = count > 1 || node.has_unevaluated();
    }
}

/// Returns the greatest depth of a record whose validation stays within [`NESTING_MAX`].
fn record_depth_max(nodes: &[Node], order: &[NodeId], root: NodeId) -> usize {
    let mut shallower = vec![0; nodes.len()];
    for depth in 0..=DEPTH_MAX {
        let mut nesting = vec![1; nodes.len()];
        for &id in order.iter().filter(|id| nodes[**id].has_children) {
            let in_place = nodes[id].in_place().map(|it| nesting[it]);
            let nested = nodes[id].nested().map(|it| shallower[it]);
            nesting[id] = 1 + in_place.chain(nested).max().unwrap_or(0);
        }
        if nesting[root] > NESTING_MAX {
            return depth.saturating_sub(1);
        }
        if nesting == shallower {
            break;
        }
        shallower = nesting;
    }
    DEPTH_MAX
}
