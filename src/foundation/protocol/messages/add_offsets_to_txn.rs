//! AddOffsetsToTxn: adds a group's offsets to a transaction (KIP-98).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to add a group to a transaction before the producer commits offsets for that
    /// group.
    request AddOffsetsToTxn AddOffsetsToTxnRequest -> AddOffsetsToTxnResponse {
        /// The transactional ID.
        transactional_id: Text [0..] [is Key],
        /// The producer ID.
        producer_id: i64 [0..],
        /// The producer epoch.
        producer_epoch: i16 [0..],
        /// The group ID.
        group_id: Text [0..] [is Key],
    }

    /// The result of adding the group to the transaction.
    response AddOffsetsToTxn AddOffsetsToTxnResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
    }
}
