//! Compaction in `/metrics`.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

/// Figures of one or more replicas of compacted topics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionFigures {
    /// Bytes that are not cleaned.
    pub dirty_bytes: u64,
    /// The highest dirty ratio, in millionths.
    pub dirty_ratio: u32,
    /// The age of the oldest record that is not cleaned.
    pub oldest_dirty: Duration,
    /// Replicas whose last pass has failed.
    pub blocked: u32,
}

impl CompactionFigures {
    /// The figures of both together.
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

/// What is counted of compaction.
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
        let (new, registry) = (Self::default(), registry.sub_registry_with_prefix("compaction"));
        registry.register("passes", "Passes that the cleaner has completed", new.passes.clone());
        registry.register_with_unit("read", "Bytes that the cleaner has read", Unit::Bytes, new.read.clone());
        registry.register_with_unit("written", "Bytes that the cleaner has kept", Unit::Bytes, new.written.clone());
        registry.register_with_unit("time", "Time of passes, with their pauses", Unit::Seconds, new.time.clone());
        registry.register_with_unit("dirty", "Bytes of compacted logs not cleaned yet", Unit::Bytes, new.dirty.clone());
        registry.register("dirty_ratio_max", "The highest dirty ratio of a log", new.dirty_ratio.clone());
        let what = "Age of the oldest record that is not cleaned";
        registry.register_with_unit("oldest_dirty", what, Unit::Seconds, new.oldest_dirty.clone());
        registry.register("blocked", "Logs whose cleaning waits for room or a repair", new.blocked.clone());
        new
    }

    /// Counts the bytes of one step of the cleaner.
    pub fn stepped(&self, read: u64, written: u64) {
        self.read.inc_by(read);
        self.written.inc_by(written);
    }

    /// Counts a pass that is complete.
    pub fn passed(&self) {
        self.passes.inc();
    }

    /// Counts the time of a pass.
    pub fn took(&self, time: Duration) {
        self.time.inc_by(time.as_secs_f64());
    }

    /// Shows these figures from now on.
    pub fn show(&self, figures: CompactionFigures) {
        self.dirty.set(i64::try_from(figures.dirty_bytes).unwrap_or(i64::MAX));
        self.dirty_ratio.set(f64::from(figures.dirty_ratio) / 1e6);
        self.oldest_dirty.set(figures.oldest_dirty.as_secs_f64());
        self.blocked.set(figures.blocked.into());
    }
}
