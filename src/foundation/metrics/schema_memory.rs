//! The use of the memory budget for schemas.

use std::sync::atomic::Ordering::Relaxed;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

/// The metrics of `limits.schema_memory_bytes`.
#[derive(Debug, Default)]
pub struct SchemaMemoryMetrics {
    used: Family<[(&'static str, &'static str); 1], Gauge>,
    refusals: Family<[(&'static str, &'static str); 1], Counter>,
}

impl SchemaMemoryMetrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let (registry, all) = (
            registry.sub_registry_with_prefix("schema_memory"),
            Self::default(),
        );
        let help = "Memory charged to limits.schema_memory_bytes, by kind";
        registry.register_with_unit("used", help, Unit::Bytes, all.used.clone());
        let help = "Batches, records and schemas refused for limits.schema_memory_bytes, by reason";
        registry.register("refusals", help, all.refusals.clone());
        all.show_use(0, 0);
        all.show_refusals(0, 0);
        all
    }

    /// Sets the bytes that cached schemas and running work take.
    pub fn show_use(&self, cache: usize, work: usize) {
        for (kind, bytes) in [("cache", cache), ("work", work)] {
            let gauge = self.used.get_or_create(&[("kind", kind)]);
            gauge.set(bytes.try_into().unwrap_or(i64::MAX));
        }
    }

    /// Sets the totals of retriable and of permanent refusals.
    pub fn show_refusals(&self, busy: u64, too_large: u64) {
        for (reason, total) in [("busy", busy), ("too_large", too_large)] {
            let counter = self.refusals.get_or_create(&[("reason", reason)]);
            counter.inner().fetch_max(total, Relaxed);
        }
    }
}
