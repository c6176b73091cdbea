//! Decides goals, each at most once, and explains those that fail.

use std::rc::Rc;

use super::state::{Aspect, Comparison, Goal, Outcome, Stop, Union, Verdict, push_keys};
use crate::json_schema::graph::{ANYTHING, NodeId};
use crate::json_schema::value::Types;

/// The maximum nesting of goals, which bounds the stack. Deeper goals are deferred.
const GOAL_DEPTH_MAX: usize = 100;

impl Comparison<'_> {
    /// Reports at least one incompatibility unless the top-level goal holds.
    pub(super) fn run(&mut self, goal: &Goal) -> Outcome {
        while self.holds(goal)? {
            if self.deferred_goals_hold()? {
                return Ok(());
            }
            // Any proof may rest on the deferred goal. A failure never rests on an assumption.
            self.spend(self.verdicts.len())?;
            (self.verdicts).retain(|_, it| matches!(it, Verdict::Known(false)));
            self.proven.clear();
            self.deferred.clear();
        }
        self.require(goal, &[])?;
        match self.findings.is_empty() {
            true => self.report_without_detail(&[]),
            false => Ok(()),
        }
    }

    fn deferred_goals_hold(&mut self) -> Outcome<bool> {
        while let Some(goal) = self.deferred.pop() {
            self.verdicts.remove(&goal);
            if !self.holds(&goal)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn report_without_detail(&mut self, keys: &[&str]) -> Outcome {
        let reason = "In a deeply nested subschema, the reader accepts less than the writer allows";
        self.report("TYPE_NARROWED", keys, reason)
    }

    /// Fails the current goal unless `goal` holds. `keys` lead to its subschema.
    pub(super) fn require(&mut self, goal: &Goal, keys: &[&str]) -> Outcome {
        if self.holds(goal)? {
            return Ok(());
        }
        if self.is_quiet {
            return Err(Stop::Decided);
        }
        if !self.explained.insert(goal.clone()) {
            return Ok(());
        }
        if self.depth == GOAL_DEPTH_MAX {
            return self.report_without_detail(keys);
        }
        let length = self.path.len();
        push_keys(&mut self.path, keys);
        self.check(goal)?;
        self.path.truncate(length);
        Ok(())
    }

    pub(super) fn holds(&mut self, goal: &Goal) -> Outcome<bool> {
        if goal.reader == ANYTHING || goal.writer.types.is_empty() {
            return Ok(true);
        }
        self.spend(goal.steps())?;
        match self.verdicts.get_mut(goal) {
            Some(Verdict::Known(holds)) => return Ok(*holds),
            Some(Verdict::Pending { is_assumed }) => {
                *is_assumed = true;
                return Ok(true);
            }
            None => {}
        }

        let goal = Rc::new(goal.clone());
        if self.depth == GOAL_DEPTH_MAX {
            self.verdicts.insert(Rc::clone(&goal), Verdict::Known(true));
            self.deferred.push(goal);
            return Ok(true);
        }
        let pending = Verdict::Pending { is_assumed: false };
        self.verdicts.insert(Rc::clone(&goal), pending);
        let proven_before = self.proven.len();
        let was_quiet = std::mem::replace(&mut self.is_quiet, true);
        let holds = match self.check(&goal) {
            Ok(()) => true,
            Err(Stop::Decided) => false,
            Err(Stop::TooComplex) => return Err(Stop::TooComplex),
        };
        self.is_quiet = was_quiet;

        let pending = (self.verdicts).insert(Rc::clone(&goal), Verdict::Known(holds));
        if holds {
            self.proven.push(goal);
        } else if matches!(pending, Some(Verdict::Pending { is_assumed: true })) {
            // These proofs may rest on the assumption that turned out to be wrong.
            for dependent in self.proven.drain(proven_before..) {
                self.verdicts.remove(&dependent);
            }
        }
        Ok(holds)
    }

    /// Returns whether a reader's subschema accepts the values that match all of `writers`.
    pub(super) fn accepts(
        &mut self,
        goal: &Goal,
        reader: NodeId,
        writers: &[NodeId],
    ) -> Outcome<bool> {
        let nested = self.nested(goal, reader, writers)?;
        self.holds(&nested)
    }

    fn check(&mut self, goal: &Goal) -> Outcome {
        self.depth += 1;
        let outcome = match goal.aspect {
            Aspect::Whole => self.check_whole(goal),
            Aspect::Keywords => self.check_keywords(goal),
            Aspect::Union(union) => self.check_union(goal, union),
        };
        self.depth -= 1;
        outcome
    }

    fn check_whole(&mut self, goal: &Goal) -> Outcome {
        if self.is_unchanged(goal)? {
            return Ok(());
        }
        self.check_keywords(goal)?;
        self.check_conjuncts(goal)?;
        for union in Union::BOTH {
            if !union.branches(self.reader(goal)).is_empty() {
                self.check_union(goal, union)?;
            }
        }
        Ok(())
    }

    fn check_keywords(&mut self, goal: &Goal) -> Outcome {
        if let Some(union) = self.unsettled_union(goal) {
            return self.check_keywords_by_branch(goal, union);
        }
        let (reader, writers) = (self.reader(goal), self.writers(goal));
        let weights: usize = writers.iter().map(|it| it.weight).sum();
        self.spend(weights + reader.weight * writers.len().max(1))?;

        self.check_types(goal)?;
        let types = goal.writer.types & reader.assertions.types;
        if types.is_empty() {
            return Ok(());
        }
        self.check_values(reader, &writers, types)?;
        if types.overlaps(Types::NUMBER) {
            self.check_number(reader, &writers)?;
        }
        if types.overlaps(Types::STRING) {
            self.check_string(reader, &writers)?;
        }
        if types.overlaps(Types::OBJECT) {
            self.check_object(goal)?;
        }
        if types.overlaps(Types::ARRAY) {
            self.check_array(goal)?;
        }
        self.check_not(goal)?;
        self.check_conditional(goal)
    }
}
