//! The error type for RPCs to other brokers.

use std::time::Duration;

use tokio::time::timeout;
use tonic::Status;

/// An RPC that failed or returned an invalid response. Contains the reason, for operators.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CallFailed(pub(super) String);

impl From<Status> for CallFailed {
    fn from(status: Status) -> Self {
        Self(status.message().to_owned())
    }
}

pub(super) async fn call_with_timeout<T>(
    patience: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, CallFailed> {
    match timeout(patience, call).await {
        Ok(answer) => Ok(answer?.into_inner()),
        Err(_) => Err(CallFailed(format!(
            "no response within {} s",
            patience.as_secs()
        ))),
    }
}
