//! The metrics of tenants and views. A cluster without them exports none.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::{Counter, Gauge};
use prometheus_client::registry::Registry;

use crate::named::{self, Family, Series};

/// One broker's figures for one tenant.
#[derive(Clone, Debug, Default)]
pub struct TenantStats {
    /// The bytes that its clients have produced.
    pub produced_bytes: i64,
    /// The bytes that its clients have fetched, or scanned through views.
    pub fetched_bytes: i64,
    /// The size of the partitions that this broker leads.
    pub stored_bytes: i64,
    /// Its partitions in the whole cluster.
    pub partitions: i64,
    /// Its open connections.
    pub connections: i64,
    /// Its limits.
    pub limits: BTreeMap<&'static str, i64>,
    /// The requests that each limit has refused.
    pub refusals: BTreeMap<&'static str, i64>,
}

/// The figures of each tenant, and the hidden records of each view.
type Figures = (BTreeMap<String, TenantStats>, BTreeMap<String, i64>);
type Source = Box<dyn Fn() -> Figures + Send + Sync>;

/// The figures of all tenants and views, which are collected for each scrape.
#[derive(Clone, Default)]
pub struct TenantMetrics(Arc<OnceLock<Source>>);

impl fmt::Debug for TenantMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TenantMetrics")
    }
}

impl TenantMetrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register_collector(Box::new(metrics.clone()));
        metrics
    }

    /// Sets the source of the figures. Only the first call counts.
    pub fn collect_from(&self, source: Source) {
        self.0.get_or_init(|| source);
    }

    /// Removes from an exposition every series that names a tenant.
    #[must_use]
    pub fn omit(text: &str) -> String {
        let is_public = |line: &&str| !line.contains("{tenant=\"") && !line.contains("=\"@");
        text.split_inclusive('\n').filter(is_public).collect()
    }
}

const TENANTS: [Family<TenantStats>; 7] = [
    (
        "tenant_produced_bytes",
        "Bytes that the tenant's clients have produced to this broker.",
        Counter,
        Series::Single(|it| it.produced_bytes),
    ),
    (
        "tenant_fetched_bytes",
        "Bytes that the tenant's clients have fetched from this broker, or scanned through views.",
        Counter,
        Series::Single(|it| it.fetched_bytes),
    ),
    (
        "tenant_stored_bytes",
        "Size of the tenant's partitions that this broker leads.",
        Gauge,
        Series::Single(|it| it.stored_bytes),
    ),
    (
        "tenant_partitions",
        "The tenant's partitions in the whole cluster.",
        Gauge,
        Series::Single(|it| it.partitions),
    ),
    (
        "tenant_connections",
        "The tenant's connections to this broker.",
        Gauge,
        Series::Single(|it| it.connections),
    ),
    (
        "tenant_limit",
        "The tenant's limits.",
        Gauge,
        Series::Labeled("limit", |it| &it.limits),
    ),
    (
        "tenant_refusals",
        "Requests and connections that the tenant's limits on storage, groups, transactional ids and connections have refused.",
        Counter,
        Series::Labeled("limit", |it| &it.refusals),
    ),
];

const VIEWS: [Family<i64>; 1] = [(
    "view_hidden_records",
    "Records that a fetch has hidden because the view's filter could not be evaluated.",
    Counter,
    Series::Single(|it| *it),
)];

impl Collector for TenantMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let (tenants, views) = self.0.get().map(|collect| collect()).unwrap_or_default();
        named::encode(&mut encoder, &TENANTS, "tenant", &tenants)?;
        named::encode(&mut encoder, &VIEWS, "view", &views)
    }
}
