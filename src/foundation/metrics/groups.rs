//! The consumer group metrics, including lag by group and topic.
//!
//! All values are updated together before each scrape. Group and topic names are used as labels, so
//! the code that collects the values limits their number.

use std::collections::BTreeMap;
use std::fmt;

use ottla_base::sync::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;

/// The committed position and lag of one consumer group in one topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupPosition {
    /// The number of partitions for which the group has committed an offset.
    pub partitions: u64,
    /// The sum of the committed offsets.
    pub committed: u64,
    /// The total lag in records, excluding records that have already been deleted.
    pub lag: u64,
    /// The largest lag of any single partition, in records.
    pub lag_max: u64,
}

/// A snapshot of the metrics of the groups that this broker coordinates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupStats {
    /// The number of groups in each state.
    pub states: BTreeMap<String, u64>,
    /// The total number of members in all groups.
    pub members: u64,
    /// The position and lag of each (group, topic) pair.
    pub positions: BTreeMap<(String, String), GroupPosition>,
    /// The number of (group, topic) pairs omitted from `positions` because of the limits on count
    /// and name length.
    pub left_out: u64,
}

#[derive(Debug, Default)]
pub(super) struct GroupCollector(Mutex<GroupStats>);

impl GroupCollector {
    pub(super) fn show(&self, figures: GroupStats) {
        *self.0.lock() = figures;
    }
}

const RECORDS: &str = "records";

/// The definition of a metric exported per (group, topic) pair: its name, help text, unit and
/// accessor.
type PerTopicMetric = (
    &'static str,
    &'static str,
    Option<&'static str>,
    fn(&GroupPosition) -> u64,
);
const PER_TOPIC_METRICS: [PerTopicMetric; 4] = [
    (
        "group_lag",
        "Lag of a group in a topic, excluding deleted records",
        Some(RECORDS),
        |it| it.lag,
    ),
    (
        "group_lag_max",
        "Largest lag of a group in any partition of a topic",
        Some(RECORDS),
        |it| it.lag_max,
    ),
    (
        "group_committed",
        "Sum of the offsets that a group has committed in a topic",
        Some(RECORDS),
        |it| it.committed,
    ),
    (
        "group_committed_partitions",
        "Partitions of a topic for which a group has committed offsets",
        None,
        |it| it.partitions,
    ),
];

impl Collector for GroupCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let figures = self.0.lock();
        let gauge = |value: u64| ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
        let mut groups =
            encoder.encode_descriptor("groups", "Groups, by state", None, MetricType::Gauge)?;
        for (state, count) in &figures.states {
            gauge(*count).encode(groups.encode_family(&[("state", state.as_str())])?)?;
        }

        let mut single = |name, help, value| {
            gauge(value).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)
        };
        single("group_members", "Members of all groups", figures.members)?;
        let what = "Group and topic pairs omitted from the metrics because there are too many or \
                    the group name is too long";
        single("group_topics_omitted", what, figures.left_out)?;

        for (name, help, unit, of) in PER_TOPIC_METRICS {
            let unit = unit.map(|unit| Unit::Other(unit.to_owned()));
            let mut column =
                encoder.encode_descriptor(name, help, unit.as_ref(), MetricType::Gauge)?;
            for ((group, topic), position) in &figures.positions {
                let labels = [("group", group.as_str()), ("topic", topic.as_str())];
                gauge(of(position)).encode(column.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
