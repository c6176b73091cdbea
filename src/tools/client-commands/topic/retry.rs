//! Retries a step of a long-running operation across broker restarts and leader changes.

use ottla_cli_common::connect::Failure;
use ottla_client::{Client, ClientError, Retry};

/// Runs `step`, retrying retriable errors until the client's timeout expires. The step must be
/// idempotent.
pub(super) async fn retry_step<T>(
    client: &mut Client,
    mut step: impl AsyncFnMut(&mut Client) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut retry = Retry::from_first_failure(client.timeout(), ClientError::is_retriable);
    loop {
        match step(client).await {
            Err(Failure::Client(error)) => retry.pause(error).await?,
            done => return done,
        }
        // Refresh the broker list. Errors are ignored because the next attempt fails too and
        // reports the cause.
        let _ = client.metadata(Some(&[]), false).await;
    }
}
