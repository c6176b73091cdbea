//! DeleteRecords: advances the log start offset of partitions (KIP-107).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to delete the records below given offsets.
    request DeleteRecords DeleteRecordsRequest -> DeleteRecordsResponse {
        /// The requested topics.
        topics: Vec<DeleteRecordsTopic> [0..],
        /// The request timeout in milliseconds.
        timeout_ms: i32 [0..],
    }

    /// A set of partitions of one topic.
    part DeleteRecordsTopic {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The requested partitions.
        partitions: Vec<DeleteRecordsPartition> [0..],
    }

    /// A partition and its new log start offset.
    part DeleteRecordsPartition {
        /// The partition index.
        partition_index: i32 [0..],
        /// The new log start offset, or -1 to use the high watermark.
        offset: i64 [0..],
    }

    /// The resulting log start offsets.
    response DeleteRecords DeleteRecordsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The results for each topic.
        topics: Vec<DeleteRecordsTopicResult> [0..],
    }

    /// The results for one topic.
    part DeleteRecordsTopicResult {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The results for each partition.
        partitions: Vec<DeleteRecordsPartitionResult> [0..],
    }

    /// The result for one partition.
    part DeleteRecordsPartitionResult {
        /// The partition index.
        partition_index: i32 [0..],
        /// The new log start offset, or -1 on error.
        low_watermark: i64 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
    }
}
