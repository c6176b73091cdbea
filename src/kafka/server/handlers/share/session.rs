//! The steps that ShareFetch and ShareAcknowledge have in common.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::ids::{BrokerId, PartitionId, PartitionIndex, TopicId};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::share_fetch::{AcknowledgementBatch, LeaderIdAndEpoch, NodeEndpoint};
use ottla_protocol::value::Text;
use ottla_queue::{PendingCommit, QueueError, SessionRequest, ShareSession};
use ottla_state::access::Operation;

use super::{check_group_id, denied};
use crate::brokers::BrokerEndpoint;
use crate::call::Call;

/// The maximum length of a member ID, as in Kafka. It fits a UUID.
const MEMBER_ID_BYTES_MAX: usize = 36;

/// The acknowledgements of a request, by partition.
pub(super) type Acknowledgements = BTreeMap<PartitionId, Vec<AcknowledgementBatch>>;
/// The acknowledgements that have been applied or rejected, by partition.
pub(super) type PendingAcknowledgements = Vec<(PartitionId, Result<PendingCommit, QueueError>)>;

pub(super) const fn partition_id(topic: TopicId, index: i32) -> PartitionId {
    PartitionId {
        topic,
        partition: PartitionIndex(index),
    }
}

pub(super) fn check_member_id(member: &str) -> Result<(), QueueError> {
    if member.is_empty() || member.len() > MEMBER_ID_BYTES_MAX {
        let why = format!("MemberId must be 1 to {MEMBER_ID_BYTES_MAX} bytes long.");
        return Err(QueueError::new(ErrorCode::INVALID_REQUEST, why));
    }
    Ok(())
}

/// Validates and authorizes the fields that identify a request's session.
pub(super) fn session_request(
    call: &Call,
    group: Option<Text>,
    member: Option<Text>,
    epoch: i32,
) -> Result<SessionRequest, QueueError> {
    let (group, member) = (group.unwrap_or_default(), member.unwrap_or_default());
    check_group_id(&group, ErrorCode::INVALID_REQUEST)?;
    call.check_group(Operation::Read, &group).map_err(denied)?;
    check_member_id(&member)?;
    Ok(SessionRequest {
        group,
        member,
        epoch,
        connection: call.connection,
    })
}

pub(super) fn authorize_read(call: &Call, id: PartitionId) -> Result<(), QueueError> {
    call.check_topic_id(Operation::Read, id.topic)
        .map_err(denied)
}

/// Applies a request's acknowledgements, and closes the session if the request asks for that.
pub(super) fn acknowledge(
    call: &Call,
    (request, session): (&SessionRequest, &ShareSession),
    acknowledgements: Acknowledgements,
    may_renew: bool,
) -> PendingAcknowledgements {
    let queues = &call.context.queues;
    let apply = |(id, batches): (PartitionId, Vec<_>)| {
        let allowed = authorize_read(call, id);
        (
            id,
            allowed.and_then(|()| queues.acknowledge(session, id, &batches, may_renew)),
        )
    };
    let pending = acknowledgements.into_iter().map(apply).collect();
    if request.closes() {
        queues.close_session(session);
    }
    pending
}

/// Waits until each partition's acknowledgements are committed, and returns the outcomes.
pub(super) async fn await_commits(
    pending: PendingAcknowledgements,
) -> Vec<(PartitionId, Result<(), QueueError>)> {
    let wait = |(id, pending): (PartitionId, Result<PendingCommit, QueueError>)| async move {
        match pending {
            Ok(commit) => (id, commit.wait().await),
            Err(error) => (id, Err(error)),
        }
    };
    futures::future::join_all(pending.into_iter().map(wait)).await
}

/// Converts an outcome into an error code and message, and records any error in the metrics.
pub(super) fn error_fields(
    call: &Call,
    outcome: Result<(), QueueError>,
) -> (ErrorCode, Option<Text>) {
    let Err(QueueError { code, message }) = outcome else {
        return (ErrorCode::NONE, None);
    };
    call.context.metrics.error(call.header.api.key(), code.0);
    (code, Some(message.into()))
}

pub(super) fn lock_duration_ms(call: &Call, session: &ShareSession) -> i32 {
    call.context
        .controller
        .read(|it| it.queues().config(session.group()).lock_ms)
}

/// The leaders that a response refers clients to.
#[derive(Default)]
pub(super) struct LeaderHints(BTreeSet<i32>);

impl LeaderHints {
    /// Returns the `current_leader` field for a partition that has these error codes.
    pub(super) fn of(
        &mut self,
        call: &Call,
        id: PartitionId,
        codes: &[ErrorCode],
    ) -> LeaderIdAndEpoch {
        if codes.iter().all(|code| *code == ErrorCode::NONE) {
            return LeaderIdAndEpoch::default();
        }
        if !codes.contains(&ErrorCode::NOT_LEADER_OR_FOLLOWER) {
            // Kafka sends zeros, which franz-go takes for a move to broker 0.
            return LeaderIdAndEpoch {
                leader_id: -1,
                leader_epoch: -1,
            };
        }
        let (leader_id, leader_epoch) = call.context.leader_hint(id);
        self.0.insert(leader_id);
        LeaderIdAndEpoch {
            leader_id,
            leader_epoch,
        }
    }

    pub(super) fn endpoints(self, call: &Call) -> Vec<NodeEndpoint> {
        let known = self
            .0
            .into_iter()
            .filter_map(|id| call.session.endpoint(&call.context, BrokerId(id)));
        let convert = |BrokerEndpoint {
                           id,
                           host,
                           port,
                           rack,
                       }| NodeEndpoint {
            node_id: id.0,
            host,
            port,
            rack,
        };
        known.map(convert).collect()
    }
}

/// Groups the results of partitions, which are in order, by topic.
pub(super) fn by_topic<T>(
    results: impl IntoIterator<Item = (PartitionId, T)>,
) -> Vec<(TopicId, Vec<T>)> {
    let mut topics: Vec<(TopicId, Vec<T>)> = Vec::new();
    for (id, result) in results {
        match topics.last_mut() {
            Some((topic, partitions)) if *topic == id.topic => partitions.push(result),
            _ => topics.push((id.topic, vec![result])),
        }
    }
    topics
}
