//! Lists groups.

use ottla_client::{Client, ClientError};
use ottla_protocol::messages::ListGroupsRequest;
use ottla_protocol::messages::list_groups::ListedGroup;
use ottla_state::metadata::names::OFFSETS_TOPIC;

/// Returns all groups that the client is authorized to see. Fails while a coordinator is offline.
pub async fn all_groups(client: &mut Client) -> Result<Vec<ListedGroup>, ClientError> {
    let groups = available_groups(client).await?;
    check_coordinators(client).await.map(|()| groups)
}

/// Fails if a group coordinator is offline.
pub async fn check_coordinators(client: &mut Client) -> Result<(), ClientError> {
    let topics = client.metadata(Some(&[OFFSETS_TOPIC]), false).await?.topics;
    let mut partitions = topics.iter().flat_map(|it| &it.partitions);
    match partitions.find(|it| !client.is_served(it)) {
        Some(it) => Err(ClientError::NoLeader {
            topic: OFFSETS_TOPIC.to_owned(),
            partition: it.partition_index,
        }),
        None => Ok(()),
    }
}

/// Queries every broker. The groups of an offline coordinator are omitted without an error.
pub async fn available_groups(client: &mut Client) -> Result<Vec<ListedGroup>, ClientError> {
    let brokers: Vec<i32> = client.brokers().keys().copied().collect();
    let mut groups = Vec::new();
    for broker in brokers {
        let response = client
            .call_broker(broker, &ListGroupsRequest::default())
            .await?;
        ClientError::check(
            &format!("ListGroups of broker {broker}"),
            response.error_code,
            None,
        )?;
        groups.extend(response.groups);
    }
    Ok(groups)
}
