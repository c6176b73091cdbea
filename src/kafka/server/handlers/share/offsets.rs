//! DescribeShareGroupOffsets, AlterShareGroupOffsets and DeleteShareGroupOffsets. The group's
//! coordinator checks the group, and the partitions' leaders have the offsets.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use ottla_base::ids::{Offset, PartitionId, TopicId};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
};
use ottla_protocol::messages::delete_share_group_offsets::DeleteShareGroupOffsetsResponseTopic;
use ottla_protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsResponseGroup,
    DescribeShareGroupOffsetsResponsePartition, DescribeShareGroupOffsetsResponseTopic,
};
use ottla_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse,
};
use ottla_protocol::value::Text;
use ottla_queue::QueueError;
use ottla_rpc::queue_calls::{QueueAction, QueueResult};
use ottla_state::access::Operation;
use tokio::time::{Duration, Instant};

use super::session::{error_fields, partition_id};
use super::subscriptions::{partitions_of, subscribe, unsubscribe};
use super::{check_group_id, denied, on_coordinator};
use crate::call::Call;

/// How long a request waits for the partitions' leaders.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

async fn on_leaders(
    call: &Call,
    action: QueueAction,
    group: &Text,
    partitions: Vec<(PartitionId, Offset)>,
) -> BTreeMap<PartitionId, QueueResult> {
    call.context
        .queues
        .on_leaders(action, group, partitions, Instant::now() + LEADER_TIMEOUT)
        .await
}

/// Returns the topics that a group subscribes to and the client may describe, ordered by name.
pub(super) fn visible_topics(call: &Call, group: &Text) -> BTreeMap<Text, TopicId> {
    let mut topics: BTreeMap<Text, TopicId> = call.context.controller.read(|it| {
        let topics = it
            .queues()
            .topics_of(group)
            .filter_map(|id| it.topic_by_id(id));
        topics
            .map(|topic| (topic.name.as_str().into(), topic.id))
            .collect()
    });
    topics.retain(|name, _| call.sees_topic(name));
    topics
}

/// Handles one DescribeShareGroupOffsets request.
pub async fn describe(
    call: &Call,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let (mut groups, mut seen) = (Vec::new(), HashSet::new());
    // Describe each group only once, because a description can be large.
    for group in request
        .groups
        .into_iter()
        .filter(|it| seen.insert(it.group_id.clone()))
    {
        let group_id = group.group_id.clone();
        let (topics, outcome) = match describe_group(call, group).await {
            Ok(topics) => (topics, Ok(())),
            Err(error) => (Vec::new(), Err(error)),
        };
        let (error_code, error_message) = error_fields(call, outcome);
        groups.push(DescribeShareGroupOffsetsResponseGroup {
            group_id,
            topics,
            error_code,
            error_message,
        });
    }
    DescribeShareGroupOffsetsResponse {
        groups,
        ..Default::default()
    }
}

async fn describe_group(
    call: &Call,
    request: DescribeShareGroupOffsetsRequestGroup,
) -> Result<Vec<DescribeShareGroupOffsetsResponseTopic>, QueueError> {
    let (group, controller) = (&request.group_id, &call.context.controller);
    call.check_group(Operation::Describe, group)
        .map_err(denied)?;
    controller.catch_up().await;

    let all_partitions = |(name, id)| {
        let partitions = partitions_of(call, [id]).into_iter();
        (name, partitions.map(|(id, _)| id.partition.0).collect())
    };
    let requested: Vec<(Text, Vec<i32>)> = match request.topics {
        Some(topics) => topics
            .into_iter()
            .map(|it| (it.topic_name, it.partitions))
            .collect(),
        None => visible_topics(call, group)
            .into_iter()
            .map(all_partitions)
            .collect(),
    };
    let resolve = |(name, indexes): (Text, Vec<i32>)| {
        let allowed = call.check_topic(Operation::Describe, &name);
        (
            allowed.map(|()| controller.topic_id(&name).unwrap_or_default()),
            name,
            indexes,
        )
    };
    let mut requested: Vec<_> = requested.into_iter().map(resolve).collect();
    requested.sort_by_key(|(topic, ..)| topic.is_err());

    let mut partitions = BTreeSet::new();
    for (topic, _, indexes) in &requested {
        let is_subscribed = |topic: &TopicId| {
            controller.read(|it| it.queues().subscription(group, *topic).is_some())
        };
        if let Some(topic) = topic.ok().filter(is_subscribed) {
            let ids = indexes.iter().map(|index| partition_id(topic, *index));
            partitions.extend(
                ids.filter(|id| controller.has_partition(*id))
                    .map(|id| (id, Offset(0))),
            );
        }
    }
    let found = on_leaders(
        call,
        QueueAction::Describe,
        group,
        partitions.into_iter().collect(),
    )
    .await;

    let describe_topic =
        |(topic, topic_name, indexes): (Result<TopicId, ErrorCode>, Text, Vec<i32>)| {
            let describe_partition = |partition_index| {
                let mut result = DescribeShareGroupOffsetsResponsePartition {
                    partition_index,
                    start_offset: -1,
                    ..Default::default()
                };
                match topic.and_then(|topic| {
                    found
                        .get(&partition_id(topic, partition_index))
                        .cloned()
                        .transpose()
                }) {
                    Ok(Some(status)) if status.start >= 0 => {
                        (result.start_offset, result.leader_epoch, result.lag) =
                            (status.start, status.leader_epoch, status.lag);
                    }
                    Ok(_) => {}
                    Err(code) => {
                        (result.error_code, result.error_message) =
                            error_fields(call, Err(denied(code)))
                    }
                }
                result
            };
            let partitions = indexes.into_iter().map(describe_partition).collect();
            DescribeShareGroupOffsetsResponseTopic {
                topic_name,
                topic_id: topic.unwrap_or_default(),
                partitions,
            }
        };
    Ok(requested.into_iter().map(describe_topic).collect())
}

