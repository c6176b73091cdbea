//! The configuration: a TOML file, overridden by the environment, and that by the flags of the command line.
//!
//! File, environment and flags are all read through one table, `KEYS`: it says for each key which values it takes and
//! where they are stored. All problems are reported at once, each with its place and a suggestion for misspelt names.
//!
//! This module opens no file, reads no environment, and uses no other module but [`crate::ids`]. `config/ottla.toml`
//! holds every key with its default (a test compares them).

mod entries;
mod environment;
mod host_port;
mod java_regex;
pub mod lenient;
mod listener;
mod load;
mod principal_rules;
mod problem;
mod read;
mod security;
mod value;

pub use entries::{Entry, entries};
pub use environment::kafka_hint;
pub use host_port::HostPort;
pub use listener::{ClientCertificates, Listener, Protocol};
pub use principal_rules::PrincipalRules;
pub use problem::{Origin, Problem, Problems};
pub use read::{Flag, Sources};
pub use security::{Audit, BROKER_NAME, CertificateFiles, Mechanism, Oauth, PeerTls, Secret, Security, Tls};

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::ids::BrokerId;
use value::RawValue;

/// Everything that an operator can set. See `config/ottla.toml` for each key's meaning.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    /// This broker.
    pub broker: Broker,
    /// The listeners for Kafka clients.
    pub kafka: Kafka,
    /// The cluster that this broker belongs to.
    pub cluster: Cluster,
    /// What a topic gets unless its own configs say otherwise.
    pub topics: Topics,
    /// Consumer groups.
    pub groups: Groups,
    /// Transactions.
    pub transactions: Transactions,
    /// What the cleaner of compacted topics may take.
    pub compaction: Compaction,
    /// What clients may take from this broker.
    pub limits: Limits,
    /// What the broker says on stderr.
    pub log: Log,
    /// The listener for `/metrics`, `/healthz` and `/readyz`.
    pub admin: Admin,
    /// This broker's certificate.
    pub tls: Tls,
    /// How clients sign in, and which of them may do everything.
    pub security: Security,
    /// Which tokens are accepted.
    pub oauth: Oauth,
    /// Where it is written down who did what.
    pub audit: Audit,
}

/// `[broker]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// The broker's id, unique in the cluster.
    pub id: BrokerId,
    /// Where everything is stored. A relative path starts at the working directory.
    pub data_dir: PathBuf,
    /// The rack or zone that the broker stands in, if any; clients see it.
    pub rack: Option<String>,
    /// When an acknowledged record is safe, for topics that do not say it themselves.
    pub durability: Durability,
    /// How long the bytes that recovery or repair has set aside are kept.
    pub set_aside_seconds: u32,
}

/// When a write counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Once it is synced to the device.
    Fsync,
    /// Once it is in the page cache: a power cut may take what was acknowledged.
    PageCache,
}

impl Durability {
    /// Every value with the word that configs use for it.
    pub const WORDS: &'static [(&'static str, Self)] = &[("fsync", Self::Fsync), ("page-cache", Self::PageCache)];
}

/// `[kafka]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kafka {
    /// Where to listen; port 0 takes a free one.
    pub listen: HostPort,
    /// The address that clients are told to connect to, if it is not the one listened on. Port 0 stands for the port
    /// listened on.
    pub advertise: Option<HostPort>,
    /// What clients speak there.
    pub protocol: Protocol,
    /// Whether they show certificates there.
    pub client_certificates: ClientCertificates,
    /// That listener's own certificate files.
    pub certificate: CertificateFiles,
    /// That listener's name, if it is not its protocol. Only a `[[kafka.listener]]` that stands in for it has one.
    pub name: Option<String>,
    /// Further listeners.
    pub listeners: Vec<Listener>,
    /// The certificate files that `[[kafka.listener]]` tables name, by the listener's name.
    pub listener_certificates: BTreeMap<String, CertificateFiles>,
}

