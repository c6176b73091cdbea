//! The configs that a mirror shares with its source topic, and the ACL that fences that topic.

use std::collections::BTreeMap;

use ottla_client::{Client, ClientError, TOPIC_RESOURCE};
use ottla_protocol::messages::DescribeConfigsRequest;
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;
use ottla_state::access::{Acl, Operation, Pattern, Permission, ResourceType};
use ottla_state::topic_config::Values;

use super::translate::{SYNCED, TIMESTAMP_DIFFERENCE, Translated, translate};

const TOPICS_PER_REQUEST: usize = 500;

/// Returns the effective values of each topic's synced configs, or why they cannot be read.
pub async fn synced_configs(
    client: &mut Client,
    topics: &[&str],
) -> Result<BTreeMap<String, Result<Translated, String>>, ClientError> {
    let omitted =
        || Err("the response has no configs: allow the link's user to DescribeConfigs".to_owned());
    let mut all = BTreeMap::from_iter(topics.iter().map(|it| ((*it).to_owned(), omitted())));
    let keys = Vec::from_iter(
        SYNCED
            .into_iter()
            .chain([TIMESTAMP_DIFFERENCE])
            .map(Into::into),
    );
    for topics in topics.chunks(TOPICS_PER_REQUEST) {
        let resources = Vec::from_iter(topics.iter().map(|name| DescribeConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: (*name).into(),
            configuration_keys: Some(keys.clone()),
        }));
        let request = DescribeConfigsRequest {
            resources,
            ..Default::default()
        };
        for result in client.call_any(&request).await?.results {
            let values = result
                .configs
                .iter()
                .filter_map(|it| Some((it.name.to_string(), it.value.as_ref()?.to_string())));
            let values: Values = values.collect();
            let Some(slot) = all.get_mut(&*result.resource_name) else {
                continue;
            };
            if result.error_code.is_error() {
                *slot = Err(format!(
                    "DescribeConfigs failed with {}: allow the link's user to DescribeConfigs",
                    result.error_code
                ));
            } else if values.contains_key("cleanup.policy") {
                *slot = translate(&values);
            }
        }
    }
    Ok(all)
}

/// The end of a link's warning about the source's fences.
pub const FENCE_WARNING: &str = "counts as a fence, and is not copied";

/// Returns the ACL that denies all users Write on a topic.
#[must_use]
pub fn fence_of(topic: &str) -> Acl {
    Acl {
        resource_type: ResourceType::Topic,
        name: topic.to_owned(),
        pattern: Pattern::Literal,
        principal: "User:*".to_owned(),
        host: "*".to_owned(),
        operation: Operation::Write,
        permission: Permission::Deny,
    }
}
