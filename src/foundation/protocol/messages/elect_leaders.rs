//! ElectLeaders: triggers preferred leader election (KIP-183, KIP-460).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to elect partition leaders.
    request ElectLeaders ElectLeadersRequest -> ElectLeadersResponse {
        /// The election type: 0 elects the preferred replica, and 1 (unclean) elects any live
        /// replica if none is in sync.
        election_type: i8 [1..],
        /// The partitions to elect leaders for, or null for all partitions.
        topic_partitions: Option<Vec<TopicPartitions>> [0..] [null 0..],
        /// The request timeout in milliseconds.
        timeout_ms: i32 [0..] [or 60_000],
    }

    /// A set of partitions of one topic.
    part TopicPartitions {
        /// The topic name.
        topic: Text [0..] [is Topic],
        /// The partition indexes.
        partitions: Vec<i32> [0..],
    }

    /// The results of the elections.
    response ElectLeaders ElectLeadersResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The top-level error code, or 0 if there was no error.
        error_code: ErrorCode [1..],
        /// The results for each topic.
        replica_election_results: Vec<ReplicaElectionResult> [0..],
    }

    /// The results for one topic.
    part ReplicaElectionResult {
        /// The topic name.
        topic: Text [0..] [is Topic],
        /// The results for each partition.
        partition_result: Vec<PartitionResult> [0..],
    }

    /// The result for one partition.
    part PartitionResult {
        /// The partition index.
        partition_id: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
    }
}
