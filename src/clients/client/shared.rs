//! A client for many concurrent callers, such as the request handlers of a server.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use ottla_base::sync::Mutex;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::metadata::MetadataRequestTopic;
use ottla_protocol::messages::{MetadataRequest, MetadataResponse, ProduceRequest};
use ottla_protocol::wire::Request;

use crate::cluster::address;
use crate::connection::Endpoint;
use crate::credentials::Credentials;
use crate::error::ClientError;
use crate::pool::Pool;

/// A Kafka client that pools and pipelines its connections. Clones share them, and all futures are
/// `Send` and can be cancelled.
///
/// Concurrent calls may reach the broker in any order. A failed connection is replaced on the next
/// call; only [`SharedClient::metadata`] retries, because the client cannot know whether another
/// request is safe to repeat.
#[derive(Clone)]
pub struct SharedClient(Arc<Inner>);

struct Inner {
    credentials: Credentials,
    timeout: Duration,
    bootstrap: Vec<Arc<Pool>>,
    /// The brokers of the latest metadata, by id.
    brokers: Mutex<BTreeMap<i32, Arc<Pool>>>,
    /// The broker that was last asked for metadata.
    last_queried: AtomicI32,
}

impl SharedClient {
    /// Connects to a cluster. `timeout` limits each request.
    ///
    /// # Errors
    /// Fails if no bootstrap broker responds, or if one rejects the credentials.
    pub async fn connect(
        bootstrap: &[String],
        credentials: Credentials,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let pool = |address: &String| {
            Arc::new(Pool::new(
                Endpoint {
                    address: address.clone(),
                    credentials: credentials.clone(),
                },
                timeout,
            ))
        };
        let bootstrap = bootstrap.iter().map(pool).collect();
        let client = Self(Arc::new(Inner {
            credentials,
            timeout,
            bootstrap,
            brokers: Mutex::default(),
            last_queried: AtomicI32::new(-1),
        }));
        client.metadata(Some(&[])).await?;
        Ok(client)
    }

    /// Returns the metadata of these topics, or of all topics for `None`, and updates the list of
    /// brokers.
    ///
    /// # Errors
    /// Fails if no known broker responds. The caller must check the error code of each topic.
    pub async fn metadata(&self, topics: Option<&[&str]>) -> Result<MetadataResponse, ClientError> {
        let topics = topics.map(|names| {
            let topic = |name: &&str| MetadataRequestTopic {
                name: Some((*name).into()),
                ..Default::default()
            };
            names.iter().map(topic).collect()
        });
        let request = MetadataRequest {
            topics,
            allow_auto_topic_creation: false,
            ..Default::default()
        };

        let mut errors = Vec::new();
        let known = self.0.brokers.lock().len();
        let brokers = std::iter::from_fn(|| self.next_broker()).take(known);
        for pool in brokers.chain(self.0.bootstrap.iter().cloned()) {
            match pool.call(&request).await {
                Ok(response) => {
                    self.update_brokers(&response);
                    return Ok(response);
                }
                Err(error @ ClientError::Denied { .. }) => return Err(error),
                Err(error) => errors.push(error),
            }
        }
        Err(ClientError::NoBroker(errors))
    }

    /// Sends a request to the broker with this id. The caller must check the error codes in the
    /// response.
    ///
    /// # Errors
    /// Fails if the latest metadata has no such broker, or if the broker does not respond. Produce
    /// with `acks=0` is rejected, because it has no response.
    pub async fn call<R: Request + 'static>(
        &self,
        broker: i32,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        if (request as &dyn Any)
            .downcast_ref::<ProduceRequest>()
            .is_some_and(|produce| produce.acks == 0)
        {
            let what = "Produce with acks=0 on a shared connection".to_owned();
            return Err(ClientError::Refused {
                what,
                code: ErrorCode::INVALID_REQUIRED_ACKS,
                message: None,
            });
        }
        let pool = self.0.brokers.lock().get(&broker).cloned();
        let unknown = || ClientError::Missing {
            broker: self
                .0
                .bootstrap
                .first()
                .map(|pool| pool.address().to_owned())
                .unwrap_or_default(),
            api: ApiKey::Metadata,
            what: format!("broker {broker}"),
        };
        pool.ok_or_else(unknown)?.call(request).await
    }

    /// Returns the brokers in rotation across calls, so that one hung broker does not delay all.
    fn next_broker(&self) -> Option<Arc<Pool>> {
        let brokers = self.0.brokers.lock();
        let last = self.0.last_queried.load(Ordering::Relaxed);
        let (id, pool) = brokers
            .range(last.saturating_add(1)..)
            .next()
            .or(brokers.first_key_value())?;
        self.0.last_queried.store(*id, Ordering::Relaxed);
        Some(Arc::clone(pool))
    }

    /// Keeps the connections of brokers whose address has not changed.
    fn update_brokers(&self, metadata: &MetadataResponse) {
        let mut brokers = self.0.brokers.lock();
        let mut previous = std::mem::take(&mut *brokers);
        for broker in &metadata.brokers {
            let address = address(&broker.host, broker.port);
            let kept = previous
                .remove(&broker.node_id)
                .filter(|pool| pool.address() == address);
            let endpoint = || Endpoint {
                address,
                credentials: self.0.credentials.clone(),
            };
            brokers.insert(
                broker.node_id,
                kept.unwrap_or_else(|| Arc::new(Pool::new(endpoint(), self.0.timeout))),
            );
        }
    }
}
