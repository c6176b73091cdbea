//! DeleteGroups.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::delete_groups::DeletableGroupResult;
use ottla_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};
use ottla_protocol::value::Text;
use ottla_state::access::Operation;

use super::group;
use super::share::subscriptions;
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
        let error_code = delete(call, name).await;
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

async fn delete(call: &Call, name: &Text) -> ErrorCode {
    let id = name.detached();
    let asked = group::call_coordinator(call, name, true, move |turn, ticket| {
        turn.shard.delete(&id, turn.committed, ticket, turn.out);
    });
    let code = group::code(asked.await);

    // A share group's subscriptions go last, so that a group that is not empty keeps them. If that
    // step fails, the retry finds no group but completes the deletion.
    let has_subscriptions = call
        .context
        .controller
        .read(|it| it.queues().topics_of(name).next().is_some());
    if has_subscriptions && matches!(code, ErrorCode::NONE | ErrorCode::GROUP_ID_NOT_FOUND) {
        let unsubscribed = subscriptions::unsubscribe(call, name, |_| true).await;
        return unsubscribed.map_or_else(|error| error.code, |_| ErrorCode::NONE);
    }
    code
}
