//! Remembers the highest terms of recently deleted topics, so that a new topic with the same name
//! can start above them. librdkafka ignores a leader whose epoch is lower than one that it has seen
//! under the topic's name.

use std::collections::{BTreeMap, VecDeque};

use ottla_base::ids::{PartitionId, PartitionIndex, RaftIndex, Term, TopicId};
use ottla_state::metadata::PartitionScope;

/// The number of deleted topics that are remembered.
const DELETED_MAX: usize = 4096;
/// Higher terms are not inherited, so that a new topic never runs out of leader epochs.
const INHERITED_MAX: Term = Term(Term::MAX.0 / 2);

/// Returns the term above which a partition restarts if its whole log is gone, at this metadata
/// `version`. In an epoch that it already knows, a consumer would skip the new log's first records.
/// The old terms are unknown, so this guesses high, and higher for every later restart.
pub(super) fn restart_term(version: RaftIndex) -> Term {
    Term(1000 + 16 * version.0).min(INHERITED_MAX)
}

#[derive(Default)]
pub(crate) struct DeletedTerms {
    /// The name of each topic, by its first partition. The cluster metadata no longer has the name
    /// when a deletion is noticed.
    names: BTreeMap<PartitionId, String>,
    /// The latest deletion comes first.
    deleted: VecDeque<(String, Term)>,
}

const fn first_partition(topic: TopicId) -> PartitionId {
    PartitionId {
        topic,
        partition: PartitionIndex(0),
    }
}

impl DeletedTerms {
    /// Replaces the existing topics in `scope`.
    pub(super) fn set_topics(&mut self, scope: &PartitionScope, topics: Vec<(TopicId, String)>) {
        scope.take_from(&mut self.names);
        for (topic, name) in topics {
            self.names.insert(first_partition(topic), name);
        }
    }

    /// Records the last term of one of a deleted topic's partitions.
    pub(super) fn record(&mut self, topic: TopicId, term: Term) {
        let Some(name) = self.names.get(&first_partition(topic)) else {
            return;
        };
        let position = self.deleted.iter().position(|(it, _)| it == name);
        let earlier = position.and_then(|it| self.deleted.remove(it));
        let (name, highest) = earlier.unwrap_or_else(|| (name.clone(), term));
        self.deleted.truncate(DELETED_MAX - 1);
        self.deleted.push_front((name, highest.max(term)));
    }

    /// Returns the term above which a new partition of the topic `name` must start.
    pub(super) fn highest(&self, name: &str) -> Option<Term> {
        let (_, term) = self.deleted.iter().find(|(it, _)| it == name)?;
        (*term <= INHERITED_MAX).then_some(*term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_term_is_kept_for_a_bounded_number_of_names() {
        let (mut terms, topic) = (DeletedTerms::default(), TopicId([1; 16]));
        let scope = PartitionScope::topic(topic);
        for name in 0..=DELETED_MAX {
            terms.set_topics(&scope, vec![(topic, name.to_string())]);
            for term in [2, 7, 3] {
                terms.record(topic, Term(term));
            }
            terms.set_topics(&scope, Vec::new());
        }
        assert_eq!(terms.highest("0"), None);
        assert_eq!(terms.highest("1"), Some(Term(7)));
        assert!(terms.names.is_empty());
    }
}
