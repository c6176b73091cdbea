//! Compares a broker's configs with Ottla's topic defaults and configuration keys.

use std::sync::LazyLock;

use ottla_config::ConfigEntry;
use ottla_state::{broker_config, topic_config};

use super::findings::{Check, Findings};
use crate::migrate::compatibility::why_ignored;
use crate::migrate::inventory::BrokerConfigs;

/// Every key with its default value.
static DEFAULTS: LazyLock<Vec<ConfigEntry>> =
    LazyLock::new(|| ottla_config::entries(include_str!("../../../../../config/ottla.toml"), &[]));

/// Kafka's broker configs, each with the equivalent key of Ottla's configuration file. The name of
/// a key has its unit.
pub(super) const EQUIVALENTS: [(&str, &str); 34] = [
    ("auto.create.topics.enable", "topics.auto_create"),
    ("broker.rack", "broker.rack"),
    ("connections.max.idle.ms", "limits.idle_seconds"),
    ("connections.max.reauth.ms", "security.session_seconds"),
    ("default.replication.factor", "topics.replication_factor"),
    ("fetch.max.bytes", "limits.fetch_bytes"),
    (
        "group.consumer.heartbeat.interval.ms",
        "groups.consumer_heartbeat_interval_ms",
    ),
    ("group.consumer.max.size", "groups.members"),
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
    (
        "group.share.max.delivery.count.limit",
        "queues.delivery_count_max",
    ),
    (
        "group.share.max.heartbeat.interval.ms",
        "queues.heartbeat_interval_max_ms",
    ),
    (
        "group.share.max.partition.max.record.locks",
        "queues.record_locks_max",
    ),
    (
        "group.share.max.record.lock.duration.ms",
        "queues.lock_duration_max_ms",
    ),
    (
        "group.share.max.session.timeout.ms",
        "queues.session_timeout_max_ms",
    ),
    ("group.share.max.share.sessions", "queues.sessions"),
    ("group.share.max.size", "queues.members"),
    (
        "group.share.min.heartbeat.interval.ms",
        "queues.heartbeat_interval_min_ms",
    ),
    (
        "group.share.min.record.lock.duration.ms",
        "queues.lock_duration_min_ms",
    ),
    (
        "group.share.min.session.timeout.ms",
        "queues.session_timeout_min_ms",
    ),
    ("log.cleaner.dedupe.buffer.size", "compaction.memory_bytes"),
    ("max.connections", "limits.connections"),
    (
        "max.incremental.fetch.session.cache.slots",
        "limits.fetch_sessions",
    ),
    ("num.partitions", "topics.partitions"),
    (
        "offsets.retention.minutes",
        "groups.offsets_retention_minutes",
    ),
    ("producer.id.expiration.ms", "limits.producer_idle_seconds"),
    ("sasl.oauthbearer.sub.claim.name", "oauth.principal_claim"),
    ("socket.request.max.bytes", "limits.request_bytes"),
    (PRINCIPAL_RULES, "tls.principal_rules"),
    ("transaction.max.timeout.ms", "transactions.timeout_max_ms"),
    (
        "transaction.partition.verification.enable",
        "transactions.verify_partitions",
    ),
];
const PRINCIPAL_RULES: &str = "ssl.principal.mapping.rules";

/// Kafka's fallbacks for topic defaults in milliseconds, in order of precedence, with their units.
const COARSER_UNITS: [(&str, &str, i64); 4] = [
    ("log.retention.ms", "log.retention.minutes", 60_000),
    ("log.retention.ms", "log.retention.hours", 3_600_000),
    ("log.roll.ms", "log.roll.hours", 3_600_000),
    ("log.roll.jitter.ms", "log.roll.jitter.hours", 3_600_000),
];

/// Prefixes of the configs that describe the deployment, or that the other checks cover.
const COVERED_ELSEWHERE: [&str; 18] = [
    "advertised.",
    "allow.everyone.",
    "authorizer.",
    "broker.id",
    "controller.listener.",
    "controller.quorum.",
    "delegation.token.",
    "inter.broker.",
    "listener",
    "log.dir",
    "node.id",
    "process.roles",
    "remote.log.",
    "sasl.",
    "security.inter.broker.",
    "ssl.",
    "super.users",
    "zookeeper.",
];

