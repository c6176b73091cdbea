//! Repeats a step of long work while brokers restart and leaders move.

use tokio::time::{Instant, sleep};

use crate::cli::client::{Client, RETRY_PAUSE};
use crate::cli::connect::Failure;

/// Retries errors that may pass, until the client's timeout. The step must be safe to repeat.
pub(super) async fn patiently<T>(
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
        // This learns which brokers are there now. If it fails, so does the step, which says why.
        let _ = client.metadata(Some(&[]), false).await;
    }
}
