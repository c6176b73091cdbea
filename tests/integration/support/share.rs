//! The requests of a share group member, and of the tools that manage share groups.

use ottla_base::ids::TopicId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use ottla_protocol::messages::delete_share_group_offsets::DeleteShareGroupOffsetsRequestTopic;
use ottla_protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use ottla_protocol::messages::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic};
use ottla_protocol::messages::share_fetch::{AcknowledgementBatch, FetchPartition, FetchTopic};
use ottla_protocol::messages::*;

use super::client::Client;
use super::coordinator::await_group;

/// The config resource type of groups.
pub const GROUP: i8 = 32;

pub const GAP: i8 = 0;
pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;
pub const RENEW: i8 = 4;

/// The first offset, the last offset and the acknowledgement types of a range.
pub type Acknowledgement<'a> = (i64, i64, &'a [i8]);
/// A partition and its acknowledgements.
pub type Partition<'a> = (TopicId, i32, &'a [Acknowledgement<'a>]);

pub fn heartbeat(group: &str, member: &str, member_epoch: i32) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: member.into(),
        member_epoch,
        ..Default::default()
    }
}

pub fn join(group: &str, member: &str, topics: &[&str]) -> ShareGroupHeartbeatRequest {
    ShareGroupHeartbeatRequest {
        subscribed_topic_names: Some(topics.iter().map(|name| (*name).into()).collect()),
        ..heartbeat(group, member, 0)
    }
}

pub fn describe(groups: &[&str]) -> ShareGroupDescribeRequest {
    ShareGroupDescribeRequest {
        group_ids: groups.iter().map(|name| (*name).into()).collect(),
        include_authorized_operations: true,
    }
}

/// Builds a request for the offsets of some partitions, or of all partitions if `topics` is `None`.
pub fn describe_offsets(
    group: &str,
    topics: Option<&[(&str, &[i32])]>,
) -> DescribeShareGroupOffsetsRequest {
    let topic = |(name, partitions): &(&str, &[i32])| DescribeShareGroupOffsetsRequestTopic {
        topic_name: (*name).into(),
        partitions: partitions.to_vec(),
    };
    DescribeShareGroupOffsetsRequest {
        groups: vec![DescribeShareGroupOffsetsRequestGroup {
            group_id: group.into(),
            topics: topics.map(|topics| topics.iter().map(topic).collect()),
        }],
    }
}

/// Builds a request that sets start offsets, which are given as (partition, offset) by topic.
pub fn alter_offsets(
    group: &str,
    topics: &[(&str, &[(i32, i64)])],
) -> AlterShareGroupOffsetsRequest {
    let partition =
        |&(partition_index, start_offset): &(i32, i64)| AlterShareGroupOffsetsRequestPartition {
            partition_index,
            start_offset,
        };
    let topic = |(name, offsets): &(&str, &[(i32, i64)])| AlterShareGroupOffsetsRequestTopic {
        topic_name: (*name).into(),
        partitions: offsets.iter().map(partition).collect(),
    };
    AlterShareGroupOffsetsRequest {
        group_id: group.into(),
        topics: topics.iter().map(topic).collect(),
    }
}

pub fn delete_offsets(group: &str, topics: &[&str]) -> DeleteShareGroupOffsetsRequest {
    let topic = |name: &&str| DeleteShareGroupOffsetsRequestTopic {
        topic_name: (*name).into(),
    };
    DeleteShareGroupOffsetsRequest {
        group_id: group.into(),
        topics: topics.iter().map(topic).collect(),
    }
}

fn batches(acknowledgements: &[Acknowledgement<'_>]) -> Vec<AcknowledgementBatch> {
    acknowledgements
        .iter()
        .map(|&(first_offset, last_offset, types)| AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: types.to_vec(),
        })
        .collect()
}

/// Builds a fetch of up to 500 records that waits until there are some.
pub fn fetch(
    group: &str,
    member: &str,
    share_session_epoch: i32,
    partitions: &[Partition<'_>],
) -> ShareFetchRequest {
    let partition = |(_, index, acknowledgements): &Partition<'_>| FetchPartition {
        partition_index: *index,
        acknowledgement_batches: batches(acknowledgements),
    };
    let topics = partitions
        .chunk_by(|one, next| one.0 == next.0)
        .map(|partitions| FetchTopic {
            topic_id: partitions[0].0,
            partitions: partitions.iter().map(partition).collect(),
        });
    ShareFetchRequest {
        group_id: Some(group.into()),
        member_id: Some(member.into()),
        share_session_epoch,
        max_wait_ms: 8000,
        min_bytes: 1,
        max_records: 500,
        batch_size: 500,
        topics: topics.collect(),
        ..Default::default()
    }
}

pub fn acknowledge(
    group: &str,
    member: &str,
    share_session_epoch: i32,
    partitions: &[Partition<'_>],
) -> ShareAcknowledgeRequest {
    let partition = |(_, index, acknowledgements): &Partition<'_>| AcknowledgePartition {
        partition_index: *index,
        acknowledgement_batches: batches(acknowledgements),
    };
    let topics = partitions
        .chunk_by(|one, next| one.0 == next.0)
        .map(|partitions| AcknowledgeTopic {
            topic_id: partitions[0].0,
            partitions: partitions.iter().map(partition).collect(),
        });
    ShareAcknowledgeRequest {
        group_id: Some(group.into()),
        member_id: Some(member.into()),
        share_session_epoch,
        topics: topics.collect(),
        ..Default::default()
    }
}

/// Returns the first and last offset of each acquired range.
pub fn acquired(response: &ShareFetchResponse) -> Vec<(i64, i64)> {
    response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions)
        .flat_map(|partition| &partition.acquired_records)
        .map(|range| (range.first_offset, range.last_offset))
        .collect()
}

/// Creates a group that starts at offset 0 of a topic's first partition.
pub fn create_group(client: &mut Client, group: &str, topic: &str) {
    await_group(client, group);
    let response = client.ask(&alter_offsets(group, &[(topic, &[(0, 0)])]));
    assert_eq!(response.error_code, ErrorCode::NONE, "{response:?}");
    assert_eq!(
        response.responses[0].partitions[0].error_code,
        ErrorCode::NONE
    );
}
