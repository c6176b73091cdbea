//! What the operator sees of this broker's archives.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_base::ids::PartitionId;
use ottla_store::{BucketStats, CacheStats};
use tokio::time::Instant;

/// The number of overdue partitions that the status names.
const NAMED_MAX: usize = 20;
/// Work that is delayed by less than this is not reported.
const OVERDUE_AFTER: Duration = Duration::from_secs(5);

/// A partition whose archive or restore is behind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OverduePartition {
    /// The partition.
    pub id: PartitionId,
    /// The number of bytes that are not uploaded.
    pub pending_bytes: u64,
    /// How long its work has been due.
    pub overdue: Duration,
    /// The last error, or what the work waits for.
    pub reason: String,
}

/// The state of this broker's use of the object store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveStatus {
    /// The URL of the prefix, or `None` if the broker has no store.
    pub location: Option<String>,
    /// The failing tasks, each with its last error.
    pub problems: Vec<(&'static str, String)>,
    /// The number of archived partitions that this broker leads.
    pub partitions: u64,
    /// The size of their objects.
    pub tiered_bytes: u64,
    /// The number of their bytes that are not uploaded.
    pub pending_bytes: u64,
    /// The number of partitions whose work is overdue.
    pub overdue_partitions: u64,
    /// The longest of those delays.
    pub overdue: Duration,
    /// The partitions with the longest delays, longest first.
    pub behind: Vec<OverduePartition>,
    /// The requests that this broker has sent.
    pub requests: BucketStats,
    /// The cache's counters.
    pub cache: CacheStats,
}

/// A partition's part of the status.
#[derive(Clone, Debug, Default)]
pub(crate) struct PartitionReport {
    pub(crate) stored_bytes: u64,
    pub(crate) pending_bytes: u64,
    /// Since when work has been due, and why it is not done.
    pub(crate) due: Option<(Instant, String)>,
}

/// The sum of the partitions' reports.
#[derive(Default)]
pub(crate) struct Reports {
    sizes: BTreeMap<PartitionId, (u64, u64)>,
    stored_bytes: u64,
    pending_bytes: u64,
    due: BTreeMap<PartitionId, (Instant, String)>,
}

impl Reports {
    pub(crate) fn has(&self, id: PartitionId) -> bool {
        self.sizes.contains_key(&id)
    }

    pub(crate) fn set(&mut self, id: PartitionId, report: Option<PartitionReport>) {
        let (stored, pending) = self.sizes.remove(&id).unwrap_or_default();
        self.stored_bytes -= stored;
        self.pending_bytes -= pending;
        self.due.remove(&id);
        if let Some(report) = report {
            self.sizes
                .insert(id, (report.stored_bytes, report.pending_bytes));
            self.stored_bytes += report.stored_bytes;
            self.pending_bytes += report.pending_bytes;
            self.due.extend(report.due.map(|due| (id, due)));
        }
    }

    pub(crate) fn status(&self, now: Instant) -> ArchiveStatus {
        let delays = self
            .due
            .iter()
            .map(|(id, (since, why))| (now - *since, *id, why));
        let mut overdue: Vec<_> = delays.filter(|it| it.0 >= OVERDUE_AFTER).collect();
        overdue.sort_unstable_by_key(|(delay, id, _)| (std::cmp::Reverse(*delay), *id));
        let named = overdue.iter().take(NAMED_MAX);
        let named = named.map(|(overdue, id, reason)| OverduePartition {
            id: *id,
            pending_bytes: self.sizes.get(id).map_or(0, |sizes| sizes.1),
            overdue: *overdue,
            reason: (*reason).clone(),
        });
        ArchiveStatus {
            partitions: self.sizes.len() as u64,
            tiered_bytes: self.stored_bytes,
            pending_bytes: self.pending_bytes,
            overdue_partitions: overdue.len() as u64,
            overdue: overdue.first().map(|it| it.0).unwrap_or_default(),
            behind: named.collect(),
            ..ArchiveStatus::default()
        }
    }
}
