//! AlterPartitionReassignments: starts or cancels partition reassignments (KIP-455).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to start or cancel partition reassignments.
    request AlterPartitionReassignments AlterPartitionReassignmentsRequest -> AlterPartitionReassignmentsResponse {
        /// The request timeout in milliseconds.
        timeout_ms: i32 [0..] [or 60_000],
        /// Whether a reassignment may change the replication factor (KIP-860).
        allow_replication_factor_change: bool [1..] [or true],
        /// The topics to reassign.
        topics: Vec<ReassignableTopic> [0..],
    }

    /// The partitions to reassign in one topic.
    part ReassignableTopic {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The partitions to reassign.
        partitions: Vec<ReassignablePartition> [0..],
    }

    /// A partition to reassign.
    part ReassignablePartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The target replicas, with the preferred leader first, or null to cancel the pending
        /// reassignment.
        replicas: Option<Vec<i32>> [0..] [null 0..],
    }

    /// The results of starting or canceling the reassignments.
    response AlterPartitionReassignments AlterPartitionReassignmentsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// Whether the request allowed the replication factor to change.
        allow_replication_factor_change: bool [1..] [or true] [ignorable],
        /// The top-level error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The results for each topic.
        responses: Vec<ReassignableTopicResponse> [0..],
    }

    /// The results for one topic.
    part ReassignableTopicResponse {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The results for each partition.
        partitions: Vec<ReassignablePartitionResponse> [0..],
    }

    /// The result for one partition.
    part ReassignablePartitionResponse {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
    }
}
