//! The metrics of the schema registry, schema validation and the HTTP gateway.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

/// The metrics of one HTTP port. Clones share the same counters.
#[derive(Clone, Debug, Default)]
pub struct PortMetrics {
    /// The open connections.
    pub connections: Gauge,
    /// The responses.
    pub responses: Counter,
    /// The responses with a 4xx status.
    pub client_errors: Counter,
    /// The responses with a 5xx status.
    pub server_errors: Counter,
}

impl PortMetrics {
    fn register(registry: &mut Registry) -> Self {
        let all = Self::default();
        registry.register(
            "connections",
            "Open HTTP connections",
            all.connections.clone(),
        );
        registry.register("responses", "HTTP responses", all.responses.clone());
        registry.register(
            "client_errors",
            "HTTP responses with a 4xx status",
            all.client_errors.clone(),
        );
        registry.register(
            "server_errors",
            "HTTP responses with a 5xx status",
            all.server_errors.clone(),
        );
        all
    }
}

/// The metrics of the schema registry, schema validation and the HTTP gateway.
#[derive(Clone, Debug, Default)]
pub struct HttpMetrics {
    /// The registry's port.
    pub registry: PortMetrics,
    /// The gateway's port.
    pub gateway: PortMetrics,
    /// The subjects in the registry.
    pub schema_subjects: Gauge,
    /// The versions in the registry.
    pub schema_versions: Gauge,
    /// The size of the registry.
    pub schema_bytes: Gauge,
    /// The batches that schema validation rejected.
    pub schema_rejections: Counter,
}

impl HttpMetrics {
    pub(super) fn register(root: &mut Registry) -> Self {
        let gateway = PortMetrics::register(root.sub_registry_with_prefix("gateway"));
        let registry = root.sub_registry_with_prefix("registry");
        let all = Self {
            registry: PortMetrics::register(registry),
            gateway,
            ..Self::default()
        };
        registry.register(
            "subjects",
            "Subjects, including soft-deleted ones",
            all.schema_subjects.clone(),
        );
        registry.register(
            "versions",
            "Schema versions, including soft-deleted ones",
            all.schema_versions.clone(),
        );
        registry.register_with_unit(
            "size",
            "Size of all schemas, versions and configs",
            Unit::Bytes,
            all.schema_bytes.clone(),
        );
        registry.register(
            "rejected_batches",
            "Produced batches that failed schema validation",
            all.schema_rejections.clone(),
        );
        all
    }
}
