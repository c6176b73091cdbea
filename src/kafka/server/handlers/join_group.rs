//! JoinGroup.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{JoinGroupRequest, JoinGroupResponse};
use ottla_protocol::value::Text;
use ottla_state::access::Operation;
use ottla_state::groups::GroupResponse;
use ottla_state::groups::classic::JoinRequest;

use super::group;
use crate::call::Call;
use crate::memory::MemoryPermit;

/// The first version in which a new member is assigned a member id and must rejoin with it
/// (KIP-394).
const MUST_KNOW_ID_FROM: i16 = 4;
/// The first version in which the protocol's name may be null.
const NULL_PROTOCOL_FROM: i16 = 7;
/// The first version in which the coordinator can tell the group leader to skip the assignment
/// (KIP-814).
const SKIP_ASSIGNMENT_FROM: i16 = 9;

/// The maximum number of protocols per member. The limit bounds the cost of comparing the protocols
/// of all members. Clients list one to four.
const PROTOCOLS_MAX: usize = 100;

/// Handles one JoinGroup request.
pub async fn handle(
    call: &Call,
    request: JoinGroupRequest,
    memory: &mut MemoryPermit,
) -> JoinGroupResponse {
    let version = call.version();
    if let Err(code) = call.check_group(Operation::Read, &request.group_id) {
        return error_response(version, Text::default(), code);
    }
    let too_long = request
        .group_instance_id
        .as_ref()
        .is_some_and(|id| id.len() > group::NAME_BYTES_MAX);
    if too_long || request.protocols.len() > PROTOCOLS_MAX {
        let error_code = if too_long {
            ErrorCode::INVALID_REQUEST
        } else {
            ErrorCode::INCONSISTENT_GROUP_PROTOCOL
        };
        return error_response(version, request.member_id, error_code);
    }

    let client_id = Text::from(group::truncate_name(
        call.header.client_id.as_deref().unwrap_or_default(),
    ));
    let instance_id = request.group_instance_id.as_ref().map(Text::detached);
    let uuid = group::new_uuid(call);
    let new_id = group::classic_id(uuid, &client_id, instance_id.as_deref());
    let new_consumer_id = group::consumer_id(uuid);
    let member_id = request.member_id.detached();
    let peer = call.peer.ip();
    let id = request.group_id.detached();
    let protocols = request.protocols.iter();
    let protocols: Vec<_> = protocols
        .map(|protocol| {
            (
                protocol.name.detached(),
                bytes::Bytes::copy_from_slice(&protocol.metadata),
            )
        })
        .collect();
    let protocol_type = request.protocol_type.detached();
    let (session_timeout_ms, rebalance_timeout_ms) =
        (request.session_timeout_ms, request.rebalance_timeout_ms);
    let asked_id = member_id.clone();
    let group_id = id.clone();

    // The response can take minutes, so free the frame now. Hold its memory permit until the
    // coordinator has processed the copied data.
    drop(request);
    let held = std::mem::take(memory);
    let asked = group::call_coordinator(call, &group_id, false, move |turn, ticket| {
        let join = JoinRequest {
            ticket,
            member_id,
            instance_id,
            client_id,
            client_host: format!("/{peer}").into(),
            session_timeout_ms,
            rebalance_timeout_ms,
            protocol_type,
            protocols,
            new_id,
            new_consumer_id,
            must_know_id: version >= MUST_KNOW_ID_FROM,
            can_skip_assignment: version >= SKIP_ASSIGNMENT_FROM,
        };
        turn.shard.join(turn.now, &id, join, turn.out);
        drop(held);
    });

    let mut response = match asked.await {
        Ok(GroupResponse::Join(response)) => response,
        Ok(other) => panic!("unexpected coordinator response to JoinGroup: {other:?}"),
        Err(error_code) => return error_response(version, asked_id, error_code),
    };
    if response.error_code.is_error() {
        response.protocol_name = None;
    }
    if version < NULL_PROTOCOL_FROM {
        response.protocol_name.get_or_insert_default();
    }
    response
}

fn error_response(version: i16, member_id: Text, error_code: ErrorCode) -> JoinGroupResponse {
    let protocol_name = (version < NULL_PROTOCOL_FROM).then(Text::default);
    JoinGroupResponse {
        error_code,
        member_id,
        protocol_name,
        ..Default::default()
    }
}
