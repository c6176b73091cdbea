//! EndTxn: commits or aborts a transaction (KIP-98).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to commit or abort a transaction.
    request EndTxn EndTxnRequest -> EndTxnResponse {
        /// The transactional ID.
        transactional_id: Text [0..] [is Key],
        /// The producer ID.
        producer_id: i64 [0..],
        /// The producer epoch.
        producer_epoch: i16 [0..],
        /// `true` to commit the transaction, `false` to abort it.
        committed: bool [0..],
    }

    /// The result of ending the transaction.
    response EndTxn EndTxnResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The producer ID to use for the next transaction (KIP-890).
        producer_id: i64 [5..] [or -1] [ignorable],
        /// The producer epoch to use for the next transaction.
        producer_epoch: i16 [5..] [or -1] [ignorable],
    }
}
