//! Finds the groups that have configs, and reads those.

use std::collections::BTreeMap;

use ottla_client::{Client, ClientError};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;
use ottla_protocol::messages::list_groups::ListedGroup;
use ottla_protocol::messages::{DescribeConfigsRequest, ListConfigResourcesRequest};
use ottla_state::topic_config::Values;

/// The resource type of a client metrics subscription.
pub const CLIENT_METRICS_RESOURCE: i8 = 16;
/// The resource type of a group.
pub const GROUP_RESOURCE: i8 = 32;
/// The source of a config that is set on the group itself.
pub const SOURCE_GROUP: i8 = 8;
const GROUPS_PER_REQUEST: usize = 500;

/// Lists the resources of a type that have configs. Returns `None` if the broker cannot list them.
pub async fn list_resources(
    client: &mut Client,
    resource_type: i8,
) -> Result<Option<Vec<String>>, ClientError> {
    // Version 0 has no types, and lists client metrics subscriptions.
    let resource_types = match client.any().await?.version(ApiKey::ListConfigResources) {
        Ok(1..) => vec![resource_type],
        Ok(_) if resource_type == CLIENT_METRICS_RESOURCE => Vec::new(),
        _ => return Ok(None),
    };
    let response = client
        .call_any(&ListConfigResourcesRequest { resource_types })
        .await?;
    if [ErrorCode::INVALID_REQUEST, ErrorCode::UNSUPPORTED_VERSION].contains(&response.error_code) {
        return Ok(None);
    }
    ClientError::check("ListConfigResources", response.error_code, None)?;
    let names = response.config_resources.iter();
    Ok(Some(names.map(|it| it.resource_name.to_string()).collect()))
}

/// Returns the groups that may have configs. Kafka 4.0 has them, but cannot list them.
#[must_use]
pub fn configurable(groups: &[ListedGroup]) -> Vec<String> {
    let is_classic = |it: &ListedGroup| ["", "classic"].contains(&&*it.group_type.to_lowercase());
    let groups = groups.iter().filter(|it| !is_classic(it));
    groups.map(|it| it.group_id.to_string()).collect()
}

/// Returns the configs that are set on each group, or the error for it.
pub async fn overrides(
    client: &mut Client,
    groups: &[String],
) -> Result<BTreeMap<String, Result<Values, ErrorCode>>, ClientError> {
    let mut all = BTreeMap::new();
    for groups in groups.chunks(GROUPS_PER_REQUEST) {
        let resources = groups.iter().map(|it| DescribeConfigsResource {
            resource_type: GROUP_RESOURCE,
            resource_name: it.as_str().into(),
            configuration_keys: None,
        });
        let request = DescribeConfigsRequest {
            resources: resources.collect(),
            ..Default::default()
        };
        for result in client.call_any(&request).await?.results {
            let own = (result.configs.iter()).filter(|it| it.config_source == SOURCE_GROUP);
            let own =
                own.filter_map(|it| Some((it.name.to_string(), it.value.as_ref()?.to_string())));
            let outcome = match result.error_code {
                ErrorCode::NONE => Ok(own.collect()),
                code => Err(code),
            };
            all.insert(result.resource_name.to_string(), outcome);
        }
    }
    Ok(all)
}
