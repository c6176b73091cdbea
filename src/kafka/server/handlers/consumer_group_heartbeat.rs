//! ConsumerGroupHeartbeat (KIP-848).

use std::collections::BTreeSet;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::consumer_group_heartbeat::TopicPartitions;
use ottla_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use ottla_protocol::value::Text;
use ottla_state::access::Operation;
use ottla_state::groups::consumer::heartbeat::PendingHeartbeat;
use ottla_state::groups::consumer::record::Partitions;
use ottla_state::groups::consumer::{Heartbeat, compile};
use ottla_state::groups::{AclIdentity, GroupResponse};

use super::group;
use crate::call::Call;
use crate::memory::MemoryPermit;

/// The first version in which a member must generate its own member id (KIP-1082).
const MUST_HAVE_ID_FROM: i16 = 1;

/// Handles one ConsumerGroupHeartbeat request.
pub async fn handle(
    call: &Call,
    request: ConsumerGroupHeartbeatRequest,
    memory: &mut MemoryPermit,
) -> ConsumerGroupHeartbeatResponse {
    let mut topics = request.subscribed_topic_names.iter().flatten();
    let allowed = call.check_group(Operation::Read, &request.group_id);
    if let Err(code) = allowed.and_then(|()| {
        topics.try_for_each(|name| call.check_topic(Operation::Describe, &call.qualify(name)))
    }) {
        return error_response(code, None);
    }
    let names = [
        Some(&request.member_id),
        request.instance_id.as_ref(),
        request.rack_id.as_ref(),
    ];
    if names
        .into_iter()
        .flatten()
        .any(|name| name.len() > group::NAME_BYTES_MAX)
    {
        let message = format!(
            "MemberId, InstanceId and RackId may be at most {} bytes long.",
            group::NAME_BYTES_MAX
        );
        return error_response(ErrorCode::INVALID_REQUEST, Some(message));
    }

    let id = request.group_id.detached();
    let group_id = id.clone();
    let must_have_id = call.version() >= MUST_HAVE_ID_FROM;
    let new_id = group::consumer_id(group::new_uuid(call));
    let mut heartbeat = heartbeat(call, request);
    // Compile the regex here rather than in the coordinator, where it would delay other requests.
    match heartbeat
        .regex
        .as_deref()
        .filter(|regex| !regex.is_empty())
        .map(compile)
        .transpose()
    {
        Ok(compiled) => heartbeat.compiled = compiled,
        Err(refusal) => return error_response(refusal.code, Some(refusal.message)),
    }

    // The frame has been freed. Hold its memory permit until the coordinator has processed the
    // copied data.
    let held = std::mem::take(memory);
    let asked = group::call_coordinator(call, &group_id, false, move |turn, ticket| {
        let beat = PendingHeartbeat {
            ticket,
            heartbeat,
            must_have_id,
            new_id,
        };
        turn.shard.consumer_heartbeat(turn.now, &id, beat, turn.out);
        drop(held);
    });
    match asked.await {
        Ok(GroupResponse::Heartbeat(mut response)) => {
            // Filter the assignment, because the regex may have been resolved with another member's
            // permissions.
            if let Some(assignment) = response
                .assignment
                .as_mut()
                .filter(|_| call.is_restricted())
            {
                let name = |it: &TopicPartitions| call.readable_name(it.topic_id);
                assignment
                    .topic_partitions
                    .retain(|it| name(it).is_none_or(|name| call.sees_topic(&name)));
            }
            response
        }
        Ok(other) => panic!("unexpected coordinator response to ConsumerGroupHeartbeat: {other:?}"),
        Err(code) => error_response(code, group::explain(call, code)),
    }
}

fn heartbeat(call: &Call, request: ConsumerGroupHeartbeatRequest) -> Heartbeat {
    let detached = |text: &Option<Text>| text.as_ref().map(Text::detached);
    let principal = &call.session.principal;
    Heartbeat {
        member_id: request.member_id.detached(),
        epoch: request.member_epoch,
        instance_id: detached(&request.instance_id),
        rack_id: detached(&request.rack_id),
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        topics: request
            .subscribed_topic_names
            .map(|names| names.iter().map(Text::detached).collect()),
        regex: detached(&request.subscribed_topic_regex),
        compiled: None,
        assignor: detached(&request.server_assignor),
        owned: request.topic_partitions.map(partitions),
        client_id: Text::from(group::truncate_name(
            call.header.client_id.as_deref().unwrap_or_default(),
        )),
        client_host: format!("/{}", call.peer.ip()).into(),
        viewer: call.is_restricted().then(|| AclIdentity {
            principal: principal.local_name().into(),
            address: call.peer.ip(),
        }),
    }
}

fn partitions(told: Vec<TopicPartitions>) -> Partitions {
    let mut partitions = Partitions::new();
    for told in told {
        let of_topic: &mut BTreeSet<i32> = partitions.entry(told.topic_id).or_default();
        of_topic.extend(told.partitions);
    }
    partitions
}

fn error_response(
    error_code: ErrorCode,
    message: Option<String>,
) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse {
        error_code,
        error_message: message.map(Text::from),
        ..Default::default()
    }
}
