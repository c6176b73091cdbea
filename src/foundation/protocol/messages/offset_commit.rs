//! OffsetCommit: commits a group's offsets.

use ottla_base::ids::TopicId;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to commit a group's offsets.
    request OffsetCommit OffsetCommitRequest -> OffsetCommitResponse {
        /// The group ID.
        group_id: Text [0..] [is Key],
        /// The generation ID (classic group) or member epoch (consumer group, KIP-848), or -1 if
        /// the client is not a group member.
        generation_id_or_member_epoch: i32 [1..] [or -1] [ignorable],
        /// The member ID.
        member_id: Text [1..] [ignorable],
        /// The group instance ID of a static member, or null for a dynamic member.
        group_instance_id: Option<Text> [7..] [null 7..],
        /// The offset retention time in milliseconds, or -1 to use the broker's setting.
        retention_time_ms: i64 [2..=4] [or -1] [ignorable],
        /// The requested topics.
        topics: Vec<OffsetCommitRequestTopic> [0..],
    }

    /// A set of partitions of one topic.
    part OffsetCommitRequestTopic {
        /// The topic name.
        name: Text [0..=9] [ignorable] [is Topic],
        /// The topic ID.
        topic_id: TopicId [10..] [ignorable] [is Id],
        /// The requested partitions.
        partitions: Vec<OffsetCommitRequestPartition> [0..],
    }

    /// The offset to commit for one partition.
    part OffsetCommitRequestPartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The offset of the next record to read.
        committed_offset: i64 [0..],
        /// The leader epoch of the last consumed record, or -1 if it is unknown.
        committed_leader_epoch: i32 [6..] [or -1] [ignorable],
        /// Arbitrary client metadata to store with the offset.
        committed_metadata: Option<Text> [0..] [null 0..],
    }

    /// The results for each requested partition.
    response OffsetCommit OffsetCommitResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [3..] [ignorable],
        /// The results for each topic.
        topics: Vec<OffsetCommitResponseTopic> [0..],
    }

    /// The results for one topic.
    part OffsetCommitResponseTopic {
        /// The topic name.
        name: Text [0..=9] [ignorable] [is Topic],
        /// The topic ID.
        topic_id: TopicId [10..] [ignorable] [is Id],
        /// The results for each partition.
        partitions: Vec<OffsetCommitResponsePartition> [0..],
    }

    /// The result for one partition.
    part OffsetCommitResponsePartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
    }
}
