//! The cluster-wide lock that lets one broker stop at a time.
//!
//! The lock is implemented as membership of a group, so it also works with older broker versions.
//! The member advertises a single protocol, whose name is the broker's id and start time. The
//! coordinator atomically rejects a member with a different protocol, replicates the membership,
//! and expires it after the session timeout.

use std::time::Duration;

use ottla_admin_client::cluster_status::describe;
use ottla_client::{Client, ClientError};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::join_group::JoinGroupRequestProtocol;
use ottla_protocol::messages::leave_group::MemberIdentity;
use ottla_protocol::messages::{
    DescribeGroupsRequest, JoinGroupRequest, LeaveGroupRequest, SyncGroupRequest,
};
use ottla_protocol::value::Text;

const GROUP: &str = "ottla-can-stop";
/// How long the lock is held if the admitted broker is not seen to restart. The shorter timeouts
/// are fallbacks for coordinators with a lower `groups.session_timeout_max_ms`.
const SESSION_TIMEOUTS_MS: [i32; 3] = [120_000, 30_000, 10_000];
/// Bounds the coordinator's initial rebalance delay, and the time until SyncGroup.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(2);

/// The broker that holds the lock, if it is known.
pub(super) struct LockHolder(pub(super) Option<i32>);

pub(super) struct StopLock {
    member_id: Text,
    /// Whether an earlier run of the command already admitted this broker, which may now be
    /// stopping.
    was_held: bool,
}

/// Acquires or renews the lock for a broker.
pub(super) async fn acquire(
    client: &mut Client,
    broker: i32,
) -> Result<Result<StopLock, LockHolder>, ClientError> {
    let mine = format!("{broker}@{}", broker_start_time(client, broker).await?);
    let coordinator = client.coordinator(GROUP).await?;
    let request = DescribeGroupsRequest {
        groups: vec![GROUP.into()],
        ..Default::default()
    };
    let group = client
        .call_broker(coordinator, &request)
        .await?
        .groups
        .pop()
        .unwrap_or_default();
    if group.error_code != ErrorCode::GROUP_ID_NOT_FOUND {
        check("DescribeGroups", group.error_code)?;
    }

    let mut was_held = false;
    for member in group.members {
        let name = member.group_instance_id.unwrap_or_default();
        was_held |= *name == *mine;
        let Some((holder, start)) = name.split_once('@').filter(|_| *name != *mine) else {
            continue;
        };
        let Ok(holder) = holder.parse() else { continue };
        let was_removed = describe(client)
            .await?
            .brokers
            .iter()
            .all(|it| it.broker_id != holder);
        if !was_removed
            && !broker_start_time(client, holder)
                .await
                .is_ok_and(|now| now.to_string() != start)
        {
            return Ok(Err(LockHolder(Some(holder))));
        }
        // Release by member id, so that a newer holder of the lock is never removed.
        StopLock {
            member_id: member.member_id,
            was_held: false,
        }
        .release(client)
        .await?;
    }

    Ok(join(client, coordinator, mine.into())
        .await?
        .map(|member_id| StopLock {
            member_id,
            was_held,
        })
        .ok_or(LockHolder(None)))
}

/// Joins the lock's group and returns the member id, or `None` if another broker won the race.
async fn join(
    client: &mut Client,
    coordinator: i32,
    name: Text,
) -> Result<Option<Text>, ClientError> {
    let mut request = JoinGroupRequest {
        group_id: GROUP.into(),
        rebalance_timeout_ms: REBALANCE_TIMEOUT
            .as_millis()
            .try_into()
            .expect("the timeout fits in an i32"),
        group_instance_id: Some(name.clone()),
        protocol_type: GROUP.into(),
        protocols: vec![JoinGroupRequestProtocol {
            name: name.clone(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let (timeout, mut joined) = (client.timeout() + REBALANCE_TIMEOUT, Default::default());
    for session_timeout_ms in SESSION_TIMEOUTS_MS {
        request.session_timeout_ms = session_timeout_ms;
        joined = client
            .broker(coordinator)
            .await?
            .call(&request, timeout)
            .await?;
        if joined.error_code != ErrorCode::INVALID_SESSION_TIMEOUT {
            break;
        }
    }
    if is_lost_race(joined.error_code) {
        return Ok(None);
    }
    check("JoinGroup", joined.error_code)?;

    // The membership is durable once the group has its assignment.
    let request = SyncGroupRequest {
        group_id: GROUP.into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        group_instance_id: Some(name),
        ..Default::default()
    };
    match client.call_broker(coordinator, &request).await?.error_code {
        code if is_lost_race(code) => Ok(None),
        code => check("SyncGroup", code).map(|()| Some(joined.member_id)),
    }
}

fn is_lost_race(code: ErrorCode) -> bool {
    use ErrorCode as E;
    [
        E::INCONSISTENT_GROUP_PROTOCOL,
        E::FENCED_INSTANCE_ID,
        E::UNKNOWN_MEMBER_ID,
        E::REBALANCE_IN_PROGRESS,
        E::ILLEGAL_GENERATION,
    ]
    .contains(&code)
}

impl StopLock {
    /// Releases the lock, unless an earlier run of the command acquired it for the same broker.
    pub(super) async fn release(self, client: &mut Client) -> Result<(), ClientError> {
        if self.was_held {
            return Ok(());
        }
        let members = vec![MemberIdentity {
            member_id: self.member_id,
            ..Default::default()
        }];
        let request = LeaveGroupRequest {
            group_id: GROUP.into(),
            members,
            ..Default::default()
        };
        let coordinator = client.coordinator(GROUP).await?;
        check(
            "LeaveGroup",
            client.call_broker(coordinator, &request).await?.error_code,
        )
    }
}

fn check(api: &str, code: ErrorCode) -> Result<(), ClientError> {
    ClientError::check(&format!("{api} of group {GROUP}"), code, None)
}

/// Returns the start time of a broker's process, or 0 if the broker's version does not report it.
async fn broker_start_time(client: &mut Client, broker: i32) -> Result<i64, ClientError> {
    Ok(client
        .report(broker)
        .await?
        .map_or(0, |report| report.started_ms))
}
