//! Asks a coordinator for a group with the API of each protocol in turn.

use crate::AdminError;
use ottla_client::Client;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{ConsumerGroupDescribeRequest, DescribeGroupsRequest};

use super::{Group, check, is_missing, missing_from_response, streams};

/// Fetches a group's description from its coordinator.
///
/// # Errors
/// Returns [`AdminError::NoGroup`] if the group does not exist.
pub async fn describe_group(client: &mut Client, name: &str) -> Result<Group, AdminError> {
    let mut coordinator = client.coordinator(name).await?;
    // Brokers before Kafka 3.7 do not support ConsumerGroupDescribe, and later ones may have it
    // disabled.
    if client
        .broker(coordinator)
        .await?
        .version(ApiKey::ConsumerGroupDescribe)
        .is_ok()
    {
        let request = ConsumerGroupDescribeRequest {
            group_ids: vec![name.into()],
            ..Default::default()
        };
        let asked = client.call_coordinator(name, &mut coordinator, &request, |it| {
            Some(it.groups.first()?.error_code)
        });
        let found = asked
            .await?
            .groups
            .into_iter()
            .next()
            .ok_or_else(|| missing_from_response(name))?;
        let refused = [
            ErrorCode::GROUP_ID_NOT_FOUND,
            ErrorCode::UNSUPPORTED_VERSION,
        ]
        .contains(&found.error_code);
        if !refused {
            check(name, found.error_code, found.error_message.as_deref())?;
            return Ok(Group::of_modern(coordinator, found));
        }
    }

    let request = DescribeGroupsRequest {
        groups: vec![name.into()],
        ..DescribeGroupsRequest::default()
    };
    let asked = client.call_coordinator(name, &mut coordinator, &request, |it| {
        Some(it.groups.first()?.error_code)
    });
    let found = asked
        .await?
        .groups
        .into_iter()
        .next()
        .ok_or_else(|| missing_from_response(name))?;
    if is_missing(&found) {
        let streams = Box::pin(streams::describe(client, name, coordinator)).await?;
        return streams.ok_or_else(|| AdminError::NoGroup(name.to_owned()));
    }
    check(name, found.error_code, found.error_message.as_deref())?;
    Ok(Group::of_classic(coordinator, found))
}
