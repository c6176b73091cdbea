//! Keeps the Kafka clients of each caller between requests, and limits their number.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_admin_client::serdes::{MemoryBudget, SchemaCache};
use ottla_base::sync::Mutex;
use ottla_client::Client;
use ottla_http_server::auth::Authorization;
use ottla_http_server::port::connections_max;
use ottla_http_server::shares::{Share, Shares};
use ottla_http_server::site::Site;
use ottla_net::BoxFuture;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep};

use crate::error::{ApiError, ApiResult, UNAVAILABLE};

/// The timeout of a Kafka request, and the time for which it is retried. It outlasts a failover.
pub(crate) const KAFKA_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an unused client is kept.
const IDLE_TTL: Duration = Duration::from_secs(60);
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// The digest of the credentials, or `None` for an anonymous caller.
type CallerKey = Option<[u8; 32]>;
/// The caller, the type of client, and the topic or group that it is for.
type Key = (CallerKey, TypeId, String);
/// A place among the gateway's streams, long polls and workers, and among those of a tenant.
pub(crate) type LongUse = (OwnedSemaphorePermit, Share);

pub(crate) fn clients_max() -> usize {
    connections_max() / 4
}

/// A client that the pool can keep.
pub(crate) trait Pooled: Any + Send {
    /// Returns whether a pinned client must still be kept open.
    fn is_needed(&mut self) -> BoxFuture<'_, bool> {
        Box::pin(async { false })
    }
}

struct Idle {
    client: Box<dyn Pooled>,
    permit: OwnedSemaphorePermit,
    schemas: Arc<SchemaCache>,
    pin: Option<Arc<LongUse>>,
    expires: Instant,
}

pub(crate) struct Pool {
    site: Arc<Site>,
    permits: Arc<Semaphore>,
    /// The clients that may be tied up for long, so that others remain for short requests.
    long_uses: Arc<Semaphore>,
    long_shares: Arc<Shares>,
    idle: Mutex<BTreeMap<Key, Vec<Idle>>>,
    schemas: Mutex<BTreeMap<CallerKey, Weak<SchemaCache>>>,
}

/// A client that one request uses. It is closed unless it is given back, because a request that
/// failed or was canceled may have left a response unread.
pub(crate) struct Lease<T> {
    client: T,
    key: Key,
    permit: OwnedSemaphorePermit,
    /// While this is set, the client is neither evicted nor expired.
    pub(crate) pin: Option<Arc<LongUse>>,
    pool: Arc<Pool>,
    namespace: String,
    /// The caller's schemas.
    pub(crate) schemas: Arc<SchemaCache>,
}

impl<T> Deref for Lease<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.client
    }
}

impl<T> DerefMut for Lease<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.client
    }
}

impl<T: Pooled> Lease<T> {
    /// Returns a permit to tie up this client for long, which is the one of its pin if it has one.
    pub(crate) fn begin_long_use(&self) -> ApiResult<Arc<LongUse>> {
        let acquire = || {
            let share = self.pool.long_shares.take(&self.namespace, 1)?;
            Some(Arc::new((
                Arc::clone(&self.pool.long_uses).try_acquire_owned().ok()?,
                share,
            )))
        };
        let why = "The gateway has too many streams, long polls and queue workers. Try again, or try another broker.";
        self.pin
            .clone()
            .or_else(acquire)
            .ok_or_else(|| ApiError::new(UNAVAILABLE, why))
    }

    pub(crate) fn give_back(self) {
        let idle = Idle {
            client: Box::new(self.client),
            permit: self.permit,
            schemas: self.schemas,
            pin: self.pin,
            expires: Instant::now() + IDLE_TTL,
        };
        self.pool
            .idle
            .lock()
            .entry(self.key)
            .or_default()
            .push(idle);
    }
}

