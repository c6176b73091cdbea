//! Keeps the rack index up to date, and reports violations of the rack rule.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_base::ids::{BrokerId, PartitionId, PartitionIndex, TopicId};

use super::rack_index::rack_excess;
use super::state::ClusterMetadata;

/// How well the partitions are spread over racks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RackViolations {
    /// The number of partitions with a majority in one rack. 0 with fewer than three racks.
    pub partitions: usize,
    /// How many of those were assigned manually.
    pub manual: usize,
    /// The number of racks.
    pub racks: usize,
    /// The number of brokers that have no rack.
    pub brokers_without_rack: usize,
}

impl ClusterMetadata {
    /// Counts the partitions that violate the rack rule, including those under repair.
    #[must_use]
    pub fn rack_violations(&self) -> RackViolations {
        let index = &self.rack_index;
        let under_repair = self.moving.iter().filter(|(id, moving)| {
            index.is_violated_by(moving.original_replicas.as_deref().unwrap_or_default())
                && !index.automatic.contains(id)
                && !index.manual.contains(id)
        });
        RackViolations {
            partitions: index.automatic.len() + index.manual.len() + under_repair.count(),
            manual: index.manual.len(),
            racks: index.rack_count,
            brokers_without_rack: self.brokers.len().saturating_sub(index.racks.len()),
        }
    }

    /// Returns whether a group on these brokers violates the rack rule.
    #[must_use]
    pub fn has_rack_majority(&self, brokers: &[BrokerId]) -> bool {
        self.rack_index.applies() && rack_excess(&brokers.iter().map(|it| self.rack(*it))) > 0
    }

    /// Updates the index for partitions that were created, changed or deleted.
    pub(super) fn index_partitions(&mut self, topic: TopicId, partitions: Range<usize>) {
        if !self.rack_index.applies() {
            return;
        }
        for at in partitions {
            let partition = PartitionIndex(i32::try_from(at).expect("an index fits"));
            self.index_partition(PartitionId { topic, partition });
        }
    }

    pub(super) fn index_partition(&mut self, id: PartitionId) {
        let replicas = self.replicas(id).unwrap_or_default();
        let is_violating = self.rack_index.is_violated_by(replicas);
        self.rack_index
            .set(id, is_violating, self.balancer.is_manual(id));
    }

    /// Updates the index after brokers have changed. Reads the partitions only if it affects them.
    pub(super) fn index_racks(&mut self) {
        let rack = |id: &BrokerId| Some((*id, self.rack(*id)?.to_owned()));
        let racks: BTreeMap<BrokerId, String> = self.brokers.keys().filter_map(rack).collect();
        let index = &mut self.rack_index;
        let has_moved =
            |id: &BrokerId| racks.get(id) != index.racks.get(id) && self.counts.held(*id) > 0;
        let (is_stale, applied) = (self.brokers.keys().any(has_moved), index.applies());
        index.rack_count = racks.values().collect::<BTreeSet<_>>().len();
        index.racks = racks;
        if is_stale || applied != index.applies() {
            index.automatic.clear();
            index.manual.clear();
            let sizes: Vec<_> = self
                .topics
                .values()
                .map(|it| (it.id, it.partitions.len()))
                .collect();
            for (topic, size) in sizes {
                self.index_partitions(topic, 0..size);
            }
        }
    }
}
