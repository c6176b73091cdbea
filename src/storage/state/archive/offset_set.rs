//! A set of offsets, such as those whose objects are missing.

use std::fmt;
use std::ops::Range;

use prost::Message;

/// The number of ranges that a message names.
const NAMED_MAX: usize = 8;

/// A set of offsets.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OffsetSet {
    /// The start and the end of each range, in ascending order.
    #[prost(int64, repeated, tag = "1")]
    bounds: Vec<i64>,
}

impl OffsetSet {
    /// Returns whether the set has no offsets.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bounds.is_empty()
    }

    /// Iterates over the ranges, in ascending order.
    pub fn ranges(&self) -> impl Iterator<Item = Range<i64>> {
        let (pairs, _) = self.bounds.as_chunks();
        pairs.iter().map(|&[start, end]| start..end)
    }

    /// Returns the first range at or above `offset`.
    #[must_use]
    pub fn first_from(&self, offset: i64) -> Option<Range<i64>> {
        let range = self.ranges().find(|it| it.end > offset)?;
        Some(range.start.max(offset)..range.end)
    }

    /// Adds a range.
    pub fn insert(&mut self, range: Range<i64>) {
        self.assign(range, true);
    }

    /// Adds all offsets of `other`.
    pub fn insert_all(&mut self, other: &Self) {
        other.ranges().for_each(|it| self.insert(it));
    }

    /// Removes a range.
    pub fn remove(&mut self, range: Range<i64>) {
        self.assign(range, false);
    }

    fn assign(&mut self, range: Range<i64>, is_member: bool) {
        if range.is_empty() {
            return;
        }
        let from = self.bounds.partition_point(|it| *it < range.start);
        let to = self.bounds.partition_point(|it| *it <= range.end);
        // A position after an odd number of bounds is inside a range.
        let bound = |at: usize, offset| ((at % 2 == 1) != is_member).then_some(offset);
        let bounds = [bound(from, range.start), bound(to, range.end)];
        self.bounds.splice(from..to, bounds.into_iter().flatten());
    }
}

/// Formats the first ranges, each with its last offset.
impl fmt::Display for OffsetSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, range) in self.ranges().take(NAMED_MAX).enumerate() {
            let separator = if index == 0 { "offsets" } else { "," };
            write!(f, "{separator} {} to {}", range.start, range.end - 1)?;
        }
        match (self.ranges().skip(NAMED_MAX).count(), self.bounds.last()) {
            (more @ 1.., Some(end)) => write!(f, " and {more} more ranges below {end}"),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_equals_a_set_of_single_offsets(
            changes in prop::collection::vec((0..20_i64, 0..20_i64, any::<bool>()), 0..12),
        ) {
            let (mut set, mut model) = (OffsetSet::default(), BTreeSet::new());
            for (start, end, is_member) in changes {
                set.assign(start..end, is_member);
                model.retain(|it| !(start..end).contains(it));
                model.extend((start..end).filter(|_| is_member));
                prop_assert!(set.ranges().flatten().eq(model.iter().copied()));
                prop_assert!(set.bounds.is_sorted_by(|a, b| a < b));
            }
        }
    }
}
