//! OffsetDelete: deletes a group's committed offsets for topics that it is no longer subscribed to
//! (KIP-496).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to delete committed offsets.
    request OffsetDelete OffsetDeleteRequest -> OffsetDeleteResponse {
        /// The group ID.
        group_id: Text [0..] [is Key],
        /// The requested topics.
        topics: Vec<OffsetDeleteRequestTopic> [0..],
    }

    /// A set of partitions of one topic.
    part OffsetDeleteRequestTopic {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The requested partitions.
        partitions: Vec<OffsetDeleteRequestPartition> [0..],
    }

    /// A partition whose committed offset is to be deleted.
    part OffsetDeleteRequestPartition {
        /// The partition index.
        partition_index: i32 [0..],
    }

    /// The results for each requested partition.
    response OffsetDelete OffsetDeleteResponse {
        /// The group-level error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..] [ignorable],
        /// The results for each topic.
        topics: Vec<OffsetDeleteResponseTopic> [0..],
    }

    /// The results for one topic.
    part OffsetDeleteResponseTopic {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The results for each partition.
        partitions: Vec<OffsetDeleteResponsePartition> [0..],
    }

    /// The result for one partition.
    part OffsetDeleteResponsePartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
    }
}
