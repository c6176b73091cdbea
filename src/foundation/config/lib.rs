//! The broker configuration. Command-line flags override environment variables, which override the
//! TOML file.
//!
//! All three sources are parsed through one table, `KEYS`, which defines the valid values of each
//! key and the field that stores it. All problems are reported together, each with its location
//! and, for a misspelled name, a suggestion.
//!
//! This module does not open files or read the process environment, and depends on no other module
//! except [`ottla_base::ids`]. `config/ottla.toml` lists every key with its default, and a test
//! keeps that file in sync with the code.

mod amqp;
mod entries;
mod environment;
mod host_port;
mod http_ports;
mod java_regex;
mod kerberos;
mod keys;
pub mod lenient;
mod listener;
mod load;
mod migration;
mod principal_rules;
mod problem;
mod queues;
mod read;
pub mod reloaded;
mod security;
mod storage;
mod tables;
mod value;

use std::collections::BTreeMap;
use std::path::PathBuf;

pub use amqp::Amqp;
pub use entries::{ConfigEntry, entries};
pub use environment::kafka_hint;
pub use host_port::HostPort;
pub use http_ports::{COMPATIBILITY_LEVELS, Gateway, HttpListen, Registry};
pub use ipnet::IpNet;
pub use kerberos::{Kerberos, KerberosRules};
pub use keys::REQUEST_BYTES_MAX;
use listener::ListenerOptions;
pub use listener::{ClientCertificates, Listener, Protocol};
pub use migration::MigrationEffect;
use ottla_base::ids::BrokerId;
pub use principal_rules::PrincipalRules;
pub use problem::{Problem, Problems, ValueOrigin};
pub use queues::Queues;
pub use read::{Flag, Sources};
pub use security::{
    Audit, BROKER_NAME, CertificateFiles, DelegationTokens, Mechanism, Oauth, PeerTls, Secret,
    Security, Tls,
};
pub use storage::{
    BucketAddressing, CredentialSource, Storage, StorageLocation, StorageService, UploadChecksum,
};
pub use tables::Tables;

/// The complete broker configuration. `config/ottla.toml` documents each key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    /// The broker's identity and storage settings.
    pub broker: Broker,
    /// The listeners for Kafka clients.
    pub kafka: Kafka,
    /// Cluster membership and inter-broker settings.
    pub cluster: Cluster,
    /// The defaults for topics that do not override them.
    pub topics: Topics,
    /// Consumer group settings.
    pub groups: Groups,
    /// Share group settings.
    pub queues: Queues,
    /// Transaction settings.
    pub transactions: Transactions,
    /// Resource limits for the log cleaner.
    pub compaction: Compaction,
    /// Limits on connections, requests and background work.
    pub limits: Limits,
    /// The level and format of the diagnostic log on stderr.
    pub log: Log,
    /// The listener for `/metrics`, `/healthz` and `/readyz`.
    pub admin: Admin,
    /// The schema registry.
    pub registry: Registry,
    /// The HTTP gateway.
    pub gateway: Gateway,
    /// The AMQP port.
    pub amqp: Amqp,
    /// The object store for tiered storage and backups.
    pub storage: Storage,
    /// The TLS certificates shared by all ports.
    pub tls: Tls,
    /// Client authentication and super users.
    pub security: Security,
    /// Validation of OAUTHBEARER tokens.
    pub oauth: Oauth,
    /// Authentication with Kerberos.
    pub kerberos: Kerberos,
    /// The cluster links.
    pub links: Links,
    /// The Iceberg tables.
    pub tables: Tables,
    /// Delegation tokens.
    pub delegation_tokens: DelegationTokens,
    /// The audit log.
    pub audit: Audit,
}

