//! ListPartitionReassignments: lists the partition reassignments in progress (KIP-455).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to list the reassignments in progress.
    request ListPartitionReassignments ListPartitionReassignmentsRequest -> ListPartitionReassignmentsResponse {
        /// The request timeout in milliseconds.
        timeout_ms: i32 [0..] [or 60_000],
        /// The requested topics, or null for all topics.
        topics: Option<Vec<ListPartitionReassignmentsTopics>> [0..] [null 0..],
    }

    /// A topic to list reassignments for.
    part ListPartitionReassignmentsTopics {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The partition indexes.
        partition_indexes: Vec<i32> [0..],
    }

    /// The reassignments in progress.
    response ListPartitionReassignments ListPartitionReassignmentsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The topics that have reassignments in progress.
        topics: Vec<OngoingTopicReassignment> [0..],
    }

    /// The reassignments in progress for one topic.
    part OngoingTopicReassignment {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The partitions that are being reassigned.
        partitions: Vec<OngoingPartitionReassignment> [0..],
    }

    /// The reassignment in progress for one partition.
    part OngoingPartitionReassignment {
        /// The partition index.
        partition_index: i32 [0..],
        /// All current replicas, including those being removed.
        replicas: Vec<i32> [0..],
        /// The replicas being added.
        adding_replicas: Vec<i32> [0..],
        /// The replicas being removed.
        removing_replicas: Vec<i32> [0..],
    }
}
