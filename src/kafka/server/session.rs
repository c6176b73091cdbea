//! The state shared by all requests on a connection: the listener, the client's principal and its
//! quotas.

use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use ottla_base::ids::{PartitionId, RaftIndex};
use ottla_base::sync::Mutex;
use ottla_metrics::TrafficMeter;
use ottla_protocol::api::ApiKey;
use ottla_protocol::batch;
use ottla_protocol::frame::SIZE_BYTES;
use ottla_protocol::header::RequestHeader;
use ottla_protocol::value::Text;
use ottla_security::Principal;
use ottla_security::audit::Event;
use ottla_security::buckets::Bucket;
use ottla_state::access::Quota;
use ottla_state::metadata::ClusterMetadata;
use ottla_state::tenants::{Limit, TenantSettings};
use tokio::time::Instant;

use crate::context::Context;
use crate::listener::OpenListener;
use crate::misrouting::Misrouting;
use crate::telemetry::ClientTelemetry;
use crate::tenants::{TenantConnection, TenantState};

/// The burst window: a client that was idle may use this much unused quota at once. Topics are
/// created in bursts, so controller mutations use Kafka's longer window.
const BURST: Duration = Duration::from_secs(1);
const MUTATIONS_BURST: Duration = Duration::from_secs(11);

/// The token buckets of the quotas that apply to a client.
pub type Quotas = Arc<[(Quota, Bucket)]>;

/// The session of one client connection. It must not outlive the connection, because share groups
/// detect a crashed member by its dropped session.
#[derive(Debug)]
pub struct Session {
    /// The listener that accepted the connection.
    pub listener: Arc<OpenListener>,
    /// The client's principal.
    pub principal: Principal,
    /// `None` in the default tenant.
    tenant: Option<TenantConnection>,
    /// Whether the client is an operator's tool that wants listings to include all tenants.
    pub(super) wants_all_tenants: AtomicBool,
    /// Whether the client has sent OttlaMultiplex.
    pub(super) is_multiplexed: AtomicBool,
    /// The last group that was found to exist, or was admitted under the tenant's limit.
    pub(super) admitted_group: Mutex<Option<Text>>,
    /// The cached quotas, with the controller state version and the client id that they were looked
    /// up for.
    known: Mutex<Option<(RaftIndex, Text, Quotas)>>,
    /// The times until which no request is read (index 0), and none that carries records (index 1).
    /// `is_muted` lets clients without quotas skip this lock.
    muted_until: Mutex<[Option<Instant>; 2]>,
    is_muted: AtomicBool,
    /// The connection's processing time that has not been charged to its quota yet. Measured only
    /// if `is_timed` is set.
    busy_nanos: AtomicU64,
    is_timed: AtomicBool,
    /// Whether the connection has received a non-Produce request (index 0) and a Produce request
    /// (index 1).
    has_asked: [AtomicBool; 2],
    /// Whether the client is based on librdkafka, and whether its last Produce expected a response.
    pub(super) is_librdkafka: AtomicBool,
    pub(super) awaits_acks: AtomicBool,
    /// How many FindCoordinator requests in a row have found no coordinator.
    pub(super) failed_lookups: AtomicU64,
    pub(super) misrouting: Mutex<Misrouting>,
    /// Created when the connection first produces or fetches records.
    pub(super) traffic: OnceLock<Arc<TrafficMeter>>,
    pub(super) telemetry: Mutex<ClientTelemetry>,
}

impl Session {
    pub(super) fn new(
        listener: Arc<OpenListener>,
        principal: Principal,
        tenant: Option<TenantConnection>,
    ) -> Arc<Self> {
        let (known, muted_until, busy_nanos) = (Mutex::default(), Mutex::default(), 0.into());
        Arc::new(Self {
            listener,
            principal,
            tenant,
            wants_all_tenants: false.into(),
            is_multiplexed: false.into(),
            admitted_group: Mutex::default(),
            known,
            muted_until,
            is_muted: false.into(),
            busy_nanos,
            is_timed: true.into(),
            has_asked: Default::default(),
            is_librdkafka: false.into(),
            awaits_acks: false.into(),
            failed_lookups: 0.into(),
            misrouting: Mutex::default(),
            traffic: OnceLock::new(),
            telemetry: Mutex::default(),
        })
    }

