//! The table of keys: the valid values of each key, and the field that stores it.

use ottla_base::ids::BrokerId;

use crate::value::RawValue;
use crate::{
    BucketAddressing, COMPATIBILITY_LEVELS, ClientCertificates, Config, CredentialSource,
    Durability, HttpListen, KerberosRules, LogFormat, PeerTls, PrincipalRules, Protocol, Secret,
    UploadChecksum, http_ports, listener, security, storage,
};

/// The definition of the key `section.name`. `set` parses and stores a value, or returns an error
/// that describes the valid values.
pub(crate) struct Key {
    pub(crate) section: &'static str,
    pub(crate) name: &'static str,
    pub(crate) set: fn(&mut Config, &RawValue<'_>) -> Result<(), String>,
}

const fn key(
    section: &'static str,
    name: &'static str,
    set: fn(&mut Config, &RawValue<'_>) -> Result<(), String>,
) -> Key {
    Key { section, name, set }
}

/// A cap on the number of keys, to keep the configuration manageable: 75 general keys, 45
/// security keys, 17 keys for the object store, 10 for tables and 5 for AMQP.
const KEYS_MAX: usize = 75 + 45 + 17 + 10 + 5;
const _: () = assert!(KEYS.len() <= KEYS_MAX);

/// The largest possible request frame, whose length field is a signed 32-bit integer.
const FRAME_BYTES_MAX: u32 = i32::MAX.unsigned_abs();
/// The upper bound for `limits.request_bytes`. A request may consist of a single batch, and brokers
/// cannot replicate larger batches.
pub const REQUEST_BYTES_MAX: u32 = 127 << 20;
/// The lower bound for `limits.request_bytes`: a client's default maximum batch (1 MiB) plus
/// request overhead.
const REQUEST_BYTES_MIN: u32 = (1 << 20) + (64 << 10);
/// Kafka's minimum for `segment.bytes`. With smaller segments, rolls and checkpoints would dominate
/// the work.
const SEGMENT_BYTES_MIN: i32 = 1 << 20;
/// The upper bound for the size of a pool of disk threads.
const DISK_THREADS_MAX: u16 = 256;
/// The upper bound for `broker.raft_shards`. A shard uses at most one core, so more shards than
/// cores only make each shard's batches smaller.
const RAFT_SHARDS_MAX: u16 = 256;

pub(crate) const KEYS: &[Key] = &[
    key("broker", "id", |c, v| {
        v.number(0, i32::MAX).map(|id| c.broker.id = BrokerId(id))
    }),
    key("broker", "data_dir", |c, v| {
        v.path().map(|dir| c.broker.data_dir = dir)
    }),
    key("broker", "rack", |c, v| {
        v.text_or_empty().map(|rack| c.broker.rack = rack)
    }),
    key("broker", "durability", |c, v| {
        v.word(Durability::WORDS)
            .map(|word| c.broker.durability = word)
    }),
    key("broker", "set_aside_seconds", |c, v| {
        v.number(1, u32::MAX)
            .map(|n| c.broker.set_aside_seconds = n)
    }),
    key("broker", "raft_shards", |c, v| {
        v.number(0, RAFT_SHARDS_MAX)
            .map(|n| c.broker.raft_shards = n)
    }),
    key("broker", "sync_threads", |c, v| {
        v.number(0, DISK_THREADS_MAX)
            .map(|n| c.broker.sync_threads = n)
    }),
    key("broker", "read_threads", |c, v| {
        v.number(0, DISK_THREADS_MAX)
            .map(|n| c.broker.read_threads = n)
    }),
    key("broker", "write_latency_budget_ms", |c, v| {
        v.number(0, 60_000)
            .map(|n| c.broker.write_latency_budget_ms = n)
    }),
    key("kafka", "listen", |c, v| {
        v.address().map(|address| c.kafka.listen = address)
    }),
    key("kafka", "advertise", |c, v| {
        v.address_or_empty()
            .map(|address| c.kafka.advertise = address)
    }),
    key("kafka", "protocol", |c, v| {
        v.word(Protocol::WORDS).map(|word| c.kafka.protocol = word)
    }),
    key("kafka", "client_certificates", |c, v| {
        v.word(ClientCertificates::WORDS)
            .map(|word| c.kafka.client_certificates = word)
    }),
    key("kafka", "cert", |c, v| {
        v.path_or_empty()
            .map(|path| c.kafka.certificate.cert = path)
    }),
    key("kafka", "key", |c, v| {
        v.path_or_empty().map(|path| c.kafka.certificate.key = path)
    }),
    key("kafka", "ca", |c, v| {
        v.path_or_empty().map(|path| c.kafka.certificate.ca = path)
    }),
    key("kafka", "proxies", |c, v| {
        listener::read_proxies(v).map(|all| c.kafka.proxies = all)
    }),
    key("cluster", "name", |c, v| {
        v.text().map(|name| c.cluster.name = name)
    }),
    key("cluster", "listen", |c, v| {
        v.address().map(|address| c.cluster.listen = address)
    }),
    key("cluster", "advertise", |c, v| {
        v.address_or_empty()
            .map(|address| c.cluster.advertise = address)
    }),
    key("cluster", "seeds", |c, v| {
        v.addresses().map(|seeds| c.cluster.seeds = seeds)
    }),
    key("cluster", "discovery", |c, v| {
        v.addresses().map(|all| c.cluster.discovery = all)
    }),
    key("cluster", "stop_wait_seconds", |c, v| {
        v.number(0, 86_400).map(|n| c.cluster.stop_wait_seconds = n)
    }),
    key("cluster", "balance", |c, v| {
        v.boolean().map(|yes| c.cluster.balance = yes)
    }),
    key("cluster", "replace_dead_broker_seconds", |c, v| {
        v.number(0, 31_536_000)
            .map(|n| c.cluster.replace_dead_broker_seconds = n)
    }),
    key("cluster", "failure_timeout_ms", |c, v| {
        v.number(380, 5_000)
            .map(|n| c.cluster.failure_timeout_ms = n)
    }),
    key("cluster", "move_bytes_per_second", |c, v| {
        v.number(0, 1 << 50)
            .map(|n| c.cluster.move_bytes_per_second = n)
    }),
    key("cluster", "transaction_version", |c, v| {
        v.number(1, 2).map(|n| c.cluster.transaction_version = n)
    }),
    key("cluster", "tls", |c, v| {
        v.word(PeerTls::WORDS).map(|word| c.cluster.tls = word)
    }),
    key("cluster", "tls_name", |c, v| {
        v.text().map(|name| c.cluster.tls_name = name)
    }),
    key("cluster", "cert", |c, v| {
        v.path_or_empty()
            .map(|path| c.cluster.certificate.cert = path)
    }),
    key("cluster", "key", |c, v| {
        v.path_or_empty()
            .map(|path| c.cluster.certificate.key = path)
    }),
    key("cluster", "ca", |c, v| {
        v.path_or_empty()
            .map(|path| c.cluster.certificate.ca = path)
    }),
    key("topics", "auto_create", |c, v| {
        v.boolean().map(|yes| c.topics.auto_create = yes)
    }),
    key("topics", "partitions", |c, v| {
        v.number(1, 10_000).map(|n| c.topics.partitions = n)
    }),
    key("topics", "replication_factor", |c, v| {
        v.number(-1, i16::MAX)
            .map(|n| c.topics.replication_factor = (n > 0).then_some(n))
    }),
    key("topics", "round_up_replication_factor", |c, v| {
        v.boolean()
            .map(|yes| c.topics.round_up_replication_factor = yes)
    }),
    key("topics", "retention_ms", |c, v| {
        v.number(-1, i64::MAX)
            .and_then(parse_retention_ms)
            .map(|ms| c.topics.retention_ms = ms)
    }),
    key("topics", "retention_bytes", |c, v| {
        v.number(-1, i64::MAX)
            .map(|n| c.topics.retention_bytes = (n >= 0).then_some(n))
    }),
    key("topics", "segment_bytes", |c, v| {
        v.number(SEGMENT_BYTES_MIN, i32::MAX)
            .map(|n| c.topics.segment_bytes = n)
    }),
    key("groups", "initial_rebalance_delay_ms", |c, v| {
        v.number(0, 600_000)
            .map(|n| c.groups.initial_rebalance_delay_ms = n)
    }),
    key("groups", "session_timeout_min_ms", |c, v| {
        v.number(1, i32::MAX)
            .map(|n| c.groups.session_timeout_min_ms = n)
    }),
    key("groups", "session_timeout_max_ms", |c, v| {
        v.number(1, i32::MAX)
            .map(|n| c.groups.session_timeout_max_ms = n)
    }),
    key("groups", "consumer_session_timeout_ms", |c, v| {
        v.number(1, 1_800_000)
            .map(|n| c.groups.consumer_session_timeout_ms = n)
    }),
    key("groups", "consumer_heartbeat_interval_ms", |c, v| {
        v.number(1, 600_000)
            .map(|n| c.groups.consumer_heartbeat_interval_ms = n)
    }),
    key("groups", "members", |c, v| {
        v.number(1, 1_000_000).map(|n| c.groups.members = n)
    }),
    key("groups", "offsets_retention_minutes", |c, v| {
        v.number(1, 52_560_000)
            .map(|n| c.groups.offsets_retention_minutes = n)
    }),
    key("queues", "lock_duration_min_ms", |c, v| {
        v.number(1_000, 3_600_000)
            .map(|n| c.queues.lock_duration_min_ms = n)
    }),
    key("queues", "lock_duration_max_ms", |c, v| {
        v.number(1_000, 43_200_000)
            .map(|n| c.queues.lock_duration_max_ms = n)
    }),
    key("queues", "delivery_count_max", |c, v| {
        v.number(2, 10_000).map(|n| c.queues.delivery_count_max = n)
    }),
    key("queues", "record_locks_max", |c, v| {
        v.number(100, 50_000).map(|n| c.queues.record_locks_max = n)
    }),
    key("queues", "session_timeout_min_ms", |c, v| {
        v.number(1, 3_600_000)
            .map(|n| c.queues.session_timeout_min_ms = n)
    }),
    key("queues", "session_timeout_max_ms", |c, v| {
        v.number(1, 3_600_000)
            .map(|n| c.queues.session_timeout_max_ms = n)
    }),
    key("queues", "heartbeat_interval_min_ms", |c, v| {
        v.number(1, 600_000)
            .map(|n| c.queues.heartbeat_interval_min_ms = n)
    }),
    key("queues", "heartbeat_interval_max_ms", |c, v| {
        v.number(1, 600_000)
            .map(|n| c.queues.heartbeat_interval_max_ms = n)
    }),
    key("queues", "members", |c, v| {
        v.number(1, 10_000).map(|n| c.queues.members = n)
    }),
    key("queues", "sessions", |c, v| {
        v.number(1, 1_000_000).map(|n| c.queues.sessions = n)
    }),
    key("queues", "waiting_records", |c, v| {
        v.number(10_000, 1_000_000_000)
            .map(|n| c.queues.waiting_records = n)
    }),
    key("queues", "drain_timeout_ms", |c, v| {
        v.number(0, 50_000).map(|n| c.queues.drain_timeout_ms = n)
    }),
    key("transactions", "timeout_max_ms", |c, v| {
        v.number(1, i32::MAX)
            .map(|n| c.transactions.timeout_max_ms = n)
    }),
    key("transactions", "verify_partitions", |c, v| {
        v.boolean()
            .map(|yes| c.transactions.verify_partitions = yes)
    }),
    key("compaction", "memory_bytes", |c, v| {
        v.number(1 << 20, 1 << 36)
            .map(|n| c.compaction.memory_bytes = n)
    }),
    key("compaction", "bytes_per_second", |c, v| {
        v.number(0, 1 << 50)
            .map(|n| c.compaction.bytes_per_second = n)
    }),
    key("compaction", "threads", |c, v| {
        v.number(1, DISK_THREADS_MAX)
            .map(|n| c.compaction.threads = n)
    }),
    key("limits", "connections", |c, v| {
        v.number(1, 1_000_000).map(|n| c.limits.connections = n)
    }),
    key("limits", "request_bytes", |c, v| {
        v.number(REQUEST_BYTES_MIN, FRAME_BYTES_MAX)
            .and_then(check_request_bytes)
            .map(|n| c.limits.request_bytes = n)
    }),
    key("limits", "in_flight_bytes", |c, v| {
        v.number(1 << 20, 1 << 50)
            .map(|n| c.limits.in_flight_bytes = n)
    }),
    key("limits", "schema_memory_bytes", |c, v| {
        v.number(16 << 20, 1 << 40)
            .map(|n| c.limits.schema_memory_bytes = n)
    }),
    key("limits", "fetch_bytes", |c, v| {
        v.number(1 << 10, FRAME_BYTES_MAX / 2)
            .map(|n| c.limits.fetch_bytes = n)
    }),
    key("limits", "fetch_sessions", |c, v| {
        v.number(0, 1_000_000).map(|n| c.limits.fetch_sessions = n)
    }),
    key("limits", "idle_seconds", |c, v| {
        v.number(1, 31_536_000).map(|n| c.limits.idle_seconds = n)
    }),
    key("limits", "frame_seconds", |c, v| {
        v.number(1, 3_600).map(|n| c.limits.frame_seconds = n)
    }),
    key("limits", "producer_idle_seconds", |c, v| {
        v.number(1, 31_536_000)
            .map(|n| c.limits.producer_idle_seconds = n)
    }),
    key("limits", "scrub_bytes_per_second", |c, v| {
        v.number(0, 1 << 30)
            .map(|n| c.limits.scrub_bytes_per_second = n)
    }),
    key("log", "level", |c, v| {
        v.levels().map(|level| c.log.level = level)
    }),
    key("log", "format", |c, v| {
        v.word(LogFormat::WORDS).map(|word| c.log.format = word)
    }),
    key("admin", "listen", |c, v| {
        v.address_or_empty().map(|address| c.admin.listen = address)
    }),
    key("admin", "tls", |c, v| {
        v.boolean().map(|yes| c.admin.tls = yes)
    }),
    key("admin", "cert", |c, v| {
        v.path_or_empty()
            .map(|path| c.admin.certificate.cert = path)
    }),
    key("admin", "key", |c, v| {
        v.path_or_empty().map(|path| c.admin.certificate.key = path)
    }),
    key("admin", "token", |c, v| {
        Secret::read(v).map(|secret| c.admin.token = secret)
    }),
    key("admin", "console", |c, v| {
        v.boolean().map(|yes| c.admin.console = yes)
    }),
    key("admin", "hosts", |c, v| {
        v.host_names().map(|names| c.admin.hosts = names)
    }),
    key("admin", "otlp", |c, v| {
        v.url_or_empty().map(|url| c.admin.otlp = url)
    }),
    key("admin", "otlp_seconds", |c, v| {
        v.number(1, 3_600).map(|n| c.admin.otlp_seconds = n)
    }),
    key("admin", "otlp_authorization", |c, v| {
        Secret::read(v).map(|secret| c.admin.otlp_authorization = secret)
    }),
    key("registry", "listen", |c, v| {
        HttpListen::read(v).map(|it| c.registry.listen = it)
    }),
    key("registry", "tls", |c, v| {
        v.boolean().map(|yes| c.registry.tls = yes)
    }),
    key("registry", "compatibility", |c, v| {
        v.word(&COMPATIBILITY_LEVELS.map(|it| (it, it)))
            .map(|it| c.registry.compatibility = it)
    }),
    key("gateway", "listen", |c, v| {
        HttpListen::read(v).map(|it| c.gateway.listen = it)
    }),
    key("gateway", "tls", |c, v| {
        v.boolean().map(|yes| c.gateway.tls = yes)
    }),
    key("gateway", "origins", |c, v| {
        http_ports::origins(v).map(|it| c.gateway.origins = it)
    }),
    key("amqp", "listen", |c, v| {
        v.address_or_empty().map(|address| c.amqp.listen = address)
    }),
    key("amqp", "tls", |c, v| {
        v.boolean().map(|yes| c.amqp.tls = yes)
    }),
    key("amqp", "connections", |c, v| {
        v.number(1, 1_000_000).map(|n| c.amqp.connections = n)
    }),
    key("amqp", "memory_bytes", |c, v| {
        v.number(1 << 20, 1 << 50).map(|n| c.amqp.memory_bytes = n)
    }),
    key("amqp", "unsettled_timeout_ms", |c, v| {
        v.number(1_000, 1 << 40)
            .map(|n| c.amqp.unsettled_timeout_ms = n)
    }),
    key("storage", "url", |c, v| {
        storage::url(v).map(|url| c.storage.url = url)
    }),
    key("storage", "endpoint", |c, v| {
        storage::endpoint(v).map(|url| c.storage.endpoint = url)
    }),
    key("storage", "addressing", |c, v| {
        v.word(BucketAddressing::WORDS)
            .map(|it| c.storage.addressing = it)
    }),
    key("storage", "region", |c, v| {
        storage::region(v).map(|region| c.storage.region = region)
    }),
    key("storage", "ca", |c, v| {
        v.path_or_empty().map(|path| c.storage.ca = path)
    }),
    key("storage", "credentials", |c, v| {
        v.word(CredentialSource::WORDS)
            .map(|word| c.storage.credentials = word)
    }),
    key("storage", "access_key", |c, v| {
        storage::access_key(v).map(|id| c.storage.access_key = id)
    }),
    key("storage", "secret_key", |c, v| {
        Secret::read(v).map(|secret| c.storage.secret_key = secret)
    }),
    key("storage", "checksum", |c, v| {
        v.word(UploadChecksum::WORDS)
            .map(|it| c.storage.checksum = it)
    }),
    key("storage", "kms_key", |c, v| {
        storage::kms_key(v).map(|it| c.storage.kms_key = it)
    }),
    key("storage", "storage_class", |c, v| {
        storage::storage_class(v).map(|it| c.storage.storage_class = it)
    }),
    key("storage", "cache_bytes", |c, v| {
        v.number(1 << 20, 1 << 40)
            .map(|n| c.storage.cache_bytes = n)
    }),
    key("storage", "upload_bytes_per_second", |c, v| {
        storage::upload_rate(v).map(|it| c.storage.upload_bytes_per_second = it)
    }),
    key("storage", "upload_interval_seconds", |c, v| {
        v.number(1, 604_800)
            .map(|n| c.storage.upload_interval_seconds = n)
    }),
    key("storage", "backup_interval_seconds", |c, v| {
        v.number(1, 604_800)
            .map(|n| c.storage.backup_interval_seconds = n)
    }),
    key("storage", "cleanup_interval_seconds", |c, v| {
        v.number(1, 604_800)
            .map(|n| c.storage.cleanup_interval_seconds = n)
    }),
    key("storage", "keep_deleted", |c, v| {
        storage::keep_deleted(v).map(|it| c.storage.keep_deleted = it)
    }),
    key("tls", "dir", |c, v| {
        v.path_or_empty().map(|path| c.tls.dir = path)
    }),
    key("tls", "cert", |c, v| {
        v.path_or_empty().map(|path| c.tls.cert = path)
    }),
    key("tls", "key", |c, v| {
        v.path_or_empty().map(|path| c.tls.key = path)
    }),
    key("tls", "ca", |c, v| {
        v.path_or_empty().map(|path| c.tls.ca = path)
    }),
    key("tls", "principal_rules", |c, v| {
        PrincipalRules::parse(&v.text()?).map(|rules| c.tls.principal_rules = rules)
    }),
    key("security", "open", |c, v| {
        v.boolean().map(|yes| c.security.open = yes)
    }),
    key("security", "admin_password", |c, v| {
        Secret::read(v).map(|secret| c.security.admin_password = secret)
    }),
    key("security", "super_users", |c, v| {
        security::principals(v).map(|all| c.security.super_users = all)
    }),
    key("security", "mechanisms", |c, v| {
        security::mechanisms(v).map(|all| c.security.mechanisms = all)
    }),
    key("security", "session_seconds", |c, v| {
        v.number(0, 31_536_000)
            .map(|n| c.security.session_seconds = n)
    }),
    key("oauth", "jwks", |c, v| {
        v.text_or_empty().map(|place| c.oauth.jwks = place)
    }),
    key("oauth", "ca", |c, v| {
        v.path_or_empty().map(|path| c.oauth.ca = path)
    }),
    key("oauth", "issuer", |c, v| {
        v.text_or_empty().map(|issuer| c.oauth.issuer = issuer)
    }),
    key("oauth", "audience", |c, v| {
        v.list().map(|all| c.oauth.audience = all)
    }),
    key("oauth", "audience_claim", |c, v| {
        v.text().map(|claim| c.oauth.audience_claim = claim)
    }),
    key("oauth", "principal_claim", |c, v| {
        v.text().map(|claim| c.oauth.principal_claim = claim)
    }),
    key("oauth", "clock_skew_seconds", |c, v| {
        v.number(0, 3_600).map(|n| c.oauth.clock_skew_seconds = n)
    }),
    key("kerberos", "keytab", |c, v| {
        v.path_or_empty().map(|path| c.kerberos.keytab = path)
    }),
    key("kerberos", "service_name", |c, v| {
        v.text().map(|name| c.kerberos.service_name = name)
    }),
    key("kerberos", "principal_rules", |c, v| {
        KerberosRules::read(v).map(|rules| c.kerberos.principal_rules = rules)
    }),
    key("kerberos", "clock_skew_seconds", |c, v| {
        v.number(1, 3_600)
            .map(|n| c.kerberos.clock_skew_seconds = n)
    }),
    key("delegation_tokens", "secret", |c, v| {
        Secret::read(v).map(|secret| c.delegation_tokens.secret = secret)
    }),
    key("delegation_tokens", "lifetime_seconds", |c, v| {
        v.number(1, 31_536_000)
            .map(|n| c.delegation_tokens.lifetime_seconds = n)
    }),
    key("delegation_tokens", "renewal_seconds", |c, v| {
        v.number(1, 31_536_000)
            .map(|n| c.delegation_tokens.renewal_seconds = n)
    }),
    key("links", "profiles_dir", |c, v| {
        v.path_or_empty().map(|path| c.links.profiles_dir = path)
    }),
    key("tables", "url", |c, v| {
        crate::tables::url(v).map(|it| c.tables.url = it)
    }),
    key("tables", "memory_bytes", |c, v| {
        v.number(32 << 20, 16 << 30)
            .map(|it| c.tables.memory_bytes = it)
    }),
    key("tables", "namespace", |c, v| {
        crate::tables::namespace(v).map(|it| c.tables.namespace = it)
    }),
    key("tables", "catalog_url", |c, v| {
        v.url_or_empty().map(|it| c.tables.catalog_url = it)
    }),
    key("tables", "catalog_warehouse", |c, v| {
        v.text_or_empty().map(|it| c.tables.catalog_warehouse = it)
    }),
    key("tables", "catalog_ca", |c, v| {
        v.path_or_empty().map(|it| c.tables.catalog_ca = it)
    }),
    key("tables", "catalog_token", |c, v| {
        Secret::read(v).map(|it| c.tables.catalog_token = it)
    }),
    key("tables", "catalog_credential", |c, v| {
        Secret::read(v).map(|it| c.tables.catalog_credential = it)
    }),
    key("tables", "catalog_oauth_url", |c, v| {
        v.url_or_empty().map(|it| c.tables.catalog_oauth_url = it)
    }),
    key("tables", "catalog_scope", |c, v| {
        v.text().map(|it| c.tables.catalog_scope = it)
    }),
    key("audit", "file", |c, v| {
        v.path_or_empty().map(|path| c.audit.file = path)
    }),
    key("audit", "topic", |c, v| {
        v.text_or_empty().map(|topic| c.audit.topic = topic)
    }),
    key("audit", "sample", |c, v| {
        v.number(0, 1_000_000_000).map(|n| c.audit.sample = n)
    }),
];

/// Converts `retention_ms`, where -1 means forever. As in Kafka, 0 is rejected: users expect it to
/// mean "unlimited", but it would delete every record immediately.
fn parse_retention_ms(ms: i64) -> Result<Option<i64>, String> {
    match ms {
        0 => Err(
            "must be -1 (forever) or at least 1, not 0: everything would be deleted at once"
                .to_owned(),
        ),
        ms => Ok((ms > 0).then_some(ms)),
    }
}

fn check_request_bytes(request_bytes: u32) -> Result<u32, String> {
    if request_bytes <= REQUEST_BYTES_MAX {
        return Ok(request_bytes);
    }
    Err(format!(
        "must be at most {REQUEST_BYTES_MAX}, not {request_bytes}: brokers cannot send each other \
         larger batches"
    ))
}
