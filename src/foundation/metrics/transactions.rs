//! The transaction metrics. All values are updated together before each scrape.

use std::fmt;
use std::time::Duration;

use ottla_base::sync::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;

/// A snapshot of the metrics of the transactions that this broker coordinates and the partitions
/// that it leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionStats {
    /// The number of transactional ids.
    pub ids: usize,
    /// The number of transactions that are ongoing or still have markers to write.
    pub open: usize,
    /// The age of the oldest open transaction.
    pub oldest_age: Duration,
    /// The largest gap between a partition's last stable offset and its high watermark.
    pub lag_max: i64,
    /// The longest time for which a single open transaction has held back a partition's last stable
    /// offset.
    pub held_max: Duration,
}

#[derive(Debug, Default)]
pub(super) struct TransactionCollector(Mutex<TransactionStats>);

impl TransactionCollector {
    pub(super) fn show(&self, figures: TransactionStats) {
        *self.0.lock() = figures;
    }
}

impl Collector for TransactionCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let TransactionStats {
            ids,
            open,
            oldest_age,
            lag_max,
            held_max,
        } = *self.0.lock();
        let count = |count: usize| ConstGauge::new(i64::try_from(count).unwrap_or(i64::MAX));
        let time = |time: Duration| ConstGauge::new(time.as_secs_f64());
        let mut show = |name: &str, help: &str, unit: Option<Unit>, gauge: &dyn EncodeMetric| {
            gauge.encode(encoder.encode_descriptor(name, help, unit.as_ref(), MetricType::Gauge)?)
        };
        show(
            "transactions_ids",
            "Transactional ids that this broker coordinates",
            None,
            &count(ids),
        )?;
        show(
            "transactions_open",
            "Transactions that are ongoing or still have markers to write",
            None,
            &count(open),
        )?;
        show(
            "transactions_oldest_age",
            "Age of the oldest open transaction",
            Some(Unit::Seconds),
            &time(oldest_age),
        )?;
        let what = "Largest gap between last stable offset and high watermark in partitions led \
                    by this broker";
        show(
            "last_stable_lag_max",
            what,
            Some(Unit::Other("records".to_owned())),
            &ConstGauge::new(lag_max),
        )?;
        let what = "Longest time a transaction has held back the last stable offset in partitions \
                    led by this broker";
        show(
            "last_stable_held_max",
            what,
            Some(Unit::Seconds),
            &time(held_max),
        )
    }
}
