//! The object store metrics. All values are updated together before each scrape.

use std::fmt;
use std::time::Duration;

use ottla_base::sync::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;

/// A broker's use of the object store, and the archives of the partitions that it leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StorageStats {
    /// The number of PUT requests.
    pub puts: u64,
    /// The number of GET requests.
    pub gets: u64,
    /// The number of listings.
    pub lists: u64,
    /// The number of delete requests.
    pub deletes: u64,
    /// The number of requests that failed.
    pub failures: u64,
    /// The number of bytes uploaded.
    pub uploaded_bytes: u64,
    /// The number of bytes downloaded.
    pub downloaded_bytes: u64,
    /// The size of the tiered archives.
    pub tiered_bytes: u64,
    /// The size of the records that are not uploaded yet.
    pub pending_bytes: u64,
    /// The number of partitions whose upload is overdue.
    pub overdue_partitions: u64,
    /// The longest time by which an upload is overdue.
    pub overdue: Duration,
    /// The number of background tasks that are failing.
    pub problems: u64,
    /// The size of the read cache.
    pub cache_bytes: u64,
    /// The number of reads that the cache served.
    pub cache_hits: u64,
    /// The number of reads that had to wait for the store.
    pub cache_misses: u64,
    /// The number of loads into the cache that failed.
    pub cache_failures: u64,
}

/// What can be restored of the partitions that a broker leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BackupStats {
    /// The time up to which the backup is complete, in milliseconds since the Unix epoch.
    pub restorable_ms: Option<i64>,
    /// Whether another cluster, or a copy of this one, owns the prefix.
    pub is_fenced: bool,
    /// The number of partitions whose backup has missing or corrupt objects.
    pub damaged_partitions: u64,
    /// The number of objects that the cluster has no record of.
    pub unknown_objects: u64,
}

/// Exports nothing until it has statistics, which a broker without a store never has.
#[derive(Debug, Default)]
pub(super) struct StorageCollector {
    stats: Mutex<Option<StorageStats>>,
    backup: Mutex<BackupStats>,
}

impl StorageCollector {
    pub(super) fn show(&self, stats: StorageStats) {
        *self.stats.lock() = Some(stats);
    }

    pub(super) fn show_backup(&self, backup: BackupStats) {
        *self.backup.lock() = backup;
    }
}

/// A metric's name, help text, unit and value.
type Definition<Stats = StorageStats> = (
    &'static str,
    &'static str,
    Option<&'static str>,
    fn(&Stats) -> u64,
);

const COUNTERS: [Definition; 6] = [
    (
        "storage_request_failures",
        "Requests to the object store that failed",
        None,
        |it| it.failures,
    ),
    (
        "storage_uploaded",
        "Bytes written to the object store",
        Some("bytes"),
        |it| it.uploaded_bytes,
    ),
    (
        "storage_downloaded",
        "Bytes read from the object store",
        Some("bytes"),
        |it| it.downloaded_bytes,
    ),
    (
        "storage_cache_hits",
        "Reads of tiered records that the cache served",
        None,
        |it| it.cache_hits,
    ),
    (
        "storage_cache_misses",
        "Reads of tiered records that had to wait for the object store",
        None,
        |it| it.cache_misses,
    ),
    (
        "storage_cache_failures",
        "Loads of tiered records that failed or were corrupt",
        None,
        |it| it.cache_failures,
    ),
];

const GAUGES: [Definition; 6] = [
    (
        "storage_tiered",
        "Size of the tiered archives of the partitions that this broker leads",
        Some("bytes"),
        |it| it.tiered_bytes,
    ),
    (
        "storage_pending",
        "Size of the records that this broker has yet to upload",
        Some("bytes"),
        |it| it.pending_bytes,
    ),
    (
        "storage_overdue_partitions",
        "Partitions led by this broker whose upload is overdue",
        None,
        |it| it.overdue_partitions,
    ),
    (
        "storage_overdue_max",
        "Longest time by which an upload of this broker is overdue",
        Some("seconds"),
        |it| it.overdue.as_secs(),
    ),
    (
        "storage_problems",
        "Background tasks that are failing, such as the ownership check and the cluster's backup",
        None,
        |it| it.problems,
    ),
    (
        "storage_cache_size",
        "Size of the cache of tiered records",
        Some("bytes"),
        |it| it.cache_bytes,
    ),
];

