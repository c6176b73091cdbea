//! SaslAuthenticate: performs one step of the SASL authentication exchange (KIP-152, KIP-368).

use bytes::Bytes;

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// The client's message in one step of the SASL exchange.
    request SaslAuthenticate SaslAuthenticateRequest -> SaslAuthenticateResponse {
        /// The SASL authentication bytes, as defined by the mechanism.
        auth_bytes: Bytes [0..],
    }

    /// The broker's message in one step of the SASL exchange.
    response SaslAuthenticate SaslAuthenticateResponse {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The error message, or null if there is none.
        error_message: Option<Text> [0..] [null 0..] [is Message],
        /// The SASL authentication bytes, as defined by the mechanism.
        auth_bytes: Bytes [0..],
        /// The time in milliseconds until the client must reauthenticate, or 0 if the session does
        /// not expire.
        session_lifetime_ms: i64 [1..],
    }
}
