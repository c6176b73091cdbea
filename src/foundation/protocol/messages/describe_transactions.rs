//! DescribeTransactions: describes the state of transactional IDs (KIP-664).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to describe transactional IDs.
    request DescribeTransactions DescribeTransactionsRequest -> DescribeTransactionsResponse {
        /// The transactional IDs to describe.
        transactional_ids: Vec<Text> [0..] [is Key],
    }

    /// The states of the requested transactional IDs.
    response DescribeTransactions DescribeTransactionsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The state of each transactional ID.
        transaction_states: Vec<TransactionState> [0..],
    }

    /// The state of one transactional ID.
    part TransactionState {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The transactional ID.
        transactional_id: Text [0..] [is Key],
        /// The name of the transaction state.
        transaction_state: Text [0..],
        /// The transaction timeout in milliseconds.
        transaction_timeout_ms: i32 [0..],
        /// The start time of the latest transaction, or -1.
        transaction_start_time_ms: i64 [0..],
        /// The producer ID.
        producer_id: i64 [0..],
        /// The producer epoch.
        producer_epoch: i16 [0..],
        /// The partitions in the transaction, if it has not completed yet.
        topics: Vec<TopicData> [0..],
    }

    /// A set of partitions of one topic.
    part TopicData {
        /// The topic name.
        topic: Text [0..] [is Topic],
        /// The partition indexes.
        partitions: Vec<i32> [0..],
    }
}
