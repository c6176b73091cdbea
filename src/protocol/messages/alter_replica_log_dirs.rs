//! AlterReplicaLogDirs: moves replicas between a broker's data directories (KIP-113).

use crate::protocol::error_code::ErrorCode;
use crate::protocol::value::Text;
use crate::protocol::wire::message;

message! {
    /// The directories that replicas should be in.
    request AlterReplicaLogDirs AlterReplicaLogDirsRequest -> AlterReplicaLogDirsResponse {
        /// The directories.
        dirs: Vec<AlterReplicaLogDir> [0..],
    }

    /// One directory.
    part AlterReplicaLogDir {
        /// Its path.
        path: Text [0..],
        /// The topics to move there.
        topics: Vec<AlterReplicaLogDirTopic> [0..],
    }

    /// Partitions of one topic.
    part AlterReplicaLogDirTopic {
        /// The topic's name.
        name: Text [0..],
        /// The partitions.
        partitions: Vec<i32> [0..],
    }

    /// The result for each partition.
    response AlterReplicaLogDirs AlterReplicaLogDirsResponse {
        /// For how many milliseconds a quota delays the client.
        throttle_time_ms: i32 [0..],
        /// The results by topic.
        results: Vec<AlterReplicaLogDirTopicResult> [0..],
    }

    /// The results for one topic.
    part AlterReplicaLogDirTopicResult {
        /// The topic's name.
        topic_name: Text [0..],
        /// The results by partition.
        partitions: Vec<AlterReplicaLogDirPartitionResult> [0..],
    }

    /// The result for one partition.
    part AlterReplicaLogDirPartitionResult {
        /// The partition's number.
        partition_index: i32 [0..],
        /// The error, if any.
        error_code: ErrorCode [0..],
    }
}