impl Kafka {
    /// The certificate files that a listener names itself.
    #[must_use]
    pub fn certificate_of(&self, listener: &Listener) -> CertificateFiles {
        let is_first = self.listeners.iter().all(|other| other.name != listener.name);
        let own = self.listener_certificates.get(&listener.name).or(is_first.then_some(&self.certificate));
        own.cloned().unwrap_or_default()
    }

    /// All listeners, that of `listen` first.
    #[must_use]
    pub fn all_listeners(&self) -> Vec<Listener> {
        let first = Listener {
            name: self.name.clone().unwrap_or_else(|| self.protocol.name().to_owned()),
            listen: self.listen.clone(),
            advertise: self.advertise.clone(),
            protocol: self.protocol,
            client_certificates: self.client_certificates,
        };
        std::iter::once(first).chain(self.listeners.iter().cloned()).collect()
    }

    /// The address that clients are told, now that the listener has its port.
    #[must_use]
    pub fn advertised(&self, bound_port: u16) -> HostPort {
        self.listen.advertised(self.advertise.as_ref(), bound_port)
    }
}

/// `[cluster]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// The cluster's name, for people; the cluster's id is drawn when it is founded.
    pub name: String,
    /// Where to listen for the other brokers, if there are seeds; port 0 takes a free one.
    pub listen: HostPort,
    /// The address that the other brokers are told, if it is not the one listened on. Port 0 stands for the port
    /// listened on.
    pub advertise: Option<HostPort>,
    /// Cluster addresses of brokers to begin with, this one's among them or not. Empty: a single broker.
    pub seeds: Vec<HostPort>,
    /// Whether replicas are moved to brokers that hold less than others, a new one for instance.
    pub balance: bool,
    /// How many bytes a second this broker sends to new replicas, over all of them; 0: as many as it can.
    pub move_bytes_per_second: u64,
    /// The protocol of transactions that clients are told to use. Kafka's feature `transaction.version`.
    pub transaction_version: i16,
    /// Whether brokers speak TLS with each other; `None`: they must if this one has a certificate.
    pub tls: Option<PeerTls>,
    /// The name that the certificate of each broker is valid for, and that of no client.
    pub tls_name: String,
    /// The inter-broker port's own certificate files.
    pub certificate: CertificateFiles,
}

impl Cluster {
    /// The address that the other brokers are told, now that the listener has its port.
    #[must_use]
    pub fn advertised(&self, bound_port: u16) -> HostPort {
        self.listen.advertised(self.advertise.as_ref(), bound_port)
    }
}

/// `[topics]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topics {
    /// Whether asking for the metadata of a topic that does not exist creates it.
    pub auto_create: bool,
    /// Partitions of a topic created without a number.
    pub partitions: i32,
    /// Replicas of a partition created without a number; `None` is the lower of 3 and the number of brokers.
    pub replication_factor: Option<i16>,
    /// How long records are kept, in milliseconds; `None` is for ever. Kafka's `retention.ms`.
    pub retention_ms: Option<i64>,
    /// How many bytes of a partition are kept; `None` is all. Kafka's `retention.bytes`.
    pub retention_bytes: Option<i64>,
    /// The size at which a new segment is begun. Kafka's `segment.bytes`.
    pub segment_bytes: i32,
}

/// `[groups]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Groups {
    /// How long the first members of an empty group wait for others, in milliseconds. Kafka's
    /// `group.initial.rebalance.delay.ms`.
    pub initial_rebalance_delay_ms: u32,
    /// The shortest session that a member may ask for, in milliseconds. Kafka's `group.min.session.timeout.ms`.
    pub session_timeout_min_ms: i32,
    /// The longest. Kafka's `group.max.session.timeout.ms`.
    pub session_timeout_max_ms: i32,
    /// How long a member of the consumer protocol may be silent, in milliseconds. Kafka's
    /// `group.consumer.session.timeout.ms`.
    pub consumer_session_timeout_ms: u32,
    /// How often such a member sends a heartbeat. Kafka's `group.consumer.heartbeat.interval.ms`.
    pub consumer_heartbeat_interval_ms: i32,
    /// The most members of a group. Kafka's `group.max.size`.
    pub members: u32,
    /// How long the offsets of a group without members are kept, in minutes. Kafka's `offsets.retention.minutes`.
    pub offsets_retention_minutes: u32,
}

