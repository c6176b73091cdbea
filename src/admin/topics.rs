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

/// The first DeleteTopics version that identifies topics with structs instead of plain names
/// (KIP-516).
const STRUCTS_FROM: i16 = 6;

/// Deletes topics, and returns the result of each.
///
/// # Errors
/// Fails if the controller does not respond.
pub async fn delete_topics(
    client: &mut Client,
    topics: &[&str],
) -> Result<Vec<DeletableTopicResult>, ClientError> {
    let structs = client.any().await?.version(ApiKey::DeleteTopics)? >= STRUCTS_FROM;
    let state = |name: &&str| DeleteTopicState {
        name: Some((*name).into()),
        topic_id: TopicId::ZERO,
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
    Ok(client.call_controller(&request).await?.responses)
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
    for result in client.call_controller(&request).await?.topics {
        if result.error_code == ErrorCode::TOPIC_ALREADY_EXISTS {
            return Ok(false);
        }
        let what = format!("creating topic {topic}");
        ClientError::check(&what, result.error_code, result.error_message.as_deref())?;
    }
    Ok(true)
}
