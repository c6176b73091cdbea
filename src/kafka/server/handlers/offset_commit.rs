//! OffsetCommit: commits a group's offsets after checking that the partitions exist and that the
//! metadata is within the size limit.

use ottla_base::ids::{Offset, PartitionIndex, Timestamp, TopicId};
use ottla_coordinator::MetadataStatus;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::offset_commit::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic, OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
};
use ottla_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use ottla_protocol::value::Text;
use ottla_state::access::Operation;
use ottla_state::groups::classic::MemberIdentity;
use ottla_state::groups::offsets::OffsetCommit;
use ottla_state::groups::record::CommittedOffset;

use super::group;
use crate::call::Call;

/// The maximum size of the metadata stored with an offset (Kafka's `offset.metadata.max.bytes`).
const METADATA_BYTES_MAX: usize = 4096;
/// The first version that supports the error codes for stale member epochs and unknown groups.
const MEMBER_EPOCHS_FROM: i16 = 9;
/// The first version that identifies topics by id (KIP-848).
const IDS_FROM: i16 = 10;

/// The offsets to commit, as (topic, partition, offset).
pub(super) type Offsets = Vec<(Text, PartitionIndex, CommittedOffset)>;

/// Handles one OffsetCommit request.
pub async fn handle(call: &Call, request: OffsetCommitRequest) -> OffsetCommitResponse {
    let by_id = call.version() >= IDS_FROM;
    if let Err(code) = check_group(call, &request.group_id, by_id).await {
        return OffsetCommitResponse {
            topics: reject_all(&request.topics, code),
            ..Default::default()
        };
    }
    let (offsets, mut topics) =
        check_all(call, &request.topics, by_id, request.retention_time_ms).await;
    let code = commit(call, &request, offsets).await;
    let partitions = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    partitions
        .filter(|it| !it.error_code.is_error())
        .for_each(|partition| partition.error_code = code);
    OffsetCommitResponse {
        topics,
        ..Default::default()
    }
}

/// Checks that the client may commit for the group, and that this broker can resolve topic names.
/// An offset that is stored with the id of a deleted topic would be acknowledged and then dropped.
pub(super) async fn check_group(call: &Call, group: &str, by_id: bool) -> Result<(), ErrorCode> {
    call.check_group(Operation::Read, group)?;
    // Consumers must keep committing while the controller has no quorum.
    if by_id || group::check_metadata(call, group).await? != MetadataStatus::Behind {
        Ok(())
    } else {
        Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
    }
}

/// Returns response topics in which every partition has `error_code`.
pub(super) fn reject_all(
    asked: &[OffsetCommitRequestTopic],
    error_code: ErrorCode,
) -> Vec<OffsetCommitResponseTopic> {
    let refused = |it: &OffsetCommitRequestPartition| OffsetCommitResponsePartition {
        partition_index: it.partition_index,
        error_code,
    };
    let topics = asked.iter().map(|topic| OffsetCommitResponseTopic {
        name: topic.name.clone(),
        topic_id: topic.topic_id,
        partitions: topic.partitions.iter().map(refused).collect(),
    });
    topics.collect()
}

/// Validates the requested offsets. Returns the offsets that may be committed, and response topics
/// with the errors for the others.
pub(super) async fn check_all(
    call: &Call,
    asked: &[OffsetCommitRequestTopic],
    by_id: bool,
    retention_ms: i64,
) -> (Offsets, Vec<OffsetCommitResponseTopic>) {
    let now = call.context.clock.now();
    let expires = (retention_ms >= 0).then(|| Timestamp(now.0.saturating_add(retention_ms)));
    // If this broker cannot catch up with the controller, it reports new topics as unknown and the
    // client retries the commit.
    group::knows_topics(call, || {
        asked.iter().all(|topic| is_known(call, topic, by_id))
    })
    .await;

    let mut names = group::TopicNameCache::default();
    let mut offsets = Vec::new();
    let mut topics: Vec<OffsetCommitResponseTopic> = Vec::with_capacity(asked.len());
    for topic in asked {
        let found = authorize_topic(call, &mut names, topic, by_id);
        let partitions = topic.partitions.iter().map(|partition| {
            let checked = check(&found, partition).map(|topic| {
                let committed = CommittedOffset {
                    offset: Offset(partition.committed_offset),
                    leader_epoch: partition.committed_leader_epoch,
                    metadata: partition
                        .committed_metadata
                        .as_ref()
                        .map(Text::detached)
                        .unwrap_or_default(),
                    at: now,
                    expires,
                    topic: Some(topic.id),
                };
                offsets.push((
                    topic.name.clone(),
                    PartitionIndex(partition.partition_index),
                    committed,
                ));
            });
            let error_code = checked.err().unwrap_or(ErrorCode::NONE);
            OffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code,
            }
        });
        let partitions = partitions.collect();
        topics.push(OffsetCommitResponseTopic {
            name: topic.name.clone(),
            topic_id: topic.topic_id,
            partitions,
        });
    }
    (offsets, topics)
}

