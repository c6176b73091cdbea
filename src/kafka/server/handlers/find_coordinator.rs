//! FindCoordinator: finds the broker that coordinates a group or a transactional id.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::find_coordinator::Coordinator;
use ottla_protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse};
use ottla_protocol::value::Text;
use ottla_state::access::Operation;
use ottla_state::metadata::CoordinatorKind;
use tokio::time::Instant;

use super::alter::denied;
use super::coordinator_topics;
use crate::brokers::BrokerEndpoint;
use crate::call::Call;

/// The first version that supports several keys per request (KIP-699).
const BATCHED_FROM: i16 = 4;
const NO_NODE: i32 = -1;
/// How long a request waits for a coordinator to be elected. An election normally takes less time.
/// Waiting costs nothing for librdkafka, which retries after 1 s whether it gets an error or no
/// response.
const ELECTION_WAIT_MAX: Duration = Duration::from_millis(700);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

/// Handles one FindCoordinator request.
pub async fn handle(call: &Call, request: FindCoordinatorRequest) -> FindCoordinatorResponse {
    let is_batched = call.version() >= BATCHED_FROM;
    let keys = if is_batched {
        request.coordinator_keys
    } else {
        vec![request.key]
    };
    let check = |key: &Text| match request.key_type {
        GROUP => call.check_group(Operation::Describe, key),
        TRANSACTION => call.check_transaction(Operation::Describe, key),
        _ => Ok(()),
    };
    let checked: Vec<_> = keys.iter().map(check).collect();
    let allowed: Vec<Text> = keys
        .iter()
        .zip(&checked)
        .filter(|(_, it)| it.is_ok())
        .map(|(key, _)| key.clone())
        .collect();

    // Do not create the internal topic for a client that is not authorized for any key.
    let kind = if allowed.is_empty() {
        Err((ErrorCode::NONE, ""))
    } else {
        coordinator_kind(call, request.key_type).await
    };
    if let Ok(kind) = kind {
        let failed = &call.session.failed_lookups;
        match wait_for_leaders(call, kind, &allowed).await {
            true => failed.store(0, Relaxed),
            false => _ = failed.fetch_add(1, Relaxed),
        }
    }

    // As in Kafka, older versions use the name of the error code as the message.
    let no_message = if is_batched { "" } else { "NONE" };
    let mut coordinators =
        keys.into_iter()
            .zip(checked)
            .map(|(key, checked)| match (checked, kind) {
                (Err(code), _) if is_batched => failed(key, code, ""),
                (Err(code), _) => failed(key, code, &denied(code).1),
                (Ok(()), Ok(kind)) => coordinator_result(call, kind, key, no_message),
                (Ok(()), Err((code, message))) => failed(key, code, message),
            });
    if is_batched {
        return FindCoordinatorResponse {
            coordinators: coordinators.collect(),
            ..Default::default()
        };
    }
    let Coordinator {
        node_id,
        host,
        port,
        error_code,
        error_message,
        ..
    } = coordinators.next().unwrap_or_default();
    FindCoordinatorResponse {
        error_code,
        error_message,
        node_id,
        host,
        port,
        ..Default::default()
    }
}

/// Returns the kind of coordinator for a key type, and creates its internal topic if needed.
async fn coordinator_kind(
    call: &Call,
    key_type: i8,
) -> Result<CoordinatorKind, (ErrorCode, &'static str)> {
    let kind = match key_type {
        GROUP => CoordinatorKind::Group,
        TRANSACTION => CoordinatorKind::Transaction,
        _ => {
            return Err((
                ErrorCode::INVALID_REQUEST,
                "This broker has no coordinators of that type.",
            ));
        }
    };
    let made = coordinator_topics::create(call, kind).await;
    made.map(|()| kind)
        .map_err(|code| (code, "The coordinator's internal topic is being created."))
}

/// Waits up to [`ELECTION_WAIT_MAX`] until the coordinator partition of each key has a leader.
/// Returns whether they all have one.
async fn wait_for_leaders(call: &Call, kind: CoordinatorKind, keys: &[Text]) -> bool {
    let until = Instant::now() + ELECTION_WAIT_MAX;
    for key in keys {
        while leader_of(call, kind, key).is_none() {
            if Instant::now() >= until {
                return false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    true
}

fn leader_of(call: &Call, kind: CoordinatorKind, key: &Text) -> Option<BrokerEndpoint> {
    let id = call
        .context
        .controller
        .read(|controller| controller.coordinator_for(kind, key))?;
    call.context
        .leader(id)
        .and_then(|(leader, _)| call.session.endpoint(&call.context, leader))
}

fn coordinator_result(
    call: &Call,
    kind: CoordinatorKind,
    key: Text,
    message: &'static str,
) -> Coordinator {
    let Some(leader) = leader_of(call, kind, &key) else {
        return failed(
            key,
            ErrorCode::COORDINATOR_NOT_AVAILABLE,
            "The coordinator has no leader.",
        );
    };
    Coordinator {
        key,
        node_id: leader.id.0,
        host: leader.host,
        port: leader.port,
        error_message: Some(Text::from_static(message)),
        ..Default::default()
    }
}

fn failed(key: Text, error_code: ErrorCode, message: &str) -> Coordinator {
    let error_message = Some(message.into());
    Coordinator {
        key,
        node_id: NO_NODE,
        port: NO_NODE,
        error_code,
        error_message,
        ..Default::default()
    }
}
