//! CreatePartitions: adds partitions to topics (KIP-195).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to add partitions to topics.
    request CreatePartitions CreatePartitionsRequest -> CreatePartitionsResponse {
        /// The topics to add partitions to.
        topics: Vec<CreatePartitionsTopic> [0..],
        /// The request timeout in milliseconds.
        timeout_ms: i32 [0..],
        /// Whether to validate the request without applying it.
        validate_only: bool [0..],
    }

    /// A topic to add partitions to.
    part CreatePartitionsTopic {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The new total number of partitions.
        count: i32 [0..],
        /// The replica assignments of the new partitions, or null to let the broker choose.
        assignments: Option<Vec<CreatePartitionsAssignment>> [0..] [null 0..],
    }

    /// The replica assignment of one new partition.
    part CreatePartitionsAssignment {
        /// The broker IDs of the replicas, with the preferred leader first.
        broker_ids: Vec<i32> [0..],
    }

    /// The results of adding the partitions.
    response CreatePartitions CreatePartitionsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The results for each topic.
        results: Vec<CreatePartitionsTopicResult> [0..],
    }

    /// The result for one topic.
    part CreatePartitionsTopicResult {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
    }
}
