//! The metrics of Iceberg tables. A broker without tables exports none of them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::Gauge;
use prometheus_client::registry::Registry;

use crate::named::{self, Family, Series};

/// One broker's figures for one table. Only its committer has the optional ones, and the state.
#[derive(Clone, Debug, Default)]
pub struct TableStats {
    /// The offsets of this broker's partitions that the table lacks.
    pub lag_offsets: i64,
    /// How long the oldest of those has waited.
    pub lag_seconds: i64,
    /// `ottla.table.commit.ms` in seconds.
    pub commit_seconds: i64,
    /// 1 for the table's state.
    pub state: BTreeMap<&'static str, i64>,
    /// The number of rows.
    pub rows: Option<i64>,
    /// The records that could not be decoded.
    pub bad_records: Option<i64>,
    /// The offsets that were deleted before they reached the table.
    pub lost_offsets: Option<i64>,
}

type Source = Box<dyn Fn() -> BTreeMap<String, TableStats> + Send + Sync>;

/// The figures of all tables, which are collected for each scrape.
#[derive(Clone, Default)]
pub struct TableMetrics(Arc<OnceLock<Source>>);

impl fmt::Debug for TableMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TableMetrics")
    }
}

impl TableMetrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register_collector(Box::new(metrics.clone()));
        metrics
    }

    /// Sets the source of the figures. Only the first call counts.
    pub fn collect_from(&self, source: Source) {
        self.0.get_or_init(|| source);
    }
}

const FAMILIES: [Family<TableStats>; 7] = [
    (
        "table_lag_offsets",
        "Offsets of this broker's partitions that the table lacks.",
        Gauge,
        Series::Single(|it| it.lag_offsets),
    ),
    (
        "table_lag_seconds",
        "How long the oldest of those offsets has waited on this broker.",
        Gauge,
        Series::Single(|it| it.lag_seconds),
    ),
    (
        "table_commit_interval_seconds",
        "The table's ottla.table.commit.ms.",
        Gauge,
        Series::Single(|it| it.commit_seconds),
    ),
    (
        "table_state",
        "1 for the state of a table that this broker commits.",
        Gauge,
        Series::Labeled("state", |it| &it.state),
    ),
    (
        "table_rows",
        "Rows of a table that this broker commits.",
        Gauge,
        Series::Optional(|it| it.rows),
    ),
    (
        "table_bad_records",
        "Records that the table has only as bytes, with an error.",
        Gauge,
        Series::Optional(|it| it.bad_records),
    ),
    (
        "table_lost_offsets",
        "Offsets that were deleted before they reached the table.",
        Gauge,
        Series::Optional(|it| it.lost_offsets),
    ),
];

impl Collector for TableMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let tables = self.0.get().map(|collect| collect()).unwrap_or_default();
        named::encode(&mut encoder, &FAMILIES, "table", &tables)
    }
}
