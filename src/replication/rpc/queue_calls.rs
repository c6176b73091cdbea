//! The client and server sides of the share group RPCs between brokers.

use std::time::Duration;

use bytes::Bytes;
use ottla_base::ids::{BrokerId, Offset, PartitionId, RaftIndex};
use ottla_net::BoxFuture;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::value::Text;
use ottla_raft::transport::link::Link;
pub use ottla_raft::transport::proto::QueueStatus;
use ottla_raft::transport::proto::queue_request::{Action, Partition};
use ottla_raft::transport::{proto, wire};
use tonic::Status;

use crate::call_failed::{CallFailed, call_with_timeout};

/// The timeout for appending dead letters.
pub const APPEND_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for an action.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for a call about a reservation, which a fetch waits for.
const RESERVATION_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of partitions in one request.
pub const PARTITIONS_PER_CALL: usize = 4096;

/// What a partition's leader does with a share group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueAction {
    /// Sets the start offset by the group's configs, unless the group has one.
    Open,
    /// Sets the start offset, and discards the states of all records.
    Reset,
    /// Reports the delivery state.
    Describe,
}

/// The outcome of an action on one partition. Only [`QueueAction::Describe`] fills in the status.
pub type QueueResult = Result<QueueStatus, ErrorCode>;

/// What one broker knows of a member's work.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemberActivity {
    /// Whether it holds records, or has just crashed with them.
    pub holds_records: bool,
    /// The time since one of its locks expired, unless it has acknowledged records since.
    pub since_expiry: Option<Duration>,
}

/// Handles share group RPCs from other brokers.
pub trait QueueHandler: Send + Sync + 'static {
    /// Runs an action on partitions that this broker leads, once it has applied the cluster metadata
    /// up to `version`. Returns the results in the order of `partitions`.
    fn run(
        &self,
        action: QueueAction,
        group: Text,
        partitions: Vec<(PartitionId, Offset)>,
        version: RaftIndex,
    ) -> BoxFuture<'_, Vec<QueueResult>>;

    /// Appends a batch of dead letters, and waits until it is committed.
    fn append_dead_letters(
        &self,
        partition: PartitionId,
        batch: Bytes,
    ) -> BoxFuture<'_, Result<(), ErrorCode>>;

    /// Gives a member no records while broker `by` reserves it.
    fn reserve_member(&self, _group: Text, _member: Text, _by: BrokerId) -> MemberActivity {
        MemberActivity::default()
    }

    /// Returns whether this broker reserves a member for a record's last delivery.
    fn reserves_member(&self, _group: Text, _member: Text) -> bool {
        false
    }
}

fn check_code(code: i32) -> Result<(), ErrorCode> {
    match code
        .try_into()
        .map_or(ErrorCode::UNKNOWN_SERVER_ERROR, ErrorCode)
    {
        ErrorCode::NONE => Ok(()),
        code => Err(code),
    }
}

/// Calls [`QueueHandler::run`] on another broker.
///
/// # Errors
/// Fails if the broker does not respond.
pub async fn run(
    link: &Link,
    action: QueueAction,
    group: &Text,
    partitions: &[(PartitionId, Offset)],
    version: RaftIndex,
) -> Result<Vec<QueueResult>, CallFailed> {
    let action = match action {
        QueueAction::Open => Action::Open,
        QueueAction::Reset => Action::Reset,
        QueueAction::Describe => Action::Describe,
    };
    let encode = |(id, start): &(PartitionId, Offset)| Partition {
        partition: Some(wire::put_group(*id)),
        start: start.0,
    };
    let request = link.request(proto::QueueRequest {
        action: action.into(),
        share_group: group.to_string(),
        partitions: partitions.iter().map(encode).collect(),
        metadata_version: version.0,
        ..Default::default()
    });
    let reply = call_with_timeout(CALL_TIMEOUT, link.coordinators().queue(request)).await?;
    let decode = |status: QueueStatus| check_code(status.error_code).map(|()| status);
    Ok(reply.partitions.into_iter().map(decode).collect())
}

