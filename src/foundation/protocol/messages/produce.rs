//! Produce: appends record batches to partitions.

use ottla_base::ids::TopicId;

use crate::error_code::ErrorCode;
use crate::value::{Records, Text};
use crate::wire::message;

message! {
    /// A request to append record batches.
    request Produce ProduceRequest -> ProduceResponse {
        /// The transactional ID, or null if the producer is not transactional.
        transactional_id: Option<Text> [3..] [null 3..] [is Key],
        /// The required acknowledgments: 0 for none (no response is sent), 1 for the leader, -1 for
        /// a quorum.
        acks: i16 [0..],
        /// The request timeout in milliseconds.
        timeout_ms: i32 [0..],
        /// The batches, by topic.
        topic_data: Vec<TopicProduceData> [0..],
    }

    /// The batches for one topic.
    part TopicProduceData {
        /// The topic name.
        name: Text [0..=12] [ignorable] [is Topic],
        /// The topic ID.
        topic_id: TopicId [13..] [ignorable] [is Id],
        /// The batches, by partition.
        partition_data: Vec<PartitionProduceData> [0..],
    }

    /// The batch for one partition.
    part PartitionProduceData {
        /// The partition index.
        index: i32 [0..],
        /// The records to append, which must be exactly one batch.
        records: Option<Records> [0..] [null 0..],
    }

    /// The results of appending the batches.
    response Produce ProduceResponse {
        /// The results for each topic.
        responses: Vec<TopicProduceResponse> [0..],
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [1..] [ignorable],
        /// The endpoints of the brokers referenced in `current_leader` fields.
        node_endpoints: Vec<NodeEndpoint> [10..] [tag 0],
    }

    /// The results for one topic.
    part TopicProduceResponse {
        /// The topic name.
        name: Text [0..=12] [ignorable] [is Topic],
        /// The topic ID.
        topic_id: TopicId [13..] [ignorable] [is Id],
        /// The results for each partition.
        partition_responses: Vec<PartitionProduceResponse> [0..],
    }

    /// The result for one partition.
    part PartitionProduceResponse {
        /// The partition index.
        index: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The offset of the batch's first record, or -1.
        base_offset: i64 [0..],
        /// The append timestamp if the topic uses `LogAppendTime`, and -1 otherwise.
        log_append_time_ms: i64 [2..] [or -1] [ignorable],
        /// The log start offset, or -1 if it is unknown.
        log_start_offset: i64 [5..] [or -1] [ignorable],
        /// The records that caused the batch to be rejected.
        record_errors: Vec<BatchIndexAndErrorMessage> [8..] [ignorable],
        /// The error message, or null if there is none.
        error_message: Option<Text> [8..] [null 8..] [ignorable] [is Message],
        /// The current leader, set if the request was sent to a broker that is not the leader.
        current_leader: LeaderIdAndEpoch [10..] [tag 0],
    }

    /// A record that caused its batch to be rejected (KIP-467).
    part BatchIndexAndErrorMessage {
        /// The index of the record in its batch.
        batch_index: i32 [8..],
        /// The error message for the record.
        batch_index_error_message: Option<Text> [8..] [null 8..] [is Message],
    }

    /// The current leader of a partition (KIP-951).
    part LeaderIdAndEpoch {
        /// The broker ID of the leader, or -1 if it is unknown.
        leader_id: i32 [10..] [or -1],
        /// The leader epoch, or -1 if it is unknown.
        leader_epoch: i32 [10..] [or -1],
    }

    /// The endpoint of a leader that the response refers to (KIP-951).
    part NodeEndpoint {
        /// The broker ID.
        node_id: i32 [10..],
        /// The broker's host name or IP address.
        host: Text [10..],
        /// The broker's port.
        port: i32 [10..],
        /// The broker's rack, or null if it has none.
        rack: Option<Text> [10..] [null 10..],
    }
}