/// `[transactions]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transactions {
    /// The longest timeout that a producer may ask for, in milliseconds. Kafka's `transaction.max.timeout.ms`.
    pub timeout_max_ms: i32,
    /// Whether records of a V1 transaction are taken only if its coordinator knows their partition. Kafka's
    /// `transaction.partition.verification.enable`.
    pub verify_partitions: bool,
}

/// `[compaction]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compaction {
    /// Memory for the keys of one pass. Kafka's `log.cleaner.dedupe.buffer.size`.
    pub memory_bytes: u64,
    /// Bytes read and written each second; 0: no such limit. Kafka's `log.cleaner.io.max.bytes.per.second`.
    pub bytes_per_second: u64,
}

/// `[limits]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Client connections open at a time; one more is closed at once.
    pub connections: u32,
    /// The longest request frame.
    pub request_bytes: u32,
    /// Memory for requests that were read and not yet answered, over all connections. Above it one request more is read
    /// at a time.
    pub in_flight_bytes: u64,
    /// Records in one fetch response, whatever the client asks for (but never less than one batch).
    pub fetch_bytes: u32,
    /// Incremental fetch sessions kept (KIP-227).
    pub fetch_sessions: u32,
    /// After how many seconds a connection that sends nothing, or takes no reply, is closed.
    pub idle_seconds: u32,
    /// Within how many seconds a request must have arrived whole, from its first byte on.
    pub frame_seconds: u32,
    /// After how many seconds without a write an idempotent producer is forgotten.
    pub producer_idle_seconds: u32,
    /// Bytes of logs read in the background each second to find damage; 0: none.
    pub scrub_bytes_per_second: u32,
}

/// `[log]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log {
    /// What is said: a level, or `target=level` pairs with commas.
    pub level: String,
    /// In which form.
    pub format: LogFormat,
}

/// The form of a line on stderr.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    Text,
    /// One JSON object a line.
    Json,
}

impl LogFormat {
    /// Every value with the word that the file uses for it.
    pub const WORDS: &'static [(&'static str, Self)] = &[("text", Self::Text), ("json", Self::Json)];
}

/// `[admin]`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admin {
    /// Where to listen; `None` does not.
    pub listen: Option<HostPort>,
    /// Whether it speaks HTTPS, with this broker's certificate.
    pub tls: bool,
    /// The admin port's own certificate files.
    pub certificate: CertificateFiles,
    /// The bearer token that `/metrics` asks for, if any.
    pub token: Option<Secret>,
    /// Whether the port serves the console.
    pub console: bool,
    /// Further names under which browsers reach the console.
    pub hosts: Vec<String>,
    /// The URL to which metrics are pushed by OTLP over HTTP, if any.
    pub otlp: Option<String>,
    /// How often they are pushed.
    pub otlp_seconds: u64,
    /// The `Authorization` header of a push, if any.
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
            balance: true,
            move_bytes_per_second: 50 << 20,
            transaction_version: 2,
            tls: None,
            tls_name: BROKER_NAME.to_owned(),
            certificate: CertificateFiles::default(),
        }
    }
}

