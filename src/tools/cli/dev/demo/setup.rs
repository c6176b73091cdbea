//! Creates the topics, the schema and the configs of the demo. Every step can be repeated.

use std::time::Duration;

use ottla_admin_client::AdminError;
use ottla_admin_client::queues::create::{NewQueue, create_queue};
use ottla_admin_client::queues::group_configs;
use ottla_admin_client::registry::{self, RegisteredSchema, RegistryError};
use ottla_admin_client::serdes::{Encoder, SchemaCache, SchemaChoice};
use ottla_client::{Client, ClientError, Retry};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::CreateTopicsRequest;
use ottla_protocol::messages::alter_client_quotas::{AlterClientQuotasEntry, OpData};
use ottla_protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};
use ottla_protocol::messages::describe_client_quotas::EntityData;
use serde_json::json;

use super::catalog::{self, Configs};
use super::target::DemoTarget;

/// How long retriable errors are retried.
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Prepares the cluster for the demo, and returns the encoder for payments.
pub async fn set_up(target: &DemoTarget) -> Result<Encoder, RegistryError> {
    let mut retry = Retry::new(SETUP_TIMEOUT, RegistryError::is_retriable);
    loop {
        match try_set_up(target).await {
            Ok(encoder) => return Ok(encoder),
            Err(error) => retry.pause(error).await?,
        }
    }
}

async fn try_set_up(target: &DemoTarget) -> Result<Encoder, RegistryError> {
    let mut client = target.client().await.map_err(AdminError::from)?;
    create_topics(&mut client).await?;
    Box::pin(set_up_queue(&mut client)).await?;
    set_quota(&mut client).await?;

    let subject = format!("{}-value", catalog::PAYMENTS);
    let path = format!("/subjects/{}/versions", registry::escape(&subject));
    let mut registered = RegisteredSchema::default();
    for schema in catalog::payment_schemas() {
        let body = json!({ "schema": schema });
        registered = registry::call(&mut client, "POST", &path, Some(&body)).await?;
    }
    let (cache, choice) = (
        SchemaCache::default(),
        SchemaChoice::Id(registered.id, &subject),
    );
    cache.encoder(&mut client, choice, None).await
}

async fn create_topics(client: &mut Client) -> Result<(), AdminError> {
    let config = |(name, value): &(&str, &str)| CreatableTopicConfig {
        name: (*name).into(),
        value: Some((*value).into()),
    };
    let topic = |name: &str, num_partitions, configs: Configs| CreatableTopic {
        name: name.into(),
        num_partitions,
        replication_factor: -1,
        assignments: Vec::new(),
        configs: configs.iter().map(config).collect(),
    };
    let feeds = catalog::FEEDS.iter();
    let topics = feeds
        .map(|feed| topic(feed.topic, feed.partitions, feed.configs))
        .collect();

    let request = CreateTopicsRequest {
        topics,
        timeout_ms: i32::try_from(client.timeout().as_millis()).unwrap_or(i32::MAX),
        validate_only: false,
    };
    for topic in client.call_controller(&request).await?.topics {
        if topic.error_code != ErrorCode::TOPIC_ALREADY_EXISTS {
            let what = format!("creating topic {}", topic.name);
            ClientError::check(&what, topic.error_code, topic.error_message.as_deref())?;
        }
    }
    Ok(())
}

/// Creates the queue. It keeps the configs that the user may have changed in an earlier run.
async fn set_up_queue(client: &mut Client) -> Result<(), AdminError> {
    let current = group_configs(client, catalog::QUEUE).await?;
    let missing = catalog::QUEUE_CONFIGS
        .iter()
        .filter(|(name, _)| !current.get(*name).is_some_and(|(_, is_set)| *is_set))
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let queue = NewQueue {
        group: catalog::QUEUE.to_owned(),
        topic: catalog::SHIPMENTS.to_owned(),
        partitions: None,
        configs: missing.collect(),
        holds_retention: true,
    };
    create_queue(client, &queue).await.map(drop)
}

/// Sets an example quota. It applies to a client id that the demo does not use.
async fn set_quota(client: &mut Client) -> Result<(), AdminError> {
    let entry = AlterClientQuotasEntry {
        entity: vec![EntityData {
            entity_type: "client-id".into(),
            entity_name: Some("shop-bulk-import".into()),
        }],
        ops: vec![OpData {
            key: "producer_byte_rate".into(),
            value: 1_048_576.0,
            remove: false,
        }],
    };
    Ok(ottla_admin_client::quotas::alter(client, entry, false, "setting a quota").await?)
}
