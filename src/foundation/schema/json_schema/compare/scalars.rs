//! Compares types, enums, and the keywords of numbers and strings.

use std::cmp::Ordering;

use super::state::{Comparison, Goal, Outcome};
use crate::common::excerpt;
use crate::json_schema::graph::{Assertions, BOUNDS, CountRange, Node};
use crate::json_schema::value::{Types, compare_numbers, is_multiple};

/// A keyword, and the error types for adding it and for tightening it.
type Limit = (&'static str, &'static str, &'static str);

/// The error types in the order of [`BOUNDS`].
const BOUND_ERRORS: [(&str, &str); 4] = [
    ("MINIMUM_ADDED", "MINIMUM_INCREASED"),
    ("EXCLUSIVE_MINIMUM_ADDED", "EXCLUSIVE_MINIMUM_INCREASED"),
    ("MAXIMUM_ADDED", "MAXIMUM_DECREASED"),
    ("EXCLUSIVE_MAXIMUM_ADDED", "EXCLUSIVE_MAXIMUM_DECREASED"),
];

impl Comparison<'_> {
    pub(super) fn check_types(&mut self, goal: &Goal) -> Outcome {
        let (accepted, written) = (self.reader(goal).assertions.types, goal.writer.types);
        if accepted.contains(written) {
            return Ok(());
        }
        let error_type = match accepted.overlaps(written) {
            true => "TYPE_NARROWED",
            false => "TYPE_CHANGED",
        };
        let reason = format!("The reader accepts {accepted}, but the writer allows {written}");
        self.report(error_type, &[], &reason)
    }

    pub(super) fn check_values(
        &mut self,
        reader: &Node,
        writers: &[&Node],
        types: Types,
    ) -> Outcome {
        let Some(accepted) = &reader.assertions.values else {
            return Ok(());
        };
        let Some(written) = self.written_values(writers, types)? else {
            let reason = "The reader accepts only the listed values, but the writer has no list";
            return self.report("ENUM_ARRAY_NARROWED", &["enum"], reason);
        };
        let mut missing = written.iter().filter(|it| !accepted.contains_key(**it));
        let Some(example) = missing.next() else {
            return Ok(());
        };
        let shared = written.len() - 1 - missing.count();
        let error_type = match shared == accepted.len() {
            true => "ENUM_ARRAY_NARROWED",
            false => "ENUM_ARRAY_CHANGED",
        };
        let example = excerpt(example);
        let reason = format!("The reader does not accept the writer's value {example}");
        self.report(error_type, &["enum"], &reason)
    }

    /// Returns the identities of the writer's values of these types, if it has a list.
    pub(super) fn written_values<'n>(
        &mut self,
        writers: &[&'n Node],
        types: Types,
    ) -> Outcome<Option<Vec<&'n str>>> {
        let lists = writers.iter().map(|it| it.assertions.values.as_ref());
        let lists: Vec<_> = lists.flatten().collect();
        let Some((first, others)) = lists.split_first() else {
            let constants = [
                (Types::NULL, "null"),
                (Types::BOOLEAN, "false"),
                (Types::BOOLEAN, "true"),
            ];
            let allowed = constants.into_iter().filter(|it| types.contains(it.0));
            let is_finite = (Types::NULL | Types::BOOLEAN).contains(types);
            return Ok(is_finite.then(|| allowed.map(|it| it.1).collect()));
        };
        self.spend(first.len() * lists.len())?;
        let typed = first.iter().filter(|it| types.contains(Types::of(it.1)));
        let common = typed.filter(|it| others.iter().all(|list| list.contains_key(it.0)));
        Ok(Some(common.map(|it| it.0.as_str()).collect()))
    }

    pub(super) fn check_number(&mut self, reader: &Node, writers: &[&Node]) -> Outcome {
        for (index, limit) in reader.assertions.bounds.iter().enumerate() {
            let Some(limit) = limit else { continue };
            let (inclusive, exclusive) = (index & !1, index | 1);
            let inside = [Ordering::Greater, Ordering::Less][index / 2];
            let implies = |writer: &Node, at: usize| {
                let bound = writer.assertions.bounds[at].as_ref();
                bound.is_some_and(|bound| match compare_numbers(bound, limit) {
                    Ordering::Equal => at == exclusive || index == inclusive,
                    order => order == inside,
                })
            };
            if !(writers.iter()).any(|it| implies(it, inclusive) || implies(it, exclusive)) {
                let written = (writers.iter()).find_map(|it| it.assertions.bounds[index].as_ref());
                let (added, tightened) = BOUND_ERRORS[index];
                self.report_limit((BOUNDS[index], added, tightened), limit, written)?;
            }
        }

        let Some(divisor) = &reader.assertions.multiple_of else {
            return Ok(());
        };
        let written = writers.iter().map(|it| &it.assertions.multiple_of);
        let written: Vec<_> = written.flatten().collect();
        // Each division formats both numbers.
        self.spend(8 * written.len())?;
        if written.iter().any(|it| is_multiple(it, divisor)) {
            return Ok(());
        }
        let changed = match written.first().is_some_and(|it| is_multiple(divisor, it)) {
            true => "MULTIPLE_OF_EXPANDED",
            false => "MULTIPLE_OF_CHANGED",
        };
        let limit = ("multipleOf", "MULTIPLE_OF_ADDED", changed);
        self.report_limit(limit, divisor, written.first().copied())
    }

    pub(super) fn check_string(&mut self, reader: &Node, writers: &[&Node]) -> Outcome {
        let limits = [
            ("minLength", "MIN_LENGTH_ADDED", "MIN_LENGTH_INCREASED"),
            ("maxLength", "MAX_LENGTH_ADDED", "MAX_LENGTH_DECREASED"),
        ];
        self.check_counts(reader, writers, |it| it.length, limits)?;

        let Some(pattern) = &reader.assertions.pattern else {
            return Ok(());
        };
        let mut written = writers.iter().flat_map(|it| &it.assertions.pattern);
        if written.clone().any(|it| it == pattern) {
            return Ok(());
        }
        let written = written.next().map(|it| excerpt(&it.source));
        let limit = ("pattern", "PATTERN_ADDED", "PATTERN_CHANGED");
        self.report_limit(limit, excerpt(&pattern.source), written)
    }

    pub(super) fn check_counts(
        &mut self,
        reader: &Node,
        writers: &[&Node],
        range: fn(&Assertions) -> CountRange,
        [lower, upper]: [Limit; 2],
    ) -> Outcome {
        let accepted = range(&reader.assertions);
        let written = || writers.iter().map(|it| range(&it.assertions));
        let min = written().filter_map(|it| it.min).max();
        if let Some(limit) = accepted.min.filter(|it| *it > min.unwrap_or(0)) {
            self.report_limit(lower, limit, min)?;
        }
        let max = written().filter_map(|it| it.max).min();
        if let Some(limit) = accepted.max.filter(|it| *it < max.unwrap_or(u64::MAX)) {
            self.report_limit(upper, limit, max)?;
        }
        Ok(())
    }

    fn report_limit<T: std::fmt::Display>(
        &mut self,
        (keyword, added, tightened): Limit,
        accepted: T,
        written: Option<T>,
    ) -> Outcome {
        let (error_type, writer) = match written {
            Some(written) => (tightened, format!("the writer's is {written}")),
            None => (added, "the writer has none".to_owned()),
        };
        let reason = format!("The reader's {keyword} is {accepted}, but {writer}");
        self.report(error_type, &[keyword], &reason)
    }
}
