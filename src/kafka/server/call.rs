//! The per-request context that is passed to handlers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use ottla_metrics::TrafficMeter;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::frame::encode_response;
use ottla_protocol::header::RequestHeader;
use ottla_protocol::wire::Response;
use ottla_security::buckets::Bucket;
use ottla_state::access::Quota;
use tokio::time::Instant;

use crate::context::Context;
use crate::reply::Reply;
use crate::session::{Quotas, Session};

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
        let (is_enforced, version) = context.controller.read(|controller| {
            let access = controller.access();
            (
                access.is_enforced,
                (!access.quotas.0.is_empty()).then(|| controller.version()),
            )
        });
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

    /// Encodes `response` as the reply to this request.
    #[must_use]
    pub fn reply<R: Response>(&self, response: &R) -> Reply {
        reply(self.header.version, self.header.correlation_id, response)
    }

    /// Encodes `response` like [`Call::reply`], and sets its throttle time if a quota has muted the
    /// connection.
    #[must_use]
    pub fn respond<R: Response>(&self, mut response: R) -> Reply {
        if let Some(time) = self.session.muted_for(|| Some(self.header.api)) {
            response.set_throttle(
                self.version(),
                i32::try_from(time.as_micros().div_ceil(1000)).unwrap_or(i32::MAX),
            );
        }
        self.reply(&response)
    }

    /// Returns the connection's traffic meter, which keeps the client id of its first use.
    pub(super) fn traffic(&self) -> &Arc<TrafficMeter> {
        self.session.traffic.get_or_init(|| {
            let client_id = self.header.client_id.as_deref().unwrap_or_default();
            let sampler = self.context.metrics.traffic();
            sampler.connection_meter(client_id, self.session.principal.name())
        })
    }

    /// Returns the client's token bucket for `quota`, or `None` if that quota is not set.
    pub(super) fn bucket(&self, quota: Quota) -> Option<Bucket> {
        self.quotas
            .as_ref()?
            .iter()
            .find(|(known, _)| *known == quota)
            .map(|(_, bucket)| *bucket)
    }

    /// Charges `amount` to the client's quota. If the quota is exceeded, mutes the connection and
    /// returns `true`.
    pub(super) fn charge(&self, quota: Quota, amount: usize) -> bool {
        self.charge_amount(quota, amount as f64)
    }

    fn charge_amount(&self, quota: Quota, amount: f64) -> bool {
        let Some(bucket) = self.bucket(quota) else {
            return false;
        };
        let security = &self.context.security;
        let throttle_time = security.quotas.take(bucket, amount, Instant::now());
        if !throttle_time.is_zero() {
            security
                .metrics
                .throttled
                .inc_by(self.session.mute(quota, throttle_time).as_secs_f64());
        }
        !throttle_time.is_zero()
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
