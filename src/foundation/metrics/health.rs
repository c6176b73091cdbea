//! The metrics of a degraded broker and of rack violations.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

/// Gauges that are set before each scrape, without any disk access.
#[derive(Debug, Default)]
pub struct HealthMetrics {
    /// For how many seconds the oldest pending I/O has made no progress.
    pub pending_io_age: Gauge<f64, AtomicU64>,
    /// 1 if this broker's disk has stalled.
    pub disk_stalled: Gauge,
    /// 1 if this broker's disk counts as full.
    pub disk_full: Gauge,
    /// 1 if this broker is degraded.
    pub degraded: Gauge,
    /// The number of reachable brokers to which the link is poor.
    pub poor_links: Gauge,
    /// How far this broker's clock is ahead of the cluster's, if the difference is a problem.
    pub clock_skew_seconds: Gauge,
    /// The number of this broker's replicas for which a partition waits.
    pub missing_replicas: Gauge,
    /// The number of partitions that violate the rack rule.
    pub rack_violations: Gauge,
    /// How many of those were assigned manually.
    pub manual_rack_violations: Gauge,
    /// 1 if the controller's voters violate the rack rule.
    pub controller_rack_violation: Gauge,
}

impl HealthMetrics {
    pub(super) fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register_with_unit(
            "disk_pending_io_age",
            "Time for which the oldest pending disk I/O has made no progress",
            Unit::Seconds,
            metrics.pending_io_age.clone(),
        );
        for (name, help, gauge) in [
            (
                "disk_stalled",
                "1 if the disk of this broker has stalled",
                &metrics.disk_stalled,
            ),
            (
                "disk_full",
                "1 if the disk of this broker counts as full",
                &metrics.disk_full,
            ),
            (
                "broker_degraded",
                "1 if this broker has a stalled disk or mostly poor links",
                &metrics.degraded,
            ),
            (
                "cluster_poor_links",
                "Reachable brokers to which this broker has a poor link",
                &metrics.poor_links,
            ),
            (
                "cluster_clock_skew_seconds",
                "How far this broker's clock is ahead of the other brokers' clocks, or 0 if it is close",
                &metrics.clock_skew_seconds,
            ),
            (
                "cluster_missing_replicas",
                "Partitions that wait for another data directory of this broker",
                &metrics.missing_replicas,
            ),
            (
                "cluster_rack_violations",
                "Partitions with too many replicas in one rack",
                &metrics.rack_violations,
            ),
            (
                "cluster_manual_rack_violations",
                "Manually assigned partitions with too many replicas in one rack",
                &metrics.manual_rack_violations,
            ),
            (
                "cluster_controller_rack_violation",
                "1 if the controller has too many voters in one rack",
                &metrics.controller_rack_violation,
            ),
        ] {
            registry.register(name, help, gauge.clone());
        }
        metrics
    }
}
