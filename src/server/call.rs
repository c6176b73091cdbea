//! One request, as its handler sees it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;

use tokio::time::Instant;

use super::context::Context;
use super::reply::Reply;
use super::session::{Quotas, Session};
use crate::machine::access::Quota;
use crate::protocol::error_code::ErrorCode;
use crate::protocol::frame::encode_response;
use crate::protocol::header::RequestHeader;
use crate::protocol::wire::Response;
use crate::security::buckets::Bucket;

/// One request, as its handler sees it.
#[derive(Clone)]
pub struct Call {
    /// What all handlers share.
    pub context: Arc<Context>,
    /// The request's header.
    pub header: RequestHeader,
    /// The peer's address.
    pub peer: SocketAddr,
    /// The connection's number: later connections have higher ones.
    pub connection: u64,
    /// The connection's listener and client.
    pub session: Arc<Session>,
    /// Whether ACLs counted when the request came.
    pub(super) is_enforced: bool,
    /// `None` if the cluster has no quotas.
    quotas: Option<Quotas>,
    /// How many denials of this request went to the audit log, if there is one.
    pub(super) denials: Option<Arc<AtomicU32>>,
}

impl Call {
    /// Begins a request, and charges its client the time that the connection has taken since the last one.
    pub(super) fn new(
        context: &Arc<Context>,
        header: RequestHeader,
        (peer, connection): (SocketAddr, u64),
        session: &Arc<Session>,
    ) -> Self {
        let (is_enforced, version) = context.controller.read(|controller| {
            let access = controller.access();
            (access.is_enforced, (!access.quotas.0.is_empty()).then(|| controller.version()))
        });
        let client_id = || header.client_id.as_deref().unwrap_or_default();
        let quotas = version.map(|version| session.quotas(context, version, client_id()));
        if quotas.is_none() {
            session.stop_timing();
        }
        let (context, session) = (Arc::clone(context), Arc::clone(session));
        let denials = context.security.audit.is_some().then(Arc::default);
        let call = Self { context, header, peer, connection, session, is_enforced, quotas, denials };
        call.take(Quota::RequestTime, 100.0 * call.session.take_busy().as_secs_f64());
        call
    }

    /// The request's version.
    #[must_use]
    pub fn version(&self) -> i16 {
        self.header.version
    }

    /// Returns the reply that carries `response`.
    #[must_use]
    pub fn reply<R: Response>(&self, response: &R) -> Reply {
        reply(self.header.version, self.header.correlation_id, response)
    }

    /// As [`Call::reply`], and tells the client for how long a quota holds its connection back.
    #[must_use]
    pub fn respond<R: Response>(&self, mut response: R) -> Reply {
        if let Some(time) = self.session.muted_for() {
            response.set_throttle(self.version(), i32::try_from(time.as_micros().div_ceil(1000)).unwrap_or(i32::MAX));
        }
        self.reply(&response)
    }

    /// The client's bucket, if it has such a quota.
    pub(super) fn bucket(&self, quota: Quota) -> Option<Bucket> {
        self.quotas.as_ref()?.iter().find(|(known, _)| *known == quota).map(|(_, bucket)| *bucket)
    }

    /// Charges the client so much. Returns whether it is over its quota; its connection is held back then.
    pub(super) fn charge(&self, quota: Quota, amount: usize) -> bool {
        self.take(quota, amount as f64)
    }

    fn take(&self, quota: Quota, amount: f64) -> bool {
        let Some(bucket) = self.bucket(quota) else { return false };
        let security = &self.context.security;
        let debt = security.quotas.take(bucket, amount, Instant::now());
        if !debt.is_zero() {
            security.metrics.throttled.inc_by(self.session.mute(debt).as_secs_f64());
        }
        !debt.is_zero()
    }

    /// Charges for partitions that are created or deleted (KIP-599). From version `refuses_from` on, a client that is
    /// over its quota already is refused.
    pub(super) fn charge_mutation(&self, partitions: usize, refuses_from: i16) -> Result<(), ErrorCode> {
        if partitions > 0 && self.charge(Quota::Mutations, 0) && self.version() >= refuses_from {
            return Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED);
        }
        self.charge(Quota::Mutations, partitions);
        Ok(())
    }
}

/// Returns the reply that carries `response`.
pub(super) fn reply<R: Response>(version: i16, correlation_id: i32, response: &R) -> Reply {
    match encode_response(version, correlation_id, response) {
        Ok(frame) => Reply::Frame(frame),
        Err(error) => {
            // A handler set a field that this version lacks: a bug. A test encodes every response at every version.
            tracing::error!(api = R::NAME, version, %error, "a response could not be encoded");
            Reply::Close
        }
    }
}
