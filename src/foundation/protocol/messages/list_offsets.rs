//! ListOffsets: looks up offsets by timestamp. Special timestamps select the start or end of a
//! partition.

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to look up offsets.
    request ListOffsets ListOffsetsRequest -> ListOffsetsResponse {
        /// The broker ID of the follower, or -1 for a consumer.
        replica_id: i32 [0..],
        /// The isolation level: 0 for `read_uncommitted`, 1 for `read_committed`.
        isolation_level: i8 [2..],
        /// The requested topics.
        topics: Vec<ListOffsetsTopic> [0..],
        /// The timeout in milliseconds for lookups in tiered storage (KIP-1075).
        timeout_ms: i32 [10..] [ignorable],
    }

    /// The offsets to find in one topic.
    part ListOffsetsTopic {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The requested partitions.
        partitions: Vec<ListOffsetsPartition> [0..],
    }

    /// The offset to find in one partition.
    part ListOffsetsPartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The current leader epoch as known to the client, or -1 if it is unknown.
        current_leader_epoch: i32 [4..] [or -1] [ignorable],
        /// The target timestamp in milliseconds. Negative values are special: for example, -1
        /// selects the latest offset and -2 the earliest.
        timestamp: i64 [0..],
    }

    /// The results of the offset lookups.
    response ListOffsets ListOffsetsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [2..] [ignorable],
        /// The results for each topic.
        topics: Vec<ListOffsetsTopicResponse> [0..],
    }

    /// The offsets found in one topic.
    part ListOffsetsTopicResponse {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The results for each partition.
        partitions: Vec<ListOffsetsPartitionResponse> [0..],
    }

    /// The offset found in one partition.
    part ListOffsetsPartitionResponse {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The timestamp of the record found, or -1.
        timestamp: i64 [1..] [or -1],
        /// The offset found, or -1.
        offset: i64 [1..] [or -1],
        /// The leader epoch, or -1 if it is unknown.
        leader_epoch: i32 [4..] [or -1],
    }
}
