//! DescribeShareGroupOffsets: returns the start offsets and the lag of share groups (KIP-932,
//! KIP-1226).

use ottla_base::ids::TopicId;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to describe the offsets of share groups.
    request DescribeShareGroupOffsets DescribeShareGroupOffsetsRequest -> DescribeShareGroupOffsetsResponse {
        /// The groups to describe.
        groups: Vec<DescribeShareGroupOffsetsRequestGroup> [0..],
    }

    /// One group to describe.
    part DescribeShareGroupOffsetsRequestGroup {
        /// The group ID.
        group_id: Text [0..] [is Key],
        /// The topics to describe, or null for all topics of the group.
        topics: Option<Vec<DescribeShareGroupOffsetsRequestTopic>> [0..] [null 0..] [or Some(Vec::new())],
    }

    /// The partitions of one topic to describe.
    part DescribeShareGroupOffsetsRequestTopic {
        /// The topic name.
        topic_name: Text [0..] [is Topic],
        /// The partition indexes.
        partitions: Vec<i32> [0..],
    }

    /// The offsets of the requested groups.
    response DescribeShareGroupOffsets DescribeShareGroupOffsetsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The results for each group.
        groups: Vec<DescribeShareGroupOffsetsResponseGroup> [0..],
    }

    /// The results for one group.
    part DescribeShareGroupOffsetsResponseGroup {
        /// The group ID.
        group_id: Text [0..] [is Key],
        /// The results for each topic.
        topics: Vec<DescribeShareGroupOffsetsResponseTopic> [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
    }

    /// The results for one topic.
    part DescribeShareGroupOffsetsResponseTopic {
        /// The topic name.
        topic_name: Text [0..] [is Topic],
        /// The topic ID.
        topic_id: TopicId [0..] [is Id],
        /// The results for each partition.
        partitions: Vec<DescribeShareGroupOffsetsResponsePartition> [0..],
    }

    /// The result for one partition.
    part DescribeShareGroupOffsetsResponsePartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The offset of the first unfinished record, or -1 if the group has none for the
        /// partition.
        start_offset: i64 [0..],
        /// The partition's leader epoch.
        leader_epoch: i32 [0..],
        /// The number of unfinished records, or -1 if it is unknown.
        lag: i64 [1..] [or -1] [ignorable],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
    }
}