/// The `[broker]` section: the broker's identity and storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// The broker's id, unique in the cluster.
    pub id: BrokerId,
    /// The data directory. A relative path is resolved against the working directory.
    pub data_dir: PathBuf,
    /// The broker's rack or availability zone, if any. It is reported to clients.
    pub rack: Option<String>,
    /// The default durability for topics that do not set `ottla.durability`.
    pub durability: Durability,
    /// How long to keep the files in which recovery and repair preserve removed bytes, in seconds.
    pub set_aside_seconds: u32,
    /// The number of executors that run the Raft groups. 0 means half the number of worker threads,
    /// and at least 1.
    pub raft_shards: u16,
    /// The maximum number of concurrent syncs. 0 means two per worker thread, and at least 16.
    pub sync_threads: u16,
    /// The maximum number of concurrent disk reads for clients. 0 means one per worker thread, and at
    /// least 4.
    pub read_threads: u16,
    /// How long a write may wait for the disk before consumers that read from disk are slowed down.
    pub write_latency_budget_ms: u32,
}

/// The point at which a write is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// A write is acknowledged after it is synced to disk.
    Fsync,
    /// A write is acknowledged once it is in the page cache. A power failure can lose acknowledged
    /// writes.
    PageCache,
}

impl Durability {
    /// All durability modes with their configuration values.
    pub const WORDS: &'static [(&'static str, Self)] =
        &[("fsync", Self::Fsync), ("page-cache", Self::PageCache)];
}

/// The `[kafka]` section: the client listeners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kafka {
    /// The address of the primary listener. Port 0 picks a free port.
    pub listen: HostPort,
    /// The advertised address of the primary listener, if it differs from `listen`. Port 0 means
    /// the bound port.
    pub advertise: Option<HostPort>,
    /// The security protocol of the primary listener.
    pub protocol: Protocol,
    /// Whether clients of the primary listener must present a TLS certificate.
    pub client_certificates: ClientCertificates,
    /// The certificate files of the primary listener, which override `[tls]`.
    pub certificate: CertificateFiles,
    /// The name of the primary listener, which defaults to its protocol. It is set only when a
    /// `[[kafka.listener]]` table becomes the primary listener.
    pub name: Option<String>,
    /// The additional listeners.
    pub listeners: Vec<Listener>,
    /// The certificate files set in `[[kafka.listener]]` tables, keyed by listener name.
    pub listener_certificates: BTreeMap<String, CertificateFiles>,
    /// The networks whose connections to the primary listener start with a PROXY header.
    pub proxies: Vec<IpNet>,
    /// The `proxies` set in `[[kafka.listener]]` tables, keyed by listener name.
    pub listener_proxies: BTreeMap<String, Vec<IpNet>>,
}

impl Kafka {
    /// Returns the certificate files set specifically for a listener, without the fallback to
    /// `[tls]`.
    #[must_use]
    pub fn certificate_of(&self, listener: &Listener) -> CertificateFiles {
        let own = self.listener_certificates.get(&listener.name);
        let own = own.or(self.is_primary(listener).then_some(&self.certificate));
        own.cloned().unwrap_or_default()
    }

    /// Returns the networks whose connections to a listener start with a PROXY header.
    #[must_use]
    pub fn proxies_of(&self, listener: &Listener) -> &[IpNet] {
        let own = self.listener_proxies.get(&listener.name);
        let own = own.or(self.is_primary(listener).then_some(&self.proxies));
        own.map_or(&[], Vec::as_slice)
    }

    fn is_primary(&self, listener: &Listener) -> bool {
        self.listeners
            .iter()
            .all(|other| other.name != listener.name)
    }

    fn set_options(&mut self, name: &str, ListenerOptions { files, proxies }: ListenerOptions) {
        self.listener_certificates.insert(name.to_owned(), files);
        self.listener_certificates
            .retain(|_, files| *files != CertificateFiles::default());
        self.listener_proxies.insert(name.to_owned(), proxies);
        self.listener_proxies
            .retain(|_, proxies| !proxies.is_empty());
    }

    /// Returns all listeners, starting with the primary one.
    #[must_use]
    pub fn all_listeners(&self) -> Vec<Listener> {
        let first = Listener {
            name: self
                .name
                .clone()
                .unwrap_or_else(|| self.protocol.name().to_owned()),
            listen: self.listen.clone(),
            advertise: self.advertise.clone(),
            protocol: self.protocol,
            client_certificates: self.client_certificates,
        };
        std::iter::once(first)
            .chain(self.listeners.iter().cloned())
            .collect()
    }

