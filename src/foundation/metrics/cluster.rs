//! The cluster metrics, from this broker's point of view. All values are updated together before
//! each scrape.

use std::collections::BTreeMap;
use std::fmt;

use ottla_base::sync::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

/// The replication lag of another broker in the partitions that this broker leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicationLag {
    /// The number of partitions in which the follower lacks entries that the leader had at the last
    /// check.
    pub partitions: u64,
    /// The follower's largest lag in any partition, in log entries.
    pub entries_max: u64,
}

/// A snapshot of the cluster metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterStats {
    /// The number of brokers in the cluster.
    pub brokers: u64,
    /// The number of reachable brokers, including this one.
    pub brokers_heard: u64,
    /// Whether each other broker is reachable, by broker id.
    pub peers: BTreeMap<i32, bool>,
    /// Whether this broker is the controller leader.
    pub is_controller: bool,
    /// The number of topics in the cluster.
    pub topics: u64,
    /// The number of partitions in the cluster.
    pub partitions: u64,
    /// The number of partitions in the whole cluster that have no known leader or no reachable
    /// quorum.
    pub partitions_leaderless: u64,
    /// The number of partitions that this broker is serving as leader.
    pub led: u64,
    /// The number of partitions that have a local replica and no known leader.
    pub leaderless: u64,
    /// The number of locally led partitions with a replica that is offline, lagging or still
    /// catching up.
    pub under_replicated: u64,
    /// The number of locally led partitions that are being reassigned.
    pub moving: u64,
    /// The number of locally led partitions that are being reassigned to replace a lost replica.
    pub rebuilding: u64,
    /// The replication lag of each other broker, by broker id.
    pub lag: BTreeMap<i32, ReplicationLag>,
    /// The number of times the failure detector suspected another broker.
    pub suspicions: u64,
    /// The number of partition elections that this broker has started.
    pub elections: u64,
}

#[derive(Debug, Default)]
pub(super) struct ClusterCollector(Mutex<ClusterStats>);

impl ClusterCollector {
    pub(super) fn show(&self, figures: ClusterStats) {
        *self.0.lock() = figures;
    }
}

type ScalarMetric = (&'static str, &'static str, fn(&ClusterStats) -> u64);
const GAUGES: [ScalarMetric; 11] = [
    (
        "cluster_brokers",
        "Brokers that belong to the cluster",
        |it| it.brokers,
    ),
    (
        "cluster_brokers_reachable",
        "Reachable brokers, including this one",
        |it| it.brokers_heard,
    ),
    (
        "cluster_controller",
        "1 if this broker is the controller leader",
        |it| u64::from(it.is_controller),
    ),
    ("cluster_topics", "Topics in the cluster", |it| it.topics),
    ("cluster_partitions", "Partitions in the cluster", |it| {
        it.partitions
    }),
    (
        "cluster_partitions_leaderless",
        "Partitions in the cluster without a leader or a quorum",
        |it| it.partitions_leaderless,
    ),
    (
        "partitions_led",
        "Partitions that this broker leads and serves",
        |it| it.led,
    ),
    (
        "partitions_leaderless",
        "Partitions on this broker without a known leader",
        |it| it.leaderless,
    ),
    (
        "partitions_under_replicated",
        "Partitions led by this broker with an offline or lagging replica",
        |it| it.under_replicated,
    ),
    (
        "partitions_reassigning",
        "Partitions led by this broker that are being reassigned",
        |it| it.moving,
    ),
    (
        "partitions_rebuilding",
        "Partitions led by this broker that are rebuilding a lost replica",
        |it| it.rebuilding,
    ),
];
const COUNTERS: [ScalarMetric; 2] = [
    (
        "cluster_suspicions",
        "Times this broker suspected another broker of being down",
        |it| it.suspicions,
    ),
    (
        "cluster_elections",
        "Partition elections started by this broker",
        |it| it.elections,
    ),
];
type PerBrokerMetric = (&'static str, &'static str, fn(&ReplicationLag) -> u64);
const PER_BROKER_METRICS: [PerBrokerMetric; 2] = [
    (
        "replication_lagging_partitions",
        "Partitions led by this broker in which a follower lags",
        |it| it.partitions,
    ),
    (
        "replication_lag_max_entries",
        "Largest lag of a follower in any partition led by this broker, in log entries",
        |it| it.entries_max,
    ),
];

impl Collector for ClusterCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let figures = self.0.lock();
        let gauge = |value: u64| ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
        for (name, help, of) in GAUGES {
            gauge(of(&figures)).encode(encoder.encode_descriptor(
                name,
                help,
                None,
                MetricType::Gauge,
            )?)?;
        }
        for (name, help, of) in COUNTERS {
            let counter = ConstCounter::new(of(&figures));
            counter.encode(encoder.encode_descriptor(name, help, None, MetricType::Counter)?)?;
        }

        let what = "1 if the other broker is reachable from this one";
        let mut peers =
            encoder.encode_descriptor("cluster_peer_reachable", what, None, MetricType::Gauge)?;
        for (broker, is_heard) in &figures.peers {
            gauge((*is_heard).into())
                .encode(peers.encode_family(&[("broker", broker.to_string())])?)?;
        }

        for (name, help, of) in PER_BROKER_METRICS {
            let mut column = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (broker, lag) in &figures.lag {
                gauge(of(lag)).encode(column.encode_family(&[("broker", broker.to_string())])?)?;
            }
        }
        Ok(())
    }
}
