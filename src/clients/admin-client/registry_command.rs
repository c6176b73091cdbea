//! Adapts the registry's client to commands, which retry requests and have exit codes.

use std::time::Duration;

use bytes::Bytes;
use ottla_cli_common::connect::Failure;
use ottla_client::RETRY_PAUSE;
use ottla_net::BoxFuture;
use tokio::time::{Instant, sleep};

use crate::registry::{Registry, RegistryError};

impl From<RegistryError> for Failure {
    fn from(error: RegistryError) -> Self {
        match error {
            RegistryError::Failed(failure) => failure,
            RegistryError::Api { status: 404, .. } => Self::NotFound(error.to_string()),
            RegistryError::Api {
                status: 408 | 502..=504,
                ..
            } => Self::Unavailable(error.to_string()),
            RegistryError::Api { .. } => Self::Rejected(error.to_string()),
        }
    }
}

/// Retries requests across restarts and controller elections. A request may take effect twice.
pub struct Retrying<R> {
    /// The registry.
    pub inner: R,
    /// How long a request is retried after its first failure.
    pub timeout: Duration,
}

impl<R: Registry> Registry for Retrying<R> {
    fn send<'a>(
        &'a mut self,
        method: &'a str,
        target: &'a str,
        body: Bytes,
    ) -> BoxFuture<'a, Result<(u16, Bytes), RegistryError>> {
        Box::pin(async move {
            let mut until = None;
            loop {
                let outcome = self.inner.send(method, target, body.clone()).await;
                let is_retriable = match &outcome {
                    Ok((200, _)) => false,
                    Ok((status, _)) => RegistryError::new((*status).into(), "").is_retriable(),
                    Err(error) => error.is_retriable(),
                };
                let now = Instant::now();
                if !is_retriable || now >= *until.get_or_insert(now + self.timeout) {
                    return outcome;
                }
                sleep(RETRY_PAUSE).await;
            }
        })
    }
}
