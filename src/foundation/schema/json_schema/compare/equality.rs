//! Recognizes unchanged subschemas in linear time and without recursion, so that the size and
//! depth of a schema matter only where it changed.

use std::collections::BTreeMap;

use super::state::{Comparison, Goal, Outcome};
use crate::json_schema::graph::NodeId;

/// The steps of recording a pair of subschemas.
const PAIR_STEPS: usize = 3;

type Pair = (NodeId, NodeId);

impl Comparison<'_> {
    /// Returns whether the reader's subschema is identical to one that the writer's values match.
    pub(super) fn is_unchanged(&mut self, goal: &Goal) -> Outcome<bool> {
        for &part in &goal.writer.parts {
            let pair = match goal.is_reversed {
                true => (part, goal.reader),
                false => (goal.reader, part),
            };
            if self.are_equal(pair)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Assumes that all reachable pairs are equal, and then retracts that from each difference up.
    fn are_equal(&mut self, first: Pair) -> Outcome<bool> {
        let mut parents: BTreeMap<Pair, Vec<Pair>> = BTreeMap::new();
        let mut different = Vec::new();
        let mut pending = vec![first];
        while let Some(pair) = pending.pop() {
            if let Some(is_equal) = self.equalities.get(&pair) {
                different.extend((!is_equal).then_some(pair));
                continue;
            }
            let (reader, writer) = (&self.graphs[0][pair.0], &self.graphs[1][pair.1]);
            self.spend(PAIR_STEPS + reader.weight.min(writer.weight))?;
            let is_equal = reader.has_same_keywords(writer);
            self.equalities.insert(pair, is_equal);
            if !is_equal {
                different.push(pair);
                continue;
            }
            for child in reader.children().zip(writer.children()) {
                self.spend(PAIR_STEPS)?;
                parents.entry(child).or_default().push(pair);
                pending.push(child);
            }
        }

        while let Some(pair) = different.pop() {
            self.equalities.insert(pair, false);
            different.extend(parents.remove(&pair).unwrap_or_default());
        }
        Ok(self.equalities.get(&first) == Some(&true))
    }
}
