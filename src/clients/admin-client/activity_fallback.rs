//! Reads the size, message count and retention of topics with Kafka's APIs, for clusters that do not
//! support OttlaDescribeActivity.

use std::collections::BTreeMap;

use ottla_client::{Client, ClientError};
use ottla_protocol::messages::DescribeConfigsRequest;
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;

use crate::activity_model::{TopicActivities, TopicActivity, known_policy};
use crate::configs::DESCRIBE_BATCH_SIZE;
use crate::leader_queries::{EARLIEST, LATEST, Leaders};

type Topics = BTreeMap<String, TopicActivity>;

pub(crate) async fn topics(
    client: &mut Client,
    names: Option<&[&str]>,
) -> Result<TopicActivities, ClientError> {
    let metadata = client.metadata(names, false).await?.topics;
    let leaders = Leaders::of(&metadata);
    let starts = leaders.offsets(client, EARLIEST).await;
    let ends = leaders.offsets(client, LATEST).await;
    let (sizes, has_sizes) = leaders.sizes(client).await;

    let mut topics = Topics::new();
    for topic in metadata.iter().filter(|it| !it.error_code.is_error()) {
        let name = topic.name.clone().unwrap_or_default();
        let activity = topics.entry(name.to_string()).or_default();
        for partition in &topic.partitions {
            let key = (name.to_string(), partition.partition_index);
            let size = sizes.get(&key).map_or(0, |it| it.unsigned_abs());
            activity.size_bytes = activity.size_bytes.saturating_add(size);
            match starts.get(&key).zip(ends.get(&key)) {
                Some((start, end)) => {
                    let span = u64::try_from(end - start).unwrap_or(0);
                    activity.messages = activity.messages.saturating_add(span);
                }
                None => activity.is_partial = true,
            }
        }
    }
    add_configs(client, &mut topics).await;
    Ok(TopicActivities {
        is_complete: topics.values().all(|topic| !topic.is_partial),
        topics,
        has_rates: false,
        has_sizes,
    })
}

/// Adds the cleanup policy and retention of the topics whose configs the user may describe.
async fn add_configs(client: &mut Client, topics: &mut Topics) {
    let resource = |name: &String| DescribeConfigsResource {
        resource_type: ottla_client::TOPIC_RESOURCE,
        resource_name: name.as_str().into(),
        configuration_keys: Some(vec!["cleanup.policy".into(), "retention.ms".into()]),
    };
    let resources: Vec<_> = topics.keys().map(resource).collect();
    for resources in resources.chunks(DESCRIBE_BATCH_SIZE) {
        let request = DescribeConfigsRequest {
            resources: resources.to_vec(),
            ..Default::default()
        };
        let Ok(response) = client.call_any(&request).await else {
            return;
        };
        for result in response.results {
            let Some(topic) = topics.get_mut(result.resource_name.as_str()) else {
                continue;
            };
            for config in result.configs {
                match (config.name.as_str(), config.value.as_deref()) {
                    ("cleanup.policy", Some(policy)) => topic.cleanup_policy = known_policy(policy),
                    ("retention.ms", Some(ms)) => topic.retention_ms = ms.parse().unwrap_or(-1),
                    _ => {}
                }
            }
        }
    }
}
