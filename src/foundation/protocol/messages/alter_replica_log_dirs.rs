//! AlterReplicaLogDirs: moves replicas between a broker's data directories (KIP-113).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to move replicas to other data directories.
    request AlterReplicaLogDirs AlterReplicaLogDirsRequest -> AlterReplicaLogDirsResponse {
        /// The destination directories.
        dirs: Vec<AlterReplicaLogDir> [0..],
    }

    /// A destination directory and the replicas to move to it.
    part AlterReplicaLogDir {
        /// The directory path.
        path: Text [0..] [is Plain],
        /// The topics to move to this directory.
        topics: Vec<AlterReplicaLogDirTopic> [0..],
    }

    /// A set of partitions of one topic.
    part AlterReplicaLogDirTopic {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The partition indexes.
        partitions: Vec<i32> [0..],
    }

    /// The result for each partition.
    response AlterReplicaLogDirs AlterReplicaLogDirsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The results by topic.
        results: Vec<AlterReplicaLogDirTopicResult> [0..],
    }

    /// The results for one topic.
    part AlterReplicaLogDirTopicResult {
        /// The topic name.
        topic_name: Text [0..] [is Topic],
        /// The results by partition.
        partitions: Vec<AlterReplicaLogDirPartitionResult> [0..],
    }

    /// The result for one partition.
    part AlterReplicaLogDirPartitionResult {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
    }
}
