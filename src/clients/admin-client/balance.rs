//! Queries and controls the balancer.

use std::time::Duration;

use ottla_client::{Client, ClientError};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{OttlaBalanceRequest, OttlaBalanceResponse};
use tokio::time::Instant;

const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// Sends a request to the controller leader, and waits for an election if there is none.
pub async fn call_balancer(
    client: &mut Client,
    request: &OttlaBalanceRequest,
) -> Result<OttlaBalanceResponse, ClientError> {
    let deadline = Instant::now() + client.timeout();
    loop {
        client.metadata(Some(&[]), false).await?;
        let response = client.call_controller(request).await?;
        if response.error_code != ErrorCode::NOT_CONTROLLER || Instant::now() >= deadline {
            ClientError::check(
                "the request to the balancer",
                response.error_code,
                response.error_message.as_deref(),
            )?;
            return Ok(response);
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}
