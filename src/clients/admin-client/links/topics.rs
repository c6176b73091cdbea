//! The configs that a mirror shares with its source topic, and the ACL that fences that topic.

use std::collections::BTreeMap;

use ottla_client::{Client, ClientError, TOPIC_RESOURCE};
use ottla_protocol::messages::DescribeConfigsRequest;
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;
use ottla_state::access::{Acl, Operation, Pattern, Permission, ResourceType};
use ottla_state::topic_config::{self, Values};

/// What applications depend on. Replication, tiering and durability stay local.
const SYNCED: [&str; 18] = [
    "cleanup.policy",
    "compression.gzip.level",
    "compression.type",
    "compression.zstd.level",
    "delete.retention.ms",
    "errors.deadletterqueue.group.enable",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "ottla.retention.wait.for.queues",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
];
const TOPICS_PER_REQUEST: usize = 500;

/// Returns the effective values of each topic's synced configs, or why they cannot be read.
pub async fn synced_configs(
    client: &mut Client,
    topics: &[&str],
) -> Result<BTreeMap<String, Result<Values, String>>, ClientError> {
    let omitted = || Err("the response has no configs".to_owned());
    let mut all = BTreeMap::from_iter(topics.iter().map(|it| ((*it).to_owned(), omitted())));
    for topics in topics.chunks(TOPICS_PER_REQUEST) {
        let resources = Vec::from_iter(topics.iter().map(|name| DescribeConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: (*name).into(),
            configuration_keys: Some(SYNCED.map(Into::into).into()),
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
            let values: Values = values
                .filter(|(name, value)| is_synced(name, value))
                .collect();
            let Some(slot) = all.get_mut(&*result.resource_name) else {
                continue;
            };
            if result.error_code.is_error() {
                *slot = Err(format!("DescribeConfigs failed with {}", result.error_code));
            } else if values.contains_key("cleanup.policy") {
                *slot = Ok(values);
            }
        }
    }
    Ok(all)
}

/// Older brokers allow smaller segments, which no application depends on.
fn is_synced(name: &str, value: &str) -> bool {
    let is_valid = || topic_config::find(name).is_some_and(|it| it.check(value).is_ok());
    SYNCED.contains(&name) && (!name.starts_with("segment.") || is_valid())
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
