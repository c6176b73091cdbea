//! Creates and deletes topics, and reads their configs.

use std::collections::BTreeMap;

use ottla_base::ids::TopicId;
use ottla_client::{Client, ClientError, TOPIC_RESOURCE};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::messages::delete_topics::{DeletableTopicResult, DeleteTopicState};
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;
use ottla_protocol::messages::{CreateTopicsRequest, DeleteTopicsRequest, DescribeConfigsRequest};
use ottla_state::metadata::CoordinatorKind;

use crate::configs::DESCRIBE_BATCH_SIZE;

/// The first DeleteTopics version that identifies topics with structs instead of plain names
/// (KIP-516).
const STRUCTS_FROM: i16 = 6;

/// Returns why a topic must not be deleted or expanded, if it holds the state of groups. Commands
/// check this before they ask for confirmation.
fn group_state_refusal(topic: &str) -> Option<String> {
    let groups = CoordinatorKind::Group;
    (topic == groups.topic()).then(|| groups.fixed_partitions_reason())
}

/// Checks that deleting or expanding a topic keeps the state of groups.
///
/// # Errors
/// Fails for the offsets topic.
pub fn check_keeps_groups(topic: &str) -> Result<(), ClientError> {
    group_state_refusal(topic).map_or(Ok(()), |why| {
        let what = format!("topic {topic}");
        ClientError::check(&what, ErrorCode::INVALID_REQUEST, Some(&why))
    })
}

/// Deletes topics, and returns the result of each.
///
/// # Errors
/// Fails if the controller does not respond.
pub async fn delete_topics(
    client: &mut Client,
    topics: &[&str],
) -> Result<Vec<DeletableTopicResult>, ClientError> {
    delete_topics_by_id(client, topics, &BTreeMap::new()).await
}

/// Like [`delete_topics`], but a topic that is in `ids` is deleted only if it still has that id.
///
/// # Errors
/// Fails if the controller does not respond.
pub async fn delete_topics_by_id(
    client: &mut Client,
    topics: &[&str],
    ids: &BTreeMap<String, TopicId>,
) -> Result<Vec<DeletableTopicResult>, ClientError> {
    let (topics, refused): (Vec<&str>, Vec<&str>) = topics
        .iter()
        .partition(|name| group_state_refusal(name).is_none());
    let structs = client.any().await?.version(ApiKey::DeleteTopics)? >= STRUCTS_FROM;
    let state = |name: &&str| DeleteTopicState {
        name: (!ids.contains_key(*name)).then(|| (*name).into()),
        topic_id: ids.get(*name).copied().unwrap_or(TopicId::ZERO),
    };
    let request = DeleteTopicsRequest {
        topics: if structs {
            topics.iter().map(state).collect()
        } else {
            Vec::new()
        },
        topic_names: if structs {
            Vec::new()
        } else {
            topics.iter().map(|name| (*name).into()).collect()
        },
        timeout_ms: i32::try_from(client.timeout().as_millis()).unwrap_or(i32::MAX),
    };
    let mut results = client.call_within_quota(&request).await?.responses;
    let names: BTreeMap<_, _> = ids.iter().map(|(name, id)| (id, name)).collect();
    for result in &mut results {
        if let Some(name) = names.get(&result.topic_id) {
            result.name = Some(name.as_str().into());
        }
        if result.error_code == ErrorCode::UNKNOWN_TOPIC_ID {
            result.error_code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        }
    }
    results.extend(refused.into_iter().map(|name| DeletableTopicResult {
        name: Some(name.into()),
        topic_id: TopicId::ZERO,
        error_code: ErrorCode::INVALID_REQUEST,
        error_message: group_state_refusal(name).map(|why| why.as_str().into()),
    }));
    Ok(results)
}

/// Returns the effective configs of a topic, or `None` if it does not exist. Queries the
/// controller, which has the latest changes.
///
/// # Errors
/// Fails if the controller does not respond or rejects the request.
pub async fn latest_topic_configs(
    client: &mut Client,
    topic: &str,
) -> Result<Option<BTreeMap<String, String>>, ClientError> {
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: topic.into(),
            configuration_keys: None,
        }],
        ..Default::default()
    };
    let mut configs = BTreeMap::new();
    for result in client.call_controller(&request).await?.results {
        if result.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
            return Ok(None);
        }
        let what = format!("describing the configs of topic {topic}");
        ClientError::check(&what, result.error_code, result.error_message.as_deref())?;
        for config in result.configs {
            let value = config.value.unwrap_or_default();
            configs.insert(config.name.to_string(), value.to_string());
        }
    }
    Ok(Some(configs))
}

/// Returns `min.insync.replicas` of the topics whose configs the user may describe.
///
/// # Errors
/// Fails if no broker responds.
pub async fn min_insync_replicas(
    client: &mut Client,
    topics: &[&str],
) -> Result<BTreeMap<String, usize>, ClientError> {
    let mut minimums = BTreeMap::new();
    for topics in topics.chunks(DESCRIBE_BATCH_SIZE) {
        let resources = Vec::from_iter(topics.iter().map(|name| DescribeConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: (*name).into(),
            configuration_keys: Some(vec!["min.insync.replicas".into()]),
        }));
        let request = DescribeConfigsRequest {
            resources,
            ..Default::default()
        };
        for result in client.call_any(&request).await?.results {
            let value = result.configs.first().and_then(|it| it.value.as_deref());
            if let Some(minimum) = value.and_then(|it| it.trim().parse::<usize>().ok()) {
                minimums.insert(result.resource_name.to_string(), minimum);
            }
        }
    }
    Ok(minimums)
}

/// Creates a topic with the default replication factor. Returns `false` if it already exists.
///
/// # Errors
/// Fails if the controller does not respond or rejects the topic.
pub async fn create_topic_if_missing(
    client: &mut Client,
    topic: &str,
    partitions: Option<i32>,
    configs: &[(&str, &str)],
) -> Result<bool, ClientError> {
    send_create_topic(client, topic, partitions, configs, false).await
}

/// Like [`create_topic_if_missing`], but changes nothing.
pub(crate) async fn validate_topic(
    client: &mut Client,
    topic: &str,
    partitions: Option<i32>,
    configs: &[(&str, &str)],
) -> Result<bool, ClientError> {
    send_create_topic(client, topic, partitions, configs, true).await
}

async fn send_create_topic(
    client: &mut Client,
    topic: &str,
    partitions: Option<i32>,
    configs: &[(&str, &str)],
    validate_only: bool,
) -> Result<bool, ClientError> {
    let config = |&(name, value): &(&str, &str)| CreatableTopicConfig {
        name: name.into(),
        value: Some(value.into()),
    };
    let request = CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: topic.into(),
            num_partitions: partitions.unwrap_or(-1),
            replication_factor: -1,
            assignments: Vec::new(),
            configs: configs.iter().map(config).collect(),
        }],
        timeout_ms: i32::try_from(client.timeout().as_millis()).unwrap_or(i32::MAX),
        validate_only,
    };
    for result in client.call_within_quota(&request).await?.topics {
        if result.error_code == ErrorCode::TOPIC_ALREADY_EXISTS {
            return Ok(false);
        }
        let what = format!("creating topic {topic}");
        ClientError::check(&what, result.error_code, result.error_message.as_deref())?;
    }
    Ok(true)
}
