//! ListGroups: the groups that this broker coordinates.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::list_groups::ListedGroup;
use ottla_protocol::messages::{ListGroupsRequest, ListGroupsResponse};
use ottla_protocol::value::Text;
use ottla_state::access::{Operation, ResourceType};
use ottla_state::groups::GroupResponse;
use ottla_state::metadata::CoordinatorKind;

use super::group;
use crate::call::Call;

/// Handles one ListGroups request.
pub async fn handle(call: &Call, request: ListGroupsRequest) -> ListGroupsResponse {
    let mut groups = Vec::new();
    for id in call
        .context
        .controller
        .read(|controller| controller.coordinator_partitions(CoordinatorKind::Group))
    {
        let namespace = call.namespace().to_owned();
        let asked = group::call_partition_coordinator(call, id, false, move |turn, ticket| {
            let listed = turn.shard.list_in(&namespace);
            turn.out.respond(ticket, GroupResponse::Listed(listed));
        });
        match asked.await {
            Ok(GroupResponse::Listed(listed)) => groups.extend(listed),
            Ok(other) => panic!("unexpected coordinator response to ListGroups: {other:?}"),
            // Another broker coordinates this partition.
            Err(ErrorCode::NOT_COORDINATOR) if call.context.node.has_peers() => {}
            // Return a retriable error. `NOT_COORDINATOR` would be meaningless, because clients
            // send ListGroups to every broker.
            Err(_) => {
                let error_code = ErrorCode::COORDINATOR_NOT_AVAILABLE;
                return ListGroupsResponse {
                    error_code,
                    ..Default::default()
                };
            }
        }
    }

    let is_one_of = |filter: &[Text], value: &Text| {
        filter.is_empty()
            || filter
                .iter()
                .any(|wanted| wanted.eq_ignore_ascii_case(value))
    };
    groups.retain(|group: &ListedGroup| {
        call.lists(&group.group_id)
            && is_one_of(&request.states_filter, &group.group_state)
            && is_one_of(&request.types_filter, &group.group_type)
    });
    if !call.may_cluster(Operation::Describe) {
        groups.retain(|group| call.may(Operation::Describe, ResourceType::Group, &group.group_id));
    }
    ListGroupsResponse {
        groups,
        ..Default::default()
    }
}