pub(super) fn check(broker: &BrokerConfigs, findings: &mut Findings) {
    check_topic_defaults(broker, findings);
    check_equivalents(broker, findings);
    for name in &broker.explicit {
        if !check_plugin(name, broker.get(name), findings) {
            check_other(name, broker.get(name), findings);
        }
    }
}

fn topic_default(broker: &BrokerConfigs, name: &str) -> Option<String> {
    let mut fallbacks = COARSER_UNITS.iter().filter(|(exact, ..)| *exact == name);
    broker.get(name).map(str::to_owned).or_else(|| {
        fallbacks.find_map(|(_, coarse, unit_ms)| {
            let count: i64 = broker.get(coarse)?.parse().ok()?;
            Some(count.saturating_mul(*unit_ms).max(-1).to_string())
        })
    })
}

fn check_topic_defaults(broker: &BrokerConfigs, findings: &mut Findings) {
    for definition in topic_config::DEFINITIONS {
        let Some(name) = definition.broker_name else {
            continue;
        };
        let Some(value) = topic_default(broker, name).filter(|it| it != definition.default) else {
            continue;
        };
        if let Some(reason) = why_ignored(definition) {
            let message = "Ottla ignores these defaults for topic configs.";
            let item = format!("{name}={value}, because {reason}");
            findings
                .note(Check::TopicDefaults, message, "Nothing.")
                .insert(item);
        } else if let Err(error) = definition.check_new(&value) {
            let message = "Ottla rejects these defaults for topic configs.";
            let fix = "Change them in Kafka, because topics that inherit them cannot be copied.";
            findings
                .blocker(Check::TopicDefaults, message, fix)
                .insert(format!("{name}: {error}"));
        } else {
            let message = "These defaults for topic configs differ from Ottla's.";
            let fix = "Set them with `ottla broker config set NAME=VALUE` before you copy. \
                       Otherwise the copied topics get them as overrides, and new topics do not.";
            let item = format!("{name}={value} (Ottla: {})", definition.default);
            findings
                .difference(Check::TopicDefaults, message, fix)
                .insert(item);
        }
    }
}

pub(super) fn default_of(key: &str) -> Option<&'static toml::Value> {
    DEFAULTS.iter().find(|it| it.key == key).map(|it| &it.value)
}

/// Converts the value of a Kafka config to the type and unit of an Ottla key.
fn converted(value: &str, key: &str, default: &toml::Value) -> toml::Value {
    match (default, value.parse::<i64>()) {
        (toml::Value::Integer(_), Ok(ms)) if key.ends_with("_seconds") && ms > 0 => {
            (ms.saturating_add(999) / 1000).into()
        }
        (toml::Value::Integer(_), Ok(number)) => number.into(),
        (toml::Value::Boolean(_), _) => value.eq_ignore_ascii_case("true").into(),
        _ => value.into(),
    }
}

fn check_equivalents(broker: &BrokerConfigs, findings: &mut Findings) {
    for (name, value) in &broker.values {
        // Kafka can set some configs for each listener, whereas Ottla has one value.
        let of_listener = name
            .strip_prefix("listener.name.")
            .and_then(|it| it.split_once('.'));
        let base = of_listener.map_or(name.as_str(), |(_, base)| base);
        let key = EQUIVALENTS.iter().find(|(known, _)| *known == base);
        let Some((key, default)) = key.and_then(|(_, key)| Some((*key, default_of(key)?))) else {
            continue;
        };
        let value = value.trim();
        let wanted = converted(value, key, default);
        if wanted == *default {
            continue;
        }

        let line = format!("{key} = {wanted}");
        if !broker.explicit.contains(name) {
            let message = "Kafka uses its defaults for these configs, and Ottla's defaults differ.";
            let fix = "If you depend on Kafka's value, set the key in Ottla's configuration file.";
            let item = match key {
                "topics.replication_factor" => format!("{name}={value} (Ottla: up to 3, {key})"),
                _ => format!("{name}={value} (Ottla: {default}, {key})"),
            };
            findings
                .note(Check::BrokerConfigs, message, fix)
                .insert(item);
        } else if ottla_config::entries(&line, &[])
            .iter()
            .all(|it| it.is_taken)
        {
            let message = "These broker configs have an equivalent whose default differs.";
            let fix = "Set these keys in the configuration file of Ottla's brokers.";
            findings
                .difference(Check::BrokerConfigs, message, fix)
                .insert(format!("{line}  # {name}"));
        } else {
            let message = "Ottla does not accept the values of these broker configs.";
            let fix =
                "Choose other values. `ottla config check FILE` explains what each key accepts.";
            // Without its rules, a client gets another principal and loses its ACLs.
            let items = match base {
                PRINCIPAL_RULES => findings.blocker(Check::BrokerConfigs, message, fix),
                _ => findings.difference(Check::BrokerConfigs, message, fix),
            };
            items.insert(format!("{line}  # {name}"));
        }
    }
}

