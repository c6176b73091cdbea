//! ConsumerGroupDescribe (KIP-848).

use std::collections::HashSet;

use ottla_base::namespace::local;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::consumer_group_describe::DescribedGroup;
use ottla_protocol::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};
use ottla_protocol::value::Text;
use ottla_state::access::{Operation, ResourceType};
use ottla_state::groups::GroupResponse;

use super::group;
use crate::call::Call;

/// Handles one ConsumerGroupDescribe request.
pub async fn handle(
    call: &Call,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let mut groups = Vec::with_capacity(request.group_ids.len());
    let mut seen = HashSet::new();
    // Describe each group only once even if it is listed repeatedly, because a description can be
    // large.
    for id in request.group_ids.iter().filter(|id| seen.insert(*id)) {
        let mut described = describe(call, id).await;
        if request.include_authorized_operations && !described.error_code.is_error() {
            described.authorized_operations = call.authorized_operations(ResourceType::Group, id);
        }
        groups.push(described);
    }
    groups.sort_by_key(|group| group.error_code != ErrorCode::GROUP_AUTHORIZATION_FAILED);
    ConsumerGroupDescribeResponse {
        groups,
        ..Default::default()
    }
}

fn sees_topics(call: &Call, group: &DescribedGroup) -> bool {
    let assignments = group
        .members
        .iter()
        .flat_map(|member| [&member.assignment, &member.target_assignment]);
    assignments
        .flat_map(|assignment| &assignment.topic_partitions)
        .all(|topic| call.sees_local_topic(&topic.topic_name))
}

async fn describe(call: &Call, id: &Text) -> DescribedGroup {
    let failed = |error_code| DescribedGroup {
        error_code,
        group_id: id.clone(),
        ..Default::default()
    };
    if let Err(code) = call.check_group(Operation::Describe, id) {
        return failed(code);
    }
    if local(id).is_empty() {
        return failed(ErrorCode::INVALID_GROUP_ID);
    }

    let group_id = id.detached();
    let asked = group::call_coordinator(call, id, false, move |turn, ticket| {
        let described = turn.shard.describe_consumers(&group_id);
        turn.out
            .respond(ticket, GroupResponse::DescribedConsumers(described));
    });
    match asked.await {
        Ok(GroupResponse::DescribedConsumers(described))
            if !call.is_restricted() || sees_topics(call, &described) =>
        {
            described
        }
        Ok(GroupResponse::DescribedConsumers(_)) => DescribedGroup {
            error_message: Some(
                "The group has described topic(s) that the client is not authorized to describe."
                    .into(),
            ),
            ..failed(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
        },
        Ok(other) => panic!("unexpected coordinator response to ConsumerGroupDescribe: {other:?}"),
        Err(code) => failed(code),
    }
}
