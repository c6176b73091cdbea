//! OffsetDelete: deletes committed offsets (KIP-496).

use ottla_base::ids::{PartitionId, PartitionIndex, TopicId};
use ottla_base::namespace::local;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::offset_delete::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use ottla_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};
use ottla_protocol::value::Text;
use ottla_state::access::Operation;
use ottla_state::groups::GroupResponse;

use super::group;
use crate::call::Call;

/// Handles one OffsetDelete request.
pub async fn handle(call: &Call, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
    if let Err(error_code) = call.check_group(Operation::Delete, &request.group_id) {
        return OffsetDeleteResponse {
            error_code,
            ..Default::default()
        };
    }
    if local(&request.group_id).is_empty() {
        return OffsetDeleteResponse {
            error_code: ErrorCode::INVALID_GROUP_ID,
            ..Default::default()
        };
    }

    let id = request.group_id.detached();
    let allowed: Vec<_> = request
        .topics
        .iter()
        .map(|topic| call.check_topic(Operation::Read, &topic.name))
        .collect();
    let wanted: Vec<(Text, Vec<PartitionIndex>)> = request
        .topics
        .iter()
        .zip(&allowed)
        .map(|(topic, allowed)| {
            let partitions = topic
                .partitions
                .iter()
                .map(|partition| PartitionIndex(partition.partition_index));
            let topic_id = call
                .context
                .controller
                .source_id(&topic.name)
                .filter(|_| allowed.is_ok());
            (
                topic.name.detached(),
                partitions
                    .filter(|partition| partition_exists(call, topic_id, *partition))
                    .collect(),
            )
        })
        .collect();

    let asked = group::call_coordinator(call, &request.group_id, true, move |turn, ticket| {
        turn.shard
            .delete_offsets(&id, &wanted, turn.committed, ticket, turn.out);
    });
    let codes = match asked.await {
        Ok(GroupResponse::Deleted(Ok(codes))) => codes,
        Ok(GroupResponse::Deleted(Err(error_code))) | Err(error_code) => {
            return OffsetDeleteResponse {
                error_code,
                ..Default::default()
            };
        }
        Ok(other) => panic!("unexpected coordinator response to OffsetDelete: {other:?}"),
    };

    let topics =
        request
            .topics
            .into_iter()
            .zip(codes)
            .zip(allowed)
            .map(|((topic, code), allowed)| {
                let topic_id = call.context.controller.source_id(&topic.name);
                let partitions = topic.partitions.into_iter().map(|partition| {
                    let partition_index = partition.partition_index;
                    let is_there =
                        partition_exists(call, topic_id, PartitionIndex(partition_index));
                    let error_code = allowed.err().unwrap_or(if is_there {
                        code
                    } else {
                        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                    });
                    OffsetDeleteResponsePartition {
                        partition_index,
                        error_code,
                    }
                });
                OffsetDeleteResponseTopic {
                    name: topic.name,
                    partitions: partitions.collect(),
                }
            });
    OffsetDeleteResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}

fn partition_exists(call: &Call, topic: Option<TopicId>, partition: PartitionIndex) -> bool {
    topic.is_some_and(|topic| {
        call.context
            .controller
            .has_partition(PartitionId { topic, partition })
    })
}
