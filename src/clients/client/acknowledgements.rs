//! Sends OttlaAcknowledge requests to the current leaders of their partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ottla_base::ids::TopicId;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::{
    MetadataResponse, OttlaAcknowledgeRequest, OttlaAcknowledgeResponse,
};
use tokio::time::{Instant, sleep};

use crate::cluster::Client;
use crate::connection::Connection;
use crate::error::ClientError;
use crate::leaders::group_by_leader;
use crate::retry::RETRY_PAUSE;

/// The maximum number of requests on one connection. Further connections carry the rest, so that
/// the leader can commit them together.
pub(crate) const PIPELINED_MAX: usize = 64;

/// A leader's response, or the reason why there is none, which several requests can share.
pub type AcknowledgeResult = Result<OttlaAcknowledgeResponse, Arc<ClientError>>;

/// The outcome of one attempt at a request.
struct Attempt {
    index: usize,
    result: AcknowledgeResult,
    ended: Instant,
}

impl Attempt {
    fn new(index: usize, result: AcknowledgeResult) -> Self {
        Self {
            index,
            result,
            ended: Instant::now(),
        }
    }

    fn is_retriable(&self) -> bool {
        let (code, is_transient) = match &self.result {
            Ok(response) => (
                Some(response.error_code),
                response.error_code.is_retriable(),
            ),
            Err(error) => (error.code(), error.is_transient()),
        };
        // The locks have ended with their session or their topic.
        let is_final = matches!(
            code,
            Some(
                ErrorCode::SHARE_SESSION_NOT_FOUND
                    | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                    | ErrorCode::UNKNOWN_TOPIC_ID
            )
        );
        is_transient && !is_final
    }
}

impl Client {
    /// Sends requests concurrently, each to its partition's leader in the named topic, and returns
    /// their results in order. Leader changes and lost connections are retried until `deadline`.
    ///
    /// A request without a topic ID gets the current one. `idle` keeps a connection to each leader
    /// for the next call.
    pub async fn acknowledge_at_leaders(
        &mut self,
        idle: &mut BTreeMap<i32, Connection>,
        mut requests: Vec<(&str, OttlaAcknowledgeRequest)>,
        deadline: Instant,
    ) -> Vec<AcknowledgeResult> {
        let mut pending: Vec<usize> = (0..requests.len()).collect();
        let mut results = BTreeMap::new();
        while !pending.is_empty() {
            let names: BTreeSet<&str> = pending.iter().map(|it| requests[*it].0).collect();
            let metadata = self
                .metadata_with_failover(&Vec::from_iter(names))
                .await
                .map_err(Arc::new);

            let (mut by_leader, mut attempts) = (BTreeMap::<i32, Vec<usize>>::new(), Vec::new());
            for index in pending.drain(..) {
                let (topic, request) = &mut requests[index];
                let metadata = metadata.as_ref().map_err(Arc::clone);
                match metadata.and_then(|it| Ok(route(it, topic, request)?)) {
                    Ok(leader) => by_leader.entry(leader).or_default().push(index),
                    Err(error) => attempts.push(Attempt::new(index, Err(error))),
                }
            }
            attempts.extend(self.attempt_all(idle, &requests, &by_leader).await);

            for attempt in attempts {
                // The attempt's own time counts, so that a hung leader costs the others no retry.
                if attempt.is_retriable() && attempt.ended < deadline {
                    pending.push(attempt.index);
                } else {
                    results.insert(attempt.index, attempt.result);
                }
            }
            if !pending.is_empty() {
                sleep(RETRY_PAUSE).await;
            }
        }
        results.into_values().collect()
    }

    async fn attempt_all(
        &self,
        idle: &mut BTreeMap<i32, Connection>,
        requests: &[(&str, OttlaAcknowledgeRequest)],
        by_leader: &BTreeMap<i32, Vec<usize>>,
    ) -> Vec<Attempt> {
        let mut calls = Vec::new();
        for (&leader, indexes) in by_leader {
            for indexes in indexes.chunks(PIPELINED_MAX) {
                let reused = idle.remove(&leader).filter(Connection::is_usable);
                let chunk: Vec<_> = indexes.iter().map(|it| requests[*it].1.clone()).collect();
                calls.push(async move {
                    let mut responses = Vec::new();
                    let call = async {
                        let connection = match reused {
                            Some(connection) => connection,
                            None => self.open(leader).await?,
                        };
                        pipeline(connection, &chunk, self.timeout(), &mut responses).await
                    };
                    let outcome = call.await.map_err(Arc::new);

                    let errors = outcome.as_ref().err().into_iter().cycle().cloned();
                    let results = responses.into_iter().map(Ok).chain(errors.map(Err));
                    let attempts = indexes.iter().zip(results);
                    let attempts: Vec<_> = attempts
                        .map(|(index, it)| Attempt::new(*index, it))
                        .collect();
                    (
                        outcome.ok().map(|connection| (leader, connection)),
                        attempts,
                    )
                });
            }
        }

        let mut all = Vec::new();
        for (connection, attempts) in join_all(calls).await {
            idle.extend(connection);
            all.extend(attempts);
        }
        all
    }
}

/// Returns the leader for a request, and fills in its topic ID.
fn route(
    metadata: &MetadataResponse,
    name: &str,
    request: &mut OttlaAcknowledgeRequest,
) -> Result<i32, ClientError> {
    let partition = request.partition_index;
    let leaderless = || ClientError::NoLeader {
        topic: name.to_owned(),
        partition,
    };
    let topic = metadata
        .topics
        .iter()
        .find(|it| it.name.as_deref() == Some(name));
    let topic = topic.ok_or_else(leaderless)?;
    ClientError::check(&format!("topic {name}"), topic.error_code, None)?;

    if request.topic_id == TopicId::default() {
        request.topic_id = topic.topic_id;
    }
    group_by_leader(topic, &[partition])?
        .into_keys()
        .find(|leader| metadata.brokers.iter().any(|it| it.node_id == *leader))
        .ok_or_else(leaderless)
}

/// Returns whether a broker supports lock holders, which Apache Kafka does not.
pub(crate) fn has_lock_holders(connection: &Connection) -> bool {
    connection.version(ApiKey::OttlaAcknowledge).is_ok()
}

/// Sends all requests, and then appends their responses. Returns the connection only on success,
/// because responses may be unread otherwise.
pub(crate) async fn pipeline(
    mut connection: Connection,
    requests: &[OttlaAcknowledgeRequest],
    patience: Duration,
    responses: &mut Vec<OttlaAcknowledgeResponse>,
) -> Result<Connection, ClientError> {
    for request in requests {
        connection.send(request).await?;
    }
    for _ in requests {
        responses.push(
            connection
                .receive::<OttlaAcknowledgeRequest>(patience)
                .await?,
        );
    }
    Ok(connection)
}
