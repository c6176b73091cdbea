//! The metrics that describe the broker itself: its identity, data disk, OTLP pushes and process.
//! Process metrics use the standard names of the Prometheus client libraries.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ottla_base::ids::{BrokerId, Timestamp};
use ottla_base::sync::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};

/// The identity of the broker that the metrics describe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetricsOrigin {
    /// The broker id.
    pub broker: BrokerId,
    /// The cluster id.
    pub cluster_id: String,
    /// The cluster name.
    pub cluster_name: String,
    /// The time at which the broker started collecting metrics.
    pub started: Timestamp,
}

/// A snapshot of the data disk metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskStats {
    /// The total size of the file system, in bytes.
    pub size_bytes: u64,
    /// The free space available to the broker, in bytes.
    pub free_bytes: u64,
    /// The total size of the logs of all online partitions, in bytes.
    pub log_bytes: u64,
    /// The number of known corrupt ranges that have not been repaired.
    pub damaged_ranges: u64,
}

/// A snapshot of the process metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessStats {
    /// The total user and system CPU time.
    pub cpu: Duration,
    /// The resident memory in bytes, including memory-mapped log segments.
    pub resident_bytes: u64,
    /// The resident memory in bytes that is not backed by a file, which the kernel therefore cannot
    /// drop.
    pub anonymous_bytes: u64,
    /// The size of the virtual address space, in bytes.
    pub virtual_bytes: u64,
    /// The number of threads.
    pub threads: u64,
    /// The number of open file descriptors.
    pub open_files: u64,
    /// The limit on open file descriptors.
    pub files_max: u64,
}

pub(super) struct ResourceMetrics {
    pub(super) origin: Option<MetricsOrigin>,
    pub(super) disk: Arc<OptionalStats<DiskStats>>,
    pub(super) process: Arc<OptionalStats<ProcessStats>>,
    /// The metrics whose names begin with `process_`.
    pub(super) of_process: Registry,
    pub(super) pushes: Counter,
    pub(super) pushes_failed: Counter,
    pub(super) client_pushes: Counter,
    pub(super) client_pushes_failed: Counter,
}

impl ResourceMetrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let (disk, process) = (
            Arc::<OptionalStats<DiskStats>>::default(),
            Arc::<OptionalStats<ProcessStats>>::default(),
        );
        let (pushes, pushes_failed) = (Counter::default(), Counter::default());
        let mut of_process = Registry::with_prefix("process");
        of_process.register_collector(Box::new(Arc::clone(&process)));
        registry.register_collector(Box::new(Arc::clone(&disk)));
        registry.register(
            "otlp_pushes",
            "Pushes to admin.otlp, successful or not",
            pushes.clone(),
        );
        registry.register(
            "otlp_pushes_failed",
            "Failed pushes to admin.otlp",
            pushes_failed.clone(),
        );
        let mut counter = |name: &str, help: &str| {
            let counter = Counter::default();
            registry.register(name, help, counter.clone());
            counter
        };
        Self {
            origin: None,
            disk,
            process,
            of_process,
            pushes,
            pushes_failed,
            client_pushes: counter(
                "otlp_client_pushes",
                "Pushes of clients' metrics to admin.otlp, successful or not",
            ),
            client_pushes_failed: counter(
                "otlp_client_pushes_failed",
                "Failed pushes of clients' metrics to admin.otlp",
            ),
        }
    }

    pub(super) fn set_origin(&mut self, registry: &mut Registry, origin: MetricsOrigin) {
        let labels = vec![
            ("broker_id", origin.broker.0.to_string()),
            ("cluster_id", origin.cluster_id.clone()),
        ];
        registry.register(
            "broker",
            "Broker id and cluster id of this broker",
            Info::new(labels),
        );
        let since_1970 = Duration::from_millis(u64::try_from(origin.started.0).unwrap_or(0));
        let started = ConstGauge::new(since_1970.as_secs_f64());
        self.of_process.register_with_unit(
            "start_time",
            "Start time since the Unix epoch",
            Unit::Seconds,
            started,
        );
        self.origin = Some(origin);
    }
}

/// Metric values that are not exported until they are first collected, because a disk size of zero
/// would trigger alerts.
#[derive(Debug, Default)]
pub(super) struct OptionalStats<T>(Mutex<Option<T>>);

impl<T> OptionalStats<T> {
    pub(super) fn show(&self, figures: T) {
        *self.0.lock() = Some(figures);
    }
}

/// One gauge: its name without the unit, its help text, whether its unit is bytes, and its value.
type GaugeRow = (&'static str, &'static str, bool, u64);

fn encode_gauges(encoder: &mut DescriptorEncoder<'_>, rows: &[GaugeRow]) -> fmt::Result {
    rows.iter().try_for_each(|(name, help, is_bytes, value)| {
        let (gauge, unit) = (
            ConstGauge::new(i64::try_from(*value).unwrap_or(i64::MAX)),
            is_bytes.then_some(Unit::Bytes),
        );
        gauge.encode(encoder.encode_descriptor(name, help, unit.as_ref(), gauge.metric_type())?)
    })
}

impl Collector for OptionalStats<DiskStats> {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(disk) = *self.0.lock() else {
            return Ok(());
        };
        let rows = [
            (
                "disk_size",
                "Size of the file system of the data directory",
                true,
                disk.size_bytes,
            ),
            (
                "disk_free",
                "Free disk space available to the broker",
                true,
                disk.free_bytes,
            ),
            (
                "log_size",
                "Total size of the online logs on this broker",
                true,
                disk.log_bytes,
            ),
            (
                "log_unrepaired_ranges",
                "Corrupt log ranges that have not been repaired",
                false,
                disk.damaged_ranges,
            ),
        ];
        encode_gauges(&mut encoder, &rows)
    }
}

impl Collector for OptionalStats<ProcessStats> {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(process) = *self.0.lock() else {
            return Ok(());
        };
        let cpu = ConstCounter::new(process.cpu.as_secs_f64());
        cpu.encode(encoder.encode_descriptor(
            "cpu",
            "Total CPU time",
            Some(&Unit::Seconds),
            cpu.metric_type(),
        )?)?;
        let rows = [
            (
                "resident_memory",
                "Resident memory, including memory-mapped logs",
                true,
                process.resident_bytes,
            ),
            (
                "resident_memory_anon",
                "Resident memory that is not backed by a file",
                true,
                process.anonymous_bytes,
            ),
            (
                "virtual_memory",
                "Size of the address space",
                true,
                process.virtual_bytes,
            ),
            ("threads", "Threads", false, process.threads),
            (
                "open_fds",
                "Open file descriptors",
                false,
                process.open_files,
            ),
            (
                "max_fds",
                "Maximum number of open file descriptors",
                false,
                process.files_max,
            ),
        ];
        encode_gauges(&mut encoder, &rows)
    }
}
