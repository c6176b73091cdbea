//! Reads the size, message count and retention of topics with Kafka's APIs, for clusters that do not
//! support OttlaDescribeActivity.

use std::collections::BTreeMap;

use ottla_client::{Client, ClientError};
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;
use ottla_protocol::messages::describe_log_dirs::DescribableLogDirTopic;
use ottla_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::{
    DescribeConfigsRequest, DescribeLogDirsRequest, ListOffsetsRequest,
};
use ottla_protocol::value::Text;

use crate::activity_model::{TopicActivities, TopicActivity, known_policy};

/// The timestamps with which ListOffsets returns the start and the end of a partition.
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
/// The number of topics in one DescribeConfigs request.
const CONFIG_BATCH_SIZE: usize = 1000;

/// The partitions that each broker leads, by topic.
type Leaders = BTreeMap<i32, BTreeMap<Text, Vec<i32>>>;
type Topics = BTreeMap<String, TopicActivity>;

pub(crate) async fn topics(
    client: &mut Client,
    names: Option<&[&str]>,
) -> Result<TopicActivities, ClientError> {
    let metadata = client.metadata(names, false).await?.topics;
    let mut leaders = Leaders::new();
    for topic in &metadata {
        for partition in topic.partitions.iter().filter(|it| it.leader_id >= 0) {
            let led = leaders.entry(partition.leader_id).or_default();
            let indexes = led.entry(topic.name.clone().unwrap_or_default());
            indexes.or_default().push(partition.partition_index);
        }
    }
    let starts = list_offsets(client, &leaders, EARLIEST).await;
    let ends = list_offsets(client, &leaders, LATEST).await;

    let mut topics = Topics::new();
    for topic in metadata.iter().filter(|it| !it.error_code.is_error()) {
        let name = topic.name.clone().unwrap_or_default();
        let activity = topics.entry(name.to_string()).or_default();
        for partition in &topic.partitions {
            let key = (name.clone(), partition.partition_index);
            match starts.get(&key).zip(ends.get(&key)) {
                Some((start, end)) => {
                    let span = end.saturating_sub(*start);
                    activity.messages = activity.messages.saturating_add(span);
                }
                None => activity.is_partial = true,
            }
        }
    }
    let has_sizes = add_sizes(client, &leaders, &mut topics).await;
    add_configs(client, &mut topics).await;
    Ok(TopicActivities {
        is_complete: topics.values().all(|topic| !topic.is_partial),
        topics,
        has_rates: false,
        has_sizes,
    })
}

/// Returns the offsets of the partitions whose leaders respond.
async fn list_offsets(
    client: &mut Client,
    leaders: &Leaders,
    timestamp: i64,
) -> BTreeMap<(Text, i32), u64> {
    let partition = |index: &i32| ListOffsetsPartition {
        partition_index: *index,
        current_leader_epoch: -1,
        timestamp,
    };
    let topic = |(name, indexes): (&Text, &Vec<i32>)| ListOffsetsTopic {
        name: name.clone(),
        partitions: indexes.iter().map(partition).collect(),
    };
    let requests = leaders.iter().map(|(broker, led)| {
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics: led.iter().map(topic).collect(),
            ..Default::default()
        };
        (*broker, request)
    });
    let (requests, timeout) = (requests.collect(), client.timeout());

    let mut offsets = BTreeMap::new();
    for (_, response) in client.call_each(requests, timeout).await {
        for topic in response.map(|it| it.topics).unwrap_or_default() {
            for partition in topic
                .partitions
                .iter()
                .filter(|it| !it.error_code.is_error())
            {
                if let Ok(offset) = u64::try_from(partition.offset) {
                    offsets.insert((topic.name.clone(), partition.partition_index), offset);
                }
            }
        }
    }
    offsets
}

/// Adds the sizes of the leaders' logs. Returns whether every leader reported them.
async fn add_sizes(client: &mut Client, leaders: &Leaders, topics: &mut Topics) -> bool {
    let topic = |(name, indexes): (&Text, &Vec<i32>)| DescribableLogDirTopic {
        topic: name.clone(),
        partitions: indexes.clone(),
    };
    let requests = leaders.iter().map(|(broker, led)| {
        let topics = Some(led.iter().map(topic).collect());
        (*broker, DescribeLogDirsRequest { topics })
    });
    let (requests, timeout) = (requests.collect(), client.timeout());

    let mut has_sizes = true;
    for (_, response) in client.call_each(requests, timeout).await {
        // A refused request has no directories.
        let directories = response.map(|it| it.results).unwrap_or_default();
        has_sizes &= !directories.is_empty();
        for part in directories.iter().flat_map(|it| &it.topics) {
            let Some(topic) = topics.get_mut(part.name.as_str()) else {
                continue;
            };
            for partition in part.partitions.iter().filter(|it| !it.is_future_key) {
                let size = u64::try_from(partition.partition_size).unwrap_or(0);
                topic.size_bytes = topic.size_bytes.saturating_add(size);
            }
        }
    }
    has_sizes
}

/// Adds the cleanup policy and retention of the topics whose configs the user may describe.
async fn add_configs(client: &mut Client, topics: &mut Topics) {
    let resource = |name: &String| DescribeConfigsResource {
        resource_type: ottla_client::TOPIC_RESOURCE,
        resource_name: name.as_str().into(),
        configuration_keys: Some(vec!["cleanup.policy".into(), "retention.ms".into()]),
    };
    let resources: Vec<_> = topics.keys().map(resource).collect();
    for resources in resources.chunks(CONFIG_BATCH_SIZE) {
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
