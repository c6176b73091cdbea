//! The share group APIs (KIP-932).

pub mod acknowledge;
pub mod describe;
pub mod fetch;
pub mod heartbeat;
pub mod offsets;
pub mod queues;
pub mod receive;
mod session;
pub(super) mod subscriptions;

use ottla_base::namespace::local;
use ottla_coordinator::GroupRound;
use ottla_protocol::error_code::ErrorCode;
use ottla_queue::QueueError;
use ottla_state::groups::consumer::GroupError;
use ottla_state::metadata::queues::GROUP_ID_BYTES_MAX;

use super::alter;
use crate::call::Call;

/// Checks that a share group with this ID can exist.
fn check_group_id(group: &str, code: ErrorCode) -> Result<(), QueueError> {
    if !(1..=GROUP_ID_BYTES_MAX).contains(&local(group).len()) {
        let why = format!("The ID of a share group must be 1 to {GROUP_ID_BYTES_MAX} bytes long.");
        return Err(QueueError::new(code, why));
    }
    Ok(())
}

fn denied(code: ErrorCode) -> QueueError {
    QueueError::new(code, alter::denied(code).1)
}

/// Runs `work` on the group's coordinator, and returns its result once it is committed.
async fn on_coordinator<T: Send + 'static>(
    call: &Call,
    group: &str,
    work: impl FnOnce(&mut GroupRound<'_>) -> Result<T, GroupError> + Send + 'static,
) -> Result<T, QueueError> {
    let outcome = super::group::inspect(call, group, work).await;
    let outcome = outcome.map_err(|code| {
        super::group::explain(call, code)
            .map_or_else(|| code.into(), |why| QueueError::new(code, why))
    })?;
    outcome.map_err(|error| QueueError::new(error.code, error.message))
}
