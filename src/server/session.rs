//! What holds for all requests of a connection: its listener, its client, and the quotas that it is under.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::context::Context;
use super::listener::OpenListener;
use crate::ids::RaftIndex;
use crate::machine::access::Quota;
use crate::protocol::api::ApiKey;
use crate::protocol::frame::SIZE_BYTES;
use crate::protocol::header::RequestHeader;
use crate::protocol::value::Text;
use crate::security::Principal;
use crate::security::audit::Event;
use crate::security::buckets::Bucket;
use crate::sync::Mutex;

/// For how long a client that was idle may go faster than its quota. Topics are created in bursts: that time is Kafka's.
const BURST: Duration = Duration::from_secs(1);
const MUTATIONS_BURST: Duration = Duration::from_secs(11);

/// The buckets that a client takes from.
pub type Quotas = Arc<[(Quota, Bucket)]>;

/// A connection of a client.
#[derive(Debug)]
pub struct Session {
    /// The listener that it came to.
    pub listener: Arc<OpenListener>,
    /// Who the client is.
    pub principal: Principal,
    /// The quotas, with the controller's version and the client id for which they were looked up.
    known: Mutex<Option<(RaftIndex, Text, Quotas)>>,
    /// No request is read before this. `is_muted` spares clients without quotas the lock.
    muted_until: Mutex<Option<Instant>>,
    is_muted: AtomicBool,
    /// Time that the connection has taken of the runtime, and that is not charged yet. Only counted if `is_timed`.
    busy_nanos: AtomicU64,
    is_timed: AtomicBool,
    /// Whether a request has come: any other, and a Produce.
    has_asked: [AtomicBool; 2],
}

impl Session {
    pub(super) fn new(listener: Arc<OpenListener>, principal: Principal) -> Arc<Self> {
        let (known, muted_until, busy_nanos) = (Mutex::default(), Mutex::default(), 0.into());
        Arc::new(Self {
            listener,
            principal,
            known,
            muted_until,
            is_muted: false.into(),
            busy_nanos,
            is_timed: true.into(),
            has_asked: Default::default(),
        })
    }

    pub(super) fn event(&self, event: &'static str, allowed: bool, address: SocketAddr) -> Event<'_> {
        let (principal, listener) = (self.principal.name(), &self.listener.config.name);
        Event { event, allowed, principal, address: Some(address), listener, ..Event::default() }
    }

    /// The quotas of the client under this id, as of the controller's `version`.
    pub(super) fn quotas(&self, context: &Context, version: RaftIndex, client_id: &str) -> Quotas {
        if let Some((at, id, quotas)) = &*self.known.lock()
            && *at == version
            && *id == client_id
        {
            return Arc::clone(quotas);
        }
        let user = self.principal.user();
        let kinds = [Quota::ProducedBytes, Quota::FetchedBytes, Quota::RequestTime, Quota::Mutations];
        let limits =
            context.controller.read(|it| kinds.map(|quota| it.access().quotas.of_client(quota, user, client_id)));
        let buckets = kinds.into_iter().zip(limits).filter_map(|(quota, limit)| {
            let limit = limit?;
            let key = (quota, limit.is_per_user.then_some(user), limit.is_per_client_id.then_some(client_id));
            let burst = if quota == Quota::Mutations { MUTATIONS_BURST } else { BURST };
            Some((quota, context.security.quotas.of(key, limit.rate.get(), burst)))
        });
        let quotas: Quotas = buckets.collect();
        self.is_timed.store(quotas.iter().any(|(quota, _)| *quota == Quota::RequestTime), Relaxed);
        *self.known.lock() = Some((version, client_id.into(), Arc::clone(&quotas)));
        quotas
    }

    /// Has the first request of a connection, and its first Produce, wait for what the client owes already. Otherwise a
    /// client would pass its quota by connecting anew for each request. `front` is what has arrived of the request,
    /// which must hold no memory while it waits. If that is too little to tell, it counts as a Produce without an id.
    pub(super) fn take_over_debt(&self, context: &Context, front: &[u8]) {
        let front = front.get(SIZE_BYTES..).unwrap_or_default();
        let is_produce = front.first_chunk().is_none_or(|key| i16::from_be_bytes(*key) == ApiKey::Produce.key());
        if self.has_asked[usize::from(is_produce)].swap(true, Relaxed) {
            return;
        }
        let version = context.controller.read(|it| (!it.access().quotas.0.is_empty()).then(|| it.version()));
        let Some(version) = version else { return };
        let client_id = RequestHeader::decode(Bytes::copy_from_slice(front)).ok().and_then(|(it, _)| it.client_id);
        for (quota, bucket) in self.quotas(context, version, client_id.as_deref().unwrap_or_default()).iter() {
            if *quota == Quota::RequestTime || (is_produce && *quota == Quota::ProducedBytes) {
                let debt = context.security.quotas.debt(*bucket, Instant::now());
                context.security.metrics.throttled.inc_by(self.mute(debt).as_secs_f64());
            }
        }
    }

    /// Notes that the cluster has no quotas.
    pub(super) fn stop_timing(&self) {
        self.is_timed.store(false, Relaxed);
    }

    /// Charges the time of the last request, when the connection has ended.
    pub(super) fn settle(&self, context: &Context) {
        let quotas = self.known.lock().take().map(|(_, _, quotas)| quotas).unwrap_or_default();
        if let Some((_, bucket)) = quotas.iter().find(|(quota, _)| *quota == Quota::RequestTime) {
            context.security.quotas.take(*bucket, 100.0 * self.take_busy().as_secs_f64(), Instant::now());
        }
    }

    /// Reads no request for so long from now on (KIP-219). Returns by how much that is longer than before.
    pub(super) fn mute(&self, time: Duration) -> Duration {
        let (now, mut until) = (Instant::now(), self.muted_until.lock());
        let longer = time.saturating_sub(until.map_or(Duration::ZERO, |until| until.saturating_duration_since(now)));
        *until = (*until).max(Some(now + time));
        self.is_muted.store(true, Relaxed);
        longer
    }

    /// For how long no request is read any more.
    pub(super) fn muted_for(&self) -> Option<Duration> {
        if !self.is_muted.load(Relaxed) {
            return None;
        }
        let until = self.muted_until.lock();
        let left = until.map(|until| until.saturating_duration_since(Instant::now())).filter(|left| !left.is_zero());
        self.is_muted.store(left.is_some(), Relaxed);
        left
    }

    /// Runs one step of the connection's task, and counts its time if a quota limits that.
    pub(super) fn timed<T>(&self, step: impl FnOnce() -> T) -> T {
        let began = self.is_timed.load(Relaxed).then(Instant::now);
        let outcome = step();
        if let Some(began) = began {
            self.busy_nanos.fetch_add(u64::try_from(began.elapsed().as_nanos()).unwrap_or(0), Relaxed);
        }
        outcome
    }

    /// The time that was counted since the last call.
    pub(super) fn take_busy(&self) -> Duration {
        Duration::from_nanos(self.busy_nanos.swap(0, Relaxed))
    }
}
