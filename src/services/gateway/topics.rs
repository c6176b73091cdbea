//! Topic metadata.

use std::collections::BTreeMap;

use axum::response::Response;
use ottla_client::{Client, ClientError, OffsetSpec, Retry};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use serde_json::json;

use crate::error::{ApiError, ApiResult, TOPIC_NOT_FOUND};
use crate::request::{Request, check_topic, reply};

pub(crate) fn not_found(name: &str) -> ApiError {
    ApiError::new(TOPIC_NOT_FOUND, format!("Topic {name} does not exist."))
}

/// Returns a topic's metadata, even if some of its partitions have no leader.
pub(crate) async fn metadata(client: &mut Client, name: &str) -> ApiResult<MetadataResponseTopic> {
    let response = client.metadata(Some(&[check_topic(name)?]), false).await?;
    let found = response
        .topics
        .into_iter()
        .find(|it| it.error_code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    let mut topic = found.ok_or_else(|| not_found(name))?;
    ClientError::check(&format!("topic {name}"), topic.error_code, None)?;
    topic.partitions.sort_by_key(|it| it.partition_index);
    Ok(topic)
}

/// Looks up an offset in each partition, and retries while leaders change.
pub(crate) async fn offsets(
    client: &mut Client,
    name: &str,
    partitions: &[i32],
    what: OffsetSpec,
) -> ApiResult<BTreeMap<i32, i64>> {
    let mut retry = Retry::new(client.timeout(), ClientError::is_transient);
    loop {
        let topic = metadata(client, name).await?;
        match client.list_offsets(&topic, partitions, what).await {
            Ok(found) => {
                return Ok(found
                    .into_iter()
                    .map(|(partition, it)| (partition, it.offset))
                    .collect());
            }
            Err(error) => retry.pause(error).await?,
        }
    }
}

/// Returns the names of the topics that the caller may describe, without the internal ones.
pub(crate) async fn names(request: &Request) -> ApiResult<Vec<String>> {
    let mut session = request.session().await?;
    let topics = session.client.metadata(None, false).await?.topics;
    session.give_back();
    let mut names: Vec<_> = topics
        .into_iter()
        .filter(|it| !it.is_internal)
        .filter_map(|it| Some(it.name?.to_string()))
        .collect();
    names.sort_unstable();
    Ok(names)
}

pub(crate) async fn list(request: &Request) -> ApiResult<Response> {
    request.accept_parameters(&[])?;
    reply(&json!({ "topics": names(request).await? }))
}

pub(crate) async fn describe(request: &Request, name: &str) -> ApiResult<Response> {
    request.accept_parameters(&[])?;
    let mut session = request.session().await?;
    let client = &mut session.client;
    let topic = metadata(client, name).await?;
    let led: Vec<i32> = topic
        .partitions
        .iter()
        .filter(|it| it.leader_id >= 0)
        .map(|it| it.partition_index)
        .collect();
    client.set_reads_committed(false);
    let start = offsets(client, name, &led, OffsetSpec::Start).await?;
    let end = offsets(client, name, &led, OffsetSpec::End).await?;
    session.give_back();

    let partitions = topic.partitions.iter().map(|it| {
        json!({
            "partition": it.partition_index,
            "leader": Some(it.leader_id).filter(|id| *id >= 0),
            "replicas": it.replica_nodes,
            "start_offset": start.get(&it.partition_index),
            "end_offset": end.get(&it.partition_index),
        })
    });
    reply(&json!({ "name": name, "partitions": partitions.collect::<Vec<_>>() }))
}
