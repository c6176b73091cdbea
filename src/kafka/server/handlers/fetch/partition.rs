//! Authorizes and locates the partitions of a Fetch request.

use std::sync::Arc;

use ottla_base::ids::{Offset, PartitionId, PartitionIndex, TopicId};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch::{LeaderIdAndEpoch, PartitionData};
use ottla_protocol::value::Records;
use ottla_replica::Replica;
use ottla_state::access::Operation;
use ottla_state::tenants::View;

use crate::call::Call;
use crate::error;
use crate::handlers::fetch_session::{FetchPosition, PartitionKey, TopicKey};
use crate::views::ViewState;

/// Whether a requested partition can be read on this broker.
pub(super) enum PartitionLocation {
    /// The topic or partition does not exist, or the client may not read it. This does not end the
    /// wait for the other partitions.
    Unknown,
    /// The partition exists, but this broker cannot serve it now.
    Unserved,
    /// The partition has a replica on this broker.
    Here(Arc<Replica>),
}

/// One partition of a fetch request, with the data read from it so far.
pub(super) struct PartitionRead {
    /// Identifies the partition in notifications: its place in the session if the request is
    /// incremental, and otherwise its index in the request.
    pub(super) token: usize,
    /// Whether the last read succeeded and found the client at the end of the log.
    pub(super) is_idle: bool,
    /// Whether the last read was from a follower in the client's rack.
    pub(super) is_followed: bool,
    pub(super) key: PartitionKey,
    pub(super) want: FetchPosition,
    pub(super) place: PartitionLocation,
    /// The view through which the partition is read, if that filters its records.
    pub(super) view: Option<Arc<ViewState>>,
    pub(super) bytes: usize,
    /// The unused part of the partition's limit, if the read stopped before the end of the log.
    pub(super) unfilled_bytes: usize,
    /// The offset after the last batch that was read.
    pub(super) next_offset: Offset,
    pub(super) data: PartitionData,
}

impl PartitionRead {
    /// Locates a partition, given the result of authorizing and looking up its topic.
    pub(super) fn new(
        call: &Call,
        token: usize,
        key: PartitionKey,
        want: FetchPosition,
        topic: Result<TopicId, ErrorCode>,
    ) -> Self {
        let (mut topic, mut view) = (topic, None);
        let (mut place, mut error_code) = locate(call, &key, topic);
        if let (PartitionLocation::Unknown, Ok(id)) = (&place, topic)
            && let Some(found) = call
                .context
                .controller
                .read(|it| it.tenants().views().by_id(id).cloned())
        {
            let opened = open_view(call, &found);
            topic = opened.as_ref().map(|_| found.source).map_err(|code| *code);
            view = opened.ok();
            (place, error_code) = locate(call, &key, topic);
        }
        let mut data = empty(key.partition, error_code);
        match (&place, topic) {
            (PartitionLocation::Unknown, _) => data.aborted_transactions = Some(Vec::new()),
            (PartitionLocation::Unserved, Ok(topic)) => {
                data.current_leader = current_leader(call, partition_id(topic, &key), error_code);
            }
            _ => {}
        }
        Self {
            token,
            is_idle: false,
            is_followed: false,
            key,
            want,
            place,
            view,
            bytes: 0,
            unfilled_bytes: 0,
            next_offset: Offset(0),
            data,
        }
    }

    /// Adds the batches that were read to the traffic of the topic and the client. Records are
    /// counted by their offsets, because the batches are not parsed.
    pub(super) fn count_traffic(&self, call: &Call) {
        if let PartitionLocation::Here(replica) = &self.place
            && self.bytes > 0
        {
            let offsets = u64::try_from(self.next_offset.0 - self.want.offset).unwrap_or(0);
            replica.traffic().fetched(self.bytes as u64, offsets);
            call.traffic().fetched(self.bytes as u64, offsets);
        }
    }
}

fn empty(partition: i32, error_code: ErrorCode) -> PartitionData {
    PartitionData {
        partition_index: partition,
        error_code,
        high_watermark: -1,
        records: Some(Records::default()),
        ..Default::default()
    }
}

/// Returns the result for a partition whose replica could not be read.
pub(super) fn failed(call: &Call, id: PartitionId, code: ErrorCode) -> PartitionData {
    // The topic may have been deleted while this request waited.
    let is_gone =
        code == ErrorCode::NOT_LEADER_OR_FOLLOWER && !call.context.controller.has_partition(id);
    let code = if is_gone {
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    } else {
        code
    };
    PartitionData {
        current_leader: current_leader(call, id, code),
        ..empty(id.partition.0, code)
    }
}

