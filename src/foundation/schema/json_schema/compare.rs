//! Checks that a reader's schema accepts every value that a writer's schema allows.
//!
//! The check is structural, and reports what it cannot prove. It follows Confluent's rules in
//! three places where they accept more: a property with a default may become required, `oneOf` may
//! gain a branch that overlaps another, and the lenient policy ignores optional properties.

mod applicators;
mod arrays;
mod equality;
mod objects;
mod scalars;
mod search;
mod state;
mod unions;

use super::graph::Graph;
use crate::common::{Budget, Incompatibility, Policy, TooComplex};
use state::{Aspect, Comparison, Goal, Mode, Stop, Writer};

pub(super) fn incompatibilities(
    reader: &Graph,
    writer: &Graph,
    policy: Policy,
    budget: &mut Budget,
) -> Result<Vec<Incompatibility>, TooComplex> {
    let mut comparison = Comparison::new(reader, writer, budget);
    let top = Goal {
        reader: reader.root,
        aspect: Aspect::Whole,
        writer: Writer::default(),
        mode: match policy {
            Policy::Strict => Mode::Strict,
            Policy::Lenient => Mode::Lenient,
        },
        is_reversed: false,
    };
    let goal = comparison.nested(&top, reader.root, &[writer.root]);
    match goal.and_then(|goal| comparison.run(&goal)) {
        Ok(()) | Err(Stop::Decided) => Ok(comparison.findings),
        Err(Stop::TooComplex) => Err(TooComplex),
    }
}
