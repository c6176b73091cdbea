//! Maps a group ID or transactional ID to its coordinator partition.

use super::level::ClusterVersion;
use super::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use super::state::ClusterMetadata;
use crate::ids::{PartitionId, PartitionIndex};

impl ClusterMetadata {
    /// Returns whether the partitions of `topic` act as coordinators.
    #[must_use]
    pub fn has_coordinators(&self, topic: &str) -> bool {
        topic == OFFSETS_TOPIC || (topic == TRANSACTIONS_TOPIC && self.cluster_version() >= ClusterVersion::TRANSACTIONS)
    }

    /// Returns the partition of `topic` that coordinates `key`, or `None` if `topic` is not an existing coordinator topic.
    #[must_use]
    pub fn coordinator_of(&self, topic: &str, key: &str) -> Option<PartitionId> {
        let topic = self.topic(topic).filter(|_| self.has_coordinators(topic))?;
        let partition = i32::try_from(partition_of(key, topic.partitions.len())).expect("the index fits in an i32");
        Some(PartitionId { topic: topic.id, partition: PartitionIndex(partition) })
    }

    /// Returns all partitions of `topic`, or an empty list if `topic` is not an existing coordinator topic.
    #[must_use]
    pub fn coordinators(&self, topic: &str) -> Vec<PartitionId> {
        let Some(topic) = self.topic(topic).filter(|_| self.has_coordinators(topic)) else { return Vec::new() };
        let partitions = (0..).take(topic.partitions.len()).map(PartitionIndex);
        partitions.map(|partition| PartitionId { topic: topic.id, partition }).collect()
    }
}

/// Hashes `key` to a partition index in the same way as Kafka and its tools.
fn partition_of(key: &str, partitions: usize) -> usize {
    let hash = key.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    // As in Kafka, `i32::MIN` maps to 0 because its absolute value overflows.
    let hash = if hash == i32::MIN { 0 } else { hash.unsigned_abs() };
    usize::try_from(hash).expect("32 bits fit") % partitions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_where_kafka_has_them() {
        // The expected values are Java's `Math.abs(group.hashCode()) % 50`. The last name hashes to `i32::MIN`.
        for (group, of_50) in [("", 0), ("a", 47), ("my-group", 12), ("polygenelubricants", 0)] {
            assert_eq!(partition_of(group, 50), of_50, "{group}");
        }
    }
}