fn current_leader(call: &Call, id: PartitionId, code: ErrorCode) -> LeaderIdAndEpoch {
    let (leader_id, leader_epoch) = if code == ErrorCode::NOT_LEADER_OR_FOLLOWER {
        call.session.redirect(&call.context, id)
    } else {
        call.context.leader_hint(id)
    };
    LeaderIdAndEpoch {
        leader_id,
        leader_epoch,
    }
}

pub(super) fn partition_id(topic: TopicId, key: &PartitionKey) -> PartitionId {
    PartitionId {
        topic,
        partition: PartitionIndex(key.partition),
    }
}

/// Authorizes and locates each requested partition. If the client claims to be a replica,
/// `as_replica` is the result of its `ClusterAction` check. As in Kafka, a replica needs no other
/// permission.
pub(super) fn resolve(
    call: &Call,
    wanted: Vec<(PartitionKey, FetchPosition)>,
    as_replica: Option<Result<(), ErrorCode>>,
) -> Vec<PartitionRead> {
    // The partitions of a topic are usually adjacent, so cache the last topic's authorization and
    // lookup.
    let mut last: Option<(TopicKey, Result<TopicId, ErrorCode>)> = None;
    let mut parts = Vec::with_capacity(wanted.len());
    for (index, (key, want)) in wanted.into_iter().enumerate() {
        let topic = match &last {
            Some((topic, id)) if *topic == key.topic => *id,
            _ => {
                let id = authorize_topic(call, &key.topic, as_replica);
                last = Some((key.topic.clone(), id));
                id
            }
        };
        parts.push(PartitionRead::new(call, index, key, want, topic));
    }
    parts
}

pub(super) fn authorize_topic(
    call: &Call,
    topic: &TopicKey,
    as_replica: Option<Result<(), ErrorCode>>,
) -> Result<TopicId, ErrorCode> {
    match (as_replica, topic) {
        (Some(allowed), _) => {
            allowed.map_err(|_| ErrorCode::TOPIC_AUTHORIZATION_FAILED)?;
            if let (TopicKey::Id(id), true) = (topic, call.has_tenants) {
                call.readable_name(*id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
            }
        }
        (None, TopicKey::Name(name)) => call.check_topic(Operation::Read, name)?,
        (None, TopicKey::Id(id)) => call.check_topic_id(Operation::Read, *id)?,
    }
    match topic {
        TopicKey::Name(name) => call
            .context
            .controller
            .readable_id(name)
            .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        TopicKey::Id(id) => Ok(*id),
    }
}

fn locate(
    call: &Call,
    key: &PartitionKey,
    topic: Result<TopicId, ErrorCode>,
) -> (PartitionLocation, ErrorCode) {
    let topic = match topic {
        Ok(topic) => topic,
        Err(code) => return (PartitionLocation::Unknown, code),
    };
    let id = partition_id(topic, key);
    if let Some(replica) = call.context.replicas.get(id) {
        return (PartitionLocation::Here(replica), ErrorCode::NONE);
    }
    if !call.context.controller.has_partition(id) {
        let is_unknown_id = matches!(key.topic, TopicKey::Id(_))
            && !call
                .context
                .controller
                .read(|controller| controller.topic_by_id(topic).is_some());
        let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        return (
            PartitionLocation::Unknown,
            if is_unknown_id {
                ErrorCode::UNKNOWN_TOPIC_ID
            } else {
                unknown
            },
        );
    }
    (
        PartitionLocation::Unserved,
        error::missing_partition(&call.context, id),
    )
}

fn open_view(call: &Call, view: &Arc<View>) -> Result<Arc<ViewState>, ErrorCode> {
    check_view(call, view)?;
    let state = call.context.tenants.views.get(view);
    state.map_err(|_| ErrorCode::TOPIC_AUTHORIZATION_FAILED)
}

/// Checks that a view may still serve its source's records.
pub(super) fn check_view(call: &Call, view: &View) -> Result<(), ErrorCode> {
    call.context.controller.read(|it| {
        it.tenants()
            .views()
            .by_id(view.id)
            .ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let why = call.context.why_disabled(it, view);
        why.map_or(Ok(()), |_| Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED))
    })
}
