//! Maps a group ID or transactional ID to its coordinator partition.

use ottla_base::ids::{BrokerId, PartitionId, PartitionIndex};

use super::cluster_version::ClusterVersion;
use super::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use super::state::ClusterMetadata;

/// A kind of coordinator. Each kind stores its state in the partitions of one internal topic.
///
/// Match on this enum without a wildcard, so that a new kind fails to compile wherever it is not
/// handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoordinatorKind {
    /// Coordinates consumer groups and their offsets.
    Group,
    /// Coordinates transactional ids.
    Transaction,
}

impl CoordinatorKind {
    /// Every kind.
    pub const ALL: [Self; 2] = [Self::Group, Self::Transaction];

    /// Returns the name of the internal topic that stores this kind's state.
    #[must_use]
    pub const fn topic(self) -> &'static str {
        match self {
            Self::Group => OFFSETS_TOPIC,
            Self::Transaction => TRANSACTIONS_TOPIC,
        }
    }

    /// Returns the kind that uses this topic name, regardless of the cluster version.
    #[must_use]
    pub fn of_topic(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.topic() == name)
    }

    /// Explains why this kind's topic must keep its partitions: keys are hashed over their number.
    #[must_use]
    pub fn fixed_partitions_reason(self) -> String {
        let loss = match self {
            Self::Group => "lose the groups and their committed offsets",
            Self::Transaction => "break transaction atomicity",
        };
        let topic = self.topic();
        format!("{topic} cannot be deleted or given more partitions, because that would {loss}.")
    }

    /// Returns whether a cluster of this version runs coordinators of this kind.
    fn is_enabled_at(self, version: ClusterVersion) -> bool {
        match self {
            Self::Group => true,
            Self::Transaction => version >= ClusterVersion::TRANSACTIONS,
        }
    }
}

impl ClusterMetadata {
    /// Returns the kind of coordinator that runs on the partitions of this topic, if any.
    #[must_use]
    pub fn coordinator_kind(&self, topic: &str) -> Option<CoordinatorKind> {
        CoordinatorKind::of_topic(topic).filter(|kind| kind.is_enabled_at(self.cluster_version()))
    }

    /// Returns the partition that coordinates `key`, or `None` if the internal topic does not exist
    /// yet.
    #[must_use]
    pub fn coordinator_for(&self, kind: CoordinatorKind, key: &str) -> Option<PartitionId> {
        self.coordinator_of(kind.topic(), key)
    }

    /// Returns all partitions that run coordinators of this kind.
    #[must_use]
    pub fn coordinator_partitions(&self, kind: CoordinatorKind) -> Vec<PartitionId> {
        self.coordinators(kind.topic())
    }

    /// Returns the preferred leader of each coordinator partition.
    pub(super) fn preferred_coordinators(&self) -> impl Iterator<Item = BrokerId> {
        CoordinatorKind::ALL
            .into_iter()
            .flat_map(|kind| self.coordinator_partitions(kind))
            .filter_map(|id| Some(self.replicas(id)?.first()?.broker))
    }

    /// Returns whether the partitions of `topic` act as coordinators.
    #[must_use]
    pub fn has_coordinators(&self, topic: &str) -> bool {
        self.coordinator_kind(topic).is_some()
    }

    /// Returns the partition of `topic` that coordinates `key`, or `None` if `topic` is not an
    /// existing coordinator topic.
    #[must_use]
    pub fn coordinator_of(&self, topic: &str, key: &str) -> Option<PartitionId> {
        let topic = self.topic(topic).filter(|_| self.has_coordinators(topic))?;
        let partition = i32::try_from(partition_of(key, topic.partitions.len()))
            .expect("the index fits in an i32");
        Some(PartitionId {
            topic: topic.id,
            partition: PartitionIndex(partition),
        })
    }

    /// Returns all partitions of `topic`, or an empty list if `topic` is not an existing
    /// coordinator topic.
    #[must_use]
    pub fn coordinators(&self, topic: &str) -> Vec<PartitionId> {
        let Some(topic) = self.topic(topic).filter(|_| self.has_coordinators(topic)) else {
            return Vec::new();
        };
        let partitions = (0..).take(topic.partitions.len()).map(PartitionIndex);
        partitions
            .map(|partition| PartitionId {
                topic: topic.id,
                partition,
            })
            .collect()
    }
}

/// Hashes `key` to a partition index in the same way as Kafka and its tools.
fn partition_of(key: &str, partitions: usize) -> usize {
    let hash = key.encode_utf16().fold(0i32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(i32::from(unit))
    });
    // As in Kafka, `i32::MIN` maps to 0 because its absolute value overflows.
    let hash = if hash == i32::MIN {
        0
    } else {
        hash.unsigned_abs()
    };
    usize::try_from(hash).expect("32 bits fit") % partitions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_ids_hash_to_the_same_partitions_as_in_kafka() {
        // The expected values are Java's `Math.abs(group.hashCode()) % 50`. The last name hashes to
        // `i32::MIN`.
        for (group, of_50) in [
            ("", 0),
            ("a", 47),
            ("my-group", 12),
            ("polygenelubricants", 0),
        ] {
            assert_eq!(partition_of(group, 50), of_50, "{group}");
        }
    }
}
