//! The broker's static configuration, reported under the config names that Kafka tools expect.
//!
//! These configs are read-only. Defaults for topic configs are stored in the controller instead and
//! can change at runtime.

use ottla_config::Config;
use ottla_protocol::extension::SUPER_USERS;
use ottla_security::ADMIN;
use ottla_state::broker_config::{self, CLEANER_RATE, UPLOAD_RATE};
use ottla_state::metadata::ClusterMetadata;
use ottla_state::topic_config::ConfigType;

/// The name of the config for the default replication factor.
pub const DEFAULT_REPLICATION: &str = "default.replication.factor";

/// The number of partitions of the group and transaction coordinators' topics.
pub const COORDINATOR_PARTITIONS: i32 = 16;
/// Their topic configs, which match Kafka's with two exceptions. Segments are smaller, because old
/// segments are deleted once a coordinator snapshot covers their records. Writes are always
/// fsynced, regardless of the broker's default durability.
pub const COORDINATOR_TOPIC_CONFIGS: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("compression.type", "producer"),
    ("segment.bytes", "33554432"),
    ("ottla.durability", "fsync"),
];

/// A config that does not change while the broker runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerConfig {
    /// The Kafka config name.
    pub name: &'static str,
    /// The config value as a string.
    pub value: String,
    /// The config's data type.
    pub kind: ConfigType,
    /// Whether the value is reported as set by the operator rather than as a default.
    pub is_set: bool,
    /// The documentation string that DescribeConfigs returns.
    pub doc: &'static str,
}

impl BrokerConfig {
    /// Returns the documentation, followed by the key of the configuration file that sets this
    /// config, if there is one.
    #[must_use]
    pub fn documentation(&self) -> String {
        match FILE_KEYS.iter().find(|(name, _)| *name == self.name) {
            Some((_, key)) => format!(
                "{} To change it, set {key} in the configuration file, or OTTLA_{}, and restart \
                 the broker.",
                self.doc,
                key.replace('.', "_").to_uppercase()
            ),
            None => self.doc.to_owned(),
        }
    }
}

/// The key of the configuration file for each Kafka config that has one.
const FILE_KEYS: &[(&str, &str)] = &[
    ("advertised.listeners", "kafka.advertise"),
    ("auto.create.topics.enable", "topics.auto_create"),
    ("broker.id", "broker.id"),
    ("broker.rack", "broker.rack"),
    ("connections.max.idle.ms", "limits.idle_seconds"),
    ("default.replication.factor", "topics.replication_factor"),
    ("fetch.max.bytes", "limits.fetch_bytes"),
    (
        "group.consumer.heartbeat.interval.ms",
        "groups.consumer_heartbeat_interval_ms",
    ),
    (
        "group.consumer.session.timeout.ms",
        "groups.consumer_session_timeout_ms",
    ),
    (
        "group.initial.rebalance.delay.ms",
        "groups.initial_rebalance_delay_ms",
    ),
    (
        "group.max.session.timeout.ms",
        "groups.session_timeout_max_ms",
    ),
    ("group.max.size", "groups.members"),
    (
        "group.min.session.timeout.ms",
        "groups.session_timeout_min_ms",
    ),
    ("listeners", "kafka.listen"),
    (CLEANER_RATE, "compaction.bytes_per_second"),
    ("log.dirs", "broker.data_dir"),
    ("max.connections", "limits.connections"),
    (
        "max.incremental.fetch.session.cache.slots",
        "limits.fetch_sessions",
    ),
    ("node.id", "broker.id"),
    ("num.partitions", "topics.partitions"),
    (
        "offsets.retention.minutes",
        "groups.offsets_retention_minutes",
    ),
    ("producer.id.expiration.ms", "limits.producer_idle_seconds"),
    (UPLOAD_RATE, "storage.upload_bytes_per_second"),
    ("socket.request.max.bytes", "limits.request_bytes"),
    ("super.users", "security.super_users"),
    ("transaction.max.timeout.ms", "transactions.timeout_max_ms"),
    (
        "transaction.partition.verification.enable",
        "transactions.verify_partitions",
    ),
];

/// Returns the default replication factor: 3, which tolerates one broker failure, or fewer if fewer
/// brokers are available for placement.
#[must_use]
pub fn default_replication_factor(controller: &ClusterMetadata) -> i16 {
    i16::try_from(controller.placeable_brokers().take(3).count()).expect("at most three")
}

