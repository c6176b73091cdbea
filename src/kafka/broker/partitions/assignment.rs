//! The controller's assignment of one partition to this broker.

use std::sync::Arc;

use ottla_base::ids::{BrokerId, ReplicaId};
use ottla_log::CorruptRange;
use ottla_state::topic_config::TopicConfig;

/// The metadata of a partition that is assigned to this broker.
#[derive(Clone, Debug)]
pub(crate) struct AssignedPartition {
    /// The topic name, for log messages.
    pub(crate) name: String,
    /// The id of this broker's replica.
    pub(crate) me: ReplicaId,
    /// The initial replicas of the Raft group, with the preferred leader first.
    pub(crate) founders: Vec<ReplicaId>,
    /// The assigned brokers in order of leader preference.
    pub(crate) order: Vec<BrokerId>,
    /// Whether other brokers have the partition's data, so that this replica can be rebuilt from
    /// them.
    pub(crate) is_shared: bool,
    /// Whether the replica is in another directory, so that the files here must not be touched.
    pub(crate) is_missing: bool,
    pub(crate) config: Arc<TopicConfig>,
    /// The corrupt ranges found when the log was last open.
    pub(crate) damage: Vec<CorruptRange>,
}
