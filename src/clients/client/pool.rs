//! The connections of a [`SharedClient`](crate::SharedClient) to one broker.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ottla_base::sync::Mutex;
use ottla_protocol::api::ApiKey;
use ottla_protocol::wire::Request;
use tokio::sync::{OnceCell, Semaphore};

use crate::connection::{Connection, Endpoint};
use crate::error::ClientError;
use crate::pipeline::Pipeline;

/// The number of connections that requests with a prompt response share.
const PIPELINED: usize = 2;
/// The maximum number of connections for requests that the broker may hold. Further callers wait.
const EXCLUSIVE_MAX: usize = 64;

/// A pipelined connection, which the first caller that needs it opens.
type Slot = Mutex<Arc<OnceCell<Pipeline>>>;

pub(crate) struct Pool {
    endpoint: Endpoint,
    timeout: Duration,
    slots: [Slot; PIPELINED],
    next_slot: AtomicUsize,
    idle: Mutex<Vec<Pipeline>>,
    exclusive: Semaphore,
}

impl Pool {
    pub(crate) fn new(endpoint: Endpoint, timeout: Duration) -> Self {
        Self {
            endpoint,
            timeout,
            slots: Default::default(),
            next_slot: AtomicUsize::new(0),
            idle: Mutex::default(),
            exclusive: Semaphore::new(EXCLUSIVE_MAX),
        }
    }

    pub(crate) fn address(&self) -> &str {
        &self.endpoint.address
    }

    /// Sends a request. The timeout includes waiting for a connection and opening it.
    pub(crate) async fn call<R: Request>(&self, request: &R) -> Result<R::Response, ClientError> {
        let call = async {
            // A broker may hold these requests for seconds, which would delay all requests behind
            // them.
            match R::API {
                ApiKey::Fetch | ApiKey::JoinGroup | ApiKey::SyncGroup => {
                    self.call_exclusive(request).await
                }
                _ => self.call_pipelined(request).await,
            }
        };
        let timed_out = |_| ClientError::Timeout {
            broker: self.address().to_owned(),
            api: R::API,
            after: self.timeout,
        };
        tokio::time::timeout(self.timeout, call)
            .await
            .map_err(timed_out)?
    }

    async fn call_pipelined<R: Request>(&self, request: &R) -> Result<R::Response, ClientError> {
        let cell = {
            let mut slot =
                self.slots[self.next_slot.fetch_add(1, Ordering::Relaxed) % PIPELINED].lock();
            if slot.get().is_some_and(|pipeline| !pipeline.is_usable()) {
                *slot = Arc::default();
            }
            Arc::clone(&slot)
        };
        cell.get_or_try_init(|| self.open())
            .await?
            .call(request)
            .await
    }

    async fn call_exclusive<R: Request>(&self, request: &R) -> Result<R::Response, ClientError> {
        let _permit = self
            .exclusive
            .acquire()
            .await
            .expect("the semaphore is never closed");
        let pipeline = match std::iter::from_fn(|| self.idle.lock().pop()).find(Pipeline::is_usable)
        {
            Some(pipeline) => pipeline,
            None => self.open().await?,
        };
        // After an error or a cancellation the request may still be in flight, so the connection is
        // not reused.
        let response = pipeline.call(request).await?;
        self.idle.lock().push(pipeline);
        Ok(response)
    }

    async fn open(&self) -> Result<Pipeline, ClientError> {
        // Boxed, so that the future of every request does not have the size of the handshake.
        let connection = Box::pin(Connection::open(&self.endpoint, self.timeout)).await?;
        Ok(Pipeline::start(connection, self.timeout))
    }
}
