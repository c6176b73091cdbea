//! Requests to a transaction coordinator, sent either as an admin client or as a producer using
//! transactions V1 or V2 (KIP-890).

use std::collections::BTreeSet;

use ottla_base::ids::ProducerIdentity;
use ottla_net::BoxFuture;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::add_partitions_to_txn::AddPartitionsToTxnTopic;
use ottla_protocol::messages::describe_transactions::TransactionState;
use ottla_protocol::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, DescribeTransactionsRequest,
    DescribeTransactionsResponse, EndTxnRequest, InitProducerIdRequest,
};
use ottla_protocol::value::Text;
use ottla_protocol::wire::Request;
use tokio::time::{Duration, Instant, sleep};

use crate::cluster::Client;
use crate::coordinator::KeyType;
use crate::error::ClientError;
use crate::retry::RETRY_PAUSE;

/// The maximum API versions for a transactions V1 producer. A broker treats later versions as V2
/// requests or as inter-broker requests.
const V1_MAX_VERSIONS: &[(ApiKey, i16)] = &[
    (ApiKey::Produce, 11),
    (ApiKey::AddPartitionsToTxn, 3),
    (ApiKey::EndTxn, 4),
];
/// The retry delay while transaction markers are being written. The Java client uses the same
/// delay.
const MARKERS_PAUSE: Duration = Duration::from_millis(20);

/// A handle to the coordinator of one transactional id. It follows the coordinator when it moves to
/// another broker.
#[derive(Debug)]
pub struct TransactionCoordinator {
    id: Text,
    broker: Option<i32>,
}

impl TransactionCoordinator {
    /// Creates a handle for a transactional id. The coordinator is looked up on the first request.
    #[must_use]
    pub fn of(id: &str) -> Self {
        Self {
            id: id.into(),
            broker: None,
        }
    }

    /// Returns the last known coordinator broker.
    #[must_use]
    pub fn broker(&self) -> Option<i32> {
        self.broker
    }

