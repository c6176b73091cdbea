//! Limits the work of validating one record.
//!
//! The `jsonschema` crate cannot be interrupted, so each subschema that can be expensive is wrapped
//! as `{"if": <pay for it>, "then": <the subschema>}`. Once the steps are used up, every wrapped
//! subschema is skipped, the validator returns promptly, and its verdict is discarded.

use std::cell::Cell;

use serde_json::Value;

use super::graph::{Graph, Node, NodeId};
use super::pattern::{Pattern, matching_steps};

/// The steps that any record may take.
const STEPS_MIN: usize = 250_000;
/// The further steps for each byte of the record.
const STEPS_PER_BYTE: usize = 64;
/// Hashing or scanning this many bytes counts as one step.
const BYTES_PER_STEP: usize = 16;
/// The steps of entering a subschema.
const ENTRY_STEPS: usize = 4;
/// The steps of a `multipleOf`, which can need arbitrary precision.
const MULTIPLE_OF_STEPS: usize = 32;

/// Why a record has no verdict.
#[derive(Clone, Copy)]
pub(super) enum Halt {
    Exhausted,
    /// This subschema has a regular expression that cannot be evaluated.
    Pattern(NodeId),
}

thread_local! {
    // Custom keywords receive only the value, and validators are shared between threads.
    static STEPS_LEFT: Cell<Result<usize, Halt>> = const { Cell::new(Ok(0)) };
}

/// Runs `work` with the allowance of a record of this size.
pub(super) fn run<T>(record_bytes: usize, work: impl FnOnce() -> T) -> Result<T, Halt> {
    STEPS_LEFT.set(Ok(allowance(record_bytes)));
    let result = work();
    STEPS_LEFT.get().map(|_| result)
}

pub(super) fn allowance(record_bytes: usize) -> usize {
    STEPS_MIN.saturating_add(record_bytes.saturating_mul(STEPS_PER_BYTE))
}

/// Returns whether the steps were available.
pub(super) fn spend(steps: usize) -> bool {
    let left = STEPS_LEFT.get();
    let left = left.and_then(|it| it.checked_sub(steps).ok_or(Halt::Exhausted));
    STEPS_LEFT.set(left);
    left.is_ok()
}

pub(super) fn halt(reason: Halt) {
    STEPS_LEFT.set(STEPS_LEFT.get().and(Err(reason)));
}

/// The work of a subschema's own keywords, including calls to subschemas that are not metered.
#[derive(Clone, Copy, Default)]
pub(super) struct Cost {
    fixed: usize,
    /// The steps for each property or item.
    per_child: usize,
    /// The states of the regular expressions that each key is matched against.
    key_states: usize,
    /// The states of the regular expression that a string is matched against.
    string_states: usize,
    /// A subschema whose `patternProperties` cannot be evaluated.
    unsupported: Option<NodeId>,
}

impl Cost {
    /// Returns the cost of each node. Only the reachable ones have their expressions compiled.
    pub(super) fn of_nodes(graph: &Graph, is_reachable: &[bool]) -> Vec<Self> {
        let mut costs = vec![Self::default(); graph.nodes.len()];
        let mut expanded = costs.clone();
        for &id in graph.order.iter().filter(|id| is_reachable[**id]) {
            let own = Self::of(id, &graph[id]);
            let children = graph[id].in_place().map(|it| expanded[it]);
            expanded[id] = children.fold(own, Self::plus);
            // To find what is unevaluated, the crate walks the subschemas without paying for each.
            costs[id] = match graph[id].has_unevaluated() {
                true => expanded[id],
                false => own,
            };
        }
        costs
    }

    fn of(id: NodeId, node: &Node) -> Self {
        let assertions = &node.assertions;
        let dependencies = assertions.dependent_required.len() + node.dependent_schemas.len();
        let mut values = assertions.values.iter().flat_map(|it| it.values());
        // These are compared one by one. Strings and property names are looked up.
        let is_linear = dependencies > 0 || values.any(|it| !it.is_string() && !it.is_null());
        let keywords = match is_linear {
            true => node.weight + Self::structured_bytes(node),
            false => node.in_place().count(),
        };
        let division = usize::from(assertions.multiple_of.is_some()) * MULTIPLE_OF_STEPS;
        Self {
            fixed: ENTRY_STEPS + keywords + division,
            per_child: 2 + node.pattern_properties.len(),
            key_states: node.patterns().map(Pattern::states).sum(),
            string_states: assertions.pattern.as_ref().map_or(0, |it| it.states()),
            unsupported: node.patterns().any(|it| !it.is_plain()).then_some(id),
        }
    }

    /// Returns the size of the arrays and objects in `enum`, which are compared value by value.
    fn structured_bytes(node: &Node) -> usize {
        let identities = node.assertions.values.iter().flat_map(|it| it.keys());
        let structured = identities.filter(|it| it.starts_with(['[', '{']));
        structured.map(|it| it.len() / 2).sum()
    }

    fn plus(self, other: Self) -> Self {
        Self {
            fixed: self.fixed.saturating_add(other.fixed),
            per_child: self.per_child.saturating_add(other.per_child),
            key_states: self.key_states.saturating_add(other.key_states),
            ..self
        }
    }

    /// Pays for applying the subschema to a value, and returns whether it may be applied.
    pub(super) fn pay(&self, value: &Value) -> bool {
        let text = |states, text: &str| {
            matching_steps(states, text.len()).saturating_add(text.len() / BYTES_PER_STEP)
        };
        spend(self.fixed)
            && match value {
                Value::String(string) => spend(text(self.string_states, string)),
                Value::Array(items) => spend(items.len().saturating_mul(self.per_child)),
                Value::Object(members) => {
                    if let Some(id) = self.unsupported.filter(|_| !members.is_empty()) {
                        halt(Halt::Pattern(id));
                    }
                    let keys = members.keys().map(|key| text(self.key_states, key));
                    spend(members.len().saturating_mul(self.per_child))
                        && spend(keys.fold(0, usize::saturating_add))
                }
                _ => true,
            }
    }
}

/// Returns whether a subschema takes so little time on any value that its parent pays for it.
pub(super) fn is_free(node: &Node) -> bool {
    let assertions = &node.assertions;
    node.weight <= ENTRY_STEPS
        && node.children().next().is_none()
        && assertions.length == Default::default()
        && assertions.pattern.is_none()
        && assertions.multiple_of.is_none()
        && !assertions.needs_unique_items
}
