//! InitProducerId: assigns a producer ID and epoch (KIP-98, KIP-360).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request for a new producer ID, or to bump the epoch of an existing one.
    request InitProducerId InitProducerIdRequest -> InitProducerIdResponse {
        /// The transactional ID, or null if the producer is not transactional.
        transactional_id: Option<Text> [0..] [null 0..] [is Key],
        /// The transaction timeout in milliseconds, after which the broker aborts the transaction.
        transaction_timeout_ms: i32 [0..],
        /// The producer's current ID, or -1 if it has none.
        producer_id: i64 [3..] [or -1],
        /// The producer's current epoch, or -1 if it has none.
        producer_epoch: i16 [3..] [or -1],
    }

    /// The assigned producer ID and epoch.
    response InitProducerId InitProducerIdResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..] [ignorable],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The producer ID.
        producer_id: i64 [0..] [or -1],
        /// The producer epoch.
        producer_epoch: i16 [0..],
    }
}
