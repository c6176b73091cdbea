//! The per-request context that is passed to handlers.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use ottla_metrics::TrafficMeter;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::frame::decode_request;
use ottla_protocol::frame::encode_response;
use ottla_protocol::header::RequestHeader;
use ottla_protocol::wire::Request;
use ottla_protocol::wire::Response;
use ottla_security::buckets::Bucket;
use ottla_state::access::Quota;
use ottla_state::access::{CLUSTER_NAME, Client, Operation, ResourceType};
use ottla_state::tenants::TenantSettings;
use tokio::time::Instant;

use crate::checks::takes_stored_names;
use crate::context::Context;
use crate::reply::{ConnectionError, Reply};
use crate::session::{Quotas, Session};
use crate::tenant_names;

/// The context of one request: its header, its connection and the client's quotas.
#[derive(Clone)]
pub struct Call {
    /// The state shared by all handlers.
    pub context: Arc<Context>,
    /// The request's header.
    pub header: RequestHeader,
    /// The peer's address.
    pub peer: SocketAddr,
    /// The connection's sequence number. Newer connections have higher numbers.
    pub connection: u64,
    /// The connection's session, which holds the listener and the client's principal.
    pub session: Arc<Session>,
    /// Whether ACLs were enforced when the request arrived.
    pub(super) is_enforced: bool,
    /// Whether the client is a super user, or an admin of its tenant.
    pub(super) is_super: bool,
    /// Whether the cluster has tenants. If not, names need no translation.
    pub(super) has_tenants: bool,
    /// The client's tenant. It is `None` in the default tenant, and in a deleted one.
    pub(super) tenant: Option<Arc<TenantSettings>>,
    /// The client's quotas, or `None` if the cluster has no quotas.
    quotas: Option<Quotas>,
    /// The number of authorization denials in this request, or `None` if the audit log is disabled.
    pub(super) denials: Option<Arc<AtomicU32>>,
}

impl Call {
    /// Creates the context for a request, and charges the connection's processing time since the
    /// previous request to the client's request quota.
    pub(super) fn new(
        context: &Arc<Context>,
        header: RequestHeader,
        (peer, connection): (SocketAddr, u64),
        session: &Arc<Session>,
    ) -> Self {
        let principal = &session.principal;
        let (is_enforced, version, has_tenants, tenant) = context.controller.read(|it| {
            let tenant = session
                .tenant()
                .and_then(|own| it.tenants().get(&own.namespace));
            (
                it.access_in(principal.namespace()).is_enforced,
                session.quota_version(it),
                !it.tenants().is_unused(),
                tenant.map(|it| Arc::clone(&it.settings)),
            )
        });
        let is_super = principal.is_super
            || tenant
                .as_ref()
                .is_some_and(|it| it.is_admin(principal.local_user()));
        let client_id = || header.client_id.as_deref().unwrap_or_default();
        let quotas = version.map(|version| session.quotas(context, version, client_id()));
        if quotas.is_none() {
            session.stop_timing();
        }

        let (context, session) = (Arc::clone(context), Arc::clone(session));
        let denials = context.security.audit.is_some().then(Arc::default);
        let call = Self {
            context,
            header,
            peer,
            connection,
            session,
            is_enforced,
            is_super,
            has_tenants,
            tenant,
            quotas,
            denials,
        };
        call.charge_amount(
            Quota::RequestTime,
            100.0 * call.session.take_busy().as_secs_f64(),
        );
        call
    }

    /// Returns the request's API version.
    #[must_use]
    pub fn version(&self) -> i16 {
        self.header.version
    }

    /// Returns the namespace of the client's tenant.
    pub(super) fn namespace(&self) -> &str {
        self.session.principal.namespace()
    }