const BACKUP_GAUGES: [Definition<BackupStats>; 3] = [
    (
        "storage_fenced",
        "1 if another cluster, or a copy of this one, owns the object store's prefix",
        None,
        |it| u64::from(it.is_fenced),
    ),
    (
        "storage_damaged_partitions",
        "Partitions led by this broker whose backup has missing or corrupt objects",
        None,
        |it| it.damaged_partitions,
    ),
    (
        "storage_unknown_objects",
        "Objects that this broker has found in the store and the cluster has no record of",
        None,
        |it| it.unknown_objects,
    ),
];

impl Collector for StorageCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(stats) = *self.stats.lock() else {
            return Ok(());
        };

        let help = "Requests sent to the object store, by kind";
        let mut family =
            encoder.encode_descriptor("storage_requests", help, None, MetricType::Counter)?;
        for (kind, count) in [
            ("put", stats.puts),
            ("get", stats.gets),
            ("list", stats.lists),
            ("delete", stats.deletes),
        ] {
            ConstCounter::new(count).encode(family.encode_family(&[("kind", kind)])?)?;
        }

        let mut show = |name: &str, help: &str, unit: Option<&str>, metric: &dyn EncodeMetric| {
            let unit = unit.map(|unit| Unit::Other(unit.to_owned()));
            let kind = metric.metric_type();
            metric.encode(encoder.encode_descriptor(name, help, unit.as_ref(), kind)?)
        };
        for (name, help, unit, value) in COUNTERS {
            show(name, help, unit, &ConstCounter::new(value(&stats)))?;
        }
        for (name, help, unit, value) in GAUGES {
            let value = i64::try_from(value(&stats)).unwrap_or(i64::MAX);
            show(name, help, unit, &ConstGauge::new(value))?;
        }

        let backup = *self.backup.lock();
        for (name, help, unit, value) in BACKUP_GAUGES {
            let value = i64::try_from(value(&backup)).unwrap_or(i64::MAX);
            show(name, help, unit, &ConstGauge::new(value))?;
        }
        // Zero rather than absent, so that an alert on the age also covers an unknown time.
        show(
            "storage_restorable_timestamp",
            "Unix time up to which this broker's part of the backup is complete, or 0 if unknown",
            Some("seconds"),
            &ConstGauge::new(backup.restorable_ms.unwrap_or(0) / 1000),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Metrics;

    #[test]
    fn only_a_broker_with_a_store_exports_storage_metrics() {
        let metrics = Metrics::new(&[], &[]);
        assert!(!metrics.encode().contains("ottla_storage_"));

        metrics.show_storage(StorageStats {
            puts: 3,
            uploaded_bytes: 4096,
            overdue: Duration::from_secs(90),
            ..StorageStats::default()
        });
        metrics.show_backup(BackupStats {
            restorable_ms: Some(1_700_000_000_999),
            is_fenced: true,
            ..BackupStats::default()
        });
        let text = metrics.encode();
        for line in [
            "ottla_storage_requests_total{kind=\"put\"} 3",
            "ottla_storage_requests_total{kind=\"get\"} 0",
            "ottla_storage_uploaded_bytes_total 4096",
            "ottla_storage_overdue_max_seconds 90",
            "ottla_storage_fenced 1",
            "ottla_storage_restorable_timestamp_seconds 1700000000",
        ] {
            assert!(text.lines().any(|it| it == line), "{line} in {text}");
        }
    }
}
