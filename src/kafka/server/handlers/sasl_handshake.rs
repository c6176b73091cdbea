//! Rejects a SaslHandshake request when no authentication is expected, as Kafka does, so that the
//! client can report the problem to its user. `server/authentication` handles all other
//! SaslHandshake requests.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};

use crate::call::Call;

/// Handles one SaslHandshake request.
pub async fn handle(call: &Call, _request: SaslHandshakeRequest) -> SaslHandshakeResponse {
    let error_code = ErrorCode::ILLEGAL_SASL_STATE;
    call.context
        .metrics
        .error(call.header.api.key(), error_code.0);
    SaslHandshakeResponse {
        error_code,
        ..Default::default()
    }
}
