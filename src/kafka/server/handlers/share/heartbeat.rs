//! ShareGroupHeartbeat.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_base::ids::TopicId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use ottla_protocol::value::Text;
use ottla_queue::QueueError;
use ottla_rpc::queue_calls::QueueAction;
use ottla_state::access::{Operation, ResourceType};
use ottla_state::groups::share::{ShareHeartbeat, ShareMember};
use tokio::time::{Duration, Instant};

use super::session::check_member_id;
use super::subscriptions::{check_limits, partitions_of, subscribe};
use super::{check_group_id, denied, on_coordinator};
use crate::call::Call;
use crate::handlers::group::{NAME_BYTES_MAX, truncate_name};

/// How long a heartbeat waits for new partitions to open. The others open on their first fetch.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// Handles one ShareGroupHeartbeat request.
pub async fn handle(
    call: &Call,
    request: ShareGroupHeartbeatRequest,
) -> ShareGroupHeartbeatResponse {
    heartbeat(call, request)
        .await
        .unwrap_or_else(|error| ShareGroupHeartbeatResponse {
            error_code: error.code,
            error_message: Some(error.message.into()),
            ..Default::default()
        })
}

async fn heartbeat(
    call: &Call,
    request: ShareGroupHeartbeatRequest,
) -> Result<ShareGroupHeartbeatResponse, QueueError> {
    call.check_group(Operation::Read, &request.group_id)
        .map_err(denied)?;
    check_group_id(&request.group_id, ErrorCode::INVALID_REQUEST)?;
    check_member_id(&request.member_id)?;
    let names: BTreeSet<&Text> = request.subscribed_topic_names.iter().flatten().collect();
    for name in &names {
        let name = call.qualify(name);
        call.check_topic(Operation::Describe, &name)
            .map_err(denied)?;
        if let Some(why) = call.context.controller.read(|it| it.why_not_a_topic(&name)) {
            return Err(QueueError::new(ErrorCode::INVALID_REQUEST, why));
        }
    }
    if names
        .iter()
        .copied()
        .chain(&request.rack_id)
        .any(|name| name.len() > NAME_BYTES_MAX)
    {
        let why = format!("RackId and topic names may be at most {NAME_BYTES_MAX} bytes long.");
        return Err(QueueError::new(ErrorCode::INVALID_REQUEST, why));
    }

    // A subscription can hold back retention, so it needs the permission to read the topic.
    let controller = &call.context.controller;
    let may_read = |id: &TopicId| {
        let may = |name: Text| call.may(Operation::Read, ResourceType::Topic, &name);
        controller.topic_name(*id).is_some_and(may)
    };
    // Check the limits first, so that a rejected member does not join the group.
    let named = names
        .iter()
        .filter_map(|name| controller.topic_id(&call.qualify(name)));
    check_limits(call, &request.group_id, &named.filter(may_read).collect())?;

    let heartbeat = ShareHeartbeat {
        member: ShareMember {
            member_id: request.member_id.detached(),
            rack_id: request.rack_id.as_ref().map(Text::detached),
            client_id: truncate_name(call.header.client_id.as_deref().unwrap_or_default()).into(),
            client_host: format!("/{}", call.peer.ip()).into(),
            topics: names.into_iter().map(Text::detached).collect(),
        },
        epoch: request.member_epoch,
        has_topics: request.subscribed_topic_names.is_some(),
    };
    let (group, id) = (&request.group_id, request.group_id.detached());
    let member = heartbeat.member.member_id.clone();
    let connection = Arc::downgrade(&call.session);
    let (response, topics) = on_coordinator(call, group, move |turn| {
        let accepted = turn
            .shard
            .share_heartbeat(turn.now, &id, heartbeat, turn.out)?;
        turn.shard.watch_share_member(&id, &member, connection);
        Ok(accepted)
    })
    .await?;

    let readable: BTreeSet<TopicId> = topics.into_iter().filter(may_read).collect();
    let added = subscribe(call, group, readable.clone()).await?;

    // Open the partitions before responding, so that `latest` means the time of the join. A joining
    // member opens all of its topics, in case the member that added them has not finished.
    let opened = match request.subscribed_topic_names {
        Some(_) => readable,
        None => added,
    };
    if !opened.is_empty() {
        let (partitions, deadline) = (partitions_of(call, opened), Instant::now() + OPEN_TIMEOUT);
        call.context
            .queues
            .on_leaders(QueueAction::Open, group, partitions, deadline)
            .await;
    }
    Ok(response)
}