/// Handles one AlterShareGroupOffsets request.
pub async fn alter(
    call: &Call,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let mut response = AlterShareGroupOffsetsResponse::default();
    let outcome = alter_topics(call, request)
        .await
        .map(|topics| response.responses = topics);
    (response.error_code, response.error_message) = error_fields(call, outcome);
    response
}

async fn alter_topics(
    call: &Call,
    request: AlterShareGroupOffsetsRequest,
) -> Result<Vec<AlterShareGroupOffsetsResponseTopic>, QueueError> {
    let (group, controller) = (&request.group_id, &call.context.controller);
    call.check_group(Operation::Read, group).map_err(denied)?;
    check_group_id(group, ErrorCode::INVALID_GROUP_ID)?;
    let id = group.detached();
    on_coordinator(call, group, move |turn| {
        turn.shard.create_share_group(turn.now, &id, turn.out);
        turn.shard.check_share_group_is_empty(&id)
    })
    .await?;
    controller.catch_up().await;

    let (mut checked, mut starts) = (Vec::new(), BTreeMap::new());
    for topic in request.topics {
        let allowed = call
            .check_topic(Operation::Read, &topic.topic_name)
            .map_err(denied);
        let mut partitions = Vec::new();
        for partition in topic.partitions {
            let id = allowed.clone().and_then(|()| {
                let id = controller.partition(&topic.topic_name, partition.partition_index);
                let id = id.ok_or_else(|| {
                    match controller.read(|it| it.why_not_a_topic(&topic.topic_name)) {
                        Some(why) => QueueError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, why),
                        None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.into(),
                    }
                })?;
                // A negative offset, like any below the log start offset, means the earliest record.
                starts.insert(id, Offset(partition.start_offset.max(0)));
                Ok(id)
            });
            partitions.push((partition.partition_index, id));
        }
        checked.push((topic.topic_name, partitions));
    }

    subscribe(call, group, starts.keys().map(|id| id.topic).collect()).await?;
    let reset = on_leaders(
        call,
        QueueAction::Reset,
        group,
        starts.clone().into_iter().collect(),
    )
    .await;
    let respond = |(topic_name, partitions): (Text, Vec<_>)| {
        let respond = |(partition_index, id): (i32, Result<PartitionId, QueueError>)| {
            let outcome = id.and_then(|id| {
                reset[&id].as_ref().map_err(|code| QueueError::from(*code))?;
                let start = starts[&id];
                call.audit_change(format_args!("reset: share group {group:?} to offset {start} of {topic_name:?} partition {partition_index}"));
                Ok(())
            });
            let (error_code, error_message) = error_fields(call, outcome);
            AlterShareGroupOffsetsResponsePartition {
                partition_index,
                error_code,
                error_message,
            }
        };
        // Like Metadata, reveal a topic's ID only to a client that may describe the topic.
        let topic_id = controller
            .topic_id(&topic_name)
            .filter(|_| call.sees_topic(&topic_name));
        let partitions = partitions.into_iter().map(respond).collect();
        AlterShareGroupOffsetsResponseTopic {
            topic_id: topic_id.unwrap_or_default(),
            topic_name,
            partitions,
        }
    };
    Ok(checked.into_iter().map(respond).collect())
}

/// Handles one DeleteShareGroupOffsets request.
pub async fn delete(
    call: &Call,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let mut response = DeleteShareGroupOffsetsResponse::default();
    let outcome = delete_topics(call, request)
        .await
        .map(|topics| response.responses = topics);
    (response.error_code, response.error_message) = error_fields(call, outcome);
    response
}

async fn delete_topics(
    call: &Call,
    request: DeleteShareGroupOffsetsRequest,
) -> Result<Vec<DeleteShareGroupOffsetsResponseTopic>, QueueError> {
    let (group, controller) = (&request.group_id, &call.context.controller);
    call.check_group(Operation::Delete, group).map_err(denied)?;
    check_group_id(group, ErrorCode::INVALID_GROUP_ID)?;
    let id = group.detached();
    on_coordinator(call, group, move |turn| {
        turn.shard.check_share_group_is_empty(&id)
    })
    .await?;
    controller.catch_up().await;

    let resolve = |name: Text| {
        let allowed = call.check_topic(Operation::Read, &name).map_err(denied);
        let id = allowed.and_then(|()| {
            Ok(controller
                .topic_id(&name)
                .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?)
        });
        (name, id)
    };
    let requested: Vec<_> = request
        .topics
        .into_iter()
        .map(|it| resolve(it.topic_name))
        .collect();
    let ids: BTreeSet<TopicId> = requested
        .iter()
        .filter_map(|(_, id)| id.clone().ok())
        .collect();
    let deleted: BTreeSet<TopicId> = unsubscribe(call, group, |id| ids.contains(&id))
        .await?
        .into_iter()
        .collect();

    let respond = |(topic_name, id): (Text, Result<TopicId, QueueError>)| {
        let mut topic_id = TopicId::ZERO;
        let outcome = id.and_then(|id| {
            let why = "There is no offset information to delete.";
            topic_id = *deleted
                .get(&id)
                .ok_or_else(|| QueueError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, why))?;
            call.audit_change(format_args!(
                "deleted: offsets of share group {group:?} for {topic_name:?}"
            ));
            Ok(())
        });
        let (error_code, error_message) = error_fields(call, outcome);
        DeleteShareGroupOffsetsResponseTopic {
            topic_name,
            topic_id,
            error_code,
            error_message,
        }
    };
    Ok(requested.into_iter().map(respond).collect())
}