/// Returns all static broker configs, sorted by name.
#[must_use]
pub fn broker_configs(
    config: &Config,
    advertised_host: &str,
    advertised_port: i32,
) -> Vec<BrokerConfig> {
    let mut all = fixed_configs(config, advertised_host, advertised_port);
    all.extend(file_configs(config));
    if let Some(rack) = &config.broker.rack {
        all.push(explicit_config(
            "broker.rack",
            ConfigType::String,
            rack.clone(),
            "This broker's rack.",
        ));
        all.push(default_config(
            "replica.selector.class",
            ConfigType::String,
            "org.apache.kafka.common.replica.RackAwareReplicaSelector",
            "Consumers with client.rack read from a replica in their rack.",
        ));
    }
    if config.security.has_super_user() {
        let admin = config
            .security
            .admin_password
            .as_ref()
            .map(|_| format!("User:{ADMIN}"));
        let users = admin
            .into_iter()
            .chain(config.security.super_users.clone())
            .collect::<Vec<_>>()
            .join(";");
        all.push(explicit_config(
            SUPER_USERS,
            ConfigType::String,
            users,
            "The principals that bypass all ACL checks.",
        ));
    }
    all.sort_by_key(|config| config.name);
    all
}

fn explicit_config(
    name: &'static str,
    kind: ConfigType,
    value: String,
    doc: &'static str,
) -> BrokerConfig {
    BrokerConfig {
        name,
        value,
        kind,
        is_set: true,
        doc,
    }
}

fn default_config(
    name: &'static str,
    kind: ConfigType,
    value: &str,
    doc: &'static str,
) -> BrokerConfig {
    BrokerConfig {
        name,
        value: value.to_owned(),
        kind,
        is_set: false,
        doc,
    }
}

/// Returns the configs for the broker's identity and addresses, and the configs with hard-coded
/// values.
fn fixed_configs(config: &Config, host: &str, port: i32) -> Vec<BrokerConfig> {
    let listeners = config.kafka.all_listeners();
    let advertised = listeners
        .iter()
        .skip(1)
        .map(|it| format!(",{}://{}", it.name, it.advertised(it.listen.port)));
    let advertised = format!(
        "{}://{host}:{port}{}",
        listeners[0].name,
        advertised.collect::<String>()
    );
    let data_dir = config.broker.data_dir.display().to_string();
    let listen = listeners
        .iter()
        .map(|it| format!("{}://{}", it.name, it.listen))
        .collect::<Vec<_>>()
        .join(",");
    let id = config.broker.id.to_string();
    vec![
        explicit_config(
            "advertised.listeners",
            ConfigType::List,
            advertised,
            "The addresses advertised to clients.",
        ),
        explicit_config(
            "broker.id",
            ConfigType::Int,
            id.clone(),
            "This broker's id.",
        ),
        default_config(
            "inter.broker.protocol.version",
            ConfigType::String,
            "4.4-IV0",
            "The Kafka release whose protocol versions this broker reports.",
        ),
        explicit_config(
            "listeners",
            ConfigType::List,
            listen,
            "The addresses that this broker listens on.",
        ),
        explicit_config(
            "log.dirs",
            ConfigType::List,
            data_dir,
            "The directory in which this broker stores its data.",
        ),
        default_config(
            "max.request.partition.size.limit",
            ConfigType::Int,
            "2000",
            "The maximum number of partitions in a DescribeTopicPartitions response.",
        ),
        explicit_config("node.id", ConfigType::Int, id, "This broker's id."),
        explicit_config(
            "process.roles",
            ConfigType::List,
            "broker,controller".to_owned(),
            "Every broker serves clients and can lead the controller.",
        ),
    ]
}

