//! Rejects a SaslAuthenticate request that arrives outside a SASL exchange. `server/authentication`
//! handles requests within an exchange.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};

use crate::call::Call;

/// Handles one SaslAuthenticate request.
pub async fn handle(call: &Call, _request: SaslAuthenticateRequest) -> SaslAuthenticateResponse {
    let error_code = ErrorCode::ILLEGAL_SASL_STATE;
    call.context
        .metrics
        .error(call.header.api.key(), error_code.0);
    let message = match call.session.listener.config.protocol.has_sasl() {
        true => "SaslAuthenticate request received after successful authentication",
        false => "SaslAuthenticate without a handshake: this listener has no SASL.",
    };
    SaslAuthenticateResponse {
        error_code,
        error_message: Some(message.into()),
        ..Default::default()
    }
}
