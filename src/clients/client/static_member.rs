//! Joins and leaves a classic group as its only static member, which commands use as a lock.
//!
//! Commands of earlier releases take the same locks, so these requests must not change.

use std::time::Duration;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::leave_group::MemberIdentity;
use ottla_protocol::messages::{
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
};
use ottla_protocol::value::Text;

use crate::cluster::Client;
use crate::error::ClientError;

/// A membership that the coordinator has stored.
#[derive(Debug)]
pub struct Membership {
    /// The member's id.
    pub member_id: Text,
    /// The group's generation.
    pub generation: i32,
}

/// Sends `request` with the first of `session_timeouts_ms` that the coordinator accepts, and then
/// SyncGroup. `describe` names the failed step in an error, given the name of its API.
///
/// # Errors
/// Fails if no response arrives, or if the coordinator rejects either request.
pub async fn join(
    client: &mut Client,
    coordinator: i32,
    mut request: JoinGroupRequest,
    session_timeouts_ms: &[i32],
    describe: impl Fn(&str) -> String,
) -> Result<Membership, ClientError> {
    let rebalance_ms = request.rebalance_timeout_ms.unsigned_abs();
    let timeout = client.timeout() + Duration::from_millis(rebalance_ms.into());
    let connection = client.broker(coordinator).await?;
    let mut joined = JoinGroupResponse::default();
    for session_timeout_ms in session_timeouts_ms {
        request.session_timeout_ms = *session_timeout_ms;
        joined = connection.call(&request, timeout).await?;
        if joined.error_code != ErrorCode::INVALID_SESSION_TIMEOUT {
            break;
        }
    }
    ClientError::check(&describe("JoinGroup"), joined.error_code, None)?;

    // The membership is durable once the group has its assignment.
    let request = SyncGroupRequest {
        group_id: request.group_id,
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        group_instance_id: request.group_instance_id,
        ..Default::default()
    };
    let synced = client.call_broker(coordinator, &request).await?;
    ClientError::check(&describe("SyncGroup"), synced.error_code, None)?;
    Ok(Membership {
        member_id: joined.member_id,
        generation: joined.generation_id,
    })
}

/// Removes a member by its member id, because the instance id would also match its successor.
///
/// # Errors
/// Fails if no response arrives, or if the coordinator rejects the request.
pub async fn leave(
    client: &mut Client,
    coordinator: i32,
    group: &str,
    member_id: Text,
) -> Result<(), ClientError> {
    let request = LeaveGroupRequest {
        group_id: group.into(),
        members: vec![MemberIdentity {
            member_id,
            ..Default::default()
        }],
        ..Default::default()
    };
    let code = client.call_broker(coordinator, &request).await?.error_code;
    ClientError::check(&format!("LeaveGroup of group {group}"), code, None)
}
