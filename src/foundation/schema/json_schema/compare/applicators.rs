//! Compares the reader's `$ref`, `allOf`, `not` and `if`.

use super::state::{Comparison, Goal, Outcome};
use crate::json_schema::graph::NodeId;
use crate::json_schema::value::Types;

impl Comparison<'_> {
    pub(super) fn check_conjuncts(&mut self, goal: &Goal) -> Outcome {
        let reader = self.reader(goal);
        if let Some(target) = reader.reference {
            let target = self.narrowed(goal, target, &[])?;
            self.require(&target, &[])?;
        }
        for (index, id) in reader.all_of.iter().enumerate() {
            let conjunct = self.narrowed(goal, *id, &[])?;
            if self.holds(&conjunct)? {
                continue;
            }
            let written = self.writers(goal).iter().map(|it| it.all_of.len()).max();
            if (1..reader.all_of.len()).contains(&written.unwrap_or(0)) {
                let reason = "The reader's allOf has more branches than the writer's";
                self.report("PRODUCT_TYPE_EXTENDED", &["allOf"], reason)?;
            }
            self.require(&conjunct, &["allOf", &index.to_string()])?;
        }
        Ok(())
    }

    pub(super) fn check_not(&mut self, goal: &Goal) -> Outcome {
        let Some(excluded) = self.reader(goal).not else {
            return Ok(());
        };
        for written in self.writers(goal).iter().filter_map(|it| it.not) {
            let reversed = self.reversed(goal, excluded, written)?;
            if self.holds(&reversed)? {
                return Ok(());
            }
        }
        if self.never_matches(goal, excluded)? {
            return Ok(());
        }
        let reason = "The reader's \"not\" excludes values that the writer may allow";
        self.report("NOT_TYPE_EXTENDED", &["not"], reason)
    }

    pub(super) fn check_conditional(&mut self, goal: &Goal) -> Outcome {
        let Some([condition, then, otherwise]) = self.reader(goal).conditional else {
            return Ok(());
        };
        let mut counterpart = None;
        for written in self.writers(goal).iter().filter_map(|it| it.conditional) {
            if self.are_equivalent(goal, condition, written[0])? {
                let then = self.narrowed(goal, then, &written[..2])?;
                let otherwise = self.narrowed(goal, otherwise, &written[2..])?;
                if self.holds(&then)? && self.holds(&otherwise)? {
                    return Ok(());
                }
                counterpart = Some((then, otherwise));
            }
        }

        if self.always_matches(goal, otherwise)?
            && (self.never_matches(goal, condition)? || self.always_matches(goal, then)?)
        {
            return Ok(());
        }
        let Some((then, otherwise)) = &counterpart else {
            let reason = "The reader has a condition that the writer does not have";
            return self.report("CONDITION_ADDED", &["if"], reason);
        };
        self.require(then, &["then"])?;
        self.require(otherwise, &["else"])
    }

    pub(super) fn are_equivalent(
        &mut self,
        goal: &Goal,
        reader: NodeId,
        writer: NodeId,
    ) -> Outcome<bool> {
        let forward = self.nested(goal, reader, &[writer])?.exact();
        let backward = self.reversed(goal, reader, writer)?;
        Ok(self.holds(&forward)? && self.holds(&backward)?)
    }

    fn always_matches(&mut self, goal: &Goal, reader: NodeId) -> Outcome<bool> {
        let goal = self.narrowed(goal, reader, &[])?.exact();
        self.holds(&goal)
    }

    /// Returns whether none of the writer's values match a subschema of the reader, judging by the
    /// types and enums of the values and of their required properties.
    fn never_matches(&mut self, goal: &Goal, reader: NodeId) -> Outcome<bool> {
        if self.has_other_values(goal, reader)? {
            return Ok(true);
        }
        let (node, writers) = (&self.reader_graph(goal)[reader], self.writers(goal));
        if !Types::OBJECT.contains(goal.writer.types & node.possible_types) {
            return Ok(false);
        }
        self.spend(node.weight * writers.len())?;
        for (name, id) in &node.properties {
            let mut nodes = writers.iter().chain([&node]);
            if nodes.any(|it| it.assertions.required.contains(name)) {
                let written = writers.iter().filter_map(|it| it.properties.get(name));
                let property = self.nested(goal, *id, &written.copied().collect::<Vec<_>>())?;
                if self.has_other_values(&property, *id)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn has_other_values(&mut self, goal: &Goal, reader: NodeId) -> Outcome<bool> {
        let node = &self.reader_graph(goal)[reader];
        let types = goal.writer.types & node.possible_types;
        let writers = self.writers(goal);
        self.spend(writers.iter().map(|it| it.weight).sum())?;
        let written = self.written_values(&writers, types)?;
        Ok(match (written, &node.assertions.values) {
            (Some(written), Some(values)) => written.iter().all(|it| !values.contains_key(*it)),
            _ => types.is_empty(),
        })
    }
}
