//! Finds the broker that coordinates a group or a transactional id, and follows a group's
//! coordinator when it moves.

use ottla_net::BoxFuture;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::FindCoordinatorRequest;
use ottla_protocol::wire::Request;
use tokio::time::{Instant, sleep};

use crate::cluster::Client;
use crate::error::ClientError;
use crate::retry::RETRY_PAUSE;

/// The first version of FindCoordinator that supports multiple keys (KIP-699).
const BATCHED_FROM: i16 = 4;
/// The errors that a coordinator returns while it is loading or moving to another broker.
const COORDINATOR_RETRY_ERRORS: [ErrorCode; 3] = [
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
];

/// The key type of a FindCoordinator request, with its wire value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyType {
    Group = 0,
    Transaction = 1,
}

impl Client {
    /// Returns the id of the broker that coordinates a group. Retries while the coordinator is
    /// loading or moving.
    ///
    /// # Errors
    /// Fails if no response arrives, or if no coordinator is available within the client's timeout.
    pub async fn coordinator(&mut self, group: &str) -> Result<i32, ClientError> {
        self.find_coordinator(KeyType::Group, group).await
    }

    /// Sends a request to a group's coordinator, and retries while the error extracted by `code`
    /// shows that the coordinator is loading or moving. Updates `coordinator` when the coordinator
    /// moves.
    ///
    /// # Errors
    /// Fails if no response arrives. Once the client's timeout has expired, returns the last
    /// response even if it contains an error.
    pub async fn call_coordinator<R: Request>(
        &mut self,
        group: &str,
        coordinator: &mut i32,
        request: &R,
        code: fn(&R::Response) -> Option<ErrorCode>,
    ) -> Result<R::Response, ClientError> {
        let deadline = Instant::now() + self.timeout();
        loop {
            let response = self.call_broker(*coordinator, request).await?;
            if code(&response).is_none_or(|code| !COORDINATOR_RETRY_ERRORS.contains(&code))
                || Instant::now() >= deadline
            {
                return Ok(response);
            }
            sleep(RETRY_PAUSE).await;
            *coordinator = self.coordinator(group).await?;
        }
    }

    pub(super) fn find_coordinator<'a>(
        &'a mut self,
        kind: KeyType,
        key: &'a str,
    ) -> BoxFuture<'a, Result<i32, ClientError>> {
        Box::pin(async move {
            let is_batched = self.any().await?.version(ApiKey::FindCoordinator)? >= BATCHED_FROM;
            let mut request = FindCoordinatorRequest {
                key_type: kind as i8,
                ..FindCoordinatorRequest::default()
            };
            if is_batched {
                request.coordinator_keys = vec![key.into()];
            } else {
                request.key = key.into();
            }

            let deadline = Instant::now() + self.timeout();
            loop {
                let response = self.call_any(&request).await?;
                let found = response.coordinators.into_iter().next();
                let (code, node, message) = match found {
                    Some(found) => (found.error_code, found.node_id, found.error_message),
                    None => (
                        response.error_code,
                        response.node_id,
                        response.error_message,
                    ),
                };
                if COORDINATOR_RETRY_ERRORS.contains(&code) && Instant::now() < deadline {
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
                if code.is_error() {
                    let kind = if kind == KeyType::Group {
                        "group"
                    } else {
                        "transactional id"
                    };
                    let what = format!("FindCoordinator of {kind} {key}");
                    return Err(self.any().await?.refused(&what, code, message.as_deref()));
                }

                if !self.brokers().contains_key(&node) {
                    self.metadata(Some(&[]), false).await?;
                }
                if !self.brokers().contains_key(&node) && Instant::now() < deadline {
                    // The coordinator's broker has just gone offline. Wait for another broker to take
                    // over.
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
                return Ok(node);
            }
        })
    }
}

#[cfg(test)]
mod tests;
