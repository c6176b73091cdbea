//! Lists and describes the transactional ids of all transaction coordinators.

use ottla_client::{Client, ClientError, Retry};
use ottla_notation::units::now_ms;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_transactions::TransactionState;
use ottla_protocol::messages::{DescribeTransactionsRequest, ListTransactionsRequest};
use ottla_state::metadata::names::TRANSACTIONS_TOPIC;
use serde_json::{Value, json};

/// The maximum number of ids in one DescribeTransactions request.
const DESCRIBE_CHUNK_SIZE: usize = 200;

/// The state of a transactional id, as reported by its coordinator.
pub struct TransactionDescription {
    /// The broker id of the transaction coordinator.
    pub coordinator: i32,
    /// The state that the coordinator reported.
    pub told: TransactionState,
}

impl TransactionDescription {
    /// Returns the id escaped for a terminal, because a client can put any character in it.
    pub fn id(&self) -> String {
        self.told.transactional_id.escape_debug().to_string()
    }

    /// Returns whether the coordinator still has to send markers for the transaction.
    pub fn is_open(&self) -> bool {
        self.told.transaction_state.as_str() == "Ongoing"
            || self.told.transaction_state.starts_with("Prepare")
    }

    /// Returns the age of the open transaction according to the local clock.
    fn open_for_ms(&self) -> Option<i64> {
        let began = self.told.transaction_start_time_ms;
        (self.is_open() && began >= 0).then(|| (now_ms() - began).max(0))
    }

    /// Returns the age of the open transaction formatted in seconds, or `-` if none is open or its
    /// start is unknown.
    pub fn open_for(&self) -> String {
        self.open_for_ms().map_or("-".to_owned(), in_seconds)
    }

    /// Returns the topic and index of each partition in the transaction.
    pub fn partitions(&self) -> impl Iterator<Item = (&str, i32)> {
        self.told.topics.iter().flat_map(|it| {
            it.partitions
                .iter()
                .map(|partition| (it.topic.as_str(), *partition))
        })
    }

    /// Returns the description as a JSON object.
    pub fn json(&self) -> Value {
        let partitions = self
            .partitions()
            .map(|(topic, partition)| json!({"topic": topic, "partition": partition}));
        let told = &self.told;
        json!({"transactional_id": *told.transactional_id, "state": *told.transaction_state,
               "producer_id": told.producer_id, "producer_epoch": told.producer_epoch, "coordinator": self.coordinator,
               "timeout_ms": told.transaction_timeout_ms, "open_for_ms": self.open_for_ms(),
               "partitions": partitions.collect::<Vec<_>>()})
    }
}

/// Formats milliseconds as seconds, truncated to one decimal place, such as `1.5s`.
pub fn in_seconds(ms: i64) -> String {
    format!("{}.{}s", ms / 1000, ms % 1000 / 100)
}

/// Runs `attempt`, retrying retriable errors until the client's timeout expires.
pub async fn with_retries<T>(
    client: &mut Client,
    attempt: impl AsyncFn(&mut Client) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    Retry::new(client.timeout(), ClientError::is_retriable)
        .run(async || attempt(client).await)
        .await
}

/// Converts an error code into a `Result`.
pub fn check(code: ErrorCode, what: impl FnOnce() -> String) -> Result<(), ClientError> {
    if code.is_error() {
        Err(ClientError::Refused {
            what: what(),
            code,
            message: None,
        })
    } else {
        Ok(())
    }
}

/// Describes all transactional ids that match `filter`, sorted by id.
///
/// Fails if a coordinator moves during the call. Neither the old nor the new broker might have
/// listed that coordinator's ids, and their transactions would wrongly appear to be hanging.
pub async fn describe_all(
    client: &mut Client,
    filter: &ListTransactionsRequest,
) -> Result<Vec<TransactionDescription>, ClientError> {
    let before = leaderships(client).await?;
    let mut brokers: Vec<i32> = before.iter().map(|(broker, _)| *broker).collect();
    brokers.sort_unstable();
    brokers.dedup();

    let mut all = Vec::new();
    for coordinator in brokers {
        let listed = client.call_broker(coordinator, filter).await?;
        check(listed.error_code, || {
            format!("ListTransactions of broker {coordinator}")
        })?;
        for some in listed.transaction_states.chunks(DESCRIBE_CHUNK_SIZE) {
            let transactional_ids = some.iter().map(|it| it.transactional_id.clone()).collect();
            let described = client
                .call_broker(
                    coordinator,
                    &DescribeTransactionsRequest { transactional_ids },
                )
                .await?;
            for told in described.transaction_states {
                // An id may have expired since it was listed.
                if told.error_code != ErrorCode::TRANSACTIONAL_ID_NOT_FOUND {
                    check(told.error_code, || {
                        format!("DescribeTransactions of broker {coordinator}")
                    })?;
                    all.push(TransactionDescription { coordinator, told });
                }
            }
        }
    }

    if leaderships(client).await? != before {
        check(ErrorCode::COORDINATOR_NOT_AVAILABLE, || {
            "listing transactions while coordinators move".to_owned()
        })?;
    }
    all.sort_by(|a, b| a.told.transactional_id.cmp(&b.told.transactional_id));
    Ok(all)
}

/// Returns the leader and leader epoch of each coordinator partition. The list is empty until the
/// first transactional producer has connected.
async fn leaderships(client: &mut Client) -> Result<Vec<(i32, i32)>, ClientError> {
    match client.topic(TRANSACTIONS_TOPIC, false).await {
        Ok(topic) => Ok(topic
            .partitions
            .iter()
            .map(|it| (it.leader_id, it.leader_epoch))
            .collect()),
        Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}
