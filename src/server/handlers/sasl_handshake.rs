//! SaslHandshake where no login is due: refused, as by Kafka. The client then tells its user what is wrong.
//! `server/sign_in` answers all others.

use crate::protocol::error_code::ErrorCode;
use crate::protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};
use crate::server::call::Call;

/// Handles one SaslHandshake request.
pub async fn handle(call: &Call, _request: SaslHandshakeRequest) -> SaslHandshakeResponse {
    let error_code = ErrorCode::ILLEGAL_SASL_STATE;
    call.context.metrics.error(call.header.api.key(), error_code.0);
    SaslHandshakeResponse { error_code, ..Default::default() }
}
