//! LeaveGroup.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::leave_group::MemberResponse;
use ottla_protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};
use ottla_protocol::value::Text;
use ottla_state::groups::GroupResponse;

use super::group;
use crate::call::Call;

/// The first version in which several members can leave at once (KIP-345).
const MANY_FROM: i16 = 3;

/// Handles one LeaveGroup request.
pub async fn handle(call: &Call, request: LeaveGroupRequest) -> LeaveGroupResponse {
    let is_many = call.version() >= MANY_FROM;
    let id = request.group_id.detached();
    let members: Vec<(Text, Option<Text>)> = if is_many {
        let of = request.members.iter();
        of.map(|member| {
            (
                member.member_id.detached(),
                member.group_instance_id.as_ref().map(Text::detached),
            )
        })
        .collect()
    } else {
        vec![(request.member_id.detached(), None)]
    };

    let named = members.clone();
    let asked = group::call_coordinator_as_member(call, &request.group_id, move |turn, ticket| {
        turn.shard.leave(turn.now, &id, ticket, &members, turn.out);
    });
    let codes = match asked.await {
        Ok(GroupResponse::Left(Some(codes))) => codes,
        Ok(GroupResponse::Left(None)) => vec![ErrorCode::UNKNOWN_MEMBER_ID; named.len()],
        Ok(other) => panic!("unexpected coordinator response to LeaveGroup: {other:?}"),
        Err(code) => return failed(code),
    };

    if !is_many {
        return failed(
            codes
                .first()
                .copied()
                .unwrap_or(ErrorCode::UNKNOWN_MEMBER_ID),
        );
    }
    let responses =
        named
            .into_iter()
            .zip(codes)
            .map(
                |((member_id, group_instance_id), error_code)| MemberResponse {
                    member_id,
                    group_instance_id,
                    error_code,
                },
            );
    LeaveGroupResponse {
        members: responses.collect(),
        ..Default::default()
    }
}

fn failed(error_code: ErrorCode) -> LeaveGroupResponse {
    LeaveGroupResponse {
        error_code,
        ..Default::default()
    }
}