    /// Returns the session that replaces this one once the client has authenticated.
    pub(super) fn authenticated_as(
        &self,
        principal: Principal,
        tenant: Option<TenantConnection>,
    ) -> Arc<Self> {
        let (session, telemetry) = (
            Self::new(Arc::clone(&self.listener), principal, tenant),
            self.telemetry.lock().clone(),
        );
        *session.telemetry.lock() = telemetry;
        let is_librdkafka = self.is_librdkafka.load(Relaxed);
        session.is_librdkafka.store(is_librdkafka, Relaxed);
        session
            .wants_all_tenants
            .store(self.wants_all_tenants.load(Relaxed), Relaxed);
        session
    }

    /// Returns the tenant's share of the broker, or `None` in the default tenant.
    pub(super) fn tenant(&self) -> Option<&Arc<TenantState>> {
        self.tenant.as_ref().map(|it| &it.0)
    }

    /// Returns the version of the metadata, unless no quota can apply to this session.
    pub(super) fn quota_version(&self, metadata: &ClusterMetadata) -> Option<RaftIndex> {
        (self.tenant.is_some() || !metadata.access().quotas.0.is_empty())
            .then(|| metadata.version())
    }

    /// Returns the leader id and epoch for a rejected request, and records the rejection.
    pub(super) fn redirect(&self, context: &Context, id: PartitionId) -> (i32, i32) {
        let (leader, epoch) = context.leader_hint(id);
        if leader >= 0 && leader != context.broker.0 && self.is_librdkafka.load(Relaxed) {
            let now = Instant::now();
            self.misrouting.lock().record(id, epoch, now);
        }
        (leader, epoch)
    }

