//! Collects the brokers' results for one scope of an operation.

use std::collections::{BTreeMap, BTreeSet};

use ottla_protocol::messages::OttlaStorageResponse;
use ottla_protocol::messages::admin::StorageResult;
use ottla_protocol::value::Text;

pub(super) type PartitionSet = BTreeSet<(Text, i32)>;

#[derive(Default)]
pub(super) struct ScopeResults {
    missing: PartitionSet,
    results: BTreeMap<(Text, i32), StorageResult>,
    /// The index of each broker's next result.
    received: BTreeMap<i32, i32>,
    /// The latest time that a broker's clock has shown.
    pub(super) latest_ms: i64,
}

impl ScopeResults {
    pub(super) fn new(missing: PartitionSet) -> Self {
        Self {
            missing,
            ..Self::default()
        }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.missing.is_empty()
    }

    pub(super) fn progress(&self) -> String {
        let finished = self.results.len();
        format!("{finished} of {} partitions", finished + self.missing.len())
    }

    pub(super) fn received_from(&self, broker: i32) -> i32 {
        self.received.get(&broker).copied().unwrap_or(0)
    }

    /// Adds a broker's response. Returns whether the broker is working or had a new result.
    pub(super) fn add(&mut self, broker: i32, response: OttlaStorageResponse) -> bool {
        let before = self.results.len();
        self.latest_ms = self.latest_ms.max(response.backup_ms);
        self.received
            .insert(broker, i32::try_from(response.partitions).unwrap_or(0));
        for result in response.results {
            let partition = (result.topic.clone(), result.partition_index);
            self.missing.remove(&partition);
            // A new leader repeats the work. That must neither count twice nor hide a problem.
            let problem = result.problem.clone();
            let first = self.results.entry(partition).or_insert(result);
            first.problem = first.problem.take().or(problem);
        }
        response.unfinished_partitions > 0 || self.results.len() > before
    }

    /// Stops waiting for partitions that no longer exist.
    pub(super) fn retain_missing(&mut self, existing: &PartitionSet) {
        self.missing.retain(|it| existing.contains(it));
    }

    /// Returns the results, with a problem for each partition that has none.
    pub(super) fn finish(self) -> Vec<StorageResult> {
        let leaderless = |(topic, partition_index): (Text, i32)| StorageResult {
            topic,
            partition_index,
            problem: Some("no leader is reachable; see `ottla cluster status`".into()),
            ..Default::default()
        };
        let missing = self.missing.into_iter().map(leaderless);
        self.results.into_values().chain(missing).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partitions(count: i32) -> PartitionSet {
        (0..count).map(|index| (Text::from("a"), index)).collect()
    }

    fn response(next: i64, problem: Option<&str>) -> OttlaStorageResponse {
        OttlaStorageResponse {
            partitions: next,
            results: vec![StorageResult {
                topic: "a".into(),
                problem: problem.map(Into::into),
                objects: 3,
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    #[test]
    fn a_restarted_broker_starts_over_and_its_repeated_result_counts_once() {
        let mut results = ScopeResults::new(partitions(1));
        assert!(results.add(1, response(5, None)));
        assert!(!results.add(1, response(1, Some("lost"))));
        assert_eq!([1, 2].map(|id| results.received_from(id)), [1, 0]);
        assert!(results.is_complete());
        assert_eq!(results.finish(), response(1, Some("lost")).results);
    }

    #[test]
    fn a_partition_without_a_result_is_a_problem_unless_it_was_deleted() {
        let mut results = ScopeResults::new(partitions(3));
        results.add(1, response(1, None));
        results.retain_missing(&partitions(2));
        assert_eq!(results.progress(), "1 of 2 partitions");
        let failed: Vec<bool> = results
            .finish()
            .iter()
            .map(|it| it.problem.is_some())
            .collect();
        assert_eq!(failed, [false, true]);
    }
}
