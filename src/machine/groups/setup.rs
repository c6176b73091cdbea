//! What a group coordinator needs besides its records: limits, and the topics of the cluster.

use std::net::IpAddr;
use std::sync::Arc;

use crate::ids::TopicId;
use crate::protocol::value::Text;

/// The most bytes of the members' metadata in a group, and of their assignments: all may have to be written at once.
pub(crate) const GROUP_BYTES_MAX: usize = 8 << 20;

/// The topics of the cluster, as a coordinator sees them.
pub trait Topics {
    /// Returns a number that changes whenever a topic may have changed.
    fn version(&self) -> u64;
    /// Returns the topic that has this name now.
    fn find(&self, name: &str) -> Option<KnownTopic>;
    /// Returns the name of a topic.
    fn name(&self, id: TopicId) -> Option<Text>;
    /// Returns the names of all topics.
    fn names(&self) -> Vec<Text>;
    /// The names of topics that were created, deleted or given more partitions since `version`; `None` if not known.
    fn names_since(&self, version: u64) -> Option<Vec<Text>>;
    /// Whether ACLs keep a topic from a client. When that changes, so does the version, and the changed names are not known.
    fn is_hidden(&self, _name: &str, _from: &Viewer) -> bool {
        false
    }
}

/// A client to which ACLs apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Viewer {
    /// Its principal.
    pub principal: Text,
    /// Its address.
    pub address: IpAddr,
}

/// A topic of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownTopic {
    /// Its id.
    pub id: TopicId,
    /// How many partitions it has.
    pub partitions: i32,
}

/// The timeouts of groups, and how many members a group may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The shortest session timeout: `group.min.session.timeout.ms`.
    pub session_ms_min: i32,
    /// The longest session timeout: `group.max.session.timeout.ms`.
    pub session_ms_max: i32,
    /// How long the first members of an empty group wait for others: `group.initial.rebalance.delay.ms`.
    pub initial_delay_ms: u64,
    /// The most members a group may have: `group.max.size`.
    pub members_max: usize,
    /// How long a member of the consumer protocol may be silent: `group.consumer.session.timeout.ms`.
    pub consumer_session_ms: u64,
    /// How often it has to send a heartbeat: `group.consumer.heartbeat.interval.ms`.
    pub consumer_heartbeat_ms: i32,
    /// How long offsets are kept without members that need them: `offsets.retention.minutes`.
    pub offsets_kept_ms: i64,
}

impl Default for Limits {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            session_ms_min: 6_000,
            session_ms_max: 1_800_000,
            initial_delay_ms: 3_000,
            members_max: usize::MAX,
            consumer_session_ms: 45_000,
            consumer_heartbeat_ms: 5_000,
            offsets_kept_ms: 7 * 24 * 3_600_000,
        }
    }
}

/// What a group coordinator needs besides its records.
#[derive(Clone)]
pub struct Setup {
    /// The timeouts of groups, and their size.
    pub limits: Limits,
    /// The topics of the cluster.
    pub topics: Arc<dyn Topics + Send + Sync>,
}
