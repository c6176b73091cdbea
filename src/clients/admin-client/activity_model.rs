//! The sizes, rates and lag that [`crate::activity`] returns.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use ottla_protocol::messages::activity as wire;

/// Produce and fetch rates per second, averaged over the last few seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Traffic {
    /// Records received from producers.
    pub produced_records: f64,
    /// Bytes of record batches received from producers.
    pub produced_bytes: f64,
    /// Records sent to consumers.
    pub fetched_records: f64,
    /// Bytes of record batches sent to consumers.
    pub fetched_bytes: f64,
}

impl Traffic {
    /// Returns the bytes per second in both directions.
    #[must_use]
    pub fn bytes(&self) -> f64 {
        self.produced_bytes + self.fetched_bytes
    }
}

impl From<&wire::Traffic> for Traffic {
    fn from(rates: &wire::Traffic) -> Self {
        Self {
            produced_records: rates.produced_records,
            produced_bytes: rates.produced_bytes,
            fetched_records: rates.fetched_records,
            fetched_bytes: rates.fetched_bytes,
        }
    }
}

impl AddAssign for Traffic {
    fn add_assign(&mut self, other: Self) {
        self.produced_records += other.produced_records;
        self.produced_bytes += other.produced_bytes;
        self.fetched_records += other.fetched_records;
        self.fetched_bytes += other.fetched_bytes;
    }
}

/// The size and traffic of a topic.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TopicActivity {
    /// The size of one replica of each partition, including the records in the object store.
    pub size_bytes: u64,
    /// The number of offsets between the start and the end of each partition. This includes
    /// transaction markers and the records that compaction has removed.
    pub messages: u64,
    /// The current rates.
    pub traffic: Traffic,
    /// The lag of the consumer group that is furthest behind, if any has committed offsets.
    pub lag: Option<u64>,
    /// The `cleanup.policy`. `none` stands for the empty policy. If this is empty, the policy and
    /// the retention are unknown, because the user may not describe the topic's configs.
    pub cleanup_policy: String,
    /// The `retention.ms`, where -1 means unlimited.
    pub retention_ms: i64,
    /// Whether `size_bytes` and `messages` do not cover each partition exactly once, for example
    /// because a partition is offline.
    pub is_partial: bool,
}

/// The size and traffic of several topics.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TopicActivities {
    /// The topics by name. Topics about which nothing is known are missing.
    pub topics: BTreeMap<String, TopicActivity>,
    /// Whether every broker responded and no topic is partial.
    pub is_complete: bool,
    /// Whether `traffic` and `lag` are known. Apache Kafka and Ottla 0.1 do not report them.
    pub has_rates: bool,
    /// Whether `size_bytes` is known. Apache Kafka and Ottla 0.1 report sizes only to users who may
    /// describe the cluster.
    pub has_sizes: bool,
}

/// The traffic of all connections with one client id and principal.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientActivity {
    /// The client id. The client chooses it, so it must be escaped for display.
    pub client_id: String,
    /// The principal.
    pub principal: String,
    /// The number of connections that have traffic.
    pub connections: u64,
    /// The current rates.
    pub traffic: Traffic,
}

/// The progress of a consumer group in all of its topics.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupActivity {
    /// The topics in which the group has committed offsets.
    pub topics: Vec<String>,
    /// The number of records that the group has not consumed.
    pub lag: u64,
    /// The records per second by which its committed offsets advance. It is unknown until the
    /// coordinator has taken two samples.
    pub consumed_records: Option<f64>,
}

/// What is happening in a cluster now.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterActivity {
    /// All topics.
    pub topics: TopicActivities,
    /// The busiest clients of each broker, or `None` if the user may not describe the cluster.
    pub clients: Option<Vec<ClientActivity>>,
    /// The consumer groups by id.
    pub groups: BTreeMap<String, GroupActivity>,
    /// Whether `groups` is complete. A broker samples a limited number of groups.
    pub has_all_groups: bool,
    /// The brokers that did not respond or that do not report activity.
    pub missing_brokers: Vec<i32>,
}

/// Returns the value of [`TopicActivity::cleanup_policy`] for a known policy.
pub(crate) fn known_policy(policy: &str) -> String {
    if policy.is_empty() { "none" } else { policy }.to_owned()
}