fn is_known(call: &Call, topic: &OffsetCommitRequestTopic, by_id: bool) -> bool {
    let partitions = topic
        .partitions
        .iter()
        .map(|partition| partition.partition_index)
        .max();
    call.context.controller.read(|controller| {
        let found = if by_id {
            controller.readable_by_id(topic.topic_id)
        } else {
            controller.readable(&topic.name)
        };
        let has = |last: i32| {
            usize::try_from(last)
                .is_ok_and(|last| found.is_some_and(|topic| last < topic.source.partitions.len()))
        };
        partitions.is_none_or(has)
    })
}

/// The metadata of a requested topic, which is read once for all of its partitions.
struct ResolvedTopic {
    id: TopicId,
    name: Text,
    partitions: usize,
}

fn authorize_topic(
    call: &Call,
    names: &mut group::TopicNameCache,
    topic: &OffsetCommitRequestTopic,
    by_id: bool,
) -> Result<ResolvedTopic, ErrorCode> {
    if by_id {
        let name = names
            .of(call, topic.topic_id)
            .ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        call.check_topic(Operation::Read, &name)?;
        let id = topic.topic_id;
        let partitions = call.context.controller.read(|controller| {
            controller
                .readable_by_id(id)
                .map_or(0, |it| it.source.partitions.len())
        });
        return Ok(ResolvedTopic {
            id,
            name,
            partitions,
        });
    }
    call.check_topic(Operation::Read, &topic.name)?;
    let (id, partitions) = call
        .context
        .controller
        .read(|controller| {
            controller
                .readable(&topic.name)
                .map(|it| (it.id, it.source.partitions.len()))
        })
        .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    Ok(ResolvedTopic {
        id,
        name: topic.name.detached(),
        partitions,
    })
}

fn check<'a>(
    topic: &'a Result<ResolvedTopic, ErrorCode>,
    partition: &OffsetCommitRequestPartition,
) -> Result<&'a ResolvedTopic, ErrorCode> {
    let topic = topic.as_ref().map_err(|code| *code)?;
    if !usize::try_from(partition.partition_index).is_ok_and(|index| index < topic.partitions) {
        return Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    }
    let metadata = partition
        .committed_metadata
        .as_ref()
        .map_or(0, |metadata| metadata.len());
    if metadata > METADATA_BYTES_MAX {
        Err(ErrorCode::OFFSET_METADATA_TOO_LARGE)
    } else {
        Ok(topic)
    }
}

async fn commit(call: &Call, request: &OffsetCommitRequest, offsets: Offsets) -> ErrorCode {
    let id = request.group_id.detached();
    let member = MemberIdentity {
        member_id: request.member_id.detached(),
        instance_id: request.group_instance_id.as_ref().map(Text::detached),
        generation: request.generation_id_or_member_epoch,
    };
    let knows_member_epochs = call.version() >= MEMBER_EPOCHS_FROM;
    let asked = group::call_coordinator(call, &request.group_id, false, move |turn, ticket| {
        let commit = OffsetCommit {
            ticket,
            member,
            offsets,
            knows_member_epochs,
        };
        turn.shard.commit_offsets(turn.now, &id, commit, turn.out);
    });
    group::code(asked.await)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_existing_partitions_are_accepted() {
        let topic = Ok(ResolvedTopic {
            id: TopicId([1; 16]),
            name: "t".into(),
            partitions: 2,
        });
        let error = |partition_index| {
            let partition = OffsetCommitRequestPartition {
                partition_index,
                ..Default::default()
            };
            check(&topic, &partition).err()
        };
        let unknown = Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        assert_eq!([-1, 0, 1, 2].map(error), [unknown, None, None, unknown]);
    }
}
