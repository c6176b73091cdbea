//! The cluster in `/metrics`, as this broker sees it. All figures are handed in at once before each scrape.

use std::collections::BTreeMap;
use std::fmt;

use crate::sync::Mutex;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

/// How far another broker is behind in the partitions that this one leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// Partitions in which that broker lacks entries that the leader had a moment ago.
    pub partitions: u64,
    /// The most entries that it lacks in any one partition.
    pub entries_max: u64,
}

/// Figures of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterFigures {
    /// Brokers that belong to the cluster.
    pub brokers: u64,
    /// Brokers that are heard, this one included.
    pub brokers_heard: u64,
    /// Whether each other broker is heard, by id.
    pub peers: BTreeMap<i32, bool>,
    /// Whether this broker leads the cluster's metadata.
    pub is_controller: bool,
    /// Topics of the cluster.
    pub topics: u64,
    /// Partitions of the cluster.
    pub partitions: u64,
    /// Those of them of which this broker knows no leader or hears no majority, wherever their replicas are.
    pub partitions_leaderless: u64,
    /// Partitions that this broker leads and serves.
    pub led: u64,
    /// Partitions with a replica here that have no known leader.
    pub leaderless: u64,
    /// Partitions led here with a replica that is away, behind or not filled yet.
    pub under_replicated: u64,
    /// Partitions led here whose group does not have the wanted replicas yet.
    pub moving: u64,
    /// Those of them in which a replica is filled in the place of one that was lost.
    pub rebuilding: u64,
    /// How far other brokers are behind, by id.
    pub lag: BTreeMap<i32, Lag>,
    /// How often another broker was not heard for too long.
    pub suspicions: u64,
    /// How often this broker stood for election in a partition.
    pub elections: u64,
}

#[derive(Debug, Default)]
pub(super) struct Cluster(Mutex<ClusterFigures>);

impl Cluster {
    pub(super) fn show(&self, figures: ClusterFigures) {
        *self.0.lock() = figures;
    }
}

type Single = (&'static str, &'static str, fn(&ClusterFigures) -> u64);
const GAUGES: [Single; 11] = [
    ("cluster_brokers", "Brokers that belong to the cluster", |it| it.brokers),
    ("cluster_brokers_heard", "Brokers that are heard, this one included", |it| it.brokers_heard),
    ("cluster_controller", "1 if this broker leads the cluster's metadata", |it| u64::from(it.is_controller)),
    ("cluster_topics", "Topics of the cluster", |it| it.topics),
    ("cluster_partitions", "Partitions of the cluster", |it| it.partitions),
    ("cluster_partitions_leaderless", "Partitions of the cluster without a leader or a majority", |it| {
        it.partitions_leaderless
    }),
    ("partitions_led", "Partitions that this broker leads and serves", |it| it.led),
    ("partitions_leaderless", "Partitions of this broker that nobody is known to lead", |it| it.leaderless),
    ("partitions_under_replicated", "Partitions led here with a replica that is away or behind", |it| {
        it.under_replicated
    }),
    ("partitions_moving", "Partitions led here whose replicas are on their way", |it| it.moving),
    ("partitions_rebuilding", "Those of them that fill a replica in the place of a lost one", |it| it.rebuilding),
];
const COUNTERS: [Single; 2] = [
    ("cluster_suspicions", "How often another broker was not heard for too long", |it| it.suspicions),
    ("cluster_elections", "How often this broker stood for election in a partition", |it| it.elections),
];
type Column = (&'static str, &'static str, fn(&Lag) -> u64);
const COLUMNS: [Column; 2] = [
    ("replication_behind_partitions", "Partitions led here in which a broker is behind", |it| it.partitions),
    (
        "replication_lag_max_entries",
        "Entries that a broker lacks of the partition led here of which it lacks most",
        |it| it.entries_max,
    ),
];

impl Collector for Cluster {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let figures = self.0.lock();
        let gauge = |value: u64| ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
        for (name, help, of) in GAUGES {
            gauge(of(&figures)).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        for (name, help, of) in COUNTERS {
            let counter = ConstCounter::new(of(&figures));
            counter.encode(encoder.encode_descriptor(name, help, None, MetricType::Counter)?)?;
        }
        let what = "1 if another broker is heard by this one";
        let mut peers = encoder.encode_descriptor("cluster_peer_heard", what, None, MetricType::Gauge)?;
        for (broker, is_heard) in &figures.peers {
            gauge((*is_heard).into()).encode(peers.encode_family(&[("broker", broker.to_string())])?)?;
        }
        for (name, help, of) in COLUMNS {
            let mut column = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (broker, lag) in &figures.lag {
                gauge(of(lag)).encode(column.encode_family(&[("broker", broker.to_string())])?)?;
            }
        }
        Ok(())
    }
}
