//! The released paths under `ottla::metrics`.

pub use ottla_metrics::{
    ClientName, ClientTraffic, ClusterStats, CompactionMetrics, CompactionStats, DiskStats,
    GroupPosition, GroupStats, HttpMetrics, Metrics, MetricsOrigin, NamedCode, PortMetrics,
    ProcessStats, QueueStats, QueueStatsByName, RackMetrics, ReplicationLag, SecurityMetrics,
    StorageStats, TopicStats, TopicTraffic, TrafficMeter, TrafficRates, TrafficSampler,
    TransactionStats,
};

#[deprecated(note = "renamed to `ClusterStats`")]
pub type ClusterFigures = ottla_metrics::ClusterStats;
#[deprecated(note = "renamed to `ReplicationLag`")]
pub type Lag = ottla_metrics::ReplicationLag;
#[deprecated(note = "renamed to `CompactionStats`")]
pub type CompactionFigures = ottla_metrics::CompactionStats;
#[deprecated(note = "renamed to `GroupStats`")]
pub type GroupFigures = ottla_metrics::GroupStats;
#[deprecated(note = "renamed to `DiskStats`")]
pub type DiskFigures = ottla_metrics::DiskStats;
#[deprecated(note = "renamed to `MetricsOrigin`")]
pub type Origin = ottla_metrics::MetricsOrigin;
#[deprecated(note = "renamed to `ProcessStats`")]
pub type ProcessFigures = ottla_metrics::ProcessStats;
#[deprecated(note = "renamed to `TransactionStats`")]
pub type TransactionFigures = ottla_metrics::TransactionStats;
#[deprecated(note = "renamed to `NamedCode`")]
pub use ottla_metrics::NamedCode as Named;
#[deprecated(note = "renamed to `GroupPosition`")]
pub type Standing = ottla_metrics::GroupPosition;

pub mod otlp {
    pub use ottla_metrics::otlp::{rejected, request};
}
pub mod report {
    pub use ottla_metrics::report::{
        BrokerReport, History, KEPT_MS, LAG_KEY, LagSample, REPORT_KEY, Rates, SlowRequest,
    };

    #[deprecated(note = "renamed to `BrokerReport`")]
    pub type Report = ottla_metrics::report::BrokerReport;
}
