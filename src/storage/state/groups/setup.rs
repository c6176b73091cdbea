//! The group coordinator's dependencies: its limits and its view of the cluster's topics.

use std::net::IpAddr;
use std::sync::Arc;

use ottla_base::ids::TopicId;
use ottla_protocol::value::Text;

use crate::group_config::GroupConfig;

/// The size limit for a group's member metadata, and separately for its assignments. The limit
/// exists because the whole group may have to be written at once.
pub(crate) const GROUP_BYTES_MAX: usize = 8 << 20;

/// The group coordinator's view of the cluster's topics.
pub trait Topics {
    /// Returns a number that changes whenever a topic may have changed.
    fn version(&self) -> u64;
    /// Returns the topic that currently has the given name.
    fn find(&self, name: &str) -> Option<TopicInfo>;
    /// Returns the name of a topic.
    fn name(&self, id: TopicId) -> Option<Text>;
    /// Returns the names of all topics.
    fn names(&self) -> Vec<Text>;
    /// Returns at least the names in one namespace.
    fn names_in(&self, _namespace: &str) -> Vec<Text> {
        self.names()
    }
    /// Returns the names of the topics that were created, deleted or expanded since `version`, or
    /// `None` if these changes are unknown.
    fn names_since(&self, version: u64) -> Option<Vec<Text>>;
    /// Like [`Self::names_since`], but may ignore the ACLs of other tenants than this one.
    fn names_since_for(&self, _namespace: Option<&str>, version: u64) -> Option<Vec<Text>> {
        self.names_since(version)
    }
    /// Returns whether ACLs hide a topic from a client. An ACL change also changes `version` and
    /// makes `names_since` return `None`.
    fn is_hidden(&self, _name: &str, _from: &AclIdentity) -> bool {
        false
    }
    /// Returns a group's effective configs.
    fn group_config(&self, _group: &Text) -> Arc<GroupConfig> {
        GroupConfig::shared_default()
    }
}

/// The identity of a client, used to check which topics its ACLs allow it to see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclIdentity {
    /// The client's principal.
    pub principal: Text,
    /// The client's IP address.
    pub address: IpAddr,
}

/// The ID and partition count of an existing topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicInfo {
    /// The topic ID.
    pub id: TopicId,
    /// The number of partitions.
    pub partitions: i32,
}

/// The timeouts and size limit that apply to groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The minimum session timeout (`group.min.session.timeout.ms`).
    pub session_ms_min: i32,
    /// The maximum session timeout (`group.max.session.timeout.ms`).
    pub session_ms_max: i32,
    /// How long the first rebalance of an empty group waits for more members
    /// (`group.initial.rebalance.delay.ms`).
    pub initial_delay_ms: u64,
    /// The maximum number of members in a group (`group.max.size`).
    pub members_max: usize,
    /// The session timeout for consumer protocol members (`group.consumer.session.timeout.ms`).
    pub consumer_session_ms: u64,
    /// The heartbeat interval for consumer protocol members
    /// (`group.consumer.heartbeat.interval.ms`).
    pub consumer_heartbeat_ms: i32,
    /// How long offsets are retained once no member uses them (`offsets.retention.minutes`).
    pub offsets_kept_ms: i64,
    /// The maximum number of members in a share group (`group.share.max.size`).
    pub share_members_max: usize,
}

impl Limits {
    /// Applies a consumer group's own configs.
    pub(super) fn with_config(self, config: &GroupConfig) -> Self {
        Self {
            consumer_session_ms: config
                .consumer_session_ms
                .unwrap_or(self.consumer_session_ms),
            consumer_heartbeat_ms: config
                .consumer_heartbeat_ms
                .unwrap_or(self.consumer_heartbeat_ms),
            ..self
        }
    }
}

impl Default for Limits {
    /// Returns Kafka's defaults.
    fn default() -> Self {
        Self {
            session_ms_min: 6_000,
            session_ms_max: 1_800_000,
            initial_delay_ms: 3_000,
            members_max: usize::MAX,
            consumer_session_ms: 45_000,
            consumer_heartbeat_ms: 5_000,
            offsets_kept_ms: 7 * 24 * 3_600_000,
            share_members_max: 200,
        }
    }
}

/// The configuration and dependencies of a group coordinator.
#[derive(Clone)]
pub struct Setup {
    /// The timeouts and size limit that apply to groups.
    pub limits: Limits,
    /// The coordinator's view of the cluster's topics.
    pub topics: Arc<dyn Topics + Send + Sync>,
}
