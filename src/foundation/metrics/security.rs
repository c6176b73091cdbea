//! The metrics for authentication, authorization, quotas and the audit log.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

/// The security metrics. Clones share the same counters.
#[derive(Clone, Debug, Default)]
pub struct SecurityMetrics {
    /// Successful authentications with SASL or a client certificate.
    pub logins: Counter,
    /// Failed authentications.
    pub logins_failed: Counter,
    /// Failed TLS handshakes, on any port.
    pub handshakes_failed: Counter,
    /// Authorization checks that denied access.
    pub denials: Counter,
    /// Incoming and outgoing inter-broker connections that did not use TLS while TLS was optional.
    pub plain_peer_connections: Counter,
    /// The expiry time of this broker's certificate, in seconds since the Unix epoch.
    pub certificate_expiry: Gauge,
    /// The number of certificates, secrets and keys whose files currently cannot be loaded.
    pub files_unusable: Gauge,
    /// 1 if the last attempt to fetch the OAuth issuer's keys failed.
    pub keys_unreachable: Gauge,
    /// The total time for which quotas throttled connections, in seconds.
    pub throttled: Counter<f64, AtomicU64>,
    /// Audit lines written.
    pub audit_written: Counter,
    /// Audit lines dropped because the queue was full.
    pub audit_dropped: Counter,
}

impl SecurityMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        let (all, security) = (self.clone(), registry.sub_registry_with_prefix("security"));
        security.register(
            "logins",
            "Authentications with SASL or a client certificate",
            all.logins,
        );
        security.register("logins_failed", "Failed authentications", all.logins_failed);
        security.register(
            "handshakes_failed",
            "Failed TLS handshakes",
            all.handshakes_failed,
        );
        security.register(
            "denials",
            "Authorization checks that denied access",
            all.denials,
        );
        let what = "Inter-broker connections without TLS while TLS is optional";
        security.register("plain_peer_connections", what, all.plain_peer_connections);
        let what = "Expiry time of this broker's certificate, or 0 if it has none";
        security.register_with_unit(
            "certificate_expiry_timestamp",
            what,
            Unit::Seconds,
            all.certificate_expiry,
        );
        security.register(
            "files_unusable",
            "Certificates, secrets and keys whose files cannot be used",
            all.files_unusable,
        );
        security.register(
            "keys_unreachable",
            "1 if the last fetch of oauth.jwks has failed",
            all.keys_unreachable,
        );
        let what = "Time for which quotas throttled connections";
        registry.register_with_unit("quota_throttled", what, Unit::Seconds, all.throttled);
        registry.register("audit_written", "Audit lines written", all.audit_written);
        registry.register(
            "audit_dropped",
            "Audit lines dropped because the queue was full",
            all.audit_dropped,
        );
    }
}
