//! Two virtual topic configs that let an operator query the compaction status of the partitions that a broker leads and trigger a compaction pass. The Kafka protocol has no API for either. These configs are never stored.

use std::sync::Arc;

use super::alter::Outcome;
use crate::ids::{PartitionId, PartitionIndex};
use crate::machine::controller::{ClusterMetadata, ClusterVersion};
use crate::machine::topic_config::{ConfigType, Source};
use crate::protocol::error_code::ErrorCode;
use crate::protocol::messages::describe_configs::DescribeConfigsResourceResult;
pub use crate::replica::CompactionStatus;
use crate::replica::Replica;
use crate::server::context::Context;

/// The config key for the compaction status. DescribeConfigs returns one `<key>.<partition>` entry per partition, with its [`CompactionStatus`] as JSON.
pub const STATUS: &str = "ottla.compaction";
/// The config key that triggers a compaction pass when IncrementalAlterConfigs sets it to `now`.
pub const COMPACT: &str = "ottla.compact";

/// Returns this broker's replicas of a topic, or `None` if the topic does not exist.
fn replicas(context: &Context, topic: &str) -> Option<Vec<Arc<Replica>>> {
    let (topic, count) =
        context.controller.read(|controller| controller.topic(topic).map(|it| (it.id, it.partitions.len())))?;
    let ids = (0..).take(count).map(|index| PartitionId { topic, partition: PartitionIndex(index) });
    Some(ids.filter_map(|id| context.replicas.get(id)).collect())
}

pub(super) fn describe(context: &Context, topic: &str) -> impl Iterator<Item = DescribeConfigsResourceResult> {
    let led = replicas(context, topic).into_iter().flatten().filter(|it| it.term().is_some() && it.is_compacted());
    led.map(|replica| DescribeConfigsResourceResult {
        name: format!("{STATUS}.{}", replica.id().partition).into(),
        value: serde_json::to_string(&replica.compaction_status()).ok().map(Into::into),
        read_only: true,
        config_source: Source::Default.code(),
        config_type: ConfigType::String.code(),
        ..Default::default()
    })
}

pub(super) fn request_compaction(context: &Context, topic: &str, validate_only: bool) -> Outcome {
    let unknown = || (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, format!("The topic '{topic}' does not exist."));
    let replicas = replicas(context, topic).ok_or_else(unknown)?;
    let refusal = if replicas.iter().any(|replica| replica.coordinates()) {
        "This topic needs no compaction: its coordinators store the latest values in checkpoints."
    } else if replicas.iter().any(|replica| !replica.config().compact) {
        "The topic's cleanup.policy does not include compact."
    } else if context.controller.read(ClusterMetadata::cluster_version) < ClusterVersion::COMPACTION {
        "The cluster version is too low for compaction: run `ottla cluster upgrade`."
    } else {
        replicas.iter().filter(|it| !validate_only && it.group().term().is_some()).for_each(|it| it.request_cleaning());
        return Ok(());
    };
    Err((ErrorCode::POLICY_VIOLATION, refusal.to_owned()))
}
