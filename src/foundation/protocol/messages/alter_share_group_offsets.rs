//! AlterShareGroupOffsets: resets the start offsets of an empty share group (KIP-932).

use ottla_base::ids::TopicId;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to reset start offsets.
    request AlterShareGroupOffsets AlterShareGroupOffsetsRequest -> AlterShareGroupOffsetsResponse {
        /// The group ID.
        group_id: Text [0..] [is Key],
        /// The topics to reset.
        topics: Vec<AlterShareGroupOffsetsRequestTopic> [0..],
    }

    /// The new start offsets for one topic.
    part AlterShareGroupOffsetsRequestTopic {
        /// The topic name.
        topic_name: Text [0..] [is Topic],
        /// The partitions to reset.
        partitions: Vec<AlterShareGroupOffsetsRequestPartition> [0..],
    }

    /// The new start offset for one partition.
    part AlterShareGroupOffsetsRequestPartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The offset of the first record to deliver.
        start_offset: i64 [0..],
    }

    /// The results of the reset.
    response AlterShareGroupOffsets AlterShareGroupOffsetsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The results for each topic.
        responses: Vec<AlterShareGroupOffsetsResponseTopic> [0..],
    }

    /// The results for one topic.
    part AlterShareGroupOffsetsResponseTopic {
        /// The topic name.
        topic_name: Text [0..] [is Topic],
        /// The topic ID.
        topic_id: TopicId [0..] [is Id],
        /// The results for each partition.
        partitions: Vec<AlterShareGroupOffsetsResponsePartition> [0..],
    }

    /// The result for one partition.
    part AlterShareGroupOffsetsResponsePartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
    }
}
