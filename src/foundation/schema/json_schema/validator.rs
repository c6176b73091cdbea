//! Validates a record by walking the graph. Nothing is compiled, and all work is metered.

mod assertions;
mod unevaluated;

use super::graph::{ANYTHING, Graph, NOTHING, Node, NodeId};
use super::messages::{self, Fault};
use super::meter::{BYTES_PER_STEP, Halt, Meter};
use super::pattern::Pattern;
use super::record::{self, Instance, Record, Token, compare_names};
use super::value::Types;
use crate::common::PayloadError;
use crate::json::values_max;

/// A verdict that took this many steps is remembered. Without that, the branches of a recursive
/// schema would take exponential time.
const REMEMBERED_STEPS_MIN: usize = 64;
/// There are this many slots for verdicts, and one more for every four values.
const VERDICTS_MIN: usize = 1 << 10;
/// For each value: its share of those slots, a place in the order of `uniqueItems`, and a bit for
/// each `unevaluatedItems` or `unevaluatedProperties` that is being applied to its parent.
const BYTES_PER_VALUE: usize = 4 + 4 + 4;
/// The memory of an error with the longest path.
const MESSAGE_BYTES: usize = 40 << 10;

/// The validator holds the details, so that the recursion's frames stay small.
#[derive(Clone, Copy)]
enum Stop {
    Mismatch,
    Halt(Halt),
}

impl From<Halt> for Stop {
    fn from(halt: Halt) -> Self {
        Self::Halt(halt)
    }
}

type Checked<T = ()> = Result<T, Stop>;

struct Validator<'a> {
    graph: &'a Graph,
    root: Instance<'a>,
    meter: Meter,
    /// The index of the last value that did not match, and the reason.
    fault: (u32, Fault<'a>),
    /// Whether a mismatch only selects a branch, and needs no reason.
    is_trial: bool,
    /// A hash table of subschemas and values, in which a new entry replaces an old one.
    verdicts: Vec<(NodeId, u32, bool)>,
}

/// Returns an upper bound of the memory of [`validate`], apart from matching patterns.
pub(super) fn memory_bytes(payload: &[u8]) -> usize {
    let values = values_max(payload) * (record::BYTES_PER_VALUE + BYTES_PER_VALUE);
    values
        + Record::buffer_bytes(payload)
        + 20 * VERDICTS_MIN
        + MESSAGE_BYTES.min(8 * payload.len())
}

pub(super) fn validate(graph: &Graph, text: &str) -> Result<(), PayloadError> {
    let record = Record::parse(text)?;
    if record.depth > graph.record_depth_max {
        return Err(PayloadError::new(format!(
            "the record is nested more than {} levels deep",
            graph.record_depth_max
        )));
    }
    let root = record.at(0);
    let mut validator = Validator {
        graph,
        root,
        meter: Meter::for_record(text.len()),
        fault: (0, Fault::Type(Types::NONE)),
        is_trial: false,
        verdicts: Vec::new(),
    };
    validator.apply(graph.root, root).map_err(|stop| {
        let (index, fault) = validator.fault;
        let error = match (stop, fault) {
            (Stop::Mismatch, _) => messages::explain(fault, record.at(index)),
            (Stop::Halt(halt), Fault::Undecided(it)) => {
                messages::halted(halt, Some(it), text.len())
            }
            (Stop::Halt(halt), _) => return messages::halted(halt, None, text.len()),
        };
        messages::locate(error, root, index)
    })
}

impl<'a> Validator<'a> {
    fn require(&mut self, holds: bool, value: Instance<'a>, fault: Fault<'a>) -> Checked {
        if !holds {
            self.fault = (value.index, fault);
            return Err(Stop::Mismatch);
        }
        Ok(())
    }

    fn is_valid(&mut self, id: NodeId, value: Instance<'a>) -> Checked<bool> {
        let was_trial = std::mem::replace(&mut self.is_trial, true);
        let result = self.apply(id, value);
        self.is_trial = was_trial;
        match result {
            Err(Stop::Mismatch) => Ok(false),
            other => other.map(|()| true),
        }
    }

    fn matches(&mut self, pattern: &'a Pattern, string: Instance<'a>) -> Checked<bool> {
        pattern
            .matches(string.text(), &mut self.meter)
            .map_err(|halt| {
                self.fault = (string.index, Fault::Undecided(pattern));
                halt.into()
            })
    }

    #[inline]
    fn apply(&mut self, id: NodeId, value: Instance<'a>) -> Checked {
        self.meter.spend(1)?;
        if id == ANYTHING {
            return Ok(());
        }
        let node = &self.graph[id];
        self.check_assertions(node, value)?;
        match node.has_children {
            true => self.apply_or_recall(id, value),
            false => Ok(()),
        }
    }

    fn apply_or_recall(&mut self, id: NodeId, value: Instance<'a>) -> Checked {
        let node = &self.graph[id];
        if !node.is_shared {
            return self.apply_children(node, value);
        }
        let slots = VERDICTS_MIN + self.root.end() as usize / 4;
        let slot = (id
            .wrapping_mul(0x9E37_79B1)
            .wrapping_add(value.index as usize))
            % slots;
        match self
            .verdicts
            .get(slot)
            .filter(|it| (it.0, it.1) == (id, value.index))
        {
            Some((.., true)) => return Ok(()),
            Some(_) if self.is_trial => return Err(Stop::Mismatch),
            _ => {}
        }
        let steps = self.meter.0;
        let result = self.apply_children(node, value);
        if steps - self.meter.0 >= REMEMBERED_STEPS_MIN {
            self.verdicts.resize(slots, (ANYTHING, 0, true));
            self.verdicts[slot] = (id, value.index, result.is_ok());
        }
        result
    }

