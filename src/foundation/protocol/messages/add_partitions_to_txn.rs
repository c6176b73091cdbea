//! AddPartitionsToTxn: adds partitions to a transaction (KIP-98).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to add partitions to a transaction. Version 4 and later can batch several
    /// transactions.
    request AddPartitionsToTxn AddPartitionsToTxnRequest -> AddPartitionsToTxnResponse {
        /// The transactions to add partitions to.
        transactions: Vec<AddPartitionsToTxnTransaction> [4..],
        /// The transactional ID.
        v3_and_below_transactional_id: Text [0..=3] [is Key],
        /// The producer ID.
        v3_and_below_producer_id: i64 [0..=3],
        /// The producer epoch.
        v3_and_below_producer_epoch: i16 [0..=3],
        /// The requested topics.
        v3_and_below_topics: Vec<AddPartitionsToTxnTopic> [0..=3],
    }

    /// The partitions to add to one transaction.
    part AddPartitionsToTxnTransaction {
        /// The transactional ID.
        transactional_id: Text [0..] [is Key],
        /// The producer ID.
        producer_id: i64 [0..],
        /// The producer epoch.
        producer_epoch: i16 [0..],
        /// Whether to only verify that the partitions are already in the transaction (KIP-890).
        verify_only: bool [0..],
        /// The requested topics.
        topics: Vec<AddPartitionsToTxnTopic> [0..],
    }

    /// A set of partitions of one topic.
    part AddPartitionsToTxnTopic {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The partition indexes.
        partitions: Vec<i32> [0..],
    }

    /// The results of adding the partitions.
    response AddPartitionsToTxn AddPartitionsToTxnResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [4..] [ignorable],
        /// The results for each transaction.
        results_by_transaction: Vec<AddPartitionsToTxnResult> [4..],
        /// The results for each topic.
        results_by_topic_v3_and_below: Vec<AddPartitionsToTxnTopicResult> [0..=3],
    }

    /// The results for one transaction.
    part AddPartitionsToTxnResult {
        /// The transactional ID.
        transactional_id: Text [0..] [is Key],
        /// The results for each topic.
        topic_results: Vec<AddPartitionsToTxnTopicResult> [0..],
    }

    /// The results for one topic.
    part AddPartitionsToTxnTopicResult {
        /// The topic name.
        name: Text [0..] [is Topic],
        /// The results for each partition.
        results_by_partition: Vec<AddPartitionsToTxnPartitionResult> [0..],
    }

    /// The result for one partition.
    part AddPartitionsToTxnPartitionResult {
        /// The partition index.
        partition_index: i32 [0..],
        /// The error code, or 0 if there was no error.
        partition_error_code: ErrorCode [0..],
    }
}
