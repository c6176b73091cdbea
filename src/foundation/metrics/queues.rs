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
    /// All unfinished records.
    pub pending: i64,
    /// The records that are known to wait for an earlier record of their key.
    pub blocked: i64,
    /// The partitions in which an idle member would get none of the unfinished records.
    pub waiting_partitions: i64,
    /// Whether the group keeps records that `retention.ms` would otherwise delete.
    pub holds_retention: bool,
    /// The finished records by outcome, or `None` if the cluster does not count them.
    pub outcomes: Option<[QueueOutcomeStats; 10]>,
}

/// The records that a share group has finished in one way since its start or last reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueOutcomeStats {
    /// The outcome's name.
    pub name: &'static str,
    /// Whether the records ended without an accept or a dead letter.
    pub is_discard: bool,
    /// The number of records.
    pub records: i64,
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

const METRICS: [Definition; 13] = [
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
    (
        "queue_pending",
        "Records that a share group has not finished",
        Some("records"),
        |it| it.pending,
    ),
    (
        "queue_blocked",
        "Records known to wait for an earlier record of their key",
        Some("records"),
        |it| it.blocked,
    ),
    (
        "queue_waiting_partitions",
        "Partitions in which an idle member would get none of the unfinished records",
        None,
        |it| it.waiting_partitions,
    ),
    (
        "queue_holds_retention",
        "1 if a share group keeps records that retention would otherwise delete",
        None,
        |it| it.holds_retention.into(),
    ),
];

/// The name, help text and label of each metric of outcomes, and whether it has the discards.
const OUTCOME_METRICS: [(&str, &str, &str, bool); 2] = [
    (
        "queue_settled",
        "Records accepted, dead-lettered or skipped since a share group's start or last reset",
        "outcome",
        false,
    ),
    (
        "queue_discarded",
        "Records discarded since a share group's start or last reset",
        "cause",
        true,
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

        let unit = Unit::Other("records".to_owned());
        for (name, help, label, is_discard) in OUTCOME_METRICS {
            let mut family =
                encoder.encode_descriptor(name, help, Some(&unit), MetricType::Gauge)?;
            for ((group, topic), stats) in stats.iter() {
                let outcomes = stats.outcomes.iter().flatten();
                for it in outcomes.filter(|it| it.is_discard == is_discard) {
                    let labels = [
                        ("group", group.as_str()),
                        ("topic", topic.as_str()),
                        (label, it.name),
                    ];
                    ConstGauge::new(it.records).encode(family.encode_family(&labels)?)?;
                }
            }
        }
        Ok(())
    }
}
