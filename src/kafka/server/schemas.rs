//! The schema state that a broker's request handlers share, and the hook for the registry's API.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use ottla_net::BoxFuture;
use ottla_schema_budget::MemoryBudget;
use ottla_security::Principal;
use ottla_state::schemas::SchemaStore;
use ottla_state::schemas::names::{context_of, qualify};
use tokio::sync::Semaphore;

use crate::parsed_schemas::ParsedSchemas;

/// An authenticated request to the registry's REST API.
#[derive(Clone, Debug)]
pub struct RegistryRequest {
    /// The client's principal.
    pub principal: Principal,
    /// The client's address.
    pub address: SocketAddr,
    /// The name of the listener, for the audit log.
    pub listener: String,
    /// The HTTP method.
    pub method: String,
    /// The percent-encoded path and query.
    pub target: String,
    /// The body.
    pub body: Bytes,
}

/// The registry's REST API.
pub trait RegistryApi: Send + Sync + 'static {
    /// Handles a request, and returns the HTTP status and body.
    fn handle(&self, request: RegistryRequest) -> BoxFuture<'_, (u16, Bytes)>;
}

/// Returns the subject that `subject` is an alias of, if its config names one.
#[must_use]
pub fn alias_of(store: &SchemaStore, subject: &str) -> Option<String> {
    let config: serde_json::Value = serde_json::from_str(store.config(subject)?).ok()?;
    let alias = config.get("alias")?.as_str().filter(|it| !it.is_empty())?;
    Some(qualify(context_of(subject), alias))
}

/// Runs CPU-heavy work on blocking threads, on at most half of the cores.
pub struct WorkQueue(Arc<Semaphore>);

impl Default for WorkQueue {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self(Semaphore::new((cores / 2).max(1)).into())
    }
}

impl WorkQueue {
    /// Runs `work` when its turn has come. Returns `None` if it panics.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        // The permit moves with the work, which goes on if the caller is canceled.
        let permit = Arc::clone(&self.0).acquire_owned().await.ok()?;
        let work = move || (work(), drop(permit)).0;
        tokio::task::spawn_blocking(work).await.ok()
    }
}

/// The schema state that a broker's request handlers share.
#[derive(Default)]
pub struct Schemas {
    /// The cache of parsed schemas.
    pub parsed: ParsedSchemas,
    /// The registry's API, once it has been started.
    pub api: OnceLock<Box<dyn RegistryApi>>,
}

impl Schemas {
    /// Creates the state of a broker with this budget.
    #[must_use]
    pub fn new(budget: MemoryBudget) -> Self {
        Self {
            parsed: ParsedSchemas(budget),
            api: OnceLock::new(),
        }
    }

    /// Returns the broker's memory budget for schemas.
    #[must_use]
    pub const fn budget(&self) -> &MemoryBudget {
        &self.parsed.0
    }
}
