//! DescribeGroups.

use std::collections::HashSet;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_groups::DescribedGroup;
use ottla_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse};
use ottla_protocol::value::Text;
use ottla_state::access::{Operation, ResourceType};
use ottla_state::groups::GroupResponse;
use ottla_state::groups::shard::GroupShard;

use super::group;
use crate::call::Call;

/// The first version that returns an error for an unknown group. Earlier versions report the group
/// as dead (KIP-1043).
const MISSING_GROUPS_FROM: i16 = 6;

/// Handles one DescribeGroups request.
pub async fn handle(call: &Call, request: DescribeGroupsRequest) -> DescribeGroupsResponse {
    let mut groups = Vec::with_capacity(request.groups.len());
    let mut seen = HashSet::new();
    // Describe each group only once even if it is listed repeatedly, because a description can be
    // large.
    for id in request.groups.iter().filter(|id| seen.insert(*id)) {
        let mut described = describe(call, id).await;
        if request.include_authorized_operations && !described.error_code.is_error() {
            described.authorized_operations = call.authorized_operations(ResourceType::Group, id);
        }
        groups.push(described);
    }
    groups.sort_by_key(|group| group.error_code != ErrorCode::GROUP_AUTHORIZATION_FAILED);
    DescribeGroupsResponse {
        groups,
        ..Default::default()
    }
}

async fn describe(call: &Call, id: &Text) -> DescribedGroup {
    if let Err(error_code) = call.check_group(Operation::Describe, id) {
        return DescribedGroup {
            error_code,
            group_id: id.clone(),
            ..Default::default()
        };
    }
    let group_id = id.detached();
    let asked = group::call_coordinator(call, id, false, move |turn, ticket| {
        let described = turn.shard.describe(&group_id);
        turn.out
            .respond(ticket, GroupResponse::Described(described));
    });
    match asked.await {
        Ok(GroupResponse::Described(Some(described))) => described,
        Ok(GroupResponse::Described(None)) if call.version() >= MISSING_GROUPS_FROM => {
            DescribedGroup {
                error_code: ErrorCode::GROUP_ID_NOT_FOUND,
                error_message: Some(format!("There is no group {id}.").into()),
                ..GroupShard::dead(id)
            }
        }
        Ok(GroupResponse::Described(None)) => GroupShard::dead(id),
        Ok(other) => panic!("unexpected coordinator response to DescribeGroups: {other:?}"),
        Err(error_code) => DescribedGroup {
            error_code,
            group_id: id.clone(),
            ..Default::default()
        },
    }
}
