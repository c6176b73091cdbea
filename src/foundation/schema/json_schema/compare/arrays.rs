//! Compares the keywords of arrays.

use super::state::{Comparison, Goal, Outcome};
use crate::json_schema::graph::{ANYTHING, Graph, NOTHING, Node, NodeId};

/// What one subschema says about the items of an array.
struct Items<'a> {
    prefix: &'a [NodeId],
    /// The schema of the items from `rest_start` on.
    rest: NodeId,
    /// Beyond the prefix if other subschemas evaluate the items in between.
    rest_start: usize,
}

impl Items<'_> {
    fn at(&self, index: usize) -> NodeId {
        match self.prefix.get(index) {
            Some(id) => *id,
            None if index >= self.rest_start => self.rest,
            None => ANYTHING,
        }
    }
}

impl<'a> Comparison<'a> {
    pub(super) fn check_array(&mut self, goal: &Goal) -> Outcome {
        let (reader, writers) = (self.reader(goal), self.writers(goal));
        let limits = [
            ("minItems", "MIN_ITEMS_ADDED", "MIN_ITEMS_INCREASED"),
            ("maxItems", "MAX_ITEMS_ADDED", "MAX_ITEMS_DECREASED"),
        ];
        self.check_counts(reader, &writers, |it| it.item_count, limits)?;
        if reader.assertions.needs_unique_items
            && !writers.iter().any(|it| it.assertions.needs_unique_items)
        {
            let reason = "The reader requires unique items, but the writer does not";
            self.report("UNIQUE_ITEMS_ADDED", &["uniqueItems"], reason)?;
        }
        self.check_contains(goal, &writers)?;

        let accepted = self.items(self.reader_graph(goal), goal.reader, false)?;
        let mut written = Vec::new();
        for id in &goal.writer.parts {
            written.push(self.items(self.writer_graph(goal), *id, true)?);
        }
        let starts = written.iter().map(|it| it.rest_start);
        let rest_start = starts.fold(accepted.rest_start, usize::max);
        for index in 0..rest_start {
            self.check_item(goal, &accepted, &written, index)?;
        }
        self.check_other_items(goal, &accepted, &written, rest_start)
    }

    /// `unevaluatedItems` is taken to apply wherever it might for the reader, and only where it
    /// must for the writer.
    fn items(&mut self, graph: &'a Graph, id: NodeId, is_writer: bool) -> Outcome<Items<'a>> {
        let node = &graph[id];
        let mut items = Items {
            prefix: &node.prefix_items,
            rest: node.items.or(node.unevaluated_items).unwrap_or(ANYTHING),
            rest_start: node.prefix_items.len(),
        };
        if node.items.is_some() || node.unevaluated_items.is_none() {
            return Ok(items);
        }
        let mut scope = self.scope(graph, id)?;
        if !is_writer {
            scope.conditional.clear();
        }
        for other in scope.all().map(|id| &graph[id]) {
            items.rest_start = items.rest_start.max(other.prefix_items.len());
            if other.items.or(other.unevaluated_items).is_some() {
                items.rest = ANYTHING;
            }
        }
        if is_writer && (scope.all().chain([id])).any(|id| graph[id].contains.is_some()) {
            items.rest = ANYTHING;
        }
        Ok(items)
    }

    fn check_item(
        &mut self,
        goal: &Goal,
        accepted: &Items<'_>,
        written: &[Items<'_>],
        index: usize,
    ) -> Outcome {
        let schemas: Vec<_> = written.iter().map(|it| it.at(index)).collect();
        let item = self.nested(goal, accepted.at(index), &schemas)?;
        if self.holds(&item)? {
            return Ok(());
        }
        let is_written = written.iter().any(|it| index < it.prefix.len());
        let keys = ["items", &index.to_string()];
        let (error_type, reason) = match (index < accepted.prefix.len(), is_written) {
            (true, true) => return self.require(&item, &keys),
            (true, false) if item.writer.parts.is_empty() => (
                "ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
                "The reader restricts this item, but the writer's open tuple allows any value",
            ),
            (true, false) => (
                "ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                "The reader's schema for this item does not accept the writer's additional items",
            ),
            (false, _) if accepted.rest == NOTHING => (
                "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                "The writer has this item, but the reader's tuple is closed and does not",
            ),
            (false, _) => (
                "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                "The reader's schema for additional items does not accept this item of the writer",
            ),
        };
        self.report(error_type, &keys, reason)
    }

    fn check_other_items(
        &mut self,
        goal: &Goal,
        accepted: &Items<'_>,
        written: &[Items<'_>],
        rest_start: usize,
    ) -> Outcome {
        let schemas: Vec<_> = written.iter().map(|it| it.rest).collect();
        let rest = self.nested(goal, accepted.rest, &schemas)?;
        if rest_start == 0 {
            return self.require(&rest, &["items"]);
        }
        if self.holds(&rest)? {
            return Ok(());
        }
        let keys = ["additionalItems"];
        if accepted.rest == NOTHING {
            let reason = "The writer allows additional items, but the reader does not";
            self.report("ADDITIONAL_ITEMS_REMOVED", &keys, reason)
        } else if rest.writer.parts.is_empty() {
            let reason = "The reader restricts additional items, but the writer does not";
            self.report("ADDITIONAL_ITEMS_NARROWED", &keys, reason)
        } else {
            self.require(&rest, &keys)
        }
    }

    fn check_contains(&mut self, goal: &Goal, writers: &[&Node]) -> Outcome {
        let reader = self.reader(goal);
        let Some(wanted) = reader.contains else {
            return Ok(());
        };
        let accepted = reader.assertions.contains_count;
        let min = accepted.min.unwrap_or(1);
        let (mut has_enough, mut has_few_enough) = (min == 0, accepted.max.is_none());
        for writer in writers {
            let Some(contained) = writer.contains else {
                continue;
            };
            let written = writer.assertions.contains_count;
            if !has_enough && written.min.unwrap_or(1) >= min {
                let forward = self.nested(goal, wanted, &[contained])?;
                has_enough = self.holds(&forward)?;
            }
            if !has_few_enough && written.max.is_some() && written.max <= accepted.max {
                let backward = self.reversed(goal, wanted, contained)?;
                has_few_enough = self.holds(&backward)?;
            }
        }
        if has_enough && has_few_enough {
            return Ok(());
        }
        let reason = "The reader's \"contains\" is stricter than what the writer guarantees";
        self.report("CONTAINS_NARROWED", &["contains"], reason)
    }
}
