//! Adapts the registry's client to commands, which retry requests and have exit codes.

use std::time::Duration;

use crate::AdminError;
use bytes::Bytes;
use ottla_client::Retry;
use ottla_net::BoxFuture;

use crate::registry::{Registry, RegistryError};

impl From<RegistryError> for AdminError {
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
            let is_retriable = |outcome: &Result<(u16, Bytes), RegistryError>| match outcome {
                Ok((200, _)) => false,
                Ok((status, _)) => RegistryError::new((*status).into(), "").is_retriable(),
                Err(error) => error.is_retriable(),
            };
            let mut retry = Retry::from_first_failure(self.timeout, is_retriable);
            loop {
                let outcome = self.inner.send(method, target, body.clone()).await;
                if let Err(last) = retry.pause(outcome).await {
                    return last;
                }
            }
        })
    }
}