    /// Returns the stored form of a name that the message declares as `Local`.
    pub(super) fn qualify<'a>(&self, name: &'a str) -> Cow<'a, str> {
        ottla_base::namespace::qualify(self.namespace(), name)
    }

    /// Returns whether the client is in the default tenant, and may perform `operation` on the cluster.
    pub(super) fn is_operator(&self, operation: Operation) -> bool {
        let client = Client {
            principal: self.session.principal.name(),
            address: self.peer.ip(),
        };
        let allows = |it: &ottla_state::metadata::ClusterMetadata| {
            it.access()
                .acls
                .allows(client, operation, ResourceType::Cluster, CLUSTER_NAME)
        };
        self.namespace().is_empty()
            && (!self.is_enforced || self.is_super || self.context.controller.read(allows))
    }

    /// Returns whether this request may name and describe other tenants' resources.
    pub(super) fn spans_tenants(&self) -> bool {
        takes_stored_names(self.header.api) && self.is_operator(Operation::Describe)
    }

    /// Decodes the request, and converts its names to the stored form.
    pub(super) fn decode<R: Request>(&self, body: Bytes) -> Result<R, ConnectionError> {
        let mut request = decode_request(body, self.version())?;
        if self.has_tenants
            && !tenant_names::qualify_all(&mut request, self.version(), self.namespace(), &|| {
                self.spans_tenants()
            })
        {
            return Err(ConnectionError::Refused(
                "a name is too long to be stored for a tenant".to_owned(),
            ));
        }
        Ok(request)
    }

    /// Encodes `response` as the reply to this request.
    #[must_use]
    pub fn reply<R: Response>(&self, response: &R) -> Reply {
        reply(self.header.version, self.header.correlation_id, response)
    }

    /// Encodes `response` like [`Call::reply`], with the names that the client's tenant uses. Sets its
    /// throttle time if a quota has muted the connection.
    #[must_use]
    pub fn respond<R: Response>(&self, mut response: R) -> Reply {
        if let Some(time) = self.session.muted_for(|| Some(self.header.api)) {
            response.set_throttle(
                self.version(),
                i32::try_from(time.as_micros().div_ceil(1000)).unwrap_or(i32::MAX),
            );
        }
        if self.has_tenants
            && !tenant_names::localize_all(&mut response, self.version(), self.namespace())
        {
            tracing::error!(
                api = R::NAME,
                "withheld a response that names another tenant's resource"
            );
            return Reply::Close;
        }
        self.reply(&response)
    }

    /// Returns the connection's traffic meter, which keeps the client id of its first use.
    pub(super) fn traffic(&self) -> &Arc<TrafficMeter> {
        self.session.traffic.get_or_init(|| {
            let client_id = self.header.client_id.as_deref().unwrap_or_default();
            let sampler = self.context.metrics.traffic();
            sampler.connection_meter(client_id, &self.qualify(self.session.principal.name()))
        })
    }

    /// Returns the token buckets for `quota`: the client's own, and that of its tenant.
    pub(super) fn buckets(&self, quota: Quota) -> impl Iterator<Item = Bucket> + Clone {
        let all = self.quotas.as_deref().unwrap_or_default().iter();
        all.filter(move |(known, _)| *known == quota)
            .map(|(_, bucket)| *bucket)
    }

    /// Charges `amount` to the client's quota. If the quota is exceeded, mutes the connection and
    /// returns `true`.
    pub(super) fn charge(&self, quota: Quota, amount: usize) -> bool {
        match (self.session.tenant(), quota) {
            (Some(tenant), Quota::ProducedBytes) => {
                _ = tenant.produced_bytes.fetch_add(amount as u64, Relaxed)
            }
            (Some(tenant), Quota::FetchedBytes) => {
                _ = tenant.fetched_bytes.fetch_add(amount as u64, Relaxed)
            }
            _ => {}
        }
        self.charge_amount(quota, amount as f64)
    }

    fn charge_amount(&self, quota: Quota, amount: f64) -> bool {
        let security = &self.context.security;
        let take = |bucket| security.quotas.take(bucket, amount, Instant::now());
        let Some(throttle_time) = self.buckets(quota).map(take).max() else {
            return false;
        };
        if !throttle_time.is_zero() {
            security
                .metrics
                .throttled
                .inc_by(self.session.mute(quota, throttle_time).as_secs_f64());
        }
        !throttle_time.is_zero()
    }

    /// Checks that the client's tenant may store more.
    pub(super) async fn check_storage(&self) -> Result<(), String> {
        let Some((tenant, settings)) = self.session.tenant().zip(self.tenant.as_ref()) else {
            return Ok(());
        };
        let checked = crate::tenant_usage::check_storage(&self.context, tenant, settings).await;
        checked.inspect_err(|why| _ = self.refuse_over_limit(why))
    }

    /// Returns the error for a request above a tenant's limit, and logs why: few responses have a message.
    pub(super) fn refuse_over_limit(&self, why: &str) -> ErrorCode {
        if self
            .context
            .incompatible
            .is_due(self.peer.ip(), why.to_owned(), Instant::now())
        {
            tracing::warn!(peer = %self.peer, why, "a tenant has reached a limit (logged once per hour per client)");
        }
        ErrorCode::POLICY_VIOLATION
    }

    /// Charges created or deleted partitions to the controller mutation quota (KIP-599). In API
    /// version `refuses_from` and later, rejects a client that has already exceeded the quota.
    pub(super) fn charge_mutation(
        &self,
        partitions: usize,
        refuses_from: i16,
    ) -> Result<(), ErrorCode> {
        if partitions > 0 && self.charge(Quota::Mutations, 0) && self.version() >= refuses_from {
            return Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED);
        }
        self.charge(Quota::Mutations, partitions);
        Ok(())
    }
}

/// Encodes `response` as a reply frame. Returns a reply that closes the connection if encoding
/// fails.
pub(super) fn reply<R: Response>(version: i16, correlation_id: i32, response: &R) -> Reply {
    match encode_response(version, correlation_id, response) {
        Ok(frame) => Reply::Frame(frame),
        Err(error) => {
            // This is a bug: a handler set a field that this API version does not have. A test
            // encodes every response in every version.
            tracing::error!(api = R::NAME, version, %error, "a response could not be encoded");
            Reply::Close
        }
    }
}
