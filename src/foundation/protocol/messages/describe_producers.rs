//! DescribeProducers: describes the active producers of partitions (KIP-664).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to describe the producers of partitions.
    request DescribeProducers DescribeProducersRequest -> DescribeProducersResponse {
        /// The requested topics.
        topics: Vec<TopicRequest> [0..],
    }

    /// A set of partitions of one topic.
    part TopicRequest {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The partition indexes.
        partition_indexes: Vec<i32> [0..],
    }

    /// The active producers of the requested partitions.
    response DescribeProducers DescribeProducersResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The results for each topic.
        topics: Vec<TopicResponse> [0..],
    }

    /// The results for one topic.
    part TopicResponse {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The results for each partition.
        partitions: Vec<PartitionResponse> [0..],
    }

    /// The producers of one partition.
    part PartitionResponse {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The partition's active producers.
        active_producers: Vec<ProducerState> [0..],
    }

    /// The state of one producer in a partition.
    part ProducerState {
        /// The producer ID.
        producer_id: i64 [0..],
        /// The producer epoch.
        producer_epoch: i32 [0..],
        /// The sequence number of the producer's last record, or -1.
        last_sequence: i32 [0..] [or -1],
        /// The timestamp of the producer's last batch, or -1.
        last_timestamp: i64 [0..] [or -1],
        /// The coordinator epoch of the producer's last transaction marker, or -1.
        coordinator_epoch: i32 [0..],
        /// The first offset of the producer's open transaction, or -1 if there is none.
        current_txn_start_offset: i64 [0..] [or -1],
    }
}
