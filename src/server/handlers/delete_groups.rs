//! DeleteGroups.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::delete_groups::DeletableGroupResult;
use ottla_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};
use ottla_state::access::Operation;

use super::group;
use crate::call::Call;

/// Handles one DeleteGroups request.
pub async fn handle(call: &Call, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let mut results = Vec::with_capacity(request.groups_names.len());
    for name in &request.groups_names {
        if let Err(error_code) = call.check_group(Operation::Delete, name) {
            results.push(DeletableGroupResult {
                group_id: name.clone(),
                error_code,
                error_message: None,
            });
            continue;
        }
        let id = name.detached();
        let asked = group::call_coordinator(call, name, true, move |turn, ticket| {
            turn.shard.delete(&id, turn.committed, ticket, turn.out);
        });
        let error_code = group::code(asked.await);
        results.push(DeletableGroupResult {
            group_id: name.clone(),
            error_code,
            error_message: None,
        });
    }
    results.sort_by_key(|result| result.error_code == ErrorCode::GROUP_AUTHORIZATION_FAILED);
    DeleteGroupsResponse {
        results,
        ..Default::default()
    }
}
