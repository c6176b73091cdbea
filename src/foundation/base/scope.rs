//! A set of partitions, represented as ranges.

use std::collections::{BTreeMap, BTreeSet};

use crate::ids::{PartitionId, PartitionIndex, TopicId};

/// An inclusive range of partition IDs. The range may include partitions that do not exist.
pub type Span = (PartitionId, PartitionId);

/// The range of all partitions.
pub const EVERYTHING: Span = (
    PartitionId {
        topic: TopicId([0; 16]),
        partition: PartitionIndex(i32::MIN),
    },
    PartitionId {
        topic: TopicId([u8::MAX; 16]),
        partition: PartitionIndex(i32::MAX),
    },
);

/// Returns the range that covers all partitions of `topic` starting at index `first`.
#[must_use]
pub const fn span_from(topic: TopicId, first: PartitionIndex) -> Span {
    let last = PartitionIndex(i32::MAX);
    (
        PartitionId {
            topic,
            partition: first,
        },
        PartitionId {
            topic,
            partition: last,
        },
    )
}

/// Returns the scope that covers the given ranges, which may overlap.
#[must_use]
pub fn scope_of(mut spans: Vec<Span>) -> PartitionScope {
    spans.sort_unstable();
    let mut apart: Vec<Span> = Vec::with_capacity(spans.len());
    for (first, last) in spans {
        match apart.last_mut() {
            Some(before) if first <= before.1 => before.1 = before.1.max(last),
            _ => apart.push((first, last)),
        }
    }
    PartitionScope(apart)
}

/// Returns the ranges of a scope, sorted and non-overlapping.
#[must_use]
pub fn spans_of(scope: &PartitionScope) -> &[Span] {
    &scope.0
}

/// A set of partitions to process. The set may include partitions that do not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionScope(
    /// The ranges, sorted and non-overlapping.
    Vec<Span>,
);

impl PartitionScope {
    /// Returns the scope that covers all partitions.
    #[must_use]
    pub fn all() -> Self {
        Self(vec![EVERYTHING])
    }

    /// Returns the scope that covers all partitions of `topic`.
    #[must_use]
    pub fn topic(topic: TopicId) -> Self {
        Self(vec![span_from(topic, PartitionIndex(0))])
    }

    /// Adds partitions to the scope.
    #[must_use]
    pub fn and(mut self, more: impl IntoIterator<Item = PartitionId>) -> Self {
        self.0
            .extend(more.into_iter().map(|partition| (partition, partition)));
        scope_of(self.0)
    }

    /// Returns whether the scope covers all partitions.
    #[must_use]
    pub fn is_all(&self) -> bool {
        self.0 == [EVERYTHING]
    }

    /// Iterates in order over the entries of `map` that are in this scope.
    pub fn of<'a, T>(
        &'a self,
        map: &'a BTreeMap<PartitionId, T>,
    ) -> impl Iterator<Item = (PartitionId, &'a T)> {
        self.0
            .iter()
            .flat_map(|(first, last)| map.range(*first..=*last))
            .map(|(id, value)| (*id, value))
    }

    /// Removes the entries that are in this scope from `map` and returns them in order.
    pub fn take_from<T>(&self, map: &mut BTreeMap<PartitionId, T>) -> Vec<(PartitionId, T)> {
        let ids: Vec<PartitionId> = self.of(map).map(|(id, _)| id).collect();
        ids.into_iter()
            .filter_map(|id| map.remove_entry(&id))
            .collect()
    }

    /// Returns the topics in this scope, or an empty set if the scope covers all partitions.
    #[must_use]
    pub fn topics(&self) -> BTreeSet<TopicId> {
        if self.is_all() {
            BTreeSet::new()
        } else {
            self.0.iter().map(|(first, _)| first.topic).collect()
        }
    }
}
