//! SaslHandshake: selects the SASL mechanism that a client authenticates with.

use crate::error_code::ErrorCode;
use crate::value::Text;
use crate::wire::message;

message! {
    /// A request to use a SASL mechanism.
    request SaslHandshake SaslHandshakeRequest -> SaslHandshakeResponse {
        /// The name of the SASL mechanism.
        mechanism: Text [0..],
    }

    /// Whether the broker supports the requested mechanism.
    response SaslHandshake SaslHandshakeResponse {
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The mechanisms that the broker supports.
        mechanisms: Vec<Text> [0..],
    }
}
