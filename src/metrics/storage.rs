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

/// Exports nothing until it has statistics, which a broker without a store never has.
#[derive(Debug, Default)]
pub(super) struct StorageCollector(Mutex<Option<StorageStats>>);

impl StorageCollector {
    pub(super) fn show(&self, stats: StorageStats) {
        *self.0.lock() = Some(stats);
    }
}

/// A metric's name, help text, unit and value.
type Definition = (
    &'static str,
    &'static str,
    Option<&'static str>,
    fn(&StorageStats) -> u64,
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

impl Collector for StorageCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(stats) = *self.0.lock() else {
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
        Ok(())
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
        let text = metrics.encode();
        for line in [
            "ottla_storage_requests_total{kind=\"put\"} 3",
            "ottla_storage_requests_total{kind=\"get\"} 0",
            "ottla_storage_uploaded_bytes_total 4096",
            "ottla_storage_overdue_max_seconds 90",
        ] {
            assert!(text.lines().any(|it| it == line), "{line} in {text}");
        }
    }
}
