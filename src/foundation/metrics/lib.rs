//! The broker's metrics. Their names are stable and have the form
//! `ottla_<subsystem>_<what>_<unit>[_total]`.
//!
//! This is a leaf module: instrumented code receives an `Arc<Metrics>`. The request path only
//! touches atomics, because per-API counters are found by API key in a table built at startup,
//! never by label. Label cardinality is low, because most labels are API and error names. Group and
//! topic names appear as labels only in [`GroupStats`] and [`TopicStats`], and their number is
//! limited.

mod amqp;
mod cluster;
mod compaction;
mod contention;
mod groups;
mod health;
mod http;
mod links;
mod named;
pub mod otlp;
mod queues;
mod racks;
pub mod report;
mod resources;
mod schema_memory;
mod security;
mod storage;
mod tables;
mod tenants;
mod topics;
mod traffic;
mod transactions;
mod wal;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

pub use amqp::AmqpMetrics;
pub use cluster::{ClusterStats, ReplicationLag};
pub use compaction::{CompactionMetrics, CompactionStats};
pub use contention::ContentionMetrics;
pub use groups::{GroupPosition, GroupStats};
pub use health::HealthMetrics;
pub use http::{HttpMetrics, PortMetrics};
pub use links::{LinkMetrics, LinkStats};
use ottla_base::ids::TopicId;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{EncodeLabelSet, EncodeMetric, MetricEncoder, NoLabelSet, text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::metrics::{MetricType, TypedMetric};
use prometheus_client::registry::{Registry, Unit};
pub use queues::{QueueOutcomeStats, QueueStats, QueueStatsByName};
pub use racks::RackMetrics;
pub use resources::{DiskStats, MetricsOrigin, ProcessStats};
pub use schema_memory::SchemaMemoryMetrics;
pub use security::SecurityMetrics;
pub use storage::{BackupStats, StorageStats};
pub use tables::{TableMetrics, TableStats};
pub use tenants::{TenantMetrics, TenantStats};
pub use topics::{TopicStats, TopicTraffic};
pub use traffic::{ClientName, ClientTraffic, TrafficMeter, TrafficRates, TrafficSampler};
pub use transactions::TransactionStats;
pub use wal::WalMetrics;

/// An API key or error code, with the name used as its label value.
pub type NamedCode = (i16, &'static str);

/// The label value for an unknown API key or error code.
const UNKNOWN: &str = "unknown";

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ApiLabels {
    api: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ErrorLabels {
    api: &'static str,
    error: &'static str,
}

struct ApiMetrics {
    name: &'static str,
    requests: Counter,
    duration: Histogram,
}

struct ApiTable {
    /// The metrics of each API, in the order of `slots`, followed by one row for unknown API keys.
    rows: Vec<ApiMetrics>,
    /// The API keys, in ascending order.
    slots: Vec<NamedCode>,
    errors: Family<ErrorLabels, Counter>,
    /// The error codes, in ascending order.
    error_names: Vec<NamedCode>,
}

impl ApiTable {
    fn register(kafka: &mut Registry, apis: &[NamedCode], error_names: &[NamedCode]) -> Self {
        let requests = Family::<ApiLabels, Counter>::default();
        let durations = Family::<ApiLabels, Histogram, fn() -> Histogram>::new_with_constructor(
            Histogram::of_seconds,
        );
        let errors = Family::<ErrorLabels, Counter>::default();
        kafka.register("requests", "Requests received, by API", requests.clone());
        kafka.register(
            "request_errors",
            "Errors in responses, by API and error code",
            errors.clone(),
        );
        let what = "Time from reading a request's last byte until its response is ready, by API";
        kafka.register_with_unit("request_duration", what, Unit::Seconds, durations.clone());

        let resolve = |name: &'static str| {
            let labels = ApiLabels { api: name };
            let (requests, duration) = (
                requests.get_or_create_owned(&labels),
                durations.get_or_create_owned(&labels),
            );
            ApiMetrics {
                name,
                requests,
                duration,
            }
        };
        let (mut slots, mut error_names) = (apis.to_vec(), error_names.to_vec());
        slots.sort_unstable();
        error_names.sort_unstable();
        let rows = slots
            .iter()
            .map(|(_, name)| *name)
            .chain([UNKNOWN])
            .map(resolve)
            .collect();
        Self {
            rows,
            slots,
            errors,
            error_names,
        }
    }

    fn row(&self, key: i16) -> &ApiMetrics {
        // With so few API keys, a binary search is cheaper than a hash lookup.
        &self.rows[find(&self.slots, key).unwrap_or(self.slots.len())]
    }
}

/// All metrics of a broker.
pub struct Metrics {
    registry: Registry,
    apis: ApiTable,
    /// The number of open Kafka client connections.
    pub connections_open: Gauge,
    /// Connections that were closed immediately because of a connection limit, or not accepted
    /// because file descriptors ran out.
    pub connections_refused: Counter,
    received_bytes: Counter,
    sent_bytes: Counter,
    produce_batches: Counter,
    produce_bytes: Counter,
    /// Records received from producers.
    pub produce_records: Counter,
    /// Duplicate batches from idempotent producers, which were acknowledged with their original
    /// offset.
    pub produce_duplicate_batches: Counter,
    fetch_bytes: Counter,
    flushes: FlushMetrics,
    /// The seconds for which consumers' reads were held back for the producers' latency budget.
    pub read_pauses: Counter<f64, AtomicU64>,
    /// The number of times retention or DeleteRecords advanced a log start offset.
    pub log_start_moves: Counter,
    /// Writes rejected because the disk was full.
    pub storage_full: Counter,
    /// Corrupt log ranges detected.
    pub corrupt_ranges: Counter,
    /// Corrupt log ranges repaired with entries from another replica.
    pub mended_ranges: Counter,
    /// Bytes read by the scrub.
    pub scrubbed_bytes: Counter,
    /// Entries that the scrub rewrote because they were corrupt on disk but intact in memory.
    pub rewritten_entries: Counter,
    /// The number of online partitions on this broker.
    pub partitions_online: Gauge,
    /// The number of online partitions whose Raft core is hibernating.
    pub partitions_resting: Gauge,
    /// The number of partitions on this broker that are offline because their log or replica
    /// failed.
    pub partitions_offline: Gauge,
    partitions_compared: Counter,
    /// The log compaction metrics.
    pub compaction: CompactionMetrics,
    /// The metrics of the schema registry and the gateway.
    pub http: HttpMetrics,
    /// The metrics of the AMQP port.
    pub amqp: AmqpMetrics,
    /// The bytes fetched by consumers with a rack.
    pub racks: RackMetrics,
    /// The cluster links.
    pub links: LinkMetrics,
    /// The Iceberg tables.
    pub tables: TableMetrics,
    /// The tenants and views.
    pub tenants: TenantMetrics,
    /// The metrics of the write-ahead log's files.
    pub wal: WalMetrics,
    /// The memory budget for schemas.
    pub schema_memory: SchemaMemoryMetrics,
    /// The time spent waiting for locks and running shards.
    pub contention: ContentionMetrics,
    /// This broker's disk and links, and the cluster's rack violations.
    pub health: HealthMetrics,
    groups: Arc<groups::GroupCollector>,
    topics: Arc<topics::TopicCollector>,
    cluster: Arc<cluster::ClusterCollector>,
    transactions: Arc<transactions::TransactionCollector>,
    queues: Arc<queues::QueueCollector>,
    storage: Arc<storage::StorageCollector>,
    resources: resources::ResourceMetrics,
    history: report::History,
}

/// The metrics for log and WAL syncs.
#[derive(Debug)]
struct FlushMetrics {
    duration: Histogram,
    bytes: Histogram,
    wal_syncs: Counter,
    wal_bytes: Counter,
}

impl FlushMetrics {
    fn new(registry: &mut Registry) -> Self {
        let log = registry.sub_registry_with_prefix("log");
        let (duration, bytes) = (Histogram::of_seconds(), Histogram::of_bytes());
        log.register_with_unit(
            "flush_duration",
            "Time to sync a log to disk",
            Unit::Seconds,
            duration.clone(),
        );
        log.register_with_unit(
            "flush_size",
            "Bytes made durable by one flush",
            Unit::Bytes,
            bytes.clone(),
        );
        let wal = registry.sub_registry_with_prefix("wal");
        let wal_syncs = counter(wal, "syncs", "Syncs of the write-ahead log");
        let wal_bytes = counter(
            wal,
            "bytes",
            "Bytes of entries that the write-ahead log made durable",
        );
        Self {
            duration,
            bytes,
            wal_syncs,
            wal_bytes,
        }
    }
}

impl Metrics {
    /// Creates all metrics with zero values. `apis` and `errors` list the known API keys and error
    /// codes. Any others are labeled `unknown`.
    #[must_use]
    pub fn new(apis: &[NamedCode], errors: &[NamedCode]) -> Self {
        let mut registry = Registry::with_prefix("ottla");
        let version = Info::new(vec![("version", env!("CARGO_PKG_VERSION"))]);
        registry.register("build", "Version of the running binary", version);

        let kafka = registry.sub_registry_with_prefix("kafka");
        let apis = ApiTable::register(kafka, apis, errors);
        let connections_open = gauge(kafka, "connections", "Open connections");
        let connections_refused = counter(
            kafka,
            "connections_refused",
            "Connections refused because of a limit",
        );
        let received_bytes = bytes(kafka, "received", "Bytes read from clients");
        let sent_bytes = bytes(kafka, "sent", "Bytes written to clients");

        let produce = registry.sub_registry_with_prefix("produce");
        let produce_batches = counter(produce, "batches", "Record batches received from producers");
        let produce_bytes = bytes(
            produce,
            "records",
            "Bytes of record batches received from producers",
        );
        let what =
            "Duplicate batches from idempotent producers, acknowledged with their original offset";
        let produce_duplicate_batches = counter(produce, "duplicate_batches", what);
        let fetch = registry.sub_registry_with_prefix("fetch");
        let fetch_bytes = bytes(
            fetch,
            "records",
            "Bytes of record batches sent to consumers",
        );

        let flushes = FlushMetrics::new(&mut registry);
        let log = registry.sub_registry_with_prefix("log");
        let read_pauses = Counter::default();
        let help = "Time for which reads of backlogs were held back for the write latency budget";
        log.register_with_unit("read_pause", help, Unit::Seconds, read_pauses.clone());
        let log_start_moves = counter(
            log,
            "start_offset_advances",
            "Log start offset advances by retention or DeleteRecords",
        );
        let storage_full = counter(
            log,
            "storage_full",
            "Writes rejected because the disk was full",
        );
        let corrupt_ranges = counter(log, "corrupt_ranges", "Corrupt log ranges detected");
        let what = "Corrupt log ranges repaired from another replica";
        let mended_ranges = counter(log, "repaired_ranges", what);
        let scrubbed_bytes = bytes(
            log,
            "scrubbed",
            "Bytes read in the background to detect corruption",
        );
        let what = "Entries rewritten because they were corrupt on disk but intact in memory";
        let rewritten_entries = counter(log, "rewritten_entries", what);

        let partitions = registry.sub_registry_with_prefix("partitions");
        let partitions_resting = gauge(
            partitions,
            "hibernating",
            "Online partitions whose Raft core is hibernating",
        );
        let partitions_online = gauge(partitions, "online", "Online partitions on this broker");
        let partitions_offline = gauge(partitions, "offline", "Offline partitions on this broker");
        let what = "Times a partition was reconciled with the cluster metadata";
        let partitions_compared = counter(partitions, "reconciled", what);
        Self {
            apis,
            connections_open,
            connections_refused,
            received_bytes,
            sent_bytes,
            produce_batches,
            produce_bytes,
            produce_records: counter(
                &mut registry,
                "produce_records",
                "Records received from producers",
            ),
            produce_duplicate_batches,
            fetch_bytes,
            flushes,
            read_pauses,
            partitions_resting,
            log_start_moves,
            storage_full,
            corrupt_ranges,
            mended_ranges,
            scrubbed_bytes,
            rewritten_entries,
            partitions_online,
            partitions_offline,
            partitions_compared,
            compaction: CompactionMetrics::register(&mut registry),
            http: HttpMetrics::register(&mut registry),
            amqp: AmqpMetrics::register(&mut registry),
            wal: WalMetrics::register(&mut registry),
            schema_memory: SchemaMemoryMetrics::register(&mut registry),
            contention: ContentionMetrics::register(&mut registry),
            racks: RackMetrics::register(&mut registry),
            links: LinkMetrics::register(&mut registry),
            tables: TableMetrics::register(&mut registry),
            tenants: TenantMetrics::register(&mut registry),
            health: HealthMetrics::register(&mut registry),
            groups: collector(&mut registry),
            topics: collector(&mut registry),
            cluster: collector(&mut registry),
            transactions: collector(&mut registry),
            queues: collector(&mut registry),
            storage: collector(&mut registry),
            resources: resources::ResourceMetrics::register(&mut registry),
            history: report::History::default(),
            registry,
        }
    }

    /// Adds the security metrics to the registry.
    #[must_use]
    pub fn with_security(mut self, security: &SecurityMetrics) -> Self {
        security.register(&mut self.registry);
        self
    }

    /// Adds the metrics that identify the broker and its start time.
    #[must_use]
    pub fn with_origin(mut self, origin: MetricsOrigin) -> Self {
        self.resources.set_origin(&mut self.registry, origin);
        self
    }

    /// Returns the broker that these metrics describe, if it has been set.
    #[must_use]
    pub fn origin(&self) -> Option<&MetricsOrigin> {
        self.resources.origin.as_ref()
    }

    /// Updates the exported disk metrics.
    pub fn show_disk(&self, figures: DiskStats) {
        self.resources.disk.show(figures);
    }

    /// Updates the exported process metrics.
    pub fn show_process(&self, figures: ProcessStats) {
        self.resources.process.show(figures);
    }

    /// Counts an OTLP push. `is_taken` is whether the collector accepted it.
    pub fn pushed(&self, is_taken: bool) {
        self.resources.pushes.inc();
        self.resources.pushes_failed.inc_by((!is_taken).into());
    }

    /// Counts the forwarding of a client's metrics. `is_taken` is whether the collector accepted them.
    pub fn client_pushed(&self, is_taken: bool) {
        self.resources.client_pushes.inc();
        self.resources
            .client_pushes_failed
            .inc_by((!is_taken).into());
    }

    /// Updates the exported consumer group metrics.
    pub fn show_groups(&self, figures: GroupStats) {
        self.groups.show(figures);
    }

    /// Returns a topic's traffic counters, which exist for as long as a caller holds them.
    #[must_use]
    pub fn topic_traffic(&self, topic: TopicId) -> Arc<TopicTraffic> {
        self.topics.traffic(topic)
    }

    /// Returns the sampler that computes the current rates of topics and clients.
    #[must_use]
    pub fn traffic(&self) -> &Arc<TrafficSampler> {
        &self.topics.sampler
    }

    /// Updates the exported topics and their sizes.
    pub fn show_topics(&self, topics: Vec<TopicStats>) {
        self.topics.show(topics);
    }

    /// Updates the exported cluster metrics.
    pub fn show_cluster(&self, figures: ClusterStats) {
        self.cluster.show(figures);
    }

    /// Updates the exported transaction metrics.
    pub fn show_transactions(&self, figures: TransactionStats) {
        self.transactions.show(figures);
    }

    /// Updates the exported share group metrics.
    pub fn show_queues(&self, stats: QueueStatsByName) {
        self.queues.show(stats);
    }

    /// Updates the exported object store metrics.
    pub fn show_storage(&self, stats: StorageStats) {
        self.storage.show(stats);
    }

    /// Updates the backup metrics, which are exported with the object store metrics.
    pub fn show_backup(&self, stats: BackupStats) {
        self.storage.show_backup(stats);
    }

    /// Returns the in-memory history of the last hour.
    #[must_use]
    pub const fn history(&self) -> &report::History {
        &self.history
    }

    /// Adds a sample of the request and byte rates to the history. `since` is the time elapsed
    /// since the previous call.
    pub fn note_rates(&self, now_ms: i64, since: Duration) {
        let requests = self.apis.rows.iter().map(|row| row.requests.get()).sum();
        let (produced_bytes, fetched_bytes) = (self.produce_bytes.get(), self.fetch_bytes.get());
        self.history.record_totals(
            now_ms,
            since.as_secs_f64(),
            report::CounterTotals {
                produced_bytes,
                fetched_bytes,
                requests,
            },
        );
    }

    /// Counts a request for the given API.
    pub fn request(&self, api_key: i16) {
        self.apis.row(api_key).requests.inc();
    }

    /// Records the latency of a request, from reading its last byte until its response is ready.
    pub fn answered(&self, api_key: i16, after: Duration) {
        self.apis.row(api_key).duration.observe_duration(after);
    }

    /// Counts an error code in a response of the given API. Code `0` means no error and is ignored.
    pub fn error(&self, api_key: i16, code: i16) {
        if code != 0 {
            let names = &self.apis.error_names;
            let error = find(names, code).map_or(UNKNOWN, |at| names[at].1);
            self.apis
                .errors
                .get_or_create(&ErrorLabels {
                    api: self.apis.row(api_key).name,
                    error,
                })
                .inc();
        }
    }

    /// Counts bytes read from a Kafka client.
    pub fn received(&self, bytes: usize) {
        self.received_bytes
            .inc_by(u64::try_from(bytes).unwrap_or(u64::MAX));
    }

    /// Counts bytes written to a Kafka client.
    pub fn sent(&self, bytes: usize) {
        self.sent_bytes
            .inc_by(u64::try_from(bytes).unwrap_or(u64::MAX));
    }

    /// Counts a produced batch and its size.
    pub fn produced(&self, bytes: u64) {
        self.produce_batches.inc();
        self.produce_bytes.inc_by(bytes);
    }

    /// Counts the bytes of record batches sent to a consumer.
    pub fn fetched(&self, bytes: u64) {
        self.fetch_bytes.inc_by(bytes);
    }

    /// Returns the total bytes of record batches sent to consumers.
    #[must_use]
    pub fn fetched_bytes(&self) -> u64 {
        self.fetch_bytes.get()
    }

    /// Counts a flush, with its duration and the bytes that it made durable.
    pub fn flushed(&self, took: Duration, bytes: u64) {
        self.flushes.duration.observe_duration(took);
        self.flushes.bytes.observe(bytes);
    }

    /// Counts a flush of several logs through the write-ahead log.
    pub fn flushed_to_wal(&self, took: Duration, bytes: u64) {
        self.flushed(took, bytes);
        self.flushes.wal_syncs.inc();
        self.flushes.wal_bytes.inc_by(bytes);
    }

    /// Counts partitions that were reconciled with the cluster metadata.
    pub fn compared(&self, partitions: usize) {
        self.partitions_compared
            .inc_by(u64::try_from(partitions).unwrap_or(u64::MAX));
    }

    /// Returns all metrics in the OpenMetrics text format.
    #[must_use]
    pub fn encode(&self) -> String {
        let mut out = String::new();
        text::encode_registry(&mut out, &self.registry)
            .and_then(|()| text::encode(&mut out, &self.resources.of_process))
            .expect("writing into a string does not fail");
        out
    }
}

fn find(sorted: &[NamedCode], key: i16) -> Option<usize> {
    sorted.binary_search_by_key(&key, |(key, _)| *key).ok()
}

fn collector<C: Collector + Default>(registry: &mut Registry) -> Arc<C> {
    let collector = Arc::new(C::default());
    registry.register_collector(Box::new(Arc::clone(&collector)));
    collector
}

fn counter(registry: &mut Registry, name: &str, help: &str) -> Counter {
    let counter = Counter::default();
    registry.register(name, help, counter.clone());
    counter
}

fn bytes(registry: &mut Registry, name: &str, help: &str) -> Counter {
    let counter = Counter::default();
    registry.register_with_unit(name, help, Unit::Bytes, counter.clone());
    counter
}

fn gauge(registry: &mut Registry, name: &str, help: &str) -> Gauge {
    let gauge = Gauge::default();
    registry.register(name, help, gauge.clone());
    gauge
}

/// A lock-free histogram with fixed buckets. The histogram in `prometheus_client` takes a lock for
/// every observation.
#[derive(Clone, Debug)]
struct Histogram(Arc<HistogramInner>);

#[derive(Debug)]
struct HistogramInner {
    /// The upper bounds of the buckets, in ascending order and in the observed unit. A final bucket
    /// is unbounded.
    bounds: &'static [u64],
    buckets: Vec<AtomicU64>,
    sum: AtomicU64,
    /// The number of observed units per exported unit, such as nanoseconds per second.
    units: f64,
}

/// The latency bucket bounds, from 50 microseconds to 10 seconds.
const BOUNDS_NANOS: [u64; 17] = [
    50_000,
    100_000,
    250_000,
    500_000,
    1_000_000,
    2_500_000,
    5_000_000,
    10_000_000,
    25_000_000,
    50_000_000,
    100_000_000,
    250_000_000,
    500_000_000,
    1_000_000_000,
    2_500_000_000,
    5_000_000_000,
    10_000_000_000,
];
const NANOS_PER_SECOND: f64 = 1e9;
/// The size bucket bounds, from 1 KiB to 64 MiB.
const BOUNDS_BYTES: [u64; 9] = [
    1 << 10,
    1 << 12,
    1 << 14,
    1 << 16,
    1 << 18,
    1 << 20,
    1 << 22,
    1 << 24,
    1 << 26,
];

impl Histogram {
    fn new(bounds: &'static [u64], units: f64) -> Self {
        let buckets = (0..=bounds.len()).map(|_| AtomicU64::new(0)).collect();
        Self(Arc::new(HistogramInner {
            bounds,
            buckets,
            sum: AtomicU64::new(0),
            units,
        }))
    }

    fn of_seconds() -> Self {
        Self::new(&BOUNDS_NANOS, NANOS_PER_SECOND)
    }

    fn of_bytes() -> Self {
        Self::new(&BOUNDS_BYTES, 1.0)
    }

    fn observe(&self, value: u64) {
        let inner = &*self.0;
        inner.buckets[inner.bounds.partition_point(|bound| *bound < value)].fetch_add(1, Relaxed);
        inner.sum.fetch_add(value, Relaxed);
    }

    fn observe_duration(&self, duration: Duration) {
        self.observe(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX));
    }
}

impl TypedMetric for Histogram {
    const TYPE: MetricType = MetricType::Histogram;
}

impl EncodeMetric for Histogram {
    fn encode(&self, mut encoder: MetricEncoder) -> std::fmt::Result {
        let inner = &*self.0;
        let shown = |value: u64| to_float(value) / inner.units;
        let bounds = inner
            .bounds
            .iter()
            .map(|bound| shown(*bound))
            .chain([f64::INFINITY]);
        // Read each bucket only once, so that the total count equals their sum even during
        // concurrent updates.
        let buckets: Vec<(f64, u64)> = bounds
            .zip(inner.buckets.iter().map(|bucket| bucket.load(Relaxed)))
            .collect();
        let count = buckets.iter().map(|(_, count)| count).sum();
        encoder.encode_histogram::<NoLabelSet>(
            shown(inner.sum.load(Relaxed)),
            count,
            &buckets,
            None,
        )
    }

    fn metric_type(&self) -> MetricType {
        Self::TYPE
    }
}

#[expect(
    clippy::cast_precision_loss,
    reason = "53 bits of precision are enough for a metric"
)]
fn to_float(value: u64) -> f64 {
    value as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metrics() -> Metrics {
        Metrics::new(
            &[(3, "Metadata"), (0, "Produce")],
            &[(0, "NONE"), (-1, "UNKNOWN_SERVER_ERROR")],
        )
    }

    #[track_caller]
    fn assert_line(metrics: &Metrics, line: &str) {
        let text = metrics.encode();
        assert!(
            text.lines().any(|present| present == line),
            "{line} is not in\n{text}"
        );
    }

    #[test]
    fn requests_are_counted_by_api_and_errors_by_name() {
        let metrics = metrics();
        metrics.request(0);
        metrics.request(0);
        metrics.request(999);
        metrics.error(3, -1);
        metrics.error(3, 0);
        metrics.error(3, 12_345);
        assert_line(&metrics, "ottla_kafka_requests_total{api=\"Produce\"} 2");
        assert_line(&metrics, "ottla_kafka_requests_total{api=\"Metadata\"} 0");
        assert_line(&metrics, "ottla_kafka_requests_total{api=\"unknown\"} 1");
        assert_line(
            &metrics,
            "ottla_kafka_request_errors_total{api=\"Metadata\",error=\"UNKNOWN_SERVER_ERROR\"} 1",
        );
        assert_line(
            &metrics,
            "ottla_kafka_request_errors_total{api=\"Metadata\",error=\"unknown\"} 1",
        );
        assert!(!metrics.encode().contains("NONE"));
    }

    #[test]
    fn latencies_fall_into_the_bucket_at_or_above_them() {
        let metrics = metrics();
        metrics.answered(0, Duration::from_millis(1));
        metrics.answered(0, Duration::from_micros(1_001));
        metrics.answered(0, Duration::from_secs(60));
        let bucket = |le: &str, n: u32| {
            assert_line(
                &metrics,
                &format!(
                    "ottla_kafka_request_duration_seconds_bucket{{le=\"{le}\",api=\"Produce\"}} \
                     {n}"
                ),
            );
        };
        bucket("0.0005", 0);
        bucket("0.001", 1);
        bucket("0.0025", 2);
        bucket("10.0", 2);
        bucket("+Inf", 3);
        assert_line(
            &metrics,
            "ottla_kafka_request_duration_seconds_count{api=\"Produce\"} 3",
        );
    }

    #[test]
    fn metric_names_that_dashboards_rely_on_do_not_change() {
        let metrics = metrics();
        metrics.produce_duplicate_batches.inc();
        metrics.produced(61);
        metrics.fetched(5);
        metrics.received(70);
        metrics.sent(8);
        metrics.flushed(Duration::from_millis(2), 70_000);
        metrics.connections_open.inc();
        metrics.partitions_offline.set(4);
        for line in [
            concat!(
                "ottla_build_info{version=\"",
                env!("CARGO_PKG_VERSION"),
                "\"} 1"
            ),
            "ottla_produce_duplicate_batches_total 1",
            "ottla_produce_batches_total 1",
            "ottla_produce_records_bytes_total 61",
            "ottla_fetch_records_bytes_total 5",
            "ottla_log_flush_duration_seconds_count 1",
            "ottla_log_flush_size_bytes_bucket{le=\"262144.0\"} 1",
            "ottla_kafka_connections 1",
            "ottla_kafka_connections_refused_total 0",
            "ottla_kafka_received_bytes_total 70",
            "ottla_kafka_sent_bytes_total 8",
            "ottla_log_start_offset_advances_total 0",
            "ottla_log_storage_full_total 0",
            "ottla_log_corrupt_ranges_total 0",
            "ottla_partitions_online 0",
            "ottla_partitions_offline 4",
        ] {
            assert_line(&metrics, line);
        }
        assert!(!metrics.encode().contains("_total_total"));
    }

    #[test]
    fn every_metric_is_documented_in_the_metrics_reference() {
        let document = include_str!("../../../docs/reference/metrics.md");
        let metrics = metrics();
        metrics
            .links
            .set([("old".to_owned(), LinkStats::default())].into());
        let tables = || [("orders".to_owned(), TableStats::default())].into();
        metrics.tables.collect_from(Box::new(tables));
        let tenants = || {
            (
                [("acme".to_owned(), TenantStats::default())].into(),
                [("eu".to_owned(), 0)].into(),
            )
        };
        metrics.tenants.collect_from(Box::new(tenants));
        let text = metrics.encode();
        let of_type = |line: &str| {
            line.strip_prefix("# TYPE ")
                .map(|rest| rest.replace(" counter", "_total "))
        };
        let names: Vec<String> = text.lines().filter_map(of_type).collect();
        assert!(names.len() > 20, "{names:?}");
        for name in names.iter().map(|name| {
            name.split(' ')
                .next()
                .expect("split yields at least one item")
        }) {
            let name = if name == "ottla_build" {
                "ottla_build_info"
            } else {
                name
            };
            assert!(document.contains(&format!("`{name}`")), "{name}");
        }
    }
}
