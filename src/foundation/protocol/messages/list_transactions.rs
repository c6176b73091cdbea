//! ListTransactions: lists the transactional IDs that a broker coordinates (KIP-664).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to list transactional IDs. An empty filter matches everything.
    request ListTransactions ListTransactionsRequest -> ListTransactionsResponse {
        /// The transaction states to filter by.
        state_filters: Vec<Text> [0..],
        /// The producer IDs to filter by.
        producer_id_filters: Vec<i64> [0..],
        /// If set, lists only transactions that started more than this many milliseconds ago
        /// (KIP-994).
        duration_filter: i64 [1..] [or -1],
        /// A regular expression that must match the whole transactional ID (KIP-1152).
        transactional_id_pattern: Option<Text> [2..] [null 2..] [is Local],
    }

    /// The list of matching transactional IDs.
    response ListTransactions ListTransactionsResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The state filters that do not name a known transaction state.
        unknown_state_filters: Vec<Text> [0..],
        /// The state of each matching transactional ID.
        transaction_states: Vec<TransactionState> [0..],
    }

    /// The summary of one transactional ID.
    part TransactionState {
        /// The transactional ID.
        transactional_id: Text [0..] [is Key],
        /// The producer ID.
        producer_id: i64 [0..],
        /// The name of the transaction state.
        transaction_state: Text [0..],
    }
}
