//! DescribeLogDirs: describes the data directories and the replicas in them (KIP-113, KIP-827).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to describe the data directories of a broker.
    request DescribeLogDirs DescribeLogDirsRequest -> DescribeLogDirsResponse {
        /// The requested topics, or null for all topics.
        topics: Option<Vec<DescribableLogDirTopic>> [0..] [null 0..],
    }

    /// A set of partitions of one topic.
    part DescribableLogDirTopic {
        /// The topic name.
        topic: Text [0..] [is Topic],
        /// The partition indexes.
        partitions: Vec<i32> [0..],
    }

    /// The descriptions of the broker's data directories.
    response DescribeLogDirs DescribeLogDirsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [3..] [ignorable],
        /// The description of each data directory.
        results: Vec<DescribeLogDirsResult> [0..],
    }

    /// The description of one data directory.
    part DescribeLogDirsResult {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The directory's path.
        log_dir: Text [0..],
        /// The topics that have replicas in this directory.
        topics: Vec<DescribeLogDirsTopic> [0..],
        /// The total size of the volume in bytes, or -1 if it is unknown.
        total_bytes: i64 [4..] [or -1] [ignorable],
        /// The free space on the volume in bytes, or -1 if it is unknown.
        usable_bytes: i64 [4..] [or -1] [ignorable],
        /// Whether the directory is cordoned, so that it accepts no new partitions (KIP-1066).
        is_cordoned: bool [5..] [ignorable],
    }

    /// The replicas of one topic in a data directory.
    part DescribeLogDirsTopic {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The results for each partition.
        partitions: Vec<DescribeLogDirsPartition> [0..],
    }

    /// The replica of one partition in a data directory.
    part DescribeLogDirsPartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The size of the replica's log in bytes.
        partition_size: i64 [0..],
        /// The offset lag. It is 0 for a current log. For a future log, it is the lag behind the
        /// current log.
        offset_lag: i64 [0..],
        /// Whether this is a future log, which is a replica that is being moved to this directory.
        is_future_key: bool [0..],
    }
}
