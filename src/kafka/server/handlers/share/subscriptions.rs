//! Adds and removes a share group's subscriptions in the controller.

use std::collections::BTreeSet;

use ottla_base::ids::{Offset, PartitionId, PartitionIndex, TopicId};
use ottla_controller::handle::ChangeError;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;
use ottla_queue::QueueError;
use ottla_state::metadata::{ClusterMetadata, ControllerError};

use crate::call::Call;
use crate::error;

fn change_failed(failure: ChangeError<ControllerError>) -> QueueError {
    match failure {
        ChangeError::Refused(refusal) => {
            QueueError::new(error::controller(refusal.kind), refusal.message)
        }
        // Group clients retry on this code.
        ChangeError::Unavailable(why) => {
            QueueError::new(ErrorCode::COORDINATOR_NOT_AVAILABLE, why.to_string())
        }
    }
}

/// Fails if subscribing a group to `topics` would exceed a limit.
pub(super) fn check_limits(
    call: &Call,
    group: &Text,
    topics: &BTreeSet<TopicId>,
) -> Result<(), QueueError> {
    let controller = &call.context.controller;
    match controller.read(|it| it.decide_subscribe(group, topics)) {
        Ok(_) => Ok(()),
        Err(refusal) => Err(change_failed(ChangeError::Refused(refusal))),
    }
}

/// Subscribes a group to those of `topics` that are new to it, and returns them.
pub(super) async fn subscribe(
    call: &Call,
    group: &Text,
    mut topics: BTreeSet<TopicId>,
) -> Result<BTreeSet<TopicId>, QueueError> {
    let controller = &call.context.controller;
    controller.read(|it| topics.retain(|topic| it.queues().subscription(group, *topic).is_none()));
    if !topics.is_empty() {
        let decide = |it: &ClusterMetadata| Ok((it.decide_subscribe(group, &topics)?, ()));
        controller.change(decide).await.map_err(change_failed)?;
    }
    Ok(topics)
}

/// Deletes a group's subscriptions to the topics that `matches`, which makes their delivery state
/// obsolete. Returns those topics.
pub(in crate::handlers) async fn unsubscribe(
    call: &Call,
    group: &Text,
    matches: impl Fn(TopicId) -> bool + Sync,
) -> Result<Vec<TopicId>, QueueError> {
    let decide = |it: &ClusterMetadata| {
        let topics = it.queues().topics_of(group).filter(|topic| matches(*topic));
        Ok((it.decide_unsubscribe(group, &matches), topics.collect()))
    };
    call.context
        .controller
        .change(decide)
        .await
        .map_err(change_failed)
}

/// Returns all partitions of the topics, in the form that `Queues::on_leaders` takes.
pub(super) fn partitions_of(
    call: &Call,
    topics: impl IntoIterator<Item = TopicId>,
) -> Vec<(PartitionId, Offset)> {
    let mut partitions = Vec::new();
    for topic in topics {
        let count = call
            .context
            .controller
            .read(|it| it.topic_by_id(topic).map_or(0, |it| it.partitions.len()));
        let indexes = (0..).take(count).map(PartitionIndex);
        partitions.extend(indexes.map(|partition| (PartitionId { topic, partition }, Offset(0))));
    }
    partitions
}
