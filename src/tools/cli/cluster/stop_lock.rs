//! The cluster-wide lock that lets one broker stop at a time.
//!
//! The lock is implemented as membership of a group.
//! The member advertises a single protocol, whose name is the broker's id and start time. The
//! coordinator atomically rejects a member with a different protocol, replicates the membership,
//! and expires it after the session timeout.

use ottla_admin_client::cluster_status::describe;
use ottla_client::{Client, ClientError, static_member};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::join_group::JoinGroupRequestProtocol;
use ottla_protocol::messages::{DescribeGroupsRequest, JoinGroupRequest};
use ottla_protocol::value::Text;

const GROUP: &str = "ottla-can-stop";
/// How long the lock is held if the admitted broker is not seen to restart. The shorter timeouts
/// are fallbacks for coordinators with a lower `groups.session_timeout_max_ms`.
const SESSION_TIMEOUTS_MS: [i32; 3] = [120_000, 30_000, 10_000];
/// Bounds the coordinator's initial rebalance delay, and the time until SyncGroup.
const REBALANCE_TIMEOUT_MS: i32 = 2_000;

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
        ClientError::check(&step("DescribeGroups"), group.error_code, None)?;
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
    let request = JoinGroupRequest {
        group_id: GROUP.into(),
        rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
        group_instance_id: Some(name.clone()),
        protocol_type: GROUP.into(),
        protocols: vec![JoinGroupRequestProtocol {
            name,
            ..Default::default()
        }],
        ..Default::default()
    };
    match static_member::join(client, coordinator, request, &SESSION_TIMEOUTS_MS, step).await {
        Ok(membership) => Ok(Some(membership.member_id)),
        Err(error) if error.code().is_some_and(is_lost_race) => Ok(None),
        Err(error) => Err(error),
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
        let coordinator = client.coordinator(GROUP).await?;
        static_member::leave(client, coordinator, GROUP, self.member_id).await
    }
}

fn step(api: &str) -> String {
    format!("{api} of group {GROUP}")
}

/// Returns the start time of a broker's process, or 0 if the broker's version does not report it.
async fn broker_start_time(client: &mut Client, broker: i32) -> Result<i64, ClientError> {
    Ok(client
        .report(broker)
        .await?
        .map_or(0, |report| report.started_ms))
}