    pub(super) fn event(
        &self,
        event: &'static str,
        allowed: bool,
        address: SocketAddr,
    ) -> Event<'_> {
        let (principal, listener) = (self.principal.name(), &self.listener.config.name);
        Event {
            event,
            allowed,
            principal,
            address: Some(address),
            listener,
            ..Event::default()
        }
    }

    /// Returns the quotas for this principal and `client_id`. The result is cached until the client
    /// id or the controller state `version` changes.
    pub(super) fn quotas(&self, context: &Context, version: RaftIndex, client_id: &str) -> Quotas {
        if let Some((at, id, quotas)) = &*self.known.lock()
            && *at == version
            && *id == client_id
        {
            return Arc::clone(quotas);
        }

        let (namespace, user) = (self.principal.namespace(), self.principal.local_user());
        let kinds = [
            Quota::ProducedBytes,
            Quota::FetchedBytes,
            Quota::RequestTime,
            Quota::Mutations,
        ];
        let (limits, shared) = context.controller.read(|it| {
            let (quotas, tenant) = (&it.access_in(namespace).quotas, it.tenants().get(namespace));
            (
                kinds.map(|quota| quotas.of_client(quota, user, client_id)),
                kinds.map(|quota| rate_of(&tenant?.settings, quota)),
            )
        });
        let burst = |quota| {
            if quota == Quota::Mutations {
                MUTATIONS_BURST
            } else {
                BURST
            }
        };
        let shared = kinds.into_iter().zip(shared).filter_map(|(quota, rate)| {
            Some((
                quota,
                context
                    .security
                    .quotas
                    .of((namespace, quota), rate?, burst(quota)),
            ))
        });
        let buckets = kinds.into_iter().zip(limits).filter_map(|(quota, limit)| {
            let limit = limit?;
            let key = (
                quota,
                namespace,
                limit.is_per_user.then_some(user),
                limit.is_per_client_id.then_some(client_id),
            );

            Some((
                quota,
                context
                    .security
                    .quotas
                    .of(key, limit.rate.get(), burst(quota)),
            ))
        });
        let quotas: Quotas = buckets.chain(shared).collect();

        self.is_timed.store(
            quotas.iter().any(|(quota, _)| *quota == Quota::RequestTime),
            Relaxed,
        );
        *self.known.lock() = Some((version, client_id.into(), Arc::clone(&quotas)));
        quotas
    }

    /// Mutes a new connection if the client is already over its quota. Otherwise a client could
    /// evade the quota by opening a new connection for each request.
    ///
    /// This applies to the first Produce request and to the first other request. `front` is the
    /// part of the request received so far; the request must not hold any of the memory budget
    /// while it waits. If `front` is too short to decode, the request is treated as a Produce
    /// without a client id.
    ///
    /// A Produce request that is too small for a batch does not wait. Its handler mutes the connection,
    /// and its response tells the client for how long.
    pub(super) fn mute_if_over_quota(&self, context: &Context, front: &[u8]) {
        let size = front.first_chunk().copied().map(u32::from_be_bytes);
        let front = front.get(SIZE_BYTES..).unwrap_or_default();
        let is_produce = front
            .first_chunk()
            .is_none_or(|key| i16::from_be_bytes(*key) == ApiKey::Produce.key());
        if self.has_asked[usize::from(is_produce)].swap(true, Relaxed)
            || is_produce && size.is_some_and(|it| (it as usize) < batch::HEADER_BYTES)
        {
            return;
        }

        let version = context.controller.read(|it| self.quota_version(it));
        let Some(version) = version else { return };
        let client_id = RequestHeader::decode(Bytes::copy_from_slice(front))
            .ok()
            .and_then(|(it, _)| it.client_id);
        for (quota, bucket) in self
            .quotas(context, version, client_id.as_deref().unwrap_or_default())
            .iter()
        {
            if *quota == Quota::RequestTime || (is_produce && *quota == Quota::ProducedBytes) {
                let throttle_time = context.security.quotas.debt(*bucket, Instant::now());
                context
                    .security
                    .metrics
                    .throttled
                    .inc_by(self.mute(*quota, throttle_time).as_secs_f64());
            }
        }
    }

    /// Stops measuring processing time. Called when the cluster has no quotas.
    pub(super) fn stop_timing(&self) {
        self.is_timed.store(false, Relaxed);
    }

    /// Charges the last request's processing time to the client's quota. Called when the connection
    /// closes.
    pub(super) fn charge_remaining_time(&self, context: &Context) {
        let quotas = self
            .known
            .lock()
            .take()
            .map(|(_, _, quotas)| quotas)
            .unwrap_or_default();
        let percent = 100.0 * self.take_busy().as_secs_f64();
        for (_, bucket) in quotas
            .iter()
            .filter(|(quota, _)| *quota == Quota::RequestTime)
        {
            context
                .security
                .quotas
                .take(*bucket, percent, Instant::now());
        }
    }

    /// Stops reading requests for `time` from now (KIP-219). Returns how much this extends the
    /// current mute period.
    ///
    /// A quota on bytes lets other requests through, so that it ends no group membership or lock.
    pub(super) fn mute(&self, quota: Quota, time: Duration) -> Duration {
        let is_for_bytes = matches!(quota, Quota::ProducedBytes | Quota::FetchedBytes);
        let (now, mut until) = (Instant::now(), self.muted_until.lock());
        let longer = time.saturating_sub(
            until[1].map_or(Duration::ZERO, |until| until.saturating_duration_since(now)),
        );
        for until in &mut until[usize::from(is_for_bytes)..] {
            *until = (*until).max(Some(now + time));
        }
        self.is_muted.store(true, Relaxed);
        longer
    }

    /// Returns the remaining mute time for a request of `api`, or for any if that is not known yet.
    pub(super) fn muted_for(&self, api: impl FnOnce() -> Option<ApiKey>) -> Option<Duration> {
        if !self.is_muted.load(Relaxed) {
            return None;
        }
        let carries_records = api().is_none_or(ApiKey::carries_records);
        let (now, until) = (Instant::now(), self.muted_until.lock());
        let left = until.map(|it| Some(it? - now).filter(|left| !left.is_zero()));
        self.is_muted.store(left[1].is_some(), Relaxed);
        left[usize::from(carries_records)]
    }

    /// Runs one poll of the connection's task, and measures its duration if a request time quota
    /// applies.
    pub(super) fn timed<T>(&self, step: impl FnOnce() -> T) -> T {
        let began = self.is_timed.load(Relaxed).then(Instant::now);
        let outcome = step();
        if let Some(began) = began {
            self.busy_nanos.fetch_add(
                u64::try_from(began.elapsed().as_nanos()).unwrap_or(0),
                Relaxed,
            );
        }
        outcome
    }

    /// Returns the processing time measured since the previous call and resets it.
    pub(super) fn take_busy(&self) -> Duration {
        Duration::from_nanos(self.busy_nanos.swap(0, Relaxed))
    }
}

/// Returns the rate that all clients of a tenant share on a broker.
fn rate_of(tenant: &TenantSettings, quota: Quota) -> Option<f64> {
    let rate = match quota {
        Quota::ProducedBytes => tenant.limit(Limit::ProduceRate),
        Quota::FetchedBytes => tenant.limit(Limit::FetchRate),
        Quota::RequestTime => tenant.limit(Limit::RequestPercentage),
        // One burst creates all partitions, but a loop that creates and deletes them is slowed.
        Quota::Mutations => tenant.limit(Limit::Partitions).map(|it| (it / 10).max(10)),
        Quota::Connections => None,
    };
    rate.map(|it| it as f64)
}
