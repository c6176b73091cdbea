//! Predicts how full disks will be once the planned copies have finished.

use std::collections::BTreeMap;

use ottla_base::ids::{BrokerId, PartitionId};

use super::model::{ALIKE_PERCENT, DRAIN_PERCENT, DiskReport};
use crate::metadata::state::ClusterMetadata;

/// A smaller replica makes no difference to a disk.
pub(super) const LARGE_BYTES_MIN: u64 = 1 << 20;

pub(super) struct SpaceForecast {
    /// The size of each large partition, and the percentage in use of the emptiest disk that has it.
    sizes: BTreeMap<PartitionId, (u64, u64)>,
    /// The predicted use and the size of each reported disk.
    disks: BTreeMap<BrokerId, (u64, u64)>,
}

impl SpaceForecast {
    /// The reports may be older than some reassignments.
    pub(super) fn new(cluster: &ClusterMetadata, reports: &BTreeMap<BrokerId, DiskReport>) -> Self {
        let (mut sizes, mut disks) = (BTreeMap::new(), BTreeMap::new());
        for (broker, report) in reports {
            let percent = report.used_bytes / (report.total_bytes / 100).max(1);
            let mut other_bytes = report.used_bytes;
            for &(id, bytes) in report.largest.iter().filter(|it| it.1 >= LARGE_BYTES_MIN) {
                let known = sizes.entry(id).or_insert((bytes, percent));
                *known = (bytes.max(known.0), percent.min(known.1));
                other_bytes = other_bytes.saturating_sub(bytes);
            }
            disks.insert(*broker, (other_bytes, report.total_bytes));
        }
        for (id, (bytes, _)) in &sizes {
            for replica in cluster.replicas(*id).unwrap_or_default() {
                disks
                    .entry(replica.broker)
                    .and_modify(|it| it.0 = it.0.saturating_add(*bytes));
            }
        }
        Self { sizes, disks }
    }

    /// Returns whether a copy leaves a disk at most `percent` full, or about as full as the disks
    /// that have the partition. Without reports, it is assumed to.
    pub(super) fn fits(&self, id: PartitionId, to: BrokerId, percent: u8) -> bool {
        let known = self.sizes.get(&id).zip(self.disks.get(&to));
        known.is_none_or(|((bytes, holder), (used, total))| {
            let limit = holder
                .saturating_add(ALIKE_PERCENT.into())
                .clamp(percent.into(), DRAIN_PERCENT.into());
            used.saturating_add(*bytes) <= total / 100 * limit
        })
    }

    pub(super) fn is_large(&self, id: PartitionId) -> bool {
        self.sizes.contains_key(&id)
    }

    /// Adds or removes a replica.
    pub(super) fn count(&mut self, id: PartitionId, on: BrokerId, is_added: bool) {
        if let Some(((bytes, _), (used, _))) = self.sizes.get(&id).zip(self.disks.get_mut(&on)) {
            *used = if is_added {
                used.saturating_add(*bytes)
            } else {
                used.saturating_sub(*bytes)
            };
        }
    }
}
