//! UnregisterBroker: removes a broker from the cluster (KIP-500).

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to unregister a broker.
    request UnregisterBroker UnregisterBrokerRequest -> UnregisterBrokerResponse {
        /// The ID of the broker to unregister.
        broker_id: i32 [0..],
    }

    /// The result of unregistering the broker.
    response UnregisterBroker UnregisterBrokerResponse {
        /// The time in milliseconds for which the request was throttled by a quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
    }
}