    /// Returns the advertised address of the primary listener, given the port that it is bound to.
    #[must_use]
    pub fn advertised(&self, bound_port: u16) -> HostPort {
        self.listen.advertised(self.advertise.as_ref(), bound_port)
    }
}

/// The `[cluster]` section: membership and inter-broker settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// The human-readable cluster name. The cluster id is generated separately, at bootstrap.
    pub name: String,
    /// The address of the inter-broker port, which is opened only if `seeds` is set. Port 0 picks a
    /// free port.
    pub listen: HostPort,
    /// The address advertised to other brokers, if it differs from `listen`. Port 0 means the bound
    /// port.
    pub advertise: Option<HostPort>,
    /// The inter-broker addresses used to bootstrap or join the cluster. The list may include this
    /// broker. If it is empty, the broker runs standalone.
    pub seeds: Vec<HostPort>,
    /// Addresses that lead to any broker of the cluster, at which a starting broker announces itself.
    pub discovery: Vec<HostPort>,
    /// What a migration may do. Only a flag sets this, because an older release would reject the key.
    pub migrate_accept: Vec<MigrationEffect>,
    /// For how long a broker that is asked to stop waits until no partition needs it.
    pub stop_wait_seconds: u32,
    /// Whether replicas are automatically reassigned to brokers that have fewer, such as a newly
    /// added broker.
    pub balance: bool,
    /// The time after which the replicas of an unreachable broker are replaced. 0 means never.
    pub replace_dead_broker_seconds: u32,
    /// The silence after which a broker counts as failed. The other timeouts between brokers follow.
    pub failure_timeout_ms: u32,
    /// The maximum total rate at which this broker sends data to new replicas, in bytes per second.
    /// 0 means unlimited.
    pub move_bytes_per_second: u64,
    /// The transaction protocol version advertised to clients, like Kafka's `transaction.version`
    /// feature.
    pub transaction_version: i16,
    /// The TLS mode for inter-broker connections. `None` requires TLS if this broker has a
    /// certificate.
    pub tls: Option<PeerTls>,
    /// The DNS name that identifies a broker certificate. Every broker certificate must be valid
    /// for it, and no client certificate may be.
    pub tls_name: String,
    /// The certificate files of the inter-broker port, which override `[tls]`.
    pub certificate: CertificateFiles,
}

impl Cluster {
    /// Returns the address advertised to other brokers, given the port that the listener is bound
    /// to.
    #[must_use]
    pub fn advertised(&self, bound_port: u16) -> HostPort {
        self.listen.advertised(self.advertise.as_ref(), bound_port)
    }
}

/// The `[topics]` section: the defaults for topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topics {
    /// Whether a Metadata request for an unknown topic creates the topic.
    pub auto_create: bool,
    /// The default number of partitions for a new topic.
    pub partitions: i32,
    /// The default replication factor. `None` means 3, or the number of brokers if there are fewer.
    pub replication_factor: Option<i16>,
    /// Whether a new topic that asks for two replicas gets three. A quorum of two tolerates no
    /// failure.
    pub round_up_replication_factor: bool,
    /// How long records are retained, in milliseconds. `None` means forever. Kafka's
    /// `retention.ms`.
    pub retention_ms: Option<i64>,
    /// The maximum number of bytes retained per partition. `None` means unlimited. Kafka's
    /// `retention.bytes`.
    pub retention_bytes: Option<i64>,
    /// The size in bytes at which a new segment is rolled. Kafka's `segment.bytes`.
    pub segment_bytes: i32,
}

