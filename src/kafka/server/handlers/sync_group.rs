//! SyncGroup.

use ottla_protocol::messages::{SyncGroupRequest, SyncGroupResponse};
use ottla_protocol::value::Text;
use ottla_state::groups::GroupResponse;
use ottla_state::groups::classic::{MemberIdentity, SyncRequest};

use super::group;
use crate::call::Call;
use crate::memory::MemoryPermit;

/// Handles one SyncGroup request.
pub async fn handle(
    call: &Call,
    request: SyncGroupRequest,
    memory: &mut MemoryPermit,
) -> SyncGroupResponse {
    let id = request.group_id.detached();
    let member = MemberIdentity {
        member_id: request.member_id.detached(),
        instance_id: request.group_instance_id.as_ref().map(Text::detached),
        generation: request.generation_id,
    };
    let protocol_type = request.protocol_type.as_ref().map(Text::detached);
    let protocol_name = request.protocol_name.as_ref().map(Text::detached);
    let assignments = request.assignments.iter();
    let assignments: Vec<_> = assignments
        .map(|share| {
            (
                share.member_id.detached(),
                bytes::Bytes::copy_from_slice(&share.assignment),
            )
        })
        .collect();
    let group_id = id.clone();

    // The response can take minutes, so free the frame now. Hold its memory permit until the
    // coordinator has processed the copied data.
    drop(request);
    let held = std::mem::take(memory);
    let asked = group::call_coordinator_as_member(call, &group_id, move |turn, ticket| {
        let sync = SyncRequest {
            ticket,
            member,
            protocol_type,
            protocol_name,
            assignments,
        };
        turn.shard.sync(turn.now, &id, sync, turn.out);
        drop(held);
    });
    match asked.await {
        Ok(GroupResponse::Sync(response)) => response,
        Ok(other) => panic!("unexpected coordinator response to SyncGroup: {other:?}"),
        Err(error_code) => SyncGroupResponse {
            error_code,
            ..Default::default()
        },
    }
}