impl Default for Topics {
    fn default() -> Self {
        Self {
            auto_create: true,
            partitions: 1,
            replication_factor: None,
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
        Self { timeout_max_ms: 900_000, verify_partitions: true }
    }
}

impl Default for Compaction {
    fn default() -> Self {
        Self { memory_bytes: 128 << 20, bytes_per_second: 0 }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 10_000,
            request_bytes: 100 << 20,
            in_flight_bytes: 256 << 20,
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
        Self { level: "info".into(), format: LogFormat::Text }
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

/// One key: `section.name`, and how its value is read and stored. An error says what the value must be.
struct Key {
    section: &'static str,
    name: &'static str,
    set: fn(&mut Config, &RawValue<'_>) -> Result<(), String>,
}

const fn key(
    section: &'static str,
    name: &'static str,
    set: fn(&mut Config, &RawValue<'_>) -> Result<(), String>,
) -> Key {
    Key { section, name, set }
}

/// The most keys that an operator can be expected to know: those of an open broker, and those that close it.
const KEYS_MAX: usize = 48 + 33;
const _: () = assert!(KEYS.len() <= KEYS_MAX);

/// A frame's length is a signed integer of four bytes.
const FRAME_BYTES_MAX: u32 = i32::MAX.unsigned_abs();
/// The largest request limit. A request may be a single batch, and brokers cannot send each other larger ones.
pub const REQUEST_BYTES_MAX: u32 = 127 << 20;
/// The smallest request limit that lets a client's default batch (1 MiB) through, with room for its frame.
const REQUEST_BYTES_MIN: u32 = (1 << 20) + (64 << 10);
/// Kafka's own minimum for `segment.bytes`. Smaller segments would be all rolls and checkpoints.
const SEGMENT_BYTES_MIN: i32 = 1 << 20;

const KEYS: &[Key] = &[
    key("broker", "id", |c, v| v.number(0, i32::MAX).map(|id| c.broker.id = BrokerId(id))),
    key("broker", "data_dir", |c, v| v.path().map(|dir| c.broker.data_dir = dir)),
    key("broker", "rack", |c, v| v.text_or_empty().map(|rack| c.broker.rack = rack)),
    key("broker", "durability", |c, v| v.word(Durability::WORDS).map(|word| c.broker.durability = word)),
    key("broker", "set_aside_seconds", |c, v| v.number(1, u32::MAX).map(|n| c.broker.set_aside_seconds = n)),
    key("kafka", "listen", |c, v| v.address().map(|address| c.kafka.listen = address)),
    key("kafka", "advertise", |c, v| v.address_or_empty().map(|address| c.kafka.advertise = address)),
    key("kafka", "protocol", |c, v| v.word(Protocol::WORDS).map(|word| c.kafka.protocol = word)),
    key("kafka", "client_certificates", |c, v| {
        v.word(ClientCertificates::WORDS).map(|word| c.kafka.client_certificates = word)
    }),
    key("kafka", "cert", |c, v| v.path_or_empty().map(|path| c.kafka.certificate.cert = path)),
    key("kafka", "key", |c, v| v.path_or_empty().map(|path| c.kafka.certificate.key = path)),
    key("kafka", "ca", |c, v| v.path_or_empty().map(|path| c.kafka.certificate.ca = path)),
    key("cluster", "name", |c, v| v.text().map(|name| c.cluster.name = name)),
    key("cluster", "listen", |c, v| v.address().map(|address| c.cluster.listen = address)),
    key("cluster", "advertise", |c, v| v.address_or_empty().map(|address| c.cluster.advertise = address)),
    key("cluster", "seeds", |c, v| v.addresses().map(|seeds| c.cluster.seeds = seeds)),
    key("cluster", "balance", |c, v| v.boolean().map(|yes| c.cluster.balance = yes)),
    key("cluster", "move_bytes_per_second", |c, v| v.number(0, 1 << 50).map(|n| c.cluster.move_bytes_per_second = n)),
    key("cluster", "transaction_version", |c, v| v.number(1, 2).map(|n| c.cluster.transaction_version = n)),
    key("cluster", "tls", |c, v| v.word(PeerTls::WORDS).map(|word| c.cluster.tls = word)),
    key("cluster", "tls_name", |c, v| v.text().map(|name| c.cluster.tls_name = name)),
    key("cluster", "cert", |c, v| v.path_or_empty().map(|path| c.cluster.certificate.cert = path)),
    key("cluster", "key", |c, v| v.path_or_empty().map(|path| c.cluster.certificate.key = path)),
    key("cluster", "ca", |c, v| v.path_or_empty().map(|path| c.cluster.certificate.ca = path)),
    key("topics", "auto_create", |c, v| v.boolean().map(|yes| c.topics.auto_create = yes)),
    key("topics", "partitions", |c, v| v.number(1, 10_000).map(|n| c.topics.partitions = n)),
    key("topics", "replication_factor", |c, v| {
        v.number(-1, i16::MAX).map(|n| c.topics.replication_factor = (n > 0).then_some(n))
    }),
    key("topics", "retention_ms", |c, v| {
        v.number(-1, i64::MAX).and_then(parse_retention_ms).map(|ms| c.topics.retention_ms = ms)
    }),
    key("topics", "retention_bytes", |c, v| {
        v.number(-1, i64::MAX).map(|n| c.topics.retention_bytes = (n >= 0).then_some(n))
    }),
    key("topics", "segment_bytes", |c, v| v.number(SEGMENT_BYTES_MIN, i32::MAX).map(|n| c.topics.segment_bytes = n)),
    key("groups", "initial_rebalance_delay_ms", |c, v| {
        v.number(0, 600_000).map(|n| c.groups.initial_rebalance_delay_ms = n)
    }),
    key("groups", "session_timeout_min_ms", |c, v| v.number(1, i32::MAX).map(|n| c.groups.session_timeout_min_ms = n)),
    key("groups", "session_timeout_max_ms", |c, v| v.number(1, i32::MAX).map(|n| c.groups.session_timeout_max_ms = n)),
    key("groups", "consumer_session_timeout_ms", |c, v| {
        v.number(1, 1_800_000).map(|n| c.groups.consumer_session_timeout_ms = n)
    }),
    key("groups", "consumer_heartbeat_interval_ms", |c, v| {
        v.number(1, 600_000).map(|n| c.groups.consumer_heartbeat_interval_ms = n)
    }),
    key("groups", "members", |c, v| v.number(1, 1_000_000).map(|n| c.groups.members = n)),
    key("groups", "offsets_retention_minutes", |c, v| {
        v.number(1, 52_560_000).map(|n| c.groups.offsets_retention_minutes = n)
    }),
    key("transactions", "timeout_max_ms", |c, v| v.number(1, i32::MAX).map(|n| c.transactions.timeout_max_ms = n)),
    key("transactions", "verify_partitions", |c, v| v.boolean().map(|yes| c.transactions.verify_partitions = yes)),
    key("compaction", "memory_bytes", |c, v| v.number(1 << 20, 1 << 36).map(|n| c.compaction.memory_bytes = n)),
    key("compaction", "bytes_per_second", |c, v| v.number(0, 1 << 50).map(|n| c.compaction.bytes_per_second = n)),
    key("limits", "connections", |c, v| v.number(1, 1_000_000).map(|n| c.limits.connections = n)),
    key("limits", "request_bytes", |c, v| {
        v.number(REQUEST_BYTES_MIN, FRAME_BYTES_MAX).and_then(check_request_bytes).map(|n| c.limits.request_bytes = n)
    }),
    key("limits", "in_flight_bytes", |c, v| v.number(1 << 20, 1 << 50).map(|n| c.limits.in_flight_bytes = n)),
    key("limits", "fetch_bytes", |c, v| v.number(1 << 10, FRAME_BYTES_MAX / 2).map(|n| c.limits.fetch_bytes = n)),
    key("limits", "fetch_sessions", |c, v| v.number(0, 1_000_000).map(|n| c.limits.fetch_sessions = n)),
    key("limits", "idle_seconds", |c, v| v.number(1, 31_536_000).map(|n| c.limits.idle_seconds = n)),
    key("limits", "frame_seconds", |c, v| v.number(1, 3_600).map(|n| c.limits.frame_seconds = n)),
    key("limits", "producer_idle_seconds", |c, v| v.number(1, 31_536_000).map(|n| c.limits.producer_idle_seconds = n)),
    key("limits", "scrub_bytes_per_second", |c, v| v.number(0, 1 << 30).map(|n| c.limits.scrub_bytes_per_second = n)),
    key("log", "level", |c, v| v.levels().map(|level| c.log.level = level)),
    key("log", "format", |c, v| v.word(LogFormat::WORDS).map(|word| c.log.format = word)),
    key("admin", "listen", |c, v| v.address_or_empty().map(|address| c.admin.listen = address)),
    key("admin", "tls", |c, v| v.boolean().map(|yes| c.admin.tls = yes)),
    key("admin", "cert", |c, v| v.path_or_empty().map(|path| c.admin.certificate.cert = path)),
    key("admin", "key", |c, v| v.path_or_empty().map(|path| c.admin.certificate.key = path)),
    key("admin", "token", |c, v| Secret::read(v).map(|secret| c.admin.token = secret)),
    key("admin", "console", |c, v| v.boolean().map(|yes| c.admin.console = yes)),
    key("admin", "hosts", |c, v| v.host_names().map(|names| c.admin.hosts = names)),
    key("admin", "otlp", |c, v| v.url_or_empty().map(|url| c.admin.otlp = url)),
    key("admin", "otlp_seconds", |c, v| v.number(1, 3_600).map(|n| c.admin.otlp_seconds = n)),
    key("admin", "otlp_authorization", |c, v| Secret::read(v).map(|secret| c.admin.otlp_authorization = secret)),
    key("tls", "dir", |c, v| v.path_or_empty().map(|path| c.tls.dir = path)),
    key("tls", "cert", |c, v| v.path_or_empty().map(|path| c.tls.cert = path)),
    key("tls", "key", |c, v| v.path_or_empty().map(|path| c.tls.key = path)),
    key("tls", "ca", |c, v| v.path_or_empty().map(|path| c.tls.ca = path)),
    key("tls", "principal_rules", |c, v| PrincipalRules::parse(&v.text()?).map(|rules| c.tls.principal_rules = rules)),
    key("security", "open", |c, v| v.boolean().map(|yes| c.security.open = yes)),
    key("security", "admin_password", |c, v| Secret::read(v).map(|secret| c.security.admin_password = secret)),
    key("security", "super_users", |c, v| security::principals(v).map(|all| c.security.super_users = all)),
    key("security", "mechanisms", |c, v| security::mechanisms(v).map(|all| c.security.mechanisms = all)),
    key("security", "session_seconds", |c, v| v.number(0, 31_536_000).map(|n| c.security.session_seconds = n)),
    key("oauth", "jwks", |c, v| v.text_or_empty().map(|place| c.oauth.jwks = place)),
    key("oauth", "ca", |c, v| v.path_or_empty().map(|path| c.oauth.ca = path)),
    key("oauth", "issuer", |c, v| v.text_or_empty().map(|issuer| c.oauth.issuer = issuer)),
    key("oauth", "audience", |c, v| v.list().map(|all| c.oauth.audience = all)),
    key("oauth", "principal_claim", |c, v| v.text().map(|claim| c.oauth.principal_claim = claim)),
    key("oauth", "clock_skew_seconds", |c, v| v.number(0, 3_600).map(|n| c.oauth.clock_skew_seconds = n)),
    key("audit", "file", |c, v| v.path_or_empty().map(|path| c.audit.file = path)),
    key("audit", "topic", |c, v| v.text_or_empty().map(|topic| c.audit.topic = topic)),
    key("audit", "sample", |c, v| v.number(0, 1_000_000_000).map(|n| c.audit.sample = n)),
];

/// As in Kafka, 0 is refused: a user who types it means "without limit", but each record would be deleted at once.
fn parse_retention_ms(ms: i64) -> Result<Option<i64>, String> {
    match ms {
        0 => Err("must be -1 (for ever) or at least 1, not 0: everything would be deleted at once".to_owned()),
        ms => Ok((ms > 0).then_some(ms)),
    }
}

fn check_request_bytes(request_bytes: u32) -> Result<u32, String> {
    if request_bytes <= REQUEST_BYTES_MAX {
        return Ok(request_bytes);
    }
    Err(format!(
        "must be at most {REQUEST_BYTES_MAX}, not {request_bytes}: brokers cannot send each other larger batches"
    ))
}

#[cfg(test)]
#[path = "config_tests.rs"]
mod tests;
#[cfg(test)]
mod typed_tests;