/// The `[groups]` section: consumer group settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Groups {
    /// How long the first rebalance of an empty group waits for more members, in milliseconds.
    /// Kafka's `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: u32,
    /// The minimum session timeout that a member may request, in milliseconds. Kafka's
    /// `group.min.session.timeout.ms`.
    pub session_timeout_min_ms: i32,
    /// The maximum session timeout that a member may request, in milliseconds. Kafka's
    /// `group.max.session.timeout.ms`.
    pub session_timeout_max_ms: i32,
    /// The session timeout for members that use the consumer protocol (KIP-848), in milliseconds.
    /// Kafka's `group.consumer.session.timeout.ms`.
    pub consumer_session_timeout_ms: u32,
    /// The heartbeat interval for members that use the consumer protocol, in milliseconds. Kafka's
    /// `group.consumer.heartbeat.interval.ms`.
    pub consumer_heartbeat_interval_ms: i32,
    /// The maximum number of members in a group. Kafka's `group.max.size`.
    pub members: u32,
    /// How long the committed offsets of an empty group are retained, in minutes. Kafka's
    /// `offsets.retention.minutes`.
    pub offsets_retention_minutes: u32,
}

/// The `[transactions]` section: transaction settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transactions {
    /// The maximum transaction timeout that a producer may request, in milliseconds. Kafka's
    /// `transaction.max.timeout.ms`.
    pub timeout_max_ms: i32,
    /// Whether records of a version 1 transaction are accepted only after the coordinator confirms
    /// that the partition is part of the transaction. Kafka's
    /// `transaction.partition.verification.enable`.
    pub verify_partitions: bool,
}

/// The `[compaction]` section: resource limits for the log cleaner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compaction {
    /// The memory for the key map of one compaction pass, in bytes. Kafka's
    /// `log.cleaner.dedupe.buffer.size`.
    pub memory_bytes: u64,
    /// The maximum combined read and write rate of the cleaner, in bytes per second. 0 disables
    /// this limit. Kafka's `log.cleaner.io.max.bytes.per.second`.
    pub bytes_per_second: u64,
    /// The number of logs that are compacted at the same time. Kafka's `log.cleaner.threads`.
    pub threads: u16,
}

/// The `[limits]` section: limits on connections, requests and background work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of open client connections. Further connections are closed immediately.
    pub connections: u32,
    /// The maximum size of a request, in bytes.
    pub request_bytes: u32,
    /// The memory budget for in-flight requests across all connections, in bytes. When it is
    /// exhausted, only one request at a time may exceed it.
    pub in_flight_bytes: u64,
    /// The memory budget for parsed schemas and for validating, decoding and encoding records, in
    /// bytes.
    pub schema_memory_bytes: u64,
    /// The maximum size of the records in one Fetch response, in bytes, regardless of the client's
    /// limit. A response may always contain one batch.
    pub fetch_bytes: u32,
    /// The maximum number of cached incremental fetch sessions (KIP-227).
    pub fetch_sessions: u32,
    /// The number of seconds after which a connection is closed if the client sends nothing or does
    /// not read its responses.
    pub idle_seconds: u32,
    /// The number of seconds within which a request must be fully received, measured from its first
    /// byte.
    pub frame_seconds: u32,
    /// The number of seconds without a write after which the state of an idempotent producer
    /// expires.
    pub producer_idle_seconds: u32,
    /// The rate at which logs are read in the background to detect corruption, in bytes per second.
    /// 0 disables the scrub.
    pub scrub_bytes_per_second: u32,
}

/// The `[log]` section: the diagnostic log on stderr.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log {
    /// The log filter: a level, or comma-separated `target=level` pairs.
    pub level: String,
    /// The format of log lines.
    pub format: LogFormat,
}

/// The format of log lines on stderr.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

impl LogFormat {
    /// All log formats with their configuration values.
    pub const WORDS: &'static [(&'static str, Self)] =
        &[("text", Self::Text), ("json", Self::Json)];
}

/// The `[admin]` section: the HTTP port for metrics, health checks and the console.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admin {
    /// The address to listen on. `None` disables the admin port.
    pub listen: Option<HostPort>,
    /// Whether the admin port uses HTTPS.
    pub tls: bool,
    /// The certificate files of the admin port, which override `[tls]`.
    pub certificate: CertificateFiles,
    /// The bearer token required for `/metrics`, if any.
    pub token: Option<Secret>,
    /// Whether the port serves the console.
    pub console: bool,
    /// Additional host names under which browsers may access the console.
    pub hosts: Vec<String>,
    /// The URL to which metrics are pushed with OTLP over HTTP, if any.
    pub otlp: Option<String>,
    /// The interval between OTLP pushes, in seconds.
    pub otlp_seconds: u64,
    /// The value of the `Authorization` header for OTLP pushes, if any.
    pub otlp_authorization: Option<Secret>,
}

