//! Applies `unevaluatedProperties` and `unevaluatedItems`.

use super::{Checked, Validator};
use crate::json_schema::graph::{NOTHING, Node, NodeId};
use crate::json_schema::messages::Fault;
use crate::json_schema::meter::BYTES_PER_STEP;
use crate::json_schema::record::{Instance, Token};

impl<'a> Validator<'a> {
    /// The value matches the node's other keywords.
    pub(super) fn apply_unevaluated(&mut self, node: &'a Node, value: Instance<'a>) -> Checked {
        let [None, Some(id)] = schemas_of_the_rest(node, value) else {
            return Ok(());
        };
        let mut marks = vec![0; value.child_count().div_ceil(8)];
        self.mark(node, value, &mut marks)?;
        let is_left = |index: usize| marks[index / 8] & (1 << (index % 8)) == 0;
        for (_, (key, member)) in value.members().enumerate().filter(|it| is_left(it.0)) {
            let is_valid = self.is_valid(id, member)?;
            self.require(is_valid, key, Fault::Undeclared)?;
        }
        for (_, item) in value.items().enumerate().filter(|it| is_left(it.0)) {
            self.require(id != NOTHING, value, Fault::Violates("unevaluatedItems"))?;
            self.apply(id, item)?;
        }
        Ok(())
    }

    /// Sets a bit for each child that a matching subschema evaluates.
    fn mark(&mut self, node: &'a Node, value: Instance<'a>, marks: &mut [u8]) -> Checked {
        self.mark_own(node, value, marks)?;
        for id in node.conjuncts() {
            self.mark_inner(id, value, marks)?;
        }
        for id in node.any_of.iter().chain(&node.one_of) {
            if self.is_valid(*id, value)? {
                self.mark_inner(*id, value, marks)?;
            }
        }
        if let Some([condition, then, otherwise]) = node.conditional {
            let holds = self.is_valid(condition, value)?;
            if holds {
                self.mark_inner(condition, value, marks)?;
            }
            self.mark_inner(if holds { then } else { otherwise }, value, marks)?;
        }
        for (name, id) in &node.dependent_schemas {
            if self.has_key(value, name)? {
                self.mark_inner(*id, value, marks)?;
            }
        }
        Ok(())
    }

    fn mark_inner(&mut self, id: NodeId, value: Instance<'a>, marks: &mut [u8]) -> Checked {
        self.meter.spend(1 + marks.len() / BYTES_PER_STEP)?;
        let node = &self.graph[id];
        if schemas_of_the_rest(node, value) == [None, None] {
            return self.mark(node, value, marks);
        }
        marks.fill(u8::MAX);
        Ok(())
    }

    fn mark_own(&mut self, node: &'a Node, value: Instance<'a>, marks: &mut [u8]) -> Checked {
        self.meter.spend(value.child_count())?;
        for (index, (key, _)) in value.members().enumerate() {
            self.meter.spend(key.text().len() / (8 * BYTES_PER_STEP))?;
            let mut is_evaluated = node.properties.contains_key(key.text());
            let mut patterns = node.patterns();
            while let (false, Some(pattern)) = (is_evaluated, patterns.next()) {
                is_evaluated = self.matches(pattern, key)?;
            }
            marks[index / 8] |= u8::from(is_evaluated) << (index % 8);
        }
        for (index, item) in value.items().enumerate() {
            let is_evaluated = match node.contains {
                _ if index < node.prefix_items.len() => true,
                Some(id) => self.is_valid(id, item)?,
                None => break,
            };
            marks[index / 8] |= u8::from(is_evaluated) << (index % 8);
        }
        Ok(())
    }
}

/// Returns the schemas of the value's undeclared children, and of its unevaluated ones.
fn schemas_of_the_rest(node: &Node, value: Instance<'_>) -> [Option<NodeId>; 2] {
    match value.token() {
        Token::Object { .. } => [node.additional_properties, node.unevaluated_properties],
        Token::Array { .. } => [node.items, node.unevaluated_items],
        _ => [None, None],
    }
}
