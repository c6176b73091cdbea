//! OttlaLink, the part of Ottla's admin API that manages cluster links.

use bytes::Bytes;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// Describes the cluster links, or changes one.
    request OttlaLink OttlaLinkRequest -> OttlaLinkResponse {
        /// The change as JSON, or nothing to describe the links.
        change: Bytes [0..] [is Plain],
    }

    /// The response to [`OttlaLinkRequest`].
    response OttlaLink OttlaLinkResponse {
        /// The time in milliseconds for which a quota throttles the client.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The description, or the outcome of the change, as JSON.
        result: Bytes [0..] [is Message],
    }
}
