//! ShareGroupDescribe.

use std::collections::HashSet;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::share_group_describe::DescribedGroup;
use ottla_protocol::messages::{ShareGroupDescribeRequest, ShareGroupDescribeResponse};
use ottla_protocol::value::Text;
use ottla_queue::QueueError;
use ottla_state::access::{Operation, ResourceType};

use super::{check_group_id, denied, on_coordinator};
use crate::call::Call;

/// Handles one ShareGroupDescribe request.
pub async fn handle(call: &Call, request: ShareGroupDescribeRequest) -> ShareGroupDescribeResponse {
    let (mut groups, mut seen) = (Vec::new(), HashSet::new());
    // Describe each group only once, because a description can be large.
    for id in request.group_ids.iter().filter(|id| seen.insert(*id)) {
        groups.push(match describe(call, id).await {
            Ok(described) if request.include_authorized_operations => DescribedGroup {
                authorized_operations: call.authorized_operations(ResourceType::Group, id),
                ..described
            },
            Ok(described) => described,
            Err(error) => DescribedGroup {
                error_code: error.code,
                error_message: Some(error.message.into()),
                group_id: id.clone(),
                ..Default::default()
            },
        });
    }
    groups.sort_by_key(|group| group.error_code != ErrorCode::GROUP_AUTHORIZATION_FAILED);
    ShareGroupDescribeResponse {
        groups,
        ..Default::default()
    }
}

async fn describe(call: &Call, group: &Text) -> Result<DescribedGroup, QueueError> {
    call.check_group(Operation::Describe, group)
        .map_err(denied)?;
    check_group_id(group, ErrorCode::INVALID_GROUP_ID)?;

    let id = group.detached();
    let described = on_coordinator(call, group, move |turn| {
        turn.shard.describe_share_group(&id, turn.out)
    })
    .await?;
    let mut assigned = described
        .members
        .iter()
        .flat_map(|it| &it.assignment.topic_partitions);
    if !assigned.all(|topic| call.sees_local_topic(&topic.topic_name)) {
        let why = "The group has described topic(s) that the client is not authorized to describe.";
        return Err(QueueError::new(ErrorCode::TOPIC_AUTHORIZATION_FAILED, why));
    }
    Ok(described)
}