impl Default for Broker {
    fn default() -> Self {
        Self {
            id: BrokerId(1),
            data_dir: "./ottla-data".into(),
            rack: None,
            durability: Durability::Fsync,
            set_aside_seconds: 7 * 24 * 3_600,
            raft_shards: 0,
            sync_threads: 0,
            read_threads: 0,
            write_latency_budget_ms: 20,
        }
    }
}

impl Default for Kafka {
    fn default() -> Self {
        Self {
            listen: HostPort::new("127.0.0.1", 9092),
            advertise: None,
            protocol: Protocol::Plaintext,
            client_certificates: ClientCertificates::None,
            certificate: CertificateFiles::default(),
            name: None,
            listeners: Vec::new(),
            listener_certificates: BTreeMap::new(),
            proxies: Vec::new(),
            listener_proxies: BTreeMap::new(),
        }
    }
}

impl Default for Cluster {
    fn default() -> Self {
        Self {
            name: "ottla".into(),
            listen: HostPort::new("127.0.0.1", 9192),
            advertise: None,
            seeds: Vec::new(),
            discovery: Vec::new(),
            migrate_accept: Vec::new(),
            stop_wait_seconds: 0,
            balance: true,
            replace_dead_broker_seconds: 0,
            failure_timeout_ms: 380,
            move_bytes_per_second: 50 << 20,
            transaction_version: 2,
            tls: None,
            tls_name: BROKER_NAME.to_owned(),
            certificate: CertificateFiles::default(),
        }
    }
}

/// The `[links]` section.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Links {
    /// The directory with a client properties file for each link's source.
    pub profiles_dir: Option<PathBuf>,
}

impl Default for Topics {
    fn default() -> Self {
        Self {
            auto_create: true,
            partitions: 1,
            replication_factor: None,
            round_up_replication_factor: false,
            retention_ms: Some(7 * 24 * 3_600_000),
            retention_bytes: None,
            segment_bytes: 1 << 30,
        }
    }
}

impl Default for Groups {
    fn default() -> Self {
        Self {
            initial_rebalance_delay_ms: 3_000,
            session_timeout_min_ms: 6_000,
            session_timeout_max_ms: 1_800_000,
            consumer_session_timeout_ms: 45_000,
            consumer_heartbeat_interval_ms: 5_000,
            members: 10_000,
            offsets_retention_minutes: 7 * 24 * 60,
        }
    }
}

impl Default for Transactions {
    fn default() -> Self {
        Self {
            timeout_max_ms: 900_000,
            verify_partitions: true,
        }
    }
}

impl Default for Compaction {
    fn default() -> Self {
        Self {
            memory_bytes: 128 << 20,
            bytes_per_second: 0,
            threads: 1,
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 10_000,
            request_bytes: 100 << 20,
            in_flight_bytes: 256 << 20,
            schema_memory_bytes: 384 << 20,
            fetch_bytes: 55 << 20,
            fetch_sessions: 1_000,
            idle_seconds: 600,
            frame_seconds: 30,
            producer_idle_seconds: 24 * 3_600,
            scrub_bytes_per_second: 1 << 20,
        }
    }
}

impl Default for Log {
    fn default() -> Self {
        Self {
            level: "info".into(),
            format: LogFormat::Text,
        }
    }
}

impl Default for Admin {
    fn default() -> Self {
        Self {
            listen: Some(HostPort::new("127.0.0.1", 9644)),
            tls: false,
            certificate: CertificateFiles::default(),
            token: None,
            console: true,
            hosts: Vec::new(),
            otlp: None,
            otlp_seconds: 30,
            otlp_authorization: None,
        }
    }
}

#[cfg(test)]
mod tests;
#[cfg(test)]
mod typed_tests;
