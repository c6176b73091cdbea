//! Lists groups.

use ottla_client::{Client, ClientError};
use ottla_protocol::messages::ListGroupsRequest;
use ottla_protocol::messages::list_groups::ListedGroup;

/// Queries every broker and returns all groups that the client is authorized to see.
pub async fn all_groups(client: &mut Client) -> Result<Vec<ListedGroup>, ClientError> {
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
