//! Tests that every key accepts realistic user input from the file, the environment and a flag.

use toml::Value;

use super::*;
use crate::keys::{KEYS, Key};
use crate::read::{env_name, full_name};
use crate::tests::EVERY_KEY;

/// Prefixes and suffixes that often surround values pasted from a web page or written for another
/// program.
const SURROUNDING_TEXT: [(&str, &str); 11] = [
    (" ", ""),
    ("\t", "  "),
    ("", "\r"),
    ("", "\n"),
    ("\u{a0}", "\u{a0}"),
    ("\u{feff}", "\u{200b}"),
    ("\"", "\""),
    ("'", "'\r"),
    ("`", "`"),
    ("\u{201c}", "\u{201d}"),
    ("\u{201e}", "\u{201c}"),
];

/// For each numeric key, whether 0 and -1 are valid. This follows Kafka's documentation where Kafka
/// has an equivalent config.
const ZERO_AND_MINUS_ONE: &[(&str, bool, bool)] = &[
    ("broker.id", true, false),
    ("broker.set_aside_seconds", false, false),
    ("broker.raft_shards", true, false),
    ("broker.sync_threads", true, false),
    ("broker.read_threads", true, false),
    ("broker.write_latency_budget_ms", true, false),
    ("cluster.stop_wait_seconds", true, false),
    ("cluster.replace_dead_broker_seconds", true, false),
    ("cluster.failure_timeout_ms", false, false),
    ("cluster.move_bytes_per_second", true, false),
    ("cluster.transaction_version", false, false),
    ("topics.partitions", false, false),
    ("topics.replication_factor", true, true),
    // As with Kafka's `log.retention.ms`, -1 means forever, and 0 is rejected because it would
    // delete all records immediately.
    ("topics.retention_ms", false, true),
    ("topics.retention_bytes", true, true),
    ("topics.segment_bytes", false, false),
    ("groups.initial_rebalance_delay_ms", true, false),
    ("groups.session_timeout_min_ms", false, false),
    ("groups.session_timeout_max_ms", false, false),
    ("groups.consumer_session_timeout_ms", false, false),
    ("groups.consumer_heartbeat_interval_ms", false, false),
    ("groups.members", false, false),
    ("groups.offsets_retention_minutes", false, false),
    ("queues.lock_duration_min_ms", false, false),
    ("queues.lock_duration_max_ms", false, false),
    ("queues.delivery_count_max", false, false),
    ("queues.record_locks_max", false, false),
    ("queues.session_timeout_min_ms", false, false),
    ("queues.session_timeout_max_ms", false, false),
    ("queues.heartbeat_interval_min_ms", false, false),
    ("queues.heartbeat_interval_max_ms", false, false),
    ("queues.members", false, false),
    ("queues.sessions", false, false),
    ("queues.waiting_records", false, false),
    ("queues.drain_timeout_ms", true, false),
    ("transactions.timeout_max_ms", false, false),
    ("compaction.memory_bytes", false, false),
    ("compaction.bytes_per_second", true, false),
    ("compaction.threads", false, false),
    ("limits.connections", false, false),
    ("limits.request_bytes", false, false),
    ("limits.in_flight_bytes", false, false),
    ("limits.schema_memory_bytes", false, false),
    ("limits.fetch_bytes", false, false),
    ("limits.fetch_sessions", true, false),
    ("limits.idle_seconds", false, false),
    ("limits.frame_seconds", false, false),
    ("limits.producer_idle_seconds", false, false),
    ("limits.scrub_bytes_per_second", true, false),
    ("admin.otlp_seconds", false, false),
    ("amqp.connections", false, false),
    ("amqp.memory_bytes", false, false),
    ("amqp.unsettled_timeout_ms", false, false),
    ("storage.cache_bytes", false, false),
    ("storage.upload_bytes_per_second", true, false),
    ("storage.upload_interval_seconds", false, false),
    ("storage.backup_interval_seconds", false, false),
    ("storage.cleanup_interval_seconds", false, false),
    ("security.session_seconds", true, false),
    ("oauth.clock_skew_seconds", true, false),
    ("kerberos.clock_skew_seconds", false, false),
    ("delegation_tokens.lifetime_seconds", false, false),
    ("delegation_tokens.renewal_seconds", false, false),
    ("tables.memory_bytes", false, false),
    ("audit.sample", true, false),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ValueSource {
    File,
    Environment,
    Flag,
}

const EVERYWHERE: [ValueSource; 3] = [
    ValueSource::File,
    ValueSource::Environment,
    ValueSource::Flag,
];

/// Returns every key with a non-default value.
fn every_key() -> Vec<(&'static Key, Value)> {
    let table: toml::Table = EVERY_KEY.parse().expect("EVERY_KEY is valid TOML");
    KEYS.iter()
        .map(|key| (key, table[key.section][key.name].clone()))
        .collect()
}

/// Formats a TOML value as plain text, for use in an environment variable or a flag.
fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(parts) => parts.iter().map(text).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

/// Loads a configuration in which `from` sets `key` to `value`, and all other keys have their
/// values from `EVERY_KEY`.
fn load_with(key: &Key, value: &str, from: ValueSource) -> Result<Config, String> {
    let others = every_key()
        .into_iter()
        .filter(|(other, _)| full_name(other) != full_name(key));
    let mut env: Vec<_> = others
        .map(|(other, value)| (env_name(other), text(&value)))
        .collect();
    let escaped = value
        .replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\r', "\\r")
        .replace('\n', "\\n");
    let file = format!("[{}]\n{} = \"{escaped}\"\n", key.section, key.name);
    let mut flags = Vec::new();
    match from {
        ValueSource::File => {}
        ValueSource::Environment => env.push((env_name(key), value.to_owned())),
        ValueSource::Flag => flags.push(Flag {
            name: "--flag",
            key: full_name(key).leak(),
            value: value.to_owned(),
        }),
    }
    let file = (from == ValueSource::File).then_some(("ottla.toml", &*file));
    let mut config =
        Config::load(&Sources { file, env, flags }).map_err(|problems| problems.to_string())?;
    // The parser keeps whitespace in `data_dir`, because it may be part of the name. Strip it here,
    // as the code that opens the directory would.
    let data_dir = config.broker.data_dir.to_str().expect("the path is UTF-8");
    config.broker.data_dir = lenient::unquoted(data_dir).into();
    Ok(config)
}

#[test]
fn every_key_tolerates_whitespace_and_quotes_around_its_value() {
    let clean = Config::load(&Sources {
        file: Some(("ottla.toml", EVERY_KEY)),
        ..Sources::default()
    });
    let clean = clean.map_err(|problems| problems.to_string());
    let mut wrong = Vec::new();
    for (key, value) in every_key() {
        let value = text(&value);
        let around = SURROUNDING_TEXT
            .iter()
            .map(|(before, behind)| format!("{before}{value}{behind}"));
        for typed in std::iter::once(value.clone()).chain(around) {
            for from in EVERYWHERE {
                let read = load_with(key, &typed, from);
                if read != clean {
                    let told = read.err().unwrap_or_else(|| {
                        "parsed as a different value without an error".to_owned()
                    });
                    wrong.push(format!("{} = {typed:?} ({from:?}): {told}", full_name(key)));
                }
            }
        }
    }
    assert!(
        wrong.is_empty(),
        "{} wrong:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
}

#[test]
fn an_invalid_integer_is_reported_with_its_key_value_and_reason() {
    let mut wrong = Vec::new();
    for (key, _) in every_key().iter().filter(|(_, value)| value.is_integer()) {
        for (typed, cause) in [
            ("7d", "digits only"),
            ("1 GiB", "digits only"),
            ("2,000,000", "digits only"),
            ("1.5", "digits only"),
            ("2\u{a0}000\u{a0}000", "digits only"),
            ("many", "an integer from"),
            ("", "an integer from"),
        ] {
            for from in EVERYWHERE {
                let told = load_with(key, typed, from).err().unwrap_or_default();
                if ![&*full_name(key), typed, cause]
                    .iter()
                    .all(|part| told.contains(part))
                {
                    wrong.push(format!("{} = {typed:?} ({from:?}): {told}", full_name(key)));
                }
            }
        }
    }
    assert!(
        wrong.is_empty(),
        "{} wrong:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
}

#[test]
fn zero_and_minus_one_mean_what_they_do_in_kafka() {
    let numbers: Vec<_> = every_key()
        .into_iter()
        .filter(|(_, value)| value.is_integer())
        .collect();
    let keys: Vec<String> = numbers.iter().map(|(key, _)| full_name(key)).collect();
    assert_eq!(
        ZERO_AND_MINUS_ONE
            .iter()
            .map(|(key, ..)| *key)
            .collect::<Vec<_>>(),
        keys,
        "ZERO_AND_MINUS_ONE must list every numeric key"
    );
    for ((key, _), (name, zero, minus_one)) in numbers.iter().zip(ZERO_AND_MINUS_ONE) {
        for from in EVERYWHERE {
            for (typed, is_value) in [("0", *zero), ("-1", *minus_one), ("\u{2212}1", *minus_one)] {
                let read = load_with(key, typed, from);
                assert_eq!(
                    read.is_ok(),
                    is_value,
                    "{name} = {typed} ({from:?}): {read:?}"
                );
            }
        }
    }
    let topics = |key: &str, typed: &str| {
        let key = KEYS
            .iter()
            .find(|known| full_name(known) == key)
            .expect("the key exists");
        load_with(key, typed, ValueSource::Environment)
            .expect("the value is valid")
            .topics
    };
    assert_eq!(
        topics("topics.retention_ms", "-1").retention_ms,
        None,
        "-1 retains records forever"
    );
    assert_eq!(
        topics("topics.retention_bytes", "-1").retention_bytes,
        None,
        "-1 means no size limit"
    );
    assert_eq!(
        topics("topics.retention_bytes", "0").retention_bytes,
        Some(0),
        "0 retains nothing"
    );
    assert_eq!(
        topics("topics.replication_factor", "-1").replication_factor,
        None
    );
}

/// Covers mistakes that are specific to one value type, and so cannot be generated from the table
/// of keys.
#[test]
fn type_specific_mistakes_are_reported_with_their_cause() {
    let listen = "kafka.listen";
    for (key, typed, cause) in [
        (listen, "PLAINTEXT://a:1,SSL://b:2", "one address"),
        (listen, "a:1, b:2", "one address"),
        (listen, "::1:9092", "brackets"),
        (listen, "SASL_SSL://a:1", "TLS or SASL"),
        (listen, "a\u{2011}1:9092", "column 2 is a dash"),
        (
            listen,
            "a\u{ff1a}9092",
            "column 2 is a full-width character: type :",
        ),
        (
            "cluster.seeds",
            "a:1,b\u{200b}c:2",
            "an invisible character",
        ),
        ("broker.durability", "fsync!", "did you mean `fsync`"),
        ("topics.auto_create", "yes", "true or false"),
    ] {
        let key = KEYS
            .iter()
            .find(|known| full_name(known) == key)
            .expect("the key exists");
        for from in EVERYWHERE {
            let told = load_with(key, typed, from).expect_err(typed);
            assert!(
                told.contains(&full_name(key)) && told.contains(cause),
                "{told}"
            );
        }
    }
}

#[test]
fn a_non_utf_8_environment_variable_is_rejected_by_name() {
    let env = vec![("OTTLA_CLUSTER_NAME".to_owned(), "K\u{fffd}ln".to_owned())];
    let told = Config::load(&Sources {
        env,
        ..Sources::default()
    })
    .expect_err("the value is not UTF-8")
    .to_string();
    assert!(
        told.starts_with("environment OTTLA_CLUSTER_NAME: cluster.name: is not UTF-8"),
        "{told}"
    );
}
