//! Logins, rights, quotas and the audit log in `/metrics`.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

/// What is counted of security. Clones count together.
#[derive(Clone, Debug, Default)]
pub struct SecurityMetrics {
    /// Logins by SASL or a certificate.
    pub logins: Counter,
    /// Refused logins.
    pub logins_failed: Counter,
    /// Failed TLS handshakes, on any port.
    pub handshakes_failed: Counter,
    /// Checks of rights that have refused.
    pub denials: Counter,
    /// Connections from and to other brokers without TLS, while that is optional.
    pub plain_peer_connections: Counter,
    /// When this broker's certificate expires.
    pub certificate_expiry: Gauge,
    /// Certificates, secrets and keys whose present files cannot be used.
    pub files_unusable: Gauge,
    /// 1 if the last fetch of the issuer's keys has failed.
    pub keys_unreachable: Gauge,
    /// Time for which connections were held back by quotas.
    pub throttled: Counter<f64, AtomicU64>,
    /// Audit lines that are written.
    pub audit_written: Counter,
    /// Audit lines that were dropped.
    pub audit_dropped: Counter,
}

impl SecurityMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        let (all, security) = (self.clone(), registry.sub_registry_with_prefix("security"));
        security.register("logins", "Logins by SASL or a certificate", all.logins);
        security.register("logins_failed", "Refused logins", all.logins_failed);
        security.register("handshakes_failed", "Failed TLS handshakes", all.handshakes_failed);
        security.register("denials", "Checks of rights that have refused", all.denials);
        let what = "Connections with other brokers that had no TLS, while it is optional";
        security.register("plain_peer_connections", what, all.plain_peer_connections);
        let what = "When this broker's certificate expires; 0 without one";
        security.register_with_unit("certificate_expiry_timestamp", what, Unit::Seconds, all.certificate_expiry);
        security.register(
            "files_unusable",
            "Certificates, secrets and keys whose files cannot be used",
            all.files_unusable,
        );
        security.register("keys_unreachable", "1 if the last fetch of oauth.jwks has failed", all.keys_unreachable);
        let what = "Time for which quotas have held connections back";
        registry.register_with_unit("quota_throttled", what, Unit::Seconds, all.throttled);
        registry.register("audit_written", "Audit lines written", all.audit_written);
        registry.register("audit_dropped", "Audit lines dropped, since the queue was full", all.audit_dropped);
    }
}
