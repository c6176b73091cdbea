//! Collects the object store metrics on each scrape of `/metrics`.

use std::sync::Arc;

use ottla_archiver::Archiver;
use ottla_metrics::{BackupStats, Metrics, StorageStats};

use crate::partitions::Partitions;

/// Collects the object store metrics.
pub(super) struct StorageMetricsCollector {
    archive: Arc<Archiver>,
    metrics: Arc<Metrics>,
}

impl StorageMetricsCollector {
    pub(super) fn of(partitions: &Partitions) -> Self {
        Self {
            archive: Arc::clone(&partitions.archive),
            metrics: Arc::clone(&partitions.metrics),
        }
    }

    /// Updates the metrics, unless this broker has no store.
    pub(super) fn count(&self) {
        let status = self.archive.status();
        if status.location.is_none() {
            return;
        }
        self.metrics.show_backup(BackupStats {
            restorable_ms: status.restorable,
            is_fenced: status.is_fenced,
            damaged_partitions: status.damaged_partitions,
            unknown_objects: status.unknown_objects,
        });
        let (requests, cache) = (&status.requests, &status.cache);
        self.metrics.show_storage(StorageStats {
            puts: requests.puts,
            gets: requests.gets,
            lists: requests.lists,
            deletes: requests.deletes,
            failures: requests.failures,
            uploaded_bytes: requests.uploaded_bytes,
            downloaded_bytes: requests.downloaded_bytes,
            tiered_bytes: status.tiered_bytes,
            pending_bytes: status.pending_bytes,
            overdue_partitions: status.overdue_partitions,
            overdue: status.overdue,
            problems: status.problems.len() as u64,
            cache_bytes: cache.bytes,
            cache_hits: cache.hits,
            cache_misses: cache.misses,
            cache_failures: cache.failures,
        });
    }
}