/// A function that reads a config's value from the configuration file.
type Value = fn(&Config) -> String;
/// The configs that can be set in the configuration file, as (name, type, value, documentation).
const FILE_CONFIGS: &[(&str, ConfigType, Value, &str)] = &[
    (
        "auto.create.topics.enable",
        ConfigType::Boolean,
        |c| c.topics.auto_create.to_string(),
        "Whether a Metadata request automatically creates a topic that does not exist.",
    ),
    (
        "connections.max.idle.ms",
        ConfigType::Long,
        |c| (u64::from(c.limits.idle_seconds) * 1000).to_string(),
        "The time after which an idle connection is closed.",
    ),
    (
        DEFAULT_REPLICATION,
        ConfigType::Int,
        // If unset, the default depends on the number of brokers, and DescribeConfigs fills it in.
        |c| {
            c.topics
                .replication_factor
                .map(|factor| factor.to_string())
                .unwrap_or_default()
        },
        "The default replication factor for new topics.",
    ),
    (
        "fetch.max.bytes",
        ConfigType::Int,
        |c| c.limits.fetch_bytes.to_string(),
        "The maximum number of record bytes in a fetch response. The first batch is returned even \
         if it is larger.",
    ),
    (
        "group.consumer.heartbeat.interval.ms",
        ConfigType::Int,
        |c| c.groups.consumer_heartbeat_interval_ms.to_string(),
        "The heartbeat interval for group members that use the consumer protocol.",
    ),
    (
        "group.consumer.session.timeout.ms",
        ConfigType::Int,
        |c| c.groups.consumer_session_timeout_ms.to_string(),
        "The session timeout for group members that use the consumer protocol.",
    ),
    (
        "group.initial.rebalance.delay.ms",
        ConfigType::Int,
        |c| c.groups.initial_rebalance_delay_ms.to_string(),
        "How long the first rebalance of an empty group waits for more members to join.",
    ),
    (
        "group.max.session.timeout.ms",
        ConfigType::Int,
        |c| c.groups.session_timeout_max_ms.to_string(),
        "The maximum session timeout that a group member may request.",
    ),
    (
        "group.max.size",
        ConfigType::Int,
        |c| c.groups.members.to_string(),
        "The maximum number of members in a group.",
    ),
    (
        "group.min.session.timeout.ms",
        ConfigType::Int,
        |c| c.groups.session_timeout_min_ms.to_string(),
        "The minimum session timeout that a group member may request.",
    ),
    (
        CLEANER_RATE,
        ConfigType::Double,
        |c| rate_or_default(CLEANER_RATE, c.compaction.bytes_per_second),
        "The maximum combined read and write rate of the cleaner.",
    ),
    (
        UPLOAD_RATE,
        ConfigType::Long,
        |c| rate_or_default(UPLOAD_RATE, c.storage.upload_bytes_per_second),
        "The maximum rate of uploads to the object store.",
    ),
    (
        "max.connections",
        ConfigType::Int,
        |c| c.limits.connections.to_string(),
        "The maximum number of client connections.",
    ),
    (
        "max.incremental.fetch.session.cache.slots",
        ConfigType::Int,
        |c| c.limits.fetch_sessions.to_string(),
        "The maximum number of incremental fetch sessions.",
    ),
    (
        "num.partitions",
        ConfigType::Int,
        |c| c.topics.partitions.to_string(),
        "The default partition count for new topics.",
    ),
    (
        "offsets.retention.minutes",
        ConfigType::Int,
        |c| c.groups.offsets_retention_minutes.to_string(),
        "How long the committed offsets of an empty group are retained.",
    ),
    (
        "producer.id.expiration.ms",
        ConfigType::Long,
        |c| (u64::from(c.limits.producer_idle_seconds) * 1000).to_string(),
        "The time after which the state of an idle idempotent producer expires.",
    ),
    (
        "socket.request.max.bytes",
        ConfigType::Int,
        |c| c.limits.request_bytes.to_string(),
        "The maximum request size.",
    ),
    (
        "transaction.max.timeout.ms",
        ConfigType::Int,
        |c| c.transactions.timeout_max_ms.to_string(),
        "The maximum transaction timeout that a producer may request.",
    ),
    (
        "transaction.partition.verification.enable",
        ConfigType::Boolean,
        |c| c.transactions.verify_partitions.to_string(),
        "Whether a leader verifies that its partition is in the transaction before it accepts \
         transactional records.",
    ),
];

/// In the configuration file, a rate of 0 means what Kafka's default means: no limit.
fn rate_or_default(name: &str, rate: u64) -> String {
    match broker_config::find(name) {
        Some(definition) if rate == 0 => definition.default.to_owned(),
        _ => rate.to_string(),
    }
}

fn file_configs(config: &Config) -> Vec<BrokerConfig> {
    let default = Config::default();
    let row = |&(name, kind, value, doc): &(&'static str, ConfigType, Value, &'static str)| {
        let (value, usual) = (value(config), value(&default));
        BrokerConfig {
            name,
            is_set: value != usual,
            value,
            kind,
            doc,
        }
    };
    FILE_CONFIGS.iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use ottla_state::topic_config;

    use super::*;

    #[test]
    fn every_config_from_the_file_names_a_key_that_exists() {
        for (name, ..) in FILE_CONFIGS {
            assert!(FILE_KEYS.iter().any(|(it, _)| it == name), "{name}");
        }
        for (_, key) in FILE_KEYS {
            let entries = ottla_config::entries(&format!("{key} = 1"), &[]);
            assert!(entries[0].is_known, "{key}");
        }
    }

    #[test]
    fn no_config_is_listed_twice() {
        let fixed = broker_configs(&Config::default(), "host", 9092);
        assert!(fixed.is_sorted_by(|a, b| a.name < b.name));
        assert!(
            fixed
                .iter()
                .all(|config| topic_config::find_by_broker_name(config.name).is_none())
        );
    }
}