/// Calls [`QueueHandler::reserve_member`] on another broker.
///
/// # Errors
/// Fails if the broker does not respond.
pub async fn reserve_member(
    link: &Link,
    group: &str,
    member: &str,
    by: BrokerId,
) -> Result<MemberActivity, CallFailed> {
    let reply = reservation(link, group, member, Some(by)).await?;
    Ok(MemberActivity {
        holds_records: reply.is_member_busy,
        since_expiry: reply.since_expiry_ms.map(Duration::from_millis),
    })
}

/// Calls [`QueueHandler::reserves_member`] on another broker.
///
/// # Errors
/// Fails if the broker does not respond.
pub async fn reserves_member(link: &Link, group: &str, member: &str) -> Result<bool, CallFailed> {
    Ok(reservation(link, group, member, None).await?.is_member_busy)
}

async fn reservation(
    link: &Link,
    group: &str,
    member: &str,
    by: Option<BrokerId>,
) -> Result<proto::QueueReply, CallFailed> {
    let action = by.map_or(Action::CheckReservation, |_| Action::ReserveMember);
    let request = link.request(proto::QueueRequest {
        action: action.into(),
        share_group: group.to_owned(),
        member: member.to_owned(),
        reserved_by: by.map_or(0, |it| it.0),
        ..Default::default()
    });
    call_with_timeout(RESERVATION_TIMEOUT, link.coordinators().queue(request)).await
}

pub(super) async fn serve_run(
    handler: &dyn QueueHandler,
    request: proto::QueueRequest,
) -> Result<proto::QueueReply, Status> {
    let action = match request.action() {
        Action::Open => QueueAction::Open,
        Action::Reset => QueueAction::Reset,
        Action::Describe => QueueAction::Describe,
        Action::ReserveMember => {
            let (group, member) = (request.share_group.into(), request.member.into());
            let activity = handler.reserve_member(group, member, BrokerId(request.reserved_by));
            return Ok(proto::QueueReply {
                is_member_busy: activity.holds_records,
                since_expiry_ms: activity
                    .since_expiry
                    .and_then(|it| it.as_millis().try_into().ok()),
                ..Default::default()
            });
        }
        Action::CheckReservation => {
            let (group, member) = (request.share_group.into(), request.member.into());
            return Ok(proto::QueueReply {
                is_member_busy: handler.reserves_member(group, member),
                ..Default::default()
            });
        }
        Action::Unspecified => return Err(Status::invalid_argument("unknown share group action")),
    };
    if request.partitions.len() > PARTITIONS_PER_CALL {
        return Err(Status::invalid_argument(
            "too many partitions in one share group request",
        ));
    }
    let mut partitions = Vec::with_capacity(request.partitions.len());
    for Partition { partition, start } in request.partitions {
        partitions.push((
            wire::group(&partition.unwrap_or_default())?,
            Offset(start.max(0)),
        ));
    }

    let (group, version) = (
        request.share_group.into(),
        RaftIndex(request.metadata_version),
    );
    let results = handler.run(action, group, partitions, version).await;
    let failed = |code: ErrorCode| QueueStatus {
        error_code: code.0.into(),
        ..QueueStatus::default()
    };
    let partitions = results
        .into_iter()
        .map(|it| it.unwrap_or_else(failed))
        .collect();
    Ok(proto::QueueReply {
        partitions,
        ..Default::default()
    })
}

/// Calls [`QueueHandler::append_dead_letters`] on another broker.
///
/// # Errors
/// Fails if the broker does not respond. The batch may or may not be committed.
pub async fn append_dead_letters(
    link: &Link,
    partition: PartitionId,
    batch: Bytes,
) -> Result<Result<(), ErrorCode>, CallFailed> {
    let partition = Some(wire::put_group(partition));
    let request = link.request(proto::AppendDeadLettersRequest { partition, batch });
    let reply = call_with_timeout(
        APPEND_TIMEOUT,
        link.coordinators().append_dead_letters(request),
    )
    .await?;
    Ok(check_code(reply.error_code))
}

pub(super) async fn serve_append(
    handler: &dyn QueueHandler,
    request: proto::AppendDeadLettersRequest,
) -> Result<proto::AppendDeadLettersReply, Status> {
    let partition = wire::group(&request.partition.unwrap_or_default())?;
    let appended = handler.append_dead_letters(partition, request.batch).await;
    let error_code = appended.err().unwrap_or(ErrorCode::NONE).0.into();
    Ok(proto::AppendDeadLettersReply { error_code })
}