    fn apply_children(&mut self, node: &'a Node, value: Instance<'a>) -> Checked {
        match value.token() {
            Token::Object { .. } => self.apply_to_members(node, value)?,
            Token::Array { .. } => self.apply_to_items(node, value)?,
            _ => {}
        }
        for id in node.conjuncts() {
            self.apply(id, value)?;
        }
        if !node.any_of.is_empty() {
            self.apply_union(&node.any_of, false, value)?;
        }
        if !node.one_of.is_empty() {
            self.apply_union(&node.one_of, true, value)?;
        }
        if let Some(id) = node.not {
            let is_valid = self.is_valid(id, value)?;
            self.require(!is_valid, value, Fault::Not)?;
        }
        if let Some([condition, then, otherwise]) = node.conditional {
            let holds = self.is_valid(condition, value)?;
            self.apply(if holds { then } else { otherwise }, value)?;
        }
        match node.has_unevaluated() {
            true => self.apply_unevaluated(node, value),
            false => Ok(()),
        }
    }

    fn apply_union(
        &mut self,
        branches: &[NodeId],
        is_exclusive: bool,
        value: Instance<'a>,
    ) -> Checked {
        let (graph, own_types) = (self.graph, value.types());
        let types = |id: &NodeId| graph[*id].possible_types.widened();
        let mut candidates = branches.iter().filter(|id| types(id).contains(own_types));
        self.meter.spend(branches.len() / 2)?;

        // The usual nullable field: the error comes from the one branch that has the value's type.
        if graph.have_distinct_types(branches) {
            return match candidates.next() {
                Some(id) => self.apply(*id, value),
                None => self.require(
                    false,
                    value,
                    Fault::Type(branches.iter().map(types).collect::<Types>()),
                ),
            };
        }
        let mut count = 0;
        for id in candidates {
            if let Some((name, constant)) = &graph[*id].discriminator
                && let Some(member) = value.get(name).filter(|it| it.child_count() == 0)
                && !self.is_valid(*constant, member)?
            {
                continue;
            }
            count += usize::from(self.is_valid(*id, value)?);
            if count > usize::from(is_exclusive) {
                break;
            }
        }
        self.require(
            count == 1,
            value,
            Fault::Union(branches.len(), is_exclusive),
        )
    }

    fn apply_to_members(&mut self, node: &'a Node, object: Instance<'a>) -> Checked {
        // Both are sorted, so one pass pairs them. That is faster unless most properties are absent.
        let is_dense = node.properties.len() <= 8 * object.members().len();
        let mut properties = node.properties.iter();
        let mut property = properties.next();
        for (key, value) in object.members() {
            let name = key.text();
            self.meter.spend(1 + name.len() / BYTES_PER_STEP)?;
            let mut declared = if is_dense {
                None
            } else {
                node.properties.get(name)
            };
            while let (true, None, Some((other, id))) = (is_dense, declared, property) {
                let order = compare_names(other, name);
                if order.is_gt() {
                    break;
                }
                (declared, property) = (order.is_eq().then_some(id), properties.next());
            }
            self.apply_to_member(node, declared.copied(), key, value)?;
        }
        for (name, id) in &node.dependent_schemas {
            if self.has_key(object, name)? {
                self.apply(*id, object)?;
            }
        }
        Ok(())
    }

    fn apply_to_member(
        &mut self,
        node: &'a Node,
        mut declared: Option<NodeId>,
        key: Instance<'a>,
        value: Instance<'a>,
    ) -> Checked {
        if let Some(id) = declared {
            self.apply(id, value)?;
        }
        for (pattern, id) in &node.pattern_properties {
            if self.matches(pattern, key)? {
                declared = Some(*id);
                self.apply(*id, value)?;
            }
        }
        if let (None, Some(id)) = (declared, node.additional_properties) {
            self.require(id != NOTHING, key, Fault::Undeclared)?;
            self.apply(id, value)?;
        }
        if let Some(id) = node.property_names {
            let is_valid = self.is_valid(id, key)?;
            self.require(is_valid, key, Fault::Name)?;
        }
        Ok(())
    }

    fn has_key(&mut self, object: Instance<'a>, name: &str) -> Checked<bool> {
        self.meter.spend(1 + name.len() / (2 * BYTES_PER_STEP))?;
        Ok(object.get(name).is_some())
    }

    fn apply_to_items(&mut self, node: &'a Node, array: Instance<'a>) -> Checked {
        for (index, item) in array.items().enumerate() {
            match node.prefix_items.get(index).copied().or(node.items) {
                Some(id) => self.apply(id, item)?,
                None => break,
            }
        }
        let Some(id) = node.contains else {
            return Ok(());
        };
        let range = node.assertions.contains_count;
        let (min, mut count) = (range.min.unwrap_or(1), 0);
        for item in array.items() {
            if count >= min && range.max.is_none() {
                break;
            }
            count += u64::from(self.is_valid(id, item)?);
        }
        let keyword = range.min.map_or("contains", |_| "minContains");
        self.require(count >= min, array, Fault::Violates(keyword))?;
        let is_within = range.max.is_none_or(|max| count <= max);
        self.require(is_within, array, Fault::Violates("maxContains"))
    }
}
