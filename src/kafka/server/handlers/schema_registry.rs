//! OttlaSchemaRegistry: the registry's REST API on a Kafka connection.

use bytes::Bytes;
use ottla_protocol::messages::{OttlaSchemaRegistryRequest, OttlaSchemaRegistryResponse};

use crate::call::Call;
use crate::schemas::RegistryRequest;

const NOT_STARTED: &str =
    r#"{"error_code":50301,"message":"The schema registry has not started."}"#;

/// Handles one OttlaSchemaRegistry request. The registry authorizes it.
pub async fn handle(
    call: &Call,
    request: OttlaSchemaRegistryRequest,
) -> OttlaSchemaRegistryResponse {
    let request = RegistryRequest {
        principal: call.session.principal.clone(),
        address: call.peer,
        listener: call.session.listener.config.name.clone(),
        method: request.method.to_string(),
        target: request.target.to_string(),
        body: request.body,
    };
    let (status, body) = match call.context.schemas.api.get() {
        Some(api) => api.handle(request).await,
        None => (503, Bytes::from_static(NOT_STARTED.as_bytes())),
    };
    OttlaSchemaRegistryResponse {
        status: status.cast_signed(),
        body,
        ..Default::default()
    }
}
