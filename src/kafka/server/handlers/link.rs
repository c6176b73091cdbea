//! OttlaLink: authorizes a request, and passes it to the cluster links.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{OttlaLinkRequest, OttlaLinkResponse};
use ottla_state::access::Operation;

use super::alter::{self, ApiError, denied};
use crate::call::Call;

/// Handles one OttlaLink request.
pub async fn handle(call: &Call, request: OttlaLinkRequest) -> OttlaLinkResponse {
    let mut response = OttlaLinkResponse::default();
    let outcome = run(call, &request.change)
        .await
        .map(|json| response.result = json.into());
    (response.error_code, response.error_message) = alter::into_result(call, outcome);
    response
}

async fn run(call: &Call, change: &[u8]) -> Result<Vec<u8>, ApiError> {
    let links = call.context.links.get().and_then(|it| it.upgrade());
    let links = links.ok_or_else(|| {
        (
            ErrorCode::BROKER_NOT_AVAILABLE,
            "Cluster links have not started on this broker. Embedded brokers never start them."
                .to_owned(),
        )
    });
    if change.is_empty() {
        call.check_cluster(Operation::Describe).map_err(denied)?;
        return Ok(links?.describe(call.namespace()).await);
    }

    call.check_operator(Operation::Alter).map_err(denied)?;
    if call.is_enforced && !call.session.principal.is_super {
        let why = "Only a super user may change a link, because it uses the broker's credentials.";
        return Err((ErrorCode::CLUSTER_AUTHORIZATION_FAILED, why.to_owned()));
    }
    call.audit_change(format_args!(
        "requested: link {}",
        String::from_utf8_lossy(change)
    ));
    links?.change(change).await
}