/// Reports a config that loads third-party code. Returns whether the config names classes.
fn check_plugin(name: &str, value: Option<&str>, findings: &mut Findings) -> bool {
    let suffixes = [
        ".class",
        ".class.name",
        ".classes",
        ".reporters",
        ".assignors",
        "security.providers",
    ];
    if !suffixes.iter().any(|suffix| name.ends_with(suffix)) {
        return false;
    }
    let is_built_in = |class: &str| {
        !class.contains('.')
            || class.starts_with("org.apache.kafka.")
            || class.starts_with("kafka.")
    };
    let is_custom = value.is_none_or(|classes| !topic_config::parts(classes).all(is_built_in));
    // Tiered storage has its own check.
    if !is_custom || name.starts_with("remote.log.") {
        return true;
    }

    let item = format!("{name}={}", value.unwrap_or("(hidden)"));
    let items = if name == "authorizer.class.name" {
        let message = "Ottla cannot load a custom authorizer. It has only Kafka's ACLs.";
        let fix = "Express the authorizer's rules as ACLs; see docs/guides/security.md.";
        findings.blocker(Check::Authorizer, message, fix)
    } else if name.ends_with(".reporters") {
        let message = "Ottla cannot load metrics reporters, and has no JMX.";
        let fix = "Use its Prometheus or OTLP metrics; see docs/guides/monitoring.md.";
        findings.difference(Check::Plugins, message, fix)
    } else {
        let message =
            "Ottla cannot load Java plug-ins, so whatever these enforce or provide is lost.";
        let fix = "Replace them with ACLs, quotas, tls.principal_rules or OAUTHBEARER, or do \
                   without them.";
        findings.blocker(Check::Plugins, message, fix)
    };
    items.insert(item);
    true
}

/// Reports an explicit config that no other check covers.
fn check_other(name: &str, value: Option<&str>, findings: &mut Findings) {
    let is_covered = COVERED_ELSEWHERE
        .iter()
        .any(|prefix| name.starts_with(prefix))
        || EQUIVALENTS.iter().any(|(known, _)| *known == name)
        || COARSER_UNITS.iter().any(|(_, coarse, _)| *coarse == name)
        || topic_config::find_by_broker_name(name).is_some();
    if is_covered {
        return;
    }

    let item = value.map_or(name.to_owned(), |value| format!("{name}={value}"));
    match broker_config::find(name).filter(|it| why_ignored(it).is_none()) {
        Some(definition) if value == Some(definition.default) => {}
        Some(_) => {
            let message = "These broker configs are dynamic configs in Ottla.";
            let fix = "Set them with `ottla broker config set NAME=VALUE`.";
            findings
                .difference(Check::BrokerConfigs, message, fix)
                .insert(item);
        }
        None if name == "offset.metadata.max.bytes"
            && value.and_then(|it| it.parse().ok()) > Some(4096_u64) =>
        {
            let message = "Ottla accepts at most 4,096 bytes of metadata with an offset.";
            let fix = "Make sure that no consumer commits more, or accept this check if none does.";
            findings
                .blocker(Check::BrokerConfigs, message, fix)
                .insert(item);
        }
        None => {
            let message = "These broker configs are set, and Ottla has no equivalent.";
            let fix = "Tuning of threads, buffers and internal topics is not needed. Check whether \
                       you depend on any of the others.";
            findings
                .note(Check::BrokerConfigs, message, fix)
                .insert(item);
        }
    }
}
