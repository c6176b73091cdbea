//! The metrics of cluster links. A broker without links exports none of them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use ottla_base::sync::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::{Counter, Gauge};
use prometheus_client::registry::Registry;

use crate::named::{self, Family, Series};

/// One broker's figures for one link.
#[derive(Clone, Debug, Default)]
pub struct LinkStats {
    /// The offsets that the mirrors lack.
    pub lag_offsets: i64,
    /// The longest time since a mirror was caught up.
    pub lag_seconds: i64,
    /// The size of the mirrored batches.
    pub fetched_bytes: i64,
    /// The offsets that the source deleted before they were mirrored.
    pub missed_offsets: i64,
    /// The size of the records that mirrors keep although the source has deleted them.
    pub held_bytes: i64,
    /// The offsets that were written at the source after a promotion.
    pub late_offsets: i64,
    /// The number of partitions in each state.
    pub partitions: BTreeMap<&'static str, i64>,
    /// The number of failures of each task.
    pub errors: BTreeMap<&'static str, i64>,
    /// The time since each sync last succeeded.
    pub sync_age_seconds: BTreeMap<&'static str, i64>,
}

/// The figures of all links, by name.
#[derive(Clone, Debug, Default)]
pub struct LinkMetrics(Arc<Mutex<BTreeMap<String, LinkStats>>>);

impl LinkMetrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register_collector(Box::new(metrics.clone()));
        metrics
    }

    /// Replaces the figures.
    pub fn set(&self, links: BTreeMap<String, LinkStats>) {
        *self.0.lock() = links;
    }
}

const FAMILIES: [Family<LinkStats>; 9] = [
    (
        "link_lag_offsets",
        "Offsets of the source that the mirrors lack.",
        Gauge,
        Series::Single(|it| it.lag_offsets),
    ),
    (
        "link_lag_seconds",
        "The longest time since a mirror was caught up.",
        Gauge,
        Series::Single(|it| it.lag_seconds),
    ),
    (
        "link_fetched_bytes",
        "Bytes of mirrored record batches.",
        Counter,
        Series::Single(|it| it.fetched_bytes),
    ),
    (
        "link_missed_offsets",
        "Offsets that the source deleted before they were mirrored.",
        Gauge,
        Series::Single(|it| it.missed_offsets),
    ),
    (
        "link_held_bytes",
        "Bytes that mirrors keep because they could not confirm the source's deletion.",
        Gauge,
        Series::Single(|it| it.held_bytes),
    ),
    (
        "link_source_writes_after_promotion",
        "Offsets that were written at the source after a promotion.",
        Gauge,
        Series::Single(|it| it.late_offsets),
    ),
    (
        "link_partitions",
        "Mirrored partitions that this broker leads.",
        Gauge,
        Series::Labeled("state", |it| &it.partitions),
    ),
    (
        "link_errors",
        "Failed fetches and syncs.",
        Counter,
        Series::Labeled("kind", |it| &it.errors),
    ),
    (
        "link_sync_age_seconds",
        "The time since a sync last succeeded.",
        Gauge,
        Series::Labeled("kind", |it| &it.sync_age_seconds),
    ),
];

impl Collector for LinkMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let links = self.0.lock().clone();
        named::encode(&mut encoder, &FAMILIES, "link", &links)
    }
}
