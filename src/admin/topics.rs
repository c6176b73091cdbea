//! Deletes topics.

use ottla_base::ids::TopicId;
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::DeleteTopicsRequest;
use ottla_protocol::messages::delete_topics::{DeletableTopicResult, DeleteTopicState};

/// The first DeleteTopics version that identifies topics with structs instead of plain names
/// (KIP-516).
const STRUCTS_FROM: i16 = 6;

/// Deletes topics, and returns the result of each.
///
/// # Errors
/// Fails if the controller does not respond.
pub async fn delete_topics(
    client: &mut ottla_client::Client,
    topics: &[&str],
) -> Result<Vec<DeletableTopicResult>, ottla_client::ClientError> {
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
