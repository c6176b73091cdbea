//! The share group metrics. All values are updated together before each scrape.

use std::collections::BTreeMap;
use std::fmt;

use ottla_base::sync::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;

/// A share group's delivery state on the partitions of one topic that this broker leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueStats {
    /// The unfinished records that are neither in flight, delayed nor dead.
    pub waiting: i64,
    /// The records that members hold.
    pub in_flight: i64,
    /// The records that wait for a retry or for their scheduled time.
    pub delayed: i64,
    /// The records whose dead letters are not written yet.
    pub pending_dead_letters: i64,
    /// Whether dead letters cannot be written.
    pub is_blocked: bool,
    /// Whether a partition has so many waiting records that later ones are not read.
    pub is_look_ahead_full: bool,
    /// The age of the oldest unfinished record, in milliseconds.
    pub oldest_age_ms: i64,
    /// The total number of dead letters written.
    pub dead_letters: i64,
    /// The total number of records that were deleted before they were finished.
    pub lost: i64,
}

/// The statistics by group and topic.
pub type QueueStatsByName = BTreeMap<(String, String), QueueStats>;

#[derive(Debug, Default)]
pub(super) struct QueueCollector(Mutex<QueueStatsByName>);

impl QueueCollector {
    pub(super) fn show(&self, stats: QueueStatsByName) {
        *self.0.lock() = stats;
    }
}

/// A metric's name, help text, unit and value.
type Definition = (
    &'static str,
    &'static str,
    Option<&'static str>,
    fn(&QueueStats) -> i64,
);

const METRICS: [Definition; 9] = [
    (
        "queue_waiting",
        "Records that a share group has yet to deliver",
        Some("records"),
        |it| it.waiting,
    ),
    (
        "queue_in_flight",
        "Records that the members of a share group hold",
        Some("records"),
        |it| it.in_flight,
    ),
    (
        "queue_delayed",
        "Records known to wait for a retry or for their scheduled time",
        Some("records"),
        |it| it.delayed,
    ),
    (
        "queue_pending_dead_letters",
        "Records whose dead letters are not written yet",
        None,
        |it| it.pending_dead_letters,
    ),
    (
        "queue_dead_letters_blocked",
        "1 if a share group's dead letters cannot be written",
        None,
        |it| it.is_blocked.into(),
    ),
    (
        "queue_look_ahead_full",
        "1 if so many records are waiting that later ones are not read",
        None,
        |it| it.is_look_ahead_full.into(),
    ),
    (
        "queue_oldest_record_age",
        "Age of a share group's oldest unfinished record",
        Some("seconds"),
        |it| it.oldest_age_ms / 1_000,
    ),
    (
        "queue_dead_lettered",
        "Dead letters ever written from the partitions that this broker leads",
        Some("records"),
        |it| it.dead_letters,
    ),
    (
        "queue_lost",
        "Unfinished records ever deleted from the partitions that this broker leads",
        Some("records"),
        |it| it.lost,
    ),
];

impl Collector for QueueCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let stats = self.0.lock();
        for (name, help, unit, value) in METRICS {
            let unit = unit.map(|unit| Unit::Other(unit.to_owned()));
            let mut family =
                encoder.encode_descriptor(name, help, unit.as_ref(), MetricType::Gauge)?;
            for ((group, topic), stats) in stats.iter() {
                let labels = [("group", group.as_str()), ("topic", topic.as_str())];
                ConstGauge::new(value(stats)).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
