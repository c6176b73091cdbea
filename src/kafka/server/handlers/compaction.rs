//! Reports and starts compaction for the admin API.

use std::sync::Arc;

use ottla_base::ids::{PartitionId, PartitionIndex};
use ottla_protocol::error_code::ErrorCode;
use ottla_replica::Replica;

use super::alter::Outcome;
use crate::context::Context;

/// Returns this broker's replicas of a topic, or `None` if the topic does not exist.
fn replicas(context: &Context, topic: &str) -> Option<Vec<Arc<Replica>>> {
    let (topic, count) = context.controller.read(|controller| {
        controller
            .topic(topic)
            .map(|it| (it.id, it.partitions.len()))
    })?;
    let ids = (0..).take(count).map(|index| PartitionId {
        topic,
        partition: PartitionIndex(index),
    });
    Some(ids.filter_map(|id| context.replicas.get(id)).collect())
}

/// Returns the compacted partitions of a topic that this broker leads.
pub(super) fn led_replicas(
    context: &Context,
    topic: &str,
) -> impl Iterator<Item = Arc<Replica>> + use<> {
    replicas(context, topic)
        .into_iter()
        .flatten()
        .filter(|it| it.term().is_some() && it.is_compacted())
}

pub(super) fn request_compaction(context: &Context, topic: &str) -> Outcome {
    let unknown = || {
        (
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            format!("The topic '{topic}' does not exist."),
        )
    };
    let replicas = replicas(context, topic).ok_or_else(unknown)?;
    let refusal = if replicas.iter().any(|replica| replica.coordinates()) {
        "This topic needs no compaction: its coordinators store the latest values in checkpoints."
    } else if replicas.iter().any(|replica| !replica.config().compact) {
        "The topic's cleanup.policy does not include compact."
    } else {
        replicas
            .iter()
            .filter(|it| it.group().term().is_some())
            .for_each(|it| it.request_cleaning());
        return Ok(());
    };
    Err((ErrorCode::POLICY_VIOLATION, refusal.to_owned()))
}
