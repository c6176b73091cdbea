//! Heartbeat.

use ottla_protocol::messages::{HeartbeatRequest, HeartbeatResponse};
use ottla_protocol::value::Text;
use ottla_state::groups::classic::MemberIdentity;

use super::group;
use crate::call::Call;

/// Handles one Heartbeat request.
pub async fn handle(call: &Call, request: HeartbeatRequest) -> HeartbeatResponse {
    let id = request.group_id.detached();
    let member = MemberIdentity {
        member_id: request.member_id.detached(),
        instance_id: request.group_instance_id.as_ref().map(Text::detached),
        generation: request.generation_id,
    };
    let asked = group::call_coordinator_as_member(call, &request.group_id, move |turn, ticket| {
        turn.shard
            .heartbeat(turn.now, &id, ticket, &member, turn.out);
    });
    HeartbeatResponse {
        error_code: group::code(asked.await),
        ..Default::default()
    }
}
