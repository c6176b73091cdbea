//! Two names among a topic's configs that store nothing. With them an operator asks a broker about the compaction of
//! the partitions that it leads, and for a cleaning. Kafka's protocol has no request for either.

use std::sync::Arc;

use super::alter::Outcome;
use crate::ids::{PartitionId, PartitionIndex};
use crate::machine::controller::{Controller, Level};
use crate::machine::topic_config::{Kind, Source};
use crate::protocol::error_code::ErrorCode;
use crate::protocol::messages::describe_configs::DescribeConfigsResourceResult;
pub use crate::replica::CompactionStatus;
use crate::replica::Replica;
use crate::server::context::Context;

/// DescribeConfigs answers this key with `<key>.<partition>` for each partition: its [`CompactionStatus`] as JSON.
pub const STATUS: &str = "ottla.compaction";
/// IncrementalAlterConfigs sets this key to `now` for a cleaning.
pub const COMPACT: &str = "ottla.compact";

/// The replicas of a topic on this broker; `None` if there is no such topic.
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
        config_type: Kind::String.code(),
        ..Default::default()
    })
}

pub(super) fn request_cleaning(context: &Context, topic: &str, validate_only: bool) -> Outcome {
    let unknown = || (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, format!("The topic '{topic}' does not exist."));
    let replicas = replicas(context, topic).ok_or_else(unknown)?;
    let refusal = if replicas.iter().any(|replica| replica.coordinates()) {
        "Its coordinators keep the last values in checkpoints: it needs no compaction."
    } else if replicas.iter().any(|replica| !replica.config().compact) {
        "Its cleanup.policy lacks compact."
    } else if context.controller.read(Controller::level) < Level::COMPACTION {
        "The cluster's level is too low for compaction: run `ottla cluster upgrade`."
    } else {
        replicas.iter().filter(|it| !validate_only && it.group().term().is_some()).for_each(|it| it.request_cleaning());
        return Ok(());
    };
    Err((ErrorCode::POLICY_VIOLATION, refusal.to_owned()))
}
