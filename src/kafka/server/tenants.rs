//! What a broker keeps in memory for a tenant. It exists only once the tenant has connected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use ottla_base::sync::Mutex;
use ottla_state::tenants::{Limit, TenantSettings};
use tokio::time::Instant;

use crate::handlers::fetch_session::FetchSessionCache;
use crate::memory::RequestMemory;
use crate::stop::ShutdownSignal;
use crate::views::ViewStates;

/// A tenant may use this fraction of a broker's request memory and fetch sessions.
const SHARE: usize = 4;

/// What a tenant uses, on one broker or on all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize, serde::Serialize)]
#[serde(default)]
pub(crate) struct Usage {
    pub(crate) stored_bytes: u64,
    pub(crate) groups: u64,
    pub(crate) transactional_ids: u64,
    pub(crate) connections: u64,
    pub(crate) produced_bytes: u64,
    pub(crate) fetched_bytes: u64,
}

impl Usage {
    pub(crate) fn combine(self, other: Self, with: fn(u64, u64) -> u64) -> Self {
        Self {
            stored_bytes: with(self.stored_bytes, other.stored_bytes),
            groups: with(self.groups, other.groups),
            transactional_ids: with(self.transactional_ids, other.transactional_ids),
            connections: with(self.connections, other.connections),
            produced_bytes: with(self.produced_bytes, other.produced_bytes),
            fetched_bytes: with(self.fetched_bytes, other.fetched_bytes),
        }
    }
}

/// The last known usage in the whole cluster.
#[derive(Debug, Default)]
pub(crate) struct KnownUsage {
    /// The usage, and when it was asked for.
    pub(crate) last: Mutex<Option<(Instant, Usage)>>,
    /// Held while the brokers are asked.
    pub(crate) asking: tokio::sync::Mutex<()>,
}

/// One tenant's share of a broker.
#[derive(Debug)]
pub(crate) struct TenantState {
    pub(crate) namespace: String,
    pub(crate) deletion: ShutdownSignal,
    pub(crate) memory: Arc<RequestMemory>,
    pub(crate) sessions: FetchSessionCache,
    pub(crate) connections: AtomicU64,
    pub(crate) produced_bytes: AtomicU64,
    pub(crate) fetched_bytes: AtomicU64,
    pub(crate) refusals: Mutex<BTreeMap<&'static str, i64>>,
    pub(crate) storage: KnownUsage,
    /// Whether a task is renewing `storage`.
    pub(crate) is_renewing: AtomicBool,
    pub(crate) ids: KnownUsage,
}

impl TenantState {
    /// Checks that the tenant may have `total` of a resource, and counts a refusal.
    pub(crate) fn check(
        &self,
        settings: &TenantSettings,
        limit: Limit,
        total: u64,
    ) -> Result<(), String> {
        let count = |_: &String| *self.refusals.lock().entry(limit.name()).or_default() += 1;
        settings.check(limit, total).inspect_err(count)
    }
}

/// Counts a connection of a tenant until it is dropped.
#[derive(Debug)]
pub(crate) struct TenantConnection(pub(crate) Arc<TenantState>);

impl TenantConnection {
    pub(crate) fn open(state: Arc<TenantState>, settings: &TenantSettings) -> Result<Self, String> {
        let count = state.connections.fetch_add(1, Relaxed) + 1;
        let connection = Self(state);
        connection.0.check(settings, Limit::Connections, count)?;
        Ok(connection)
    }
}

impl Drop for TenantConnection {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Relaxed);
    }
}

/// The tenants and views that have been used on this broker.
pub struct Tenants {
    states: Mutex<BTreeMap<String, Arc<TenantState>>>,
    memory_bytes: usize,
    fetch_sessions: usize,
    pub(crate) views: ViewStates,
}

impl Tenants {
    /// Takes the broker's limits on request memory and fetch sessions.
    #[must_use]
    pub fn new(memory_bytes: usize, fetch_sessions: usize) -> Self {
        Self {
            states: Mutex::default(),
            memory_bytes: memory_bytes / SHARE,
            fetch_sessions: fetch_sessions.div_ceil(SHARE),
            views: ViewStates::default(),
        }
    }

    pub(crate) fn get(&self, namespace: &str) -> Option<Arc<TenantState>> {
        self.states.lock().get(namespace).cloned()
    }

    pub(crate) fn get_or_create(
        &self,
        namespace: &str,
        seed: impl FnOnce() -> u64,
    ) -> Arc<TenantState> {
        if let Some(state) = self.get(namespace) {
            return state;
        }
        let state = TenantState {
            namespace: namespace.to_owned(),
            deletion: ShutdownSignal::default(),
            memory: RequestMemory::new(self.memory_bytes).into(),
            sessions: FetchSessionCache::for_tenant(self.fetch_sessions, 4 * SHARE, seed()),
            connections: 0.into(),
            produced_bytes: 0.into(),
            fetched_bytes: 0.into(),
            refusals: Mutex::default(),
            storage: KnownUsage::default(),
            is_renewing: false.into(),
            ids: KnownUsage::default(),
        };
        Arc::clone(
            self.states
                .lock()
                .entry(namespace.to_owned())
                .or_insert(state.into()),
        )
    }

    /// Closes the connections of deleted tenants and frees their state. Returns whether any state is left.
    pub(crate) fn forget_deleted(&self, exists: impl Fn(&str) -> bool) -> bool {
        let states = Vec::from_iter(self.states.lock().values().cloned());
        for state in states.iter().filter(|it| !exists(&it.namespace)) {
            self.states.lock().remove(&state.namespace);
            state.deletion.begin();
        }
        !states.is_empty()
    }
}
