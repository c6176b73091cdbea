//! Retries a step of a long-running operation across broker restarts and leader changes.

use ottla_cli_common::connect::Failure;
use ottla_client::{Client, RETRY_PAUSE};
use tokio::time::{Instant, sleep};

/// Runs `step`, retrying retriable errors until the client's timeout expires. The step must be
/// idempotent.
pub(super) async fn retry_step<T>(
    client: &mut Client,
    mut step: impl AsyncFnMut(&mut Client) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut until = None;
    loop {
        let error = match step(client).await {
            Err(Failure::Client(error)) if error.is_retriable() => error,
            done => return done,
        };
        if Instant::now() >= *until.get_or_insert_with(|| Instant::now() + client.timeout()) {
            return Err(error.into());
        }
        sleep(RETRY_PAUSE).await;
        // Refresh the broker list. Errors are ignored because the next attempt fails too and
        // reports the cause.
        let _ = client.metadata(Some(&[]), false).await;
    }
}
