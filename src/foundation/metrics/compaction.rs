//! The log compaction metrics.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

/// The compaction statistics of one replica, or the aggregate of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionStats {
    /// The number of bytes that have not been compacted yet.
    pub dirty_bytes: u64,
    /// The highest dirty ratio, in millionths.
    pub dirty_ratio: u32,
    /// The age of the oldest record that has not been compacted yet.
    pub oldest_dirty: Duration,
    /// The number of replicas whose last compaction pass failed.
    pub blocked: u32,
}

impl CompactionStats {
    /// Merges two sets of statistics, summing the counts and keeping the larger ratio and age.
    #[must_use]
    pub fn with(self, other: Self) -> Self {
        Self {
            dirty_bytes: self.dirty_bytes + other.dirty_bytes,
            dirty_ratio: self.dirty_ratio.max(other.dirty_ratio),
            oldest_dirty: self.oldest_dirty.max(other.oldest_dirty),
            blocked: self.blocked + other.blocked,
        }
    }
}

/// The counters and gauges of the log cleaner.
#[derive(Debug, Default)]
pub struct CompactionMetrics {
    passes: Counter,
    read: Counter,
    written: Counter,
    time: Counter<f64, AtomicU64>,
    dirty: Gauge,
    dirty_ratio: Gauge<f64, AtomicU64>,
    oldest_dirty: Gauge<f64, AtomicU64>,
    blocked: Gauge,
}

impl CompactionMetrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let (new, registry) = (
            Self::default(),
            registry.sub_registry_with_prefix("compaction"),
        );
        registry.register(
            "passes",
            "Passes that the cleaner has completed",
            new.passes.clone(),
        );
        registry.register_with_unit(
            "read",
            "Bytes that the cleaner has read",
            Unit::Bytes,
            new.read.clone(),
        );
        registry.register_with_unit(
            "written",
            "Bytes that the cleaner has written",
            Unit::Bytes,
            new.written.clone(),
        );
        registry.register_with_unit(
            "time",
            "Time spent in passes, including pauses",
            Unit::Seconds,
            new.time.clone(),
        );
        registry.register_with_unit(
            "dirty",
            "Bytes awaiting compaction",
            Unit::Bytes,
            new.dirty.clone(),
        );
        registry.register(
            "dirty_ratio_max",
            "The highest dirty ratio of a log",
            new.dirty_ratio.clone(),
        );
        let what = "Age of the oldest record that has not been compacted";
        registry.register_with_unit(
            "oldest_dirty",
            what,
            Unit::Seconds,
            new.oldest_dirty.clone(),
        );
        registry.register(
            "blocked",
            "Logs whose compaction is waiting for disk space or a repair",
            new.blocked.clone(),
        );
        new
    }

    /// Counts the bytes read and written by one step of the cleaner.
    pub fn stepped(&self, read: u64, written: u64) {
        self.read.inc_by(read);
        self.written.inc_by(written);
    }

    /// Counts a completed compaction pass.
    pub fn passed(&self) {
        self.passes.inc();
    }

    /// Adds the duration of a compaction pass to the total.
    pub fn took(&self, time: Duration) {
        self.time.inc_by(time.as_secs_f64());
    }

    /// Updates the exported compaction gauges.
    pub fn show(&self, figures: CompactionStats) {
        self.dirty
            .set(i64::try_from(figures.dirty_bytes).unwrap_or(i64::MAX));
        self.dirty_ratio.set(f64::from(figures.dirty_ratio) / 1e6);
        self.oldest_dirty.set(figures.oldest_dirty.as_secs_f64());
        self.blocked.set(figures.blocked.into());
    }
}
