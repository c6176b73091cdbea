//! The broker itself in `/metrics`: which one it is, its data disk, its pushes, and its process under the names that
//! Prometheus's libraries give to any process.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::{Registry, Unit};

use crate::ids::{BrokerId, Timestamp};
use crate::sync::Mutex;

/// The broker that metrics are of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// Its id.
    pub broker: BrokerId,
    /// Its cluster's id.
    pub cluster_id: String,
    /// Its cluster's name.
    pub cluster_name: String,
    /// When it began to count.
    pub started: Timestamp,
}

/// Figures of the data disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskFigures {
    /// The size of its file system.
    pub size_bytes: u64,
    /// What the broker may still take of it.
    pub free_bytes: u64,
    /// The size of all served logs.
    pub log_bytes: u64,
    /// Ranges of them that are known to be damaged, and are not mended.
    pub damaged_ranges: u64,
}

/// Figures of the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessFigures {
    /// Its time on CPUs, in the kernel too.
    pub cpu: Duration,
    /// Its pages in memory, those of mapped logs among them.
    pub resident_bytes: u64,
    /// Those of them that are of no file: the kernel cannot drop them.
    pub anonymous_bytes: u64,
    /// Its address space.
    pub virtual_bytes: u64,
    /// Its threads.
    pub threads: u64,
    /// Its open descriptors.
    pub open_files: u64,
    /// How many it may have.
    pub files_max: u64,
}

pub(super) struct Resources {
    pub(super) origin: Option<Origin>,
    pub(super) disk: Arc<Known<DiskFigures>>,
    pub(super) process: Arc<Known<ProcessFigures>>,
    /// The metrics whose names begin with `process_`.
    pub(super) of_process: Registry,
    pub(super) pushes: Counter,
    pub(super) pushes_failed: Counter,
}

impl Resources {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let (disk, process) = (Arc::<Known<DiskFigures>>::default(), Arc::<Known<ProcessFigures>>::default());
        let (pushes, pushes_failed) = (Counter::default(), Counter::default());
        let mut of_process = Registry::with_prefix("process");
        of_process.register_collector(Box::new(Arc::clone(&process)));
        registry.register_collector(Box::new(Arc::clone(&disk)));
        registry.register("otlp_pushes", "Pushes to admin.otlp that have ended", pushes.clone());
        registry.register("otlp_pushes_failed", "Those of them that have failed", pushes_failed.clone());
        Self { origin: None, disk, process, of_process, pushes, pushes_failed }
    }

    pub(super) fn set_origin(&mut self, registry: &mut Registry, origin: Origin) {
        let labels = vec![("broker_id", origin.broker.0.to_string()), ("cluster_id", origin.cluster_id.clone())];
        registry.register("broker", "This broker and its cluster", Info::new(labels));
        let since_1970 = Duration::from_millis(u64::try_from(origin.started.0).unwrap_or(0));
        let started = ConstGauge::new(since_1970.as_secs_f64());
        self.of_process.register_with_unit("start_time", "When the broker started", Unit::Seconds, started);
        self.origin = Some(origin);
    }
}

/// Figures that are not shown before they are known: a disk of no size would raise an alarm.
#[derive(Debug, Default)]
pub(super) struct Known<T>(Mutex<Option<T>>);

impl<T> Known<T> {
    pub(super) fn show(&self, figures: T) {
        *self.0.lock() = Some(figures);
    }
}

/// The name without its unit, the help, whether it counts bytes, and the value.
type Row = (&'static str, &'static str, bool, u64);

fn encode_gauges(encoder: &mut DescriptorEncoder<'_>, rows: &[Row]) -> fmt::Result {
    rows.iter().try_for_each(|(name, help, is_bytes, value)| {
        let (gauge, unit) =
            (ConstGauge::new(i64::try_from(*value).unwrap_or(i64::MAX)), is_bytes.then_some(Unit::Bytes));
        gauge.encode(encoder.encode_descriptor(name, help, unit.as_ref(), gauge.metric_type())?)
    })
}

impl Collector for Known<DiskFigures> {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(disk) = *self.0.lock() else { return Ok(()) };
        let rows = [
            ("disk_size", "Size of the file system of the data directory", true, disk.size_bytes),
            ("disk_free", "What the broker may still take of it", true, disk.free_bytes),
            ("log_size", "Size of the logs that are served here", true, disk.log_bytes),
            ("log_damaged_ranges", "Ranges of these logs that are damaged now", false, disk.damaged_ranges),
        ];
        encode_gauges(&mut encoder, &rows)
    }
}

impl Collector for Known<ProcessFigures> {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(process) = *self.0.lock() else { return Ok(()) };
        let cpu = ConstCounter::new(process.cpu.as_secs_f64());
        cpu.encode(encoder.encode_descriptor("cpu", "Time on CPUs", Some(&Unit::Seconds), cpu.metric_type())?)?;
        let rows = [
            ("resident_memory", "Pages in memory, those of mapped logs among them", true, process.resident_bytes),
            ("resident_memory_anon", "Pages in memory that are of no file", true, process.anonymous_bytes),
            ("virtual_memory", "Size of the address space", true, process.virtual_bytes),
            ("threads", "Threads", false, process.threads),
            ("open_fds", "Open file descriptors", false, process.open_files),
            ("max_fds", "The limit of open file descriptors", false, process.files_max),
        ];
        encode_gauges(&mut encoder, &rows)
    }
}
