//! Compares schemas of which either has `anyOf` or `oneOf`.

use std::collections::{BTreeMap, VecDeque};

use super::state::{Aspect, Comparison, Goal, Mode, Outcome, Stop, Union};
use crate::json_schema::graph::NodeId;

/// A subschema of the writer, and one of its unions.
type WriterUnion = (NodeId, Union);

/// For each of the reader's branches, the index of the writer's branch that it is paired with.
type Pairing = Vec<Option<usize>>;

impl Comparison<'_> {
    /// Returns the writer's union to examine next, preferring one at the reader's location.
    pub(super) fn unsettled_union(&self, goal: &Goal) -> Option<WriterUnion> {
        let (graph, reader) = (self.writer_graph(goal), self.reader(goal));
        let distance = |(id, union): &WriterUnion| {
            let is_elsewhere = graph[*id].location != reader.location;
            (is_elsewhere, union.branches(reader).is_empty())
        };
        self.unsettled_unions(goal).into_iter().min_by_key(distance)
    }

    fn unsettled_unions(&self, goal: &Goal) -> Vec<WriterUnion> {
        let graph = self.writer_graph(goal);
        let parts = goal.writer.parts.iter();
        let unions = parts.flat_map(|id| Union::BOTH.map(|union| (*id, union)));
        let present = unions.filter(|(id, union)| !union.branches(&graph[*id]).is_empty());
        (present.filter(|it| !goal.writer.settled.contains(it))).collect()
    }

    /// Returns whether the goal holds whichever branches the writer takes. This avoids trying
    /// every combination of the branches of several unions.
    fn holds_without_unions(&mut self, goal: &Goal, aspect: Aspect) -> Outcome<bool> {
        let mut settled = self.narrowed(goal, goal.reader, &[])?;
        settled.aspect = aspect;
        settled.writer.settled.extend(self.unsettled_unions(goal));
        // The branches' properties would look new, which the lenient mode accepts unchecked.
        settled.mode = goal.mode.min(Mode::Strict);
        self.holds(&settled)
    }

    /// Returns one goal for each branch of the writer's union.
    fn split(&mut self, goal: &Goal, aspect: Aspect, union: WriterUnion) -> Outcome<Vec<Goal>> {
        let mut cases = Vec::new();
        for branch in union.1.branches(&self.writer_graph(goal)[union.0]) {
            let mut case = self.narrowed(goal, goal.reader, &[*branch])?;
            case.aspect = aspect;
            case.writer.settled.insert(union);
            if !case.writer.types.is_empty() {
                cases.push(case);
            }
        }
        Ok(cases)
    }

    pub(super) fn check_keywords_by_branch(&mut self, goal: &Goal, union: WriterUnion) -> Outcome {
        if self.holds_without_unions(goal, Aspect::Keywords)? {
            return Ok(());
        }
        // Explaining every combination of the branches of several unions would be exponential.
        let is_one_enough = self.unsettled_unions(goal).len() > 1;
        for case in &self.split(goal, Aspect::Keywords, union)? {
            if !self.holds(case)? {
                self.require(case, &[])?;
                if is_one_enough {
                    break;
                }
            }
        }
        Ok(())
    }

    pub(super) fn check_union(&mut self, goal: &Goal, union: Union) -> Outcome {
        let branches = union.branches(self.reader(goal));
        self.spend(branches.len())?;
        if (goal.mode, union) == (Mode::Exact, Union::OneOf)
            && !self.reader_graph(goal).have_distinct_types(branches)
        {
            return self.check_equivalent_branches(goal, branches);
        }
        let Some(written) = self.unsettled_union(goal) else {
            return self.check_single_writer(goal, union);
        };
        if (written.1, union) == (Union::AnyOf, Union::OneOf) {
            self.check_exclusiveness(goal, branches)?;
        }

        let aspect = Aspect::Union(union);
        let cases = self.split(goal, aspect, written)?;
        let (pairing, unpaired) = self.pair(&cases, branches)?;
        if unpaired.is_empty() || self.holds_without_unions(goal, aspect)? {
            return Ok(());
        }
        // Branches may also be merged or split, provided that no value becomes invalid.
        let mut is_covered = true;
        for case in unpaired.iter().map(|it| &cases[*it]).chain(&cases) {
            is_covered = is_covered && self.holds(&case.clone().exact())?;
        }
        match is_covered {
            true => Ok(()),
            false => self.report_unpaired(union, &cases, pairing, &unpaired),
        }
    }

    /// Any change to branches that may overlap can make a value match two of them.
    fn check_equivalent_branches(&mut self, goal: &Goal, branches: &[NodeId]) -> Outcome {
        for writer in self.writers(goal) {
            let mut is_equivalent = writer.one_of.len() == branches.len();
            for (accepted, written) in branches.iter().zip(&writer.one_of) {
                is_equivalent = is_equivalent && self.are_equivalent(goal, *accepted, *written)?;
            }
            if is_equivalent {
                return Ok(());
            }
        }
        let reason = "The branches of the reader's oneOf differ from the writer's";
        self.report("COMBINED_TYPE_SUBSCHEMAS_CHANGED", &["oneOf"], reason)
    }

    fn check_exclusiveness(&mut self, goal: &Goal, branches: &[NodeId]) -> Outcome {
        let writers = self.writers(goal);
        if self.reader_graph(goal).have_distinct_types(branches)
            || writers.iter().any(|it| !it.one_of.is_empty())
            || writers.iter().all(|it| it.any_of.len() < 2)
        {
            return Ok(());
        }
        let reason = "The reader has oneOf, but the writer's anyOf lets a value match two branches";
        self.report("COMBINED_TYPE_CHANGED", &["oneOf"], reason)
    }

    /// Finds a maximum matching between the writer's cases and the reader's branches that accept
    /// them. Also returns the cases that are left over.
    fn pair(&mut self, cases: &[Goal], branches: &[NodeId]) -> Outcome<(Pairing, Vec<usize>)> {
        let mut pairing = vec![None; branches.len()];
        let mut unpaired = Vec::new();
        // Branches usually keep their order, so the search starts after the previous pair.
        let mut start = 0;
        for case in 0..cases.len() {
            match self.augment(cases, branches, &mut pairing, case, start)? {
                Some(branch) => start = branch + 1,
                None => unpaired.push(case),
            }
            // One is enough to decide, and each costs a pass over the branches.
            if self.is_quiet && !unpaired.is_empty() {
                break;
            }
        }
        Ok((pairing, unpaired))
    }

    /// Pairs one more case, moving others along an augmenting path. Returns the newly used branch.
    fn augment(
        &mut self,
        cases: &[Goal],
        branches: &[NodeId],
        pairing: &mut Pairing,
        first: usize,
        start: usize,
    ) -> Outcome<Option<usize>> {
        // For each visited branch: the case that wants it, and the branch which that case has now.
        let mut wanted_by = BTreeMap::new();
        let mut queue = VecDeque::from([(first, None)]);
        while let Some((case, current)) = queue.pop_front() {
            for branch in (start..branches.len()).chain(0..start) {
                self.spend(1)?;
                if wanted_by.contains_key(&branch)
                    || !self.branch_accepts(&cases[case], branches[branch])?
                {
                    continue;
                }
                wanted_by.insert(branch, (case, current));
                if let Some(owner) = pairing[branch] {
                    queue.push_back((owner, Some(branch)));
                    continue;
                }
                let mut vacant = Some(branch);
                while let Some(next) = vacant {
                    let (case, current) = wanted_by[&next];
                    (pairing[next], vacant) = (Some(case), current);
                }
                return Ok(Some(branch));
            }
        }
        Ok(None)
    }

    fn branch_accepts(&mut self, case: &Goal, branch: NodeId) -> Outcome<bool> {
        let types = self.reader_graph(case)[branch].possible_types;
        if !types.overlaps(case.writer.types) {
            return Ok(false);
        }
        let goal = self.narrowed(case, branch, &[])?;
        self.holds(&goal)
    }

    fn report_unpaired(
        &mut self,
        union: Union,
        cases: &[Goal],
        mut pairing: Pairing,
        unpaired: &[usize],
    ) -> Outcome {
        if self.is_quiet {
            return Err(Stop::Decided);
        }
        let keyword = union.keyword();
        let (accepted, written) = (pairing.len(), cases.len());
        if accepted < written {
            let reason = format!(
                "The reader's {keyword} has fewer branches than the writer's: {accepted} instead \
                 of {written}"
            );
            return self.report("SUM_TYPE_NARROWED", &[keyword], &reason);
        }
        let reason = format!("A branch of the writer has no counterpart in the reader's {keyword}");
        self.report("COMBINED_TYPE_SUBSCHEMAS_CHANGED", &[keyword], &reason)?;
        for case in unpaired {
            self.explain_nearest_branch(&cases[*case], union, &mut pairing)?;
        }
        Ok(())
    }

    /// Checks the reader's union against a writer that has none.
    fn check_single_writer(&mut self, goal: &Goal, union: Union) -> Outcome {
        let branches = union.branches(self.reader(goal));
        if self.any_branch_accepts(goal, branches)? {
            return Ok(());
        }
        for types in goal.writer.types.each() {
            if !self.any_branch_accepts(&goal.clone().restricted_to(types), branches)? {
                let keyword = union.keyword();
                let reason = format!(
                    "No branch of the reader's {keyword} accepts every {types} of the writer"
                );
                self.report("COMBINED_TYPE_SUBSCHEMAS_CHANGED", &[keyword], &reason)?;
                let case = goal.clone().restricted_to(types);
                self.explain_nearest_branch(&case, union, &mut vec![None; branches.len()])?;
            }
        }
        Ok(())
    }

    fn any_branch_accepts(&mut self, goal: &Goal, branches: &[NodeId]) -> Outcome<bool> {
        for branch in branches {
            if self.branch_accepts(goal, *branch)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reports the differences from the first unpaired branch that has the case's type.
    fn explain_nearest_branch(
        &mut self,
        case: &Goal,
        union: Union,
        pairing: &mut Pairing,
    ) -> Outcome {
        let (graph, branches) = (self.reader_graph(case), union.branches(self.reader(case)));
        let is_candidate = |index: &usize| {
            let types = graph[branches[*index]].possible_types;
            pairing[*index].is_none() && types.overlaps(case.writer.types)
        };
        let Some(index) = (0..branches.len()).find(is_candidate) else {
            return Ok(());
        };
        pairing[index] = Some(usize::MAX);
        let goal = self.narrowed(case, branches[index], &[])?;
        self.require(&goal, &[union.keyword(), &index.to_string()])
    }
}