impl Pool {
    pub(crate) fn new(site: Arc<Site>) -> Arc<Self> {
        Arc::new(Self {
            site,
            // A client has a connection to each broker that it uses.
            permits: Semaphore::new(clients_max()).into(),
            long_shares: Shares::of(connections_max() * 3 / 16),
            long_uses: Semaphore::new(connections_max() * 3 / 16).into(),
            idle: Mutex::default(),
            schemas: Mutex::default(),
        })
    }

    pub(crate) fn budget(&self) -> &MemoryBudget {
        &self.site.budget
    }

    /// Returns one of the caller's idle clients for `purpose`, or makes one with `open`.
    pub(crate) async fn lease<T: Pooled, F: Future<Output = ApiResult<T>>>(
        self: &Arc<Self>,
        caller: Option<&Authorization>,
        purpose: &str,
        open: impl FnOnce(Client) -> F,
    ) -> ApiResult<Lease<T>> {
        let key = (
            caller.map(|it| it.digest),
            TypeId::of::<T>(),
            purpose.to_owned(),
        );
        let (pool, namespace) = (
            Arc::clone(self),
            caller.map(|it| it.namespace.clone()).unwrap_or_default(),
        );
        // The most recent client is reused, so that surplus ones expire.
        let idle = self.idle.lock().get_mut(&key).and_then(Vec::pop);
        if let Some(Idle {
            client,
            permit,
            schemas,
            pin,
            ..
        }) = idle
        {
            let client = *(client as Box<dyn Any>)
                .downcast()
                .expect("the key includes the type");
            return Ok(Lease {
                client,
                key,
                permit,
                pin,
                pool,
                namespace,
                schemas,
            });
        }

        let permit = Arc::clone(&self.permits)
            .try_acquire_owned()
            .ok()
            .or_else(|| self.evict());
        let permit = permit.ok_or_else(|| {
            ApiError::new(
                UNAVAILABLE,
                "The gateway has too many requests in progress. Try again.",
            )
        })?;
        let client = Box::pin(open(
            Box::pin(self.site.connect_as(caller, KAFKA_TIMEOUT)).await?,
        ))
        .await?;
        let mut caches = self.schemas.lock();
        let schemas = caches
            .get(&key.0)
            .and_then(Weak::upgrade)
            .unwrap_or_else(|| Arc::new(SchemaCache::new(self.budget())));
        caches.insert(key.0, Arc::downgrade(&schemas));
        Ok(Lease {
            client,
            key,
            permit,
            pin: None,
            pool,
            namespace,
            schemas,
        })
    }

    /// Closes the idle client that is closest to its expiry, and returns its permit.
    fn evict(&self) -> Option<OwnedSemaphorePermit> {
        let mut idle = self.idle.lock();
        let candidates = idle.values_mut().filter_map(|clients| {
            let at = clients.iter().position(|it| it.pin.is_none())?;
            Some((clients[at].expires, at, clients))
        });
        let (_, at, clients) = candidates.min_by_key(|it| it.0)?;
        let evicted = clients.remove(at);
        drop(idle);
        Some(evicted.permit)
    }

    /// Closes expired clients, for as long as the gateway runs.
    pub(crate) async fn sweep(self: Arc<Self>) {
        loop {
            sleep(SWEEP_INTERVAL).await;
            let (now, mut due) = (Instant::now(), Vec::new());
            let is_due = |it: &mut Idle| {
                it.expires <= now
                    || it.pin.is_some() && it.expires <= now + IDLE_TTL - SWEEP_INTERVAL
            };
            self.idle.lock().retain(|key, clients| {
                due.extend(clients.extract_if(.., is_due).map(|it| (key.clone(), it)));
                !clients.is_empty()
            });
            let check = async |(key, mut it): (Key, Idle)| {
                if it.pin.is_some() && !it.client.is_needed().await {
                    it.pin = None;
                }
                if it.pin.is_some() || it.expires > now {
                    self.idle.lock().entry(key).or_default().insert(0, it);
                }
            };
            futures::future::join_all(due.into_iter().map(check)).await;
            self.schemas
                .lock()
                .retain(|_, cache| cache.strong_count() > 0);
        }
    }
}
