//! The metrics that show what keeps a broker from using all of its cores.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ottla_base::sync::contention::wait_times;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::{Registry, Unit};

type Seconds = Family<[(&'static str, String); 1], Counter<f64, AtomicU64>>;

/// Counters that are copied from their sources before each scrape.
#[derive(Debug, Default)]
pub struct ContentionMetrics {
    lock_wait: Seconds,
    shard_busy: Seconds,
}

impl ContentionMetrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register_with_unit(
            "lock_wait",
            "Time for which threads waited for contended locks",
            Unit::Seconds,
            metrics.lock_wait.clone(),
        );
        registry.register_with_unit(
            "shard_busy",
            "Time for which a Raft shard ran its tasks",
            Unit::Seconds,
            metrics.shard_busy.clone(),
        );
        metrics
    }

    /// Updates the counters, given each shard's name and total busy time.
    pub fn update(&self, shards: impl IntoIterator<Item = (String, Duration)>) {
        for (lock, total) in wait_times() {
            advance(&self.lock_wait, ("lock", lock.to_owned()), total);
        }
        for (shard, total) in shards {
            advance(&self.shard_busy, ("shard", shard), total);
        }
    }
}

fn advance(family: &Seconds, label: (&'static str, String), total: Duration) {
    // Concurrent scrapes must not set a counter back. Positive floats are ordered like their bits.
    let bits = total.as_secs_f64().to_bits();
    family
        .get_or_create(&[label])
        .inner()
        .fetch_max(bits, Relaxed);
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text;

    use super::*;

    #[test]
    fn totals_are_exported_in_seconds_and_never_decrease() {
        let mut registry = Registry::default();
        let metrics = ContentionMetrics::register(&mut registry);
        for millis in [500, 2_500, 1_000] {
            metrics.update([("0".to_owned(), Duration::from_millis(millis))]);
        }
        let mut output = String::new();
        text::encode(&mut output, &registry).unwrap();
        for line in [
            r#"shard_busy_seconds_total{shard="0"} 2.5"#,
            r#"lock_wait_seconds_total{lock="Controller"} 0"#,
        ] {
            assert!(output.contains(line), "{output}");
        }
    }
}