    /// Returns the state of the transactional id.
    ///
    /// # Errors
    /// Fails if the coordinator does not know the id, or does not respond within the client's
    /// timeout.
    pub fn describe<'a>(
        &'a mut self,
        client: &'a mut Client,
    ) -> BoxFuture<'a, Result<TransactionState, ClientError>> {
        Box::pin(async move {
            let request = DescribeTransactionsRequest {
                transactional_ids: vec![self.id.clone()],
            };
            let code = |response: &DescribeTransactionsResponse| {
                response
                    .transaction_states
                    .first()
                    .map_or(ErrorCode::UNKNOWN_SERVER_ERROR, |state| state.error_code)
            };
            Ok(self
                .call_with_retries(client, &request, code)
                .await?
                .transaction_states
                .swap_remove(0))
        })
    }

    /// Fences the current producer of the transactional id. Returns the new producer id and epoch
    /// once any ongoing transaction is aborted.
    ///
    /// # Errors
    /// Fails if the coordinator returns an error, or does not finish within the client's timeout.
    pub async fn fence(
        &mut self,
        client: &mut Client,
        timeout_ms: i32,
    ) -> Result<ProducerIdentity, ClientError> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: timeout_ms,
            ..InitProducerIdRequest::default()
        };
        let response = self
            .call_with_retries(client, &request, |response| response.error_code)
            .await?;
        Ok(ProducerIdentity::new(
            response.producer_id,
            response.producer_epoch,
        ))
    }

    /// Sends a request and returns the response if `code` finds no error in it. Retries retriable
    /// errors until the client's timeout expires.
    async fn call_with_retries<R: Request>(
        &mut self,
        client: &mut Client,
        request: &R,
        code: fn(&R::Response) -> ErrorCode,
    ) -> Result<R::Response, ClientError> {
        let until = Instant::now() + client.timeout();
        loop {
            let error = match self.call_once(client, request).await {
                Ok(response) if !code(&response).is_error() => return Ok(response),
                Ok(response) => {
                    let what = format!("{} of transactional id {}", R::API, self.id);
                    ClientError::Refused {
                        what,
                        code: code(&response),
                        message: None,
                    }
                }
                Err(error) => error,
            };
            if !error.is_retriable() || Instant::now() >= until {
                return Err(error);
            }
            if error.code() == Some(ErrorCode::CONCURRENT_TRANSACTIONS) {
                sleep(MARKERS_PAUSE).await;
            } else {
                self.broker = None;
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn call_once<R: Request>(
        &mut self,
        client: &mut Client,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let broker = match self.broker {
            Some(broker) if client.brokers().contains_key(&broker) => broker,
            _ => {
                client
                    .find_coordinator(KeyType::Transaction, &self.id)
                    .await?
            }
        };
        self.broker = Some(broker);
        client.call_broker(broker, request).await
    }
}

/// Manages the transactions of one producer that writes to one topic.
#[derive(Debug)]
pub struct TransactionManager {
    coordinator: TransactionCoordinator,
    producer: ProducerIdentity,
    is_v2: bool,
    /// The partitions in the current transaction.
    partitions: BTreeSet<i32>,
}

impl TransactionManager {
    /// Initializes a producer for a transactional id. Uses transactions V2 if the cluster supports
    /// it and `may_use_v2` is set.
    ///
    /// # Errors
    /// Fails if the coordinator returns an error, or does not respond within the client's timeout.
    pub fn start<'a>(
        client: &'a mut Client,
        id: &'a str,
        timeout: Duration,
        may_use_v2: bool,
    ) -> BoxFuture<'a, Result<Self, ClientError>> {
        Box::pin(async move {
            let is_v2 = may_use_v2 && client.any().await?.has_transactions_v2();
            if !is_v2 {
                client.limit_versions(V1_MAX_VERSIONS);
            }
            let mut coordinator = TransactionCoordinator::of(id);
            let producer = coordinator
                .fence(
                    client,
                    i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
                )
                .await?;
            Ok(Self {
                coordinator,
                producer,
                is_v2,
                partitions: BTreeSet::new(),
            })
        })
    }

    /// Returns the transactional id.
    #[must_use]
    pub fn id(&self) -> &Text {
        &self.coordinator.id
    }

    /// Returns the producer id and epoch for the batches of the current transaction.
    #[must_use]
    pub fn producer(&self) -> (i64, i16) {
        (self.producer.id.0, self.producer.epoch.0)
    }

    /// Adds partitions to the transaction. Call this before producing to them. With V2 no request
    /// is sent, because the partition leaders add the partitions.
    ///
    /// # Errors
    /// Fails if the coordinator returns an error, or does not respond within the client's timeout.
    pub fn add<'a>(
        &'a mut self,
        client: &'a mut Client,
        topic: &'a str,
        mut partitions: Vec<i32>,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            partitions.retain(|partition| self.partitions.insert(*partition));
            if self.is_v2 || partitions.is_empty() {
                return Ok(());
            }
            let request = AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: self.id().clone(),
                v3_and_below_producer_id: self.producer.id.0,
                v3_and_below_producer_epoch: self.producer.epoch.0,
                v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                    name: topic.into(),
                    partitions,
                }],
                ..AddPartitionsToTxnRequest::default()
            };
            self.coordinator
                .call_with_retries(client, &request, root_error)
                .await
                .map(drop)
        })
    }

    /// Commits or aborts the transaction. Does nothing if the transaction has no partitions,
    /// because the coordinator has not started it.
    ///
    /// # Errors
    /// Fails if the coordinator returns an error, or does not respond within the client's timeout.
    /// After a retriable error, the outcome of the transaction is unknown.
    pub fn end<'a>(
        &'a mut self,
        client: &'a mut Client,
        committed: bool,
    ) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            if self.partitions.is_empty() {
                return Ok(());
            }
            let (producer_id, producer_epoch) = self.producer();
            let request = EndTxnRequest {
                transactional_id: self.id().clone(),
                producer_id,
                producer_epoch,
                committed,
            };
            let response = self
                .coordinator
                .call_with_retries(client, &request, |response| response.error_code)
                .await?;
            if self.is_v2 {
                self.producer =
                    ProducerIdentity::new(response.producer_id, response.producer_epoch);
            }
            self.partitions.clear();
            Ok(())
        })
    }

    /// Waits until the markers of the last transaction are written, or until the client's timeout
    /// expires. A timeout does not affect the transaction's outcome.
    pub async fn wait_for_markers(&mut self, client: &mut Client) {
        let until = Instant::now() + client.timeout();
        while Instant::now() < until
            && self
                .coordinator
                .describe(client)
                .await
                .is_ok_and(|it| it.transaction_state.starts_with("Prepare"))
        {
            sleep(MARKERS_PAUSE).await;
        }
    }
}

/// Returns the partition error that caused the request to fail, in preference to the
/// `OPERATION_NOT_ATTEMPTED` of the other partitions.
fn root_error(response: &AddPartitionsToTxnResponse) -> ErrorCode {
    let partitions = response
        .results_by_topic_v3_and_below
        .iter()
        .flat_map(|topic| &topic.results_by_partition);
    let errors = partitions
        .map(|partition| partition.partition_error_code)
        .filter(|code| code.is_error());
    errors
        .min_by_key(|code| *code == ErrorCode::OPERATION_NOT_ATTEMPTED)
        .unwrap_or(ErrorCode::NONE)
}
