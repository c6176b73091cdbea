use std::collections::BTreeSet;

use super::*;
use crate::keys::KEYS;

fn load(file: &str) -> Result<Config, Problems> {
    Config::load(&Sources {
        file: Some(("ottla.toml", file)),
        ..Sources::default()
    })
}

fn problems(file: &str) -> Vec<String> {
    load(file)
        .expect_err("problems are found")
        .to_string()
        .lines()
        .map(Into::into)
        .collect()
}

fn env(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs
        .iter()
        .map(|(name, value)| ((*name).into(), (*value).into()))
        .collect()
}

#[test]
fn an_empty_configuration_yields_the_defaults() {
    assert_eq!(Config::load(&Sources::default()), Ok(Config::default()));
    assert_eq!(load("# empty\n"), Ok(Config::default()));
}

#[test]
fn the_shipped_file_holds_every_key_with_its_default() {
    let text = include_str!("../../../config/ottla.toml");
    assert_eq!(load(text), Ok(Config::default()));
    let table: toml::Table = text.parse().expect("the shipped file is TOML");
    for key in KEYS {
        let section = table
            .get(key.section)
            .and_then(|section| section.as_table());
        assert!(
            section.is_some_and(|section| section.contains_key(key.name)),
            "{}.{}",
            key.section,
            key.name
        );
    }
}

/// A configuration file that sets every key to a non-default value.
pub(super) const EVERY_KEY: &str = r#"
[broker]
id = 7
data_dir = "/var/lib/ottla"
rack = "a"
durability = "page-cache"
set_aside_seconds = 20
raft_shards = 21
sync_threads = 41
read_threads = 42
write_latency_budget_ms = 43
[kafka]
listen = "0.0.0.0:9093"
advertise = "broker.example.com:0"
protocol = "SASL_SSL"
client_certificates = "wanted"
cert = "/etc/ottla/kafka.crt"
key = "/etc/ottla/kafka.key"
ca = "/etc/ottla/kafka-ca.crt"
proxies = ["10.0.8.0/24", "::1"]
[cluster]
name = "orders"
listen = "0.0.0.0:9193"
advertise = "broker.example.com:0"
seeds = ["seed.example.com:9192", "[::1]:9193"]
discovery = ["any.example.com.:9192"]
stop_wait_seconds = 570
balance = false
replace_dead_broker_seconds = 900
failure_timeout_ms = 1500
move_bytes_per_second = 1_000_000
transaction_version = 1
tls = "optional"
tls_name = "any.example.com"
cert = "/etc/ottla/cluster.crt"
key = "/etc/ottla/cluster.key"
ca = "/etc/ottla/cluster-ca.crt"
[topics]
auto_create = false
partitions = 0x10
replication_factor = 3
round_up_replication_factor = true
retention_ms = -1
retention_bytes = 1_000_000
segment_bytes = 1048576
[groups]
initial_rebalance_delay_ms = 0
session_timeout_min_ms = 1
session_timeout_max_ms = 2
consumer_session_timeout_ms = 9
consumer_heartbeat_interval_ms = 8
members = 3
offsets_retention_minutes = 4
[queues]
lock_duration_min_ms = 1000
lock_duration_max_ms = 70000
delivery_count_max = 20
record_locks_max = 5000
session_timeout_min_ms = 6000
session_timeout_max_ms = 80000
heartbeat_interval_min_ms = 500
heartbeat_interval_max_ms = 20000
members = 18
sessions = 19
waiting_records = 20000
drain_timeout_ms = 2100
[transactions]
timeout_max_ms = 3600000
verify_partitions = false
[compaction]
memory_bytes = 5000000
bytes_per_second = 16
threads = 43
[limits]
connections = 11
request_bytes = 2000000
in_flight_bytes = 3000000
schema_memory_bytes = 30000000
fetch_bytes = 4000000
fetch_sessions = 0
idle_seconds = 12
frame_seconds = 13
producer_idle_seconds = 14
scrub_bytes_per_second = 15
[log]
level = "debug"
format = "json"
[admin]
listen = "127.0.0.1:9645"
tls = true
cert = "/etc/ottla/admin.crt"
key = "/etc/ottla/admin.key"
token = "env:TOKEN"
console = false
hosts = ["kafka.example.com"]
otlp = "http://collector:4318/v1/metrics"
otlp_seconds = 17
otlp_authorization = "env:OTLP"
[registry]
listen = "127.0.0.1:8083"
tls = true
compatibility = "FULL_TRANSITIVE"
[gateway]
listen = "127.0.0.1:8084"
tls = true
origins = ["https://shop.example.com"]
[amqp]
listen = "127.0.0.1:5671"
tls = true
connections = 77
memory_bytes = 7000000
unsettled_timeout_ms = 7000
[storage]
url = "s3://archive/orders"
endpoint = "https://s3.example.com:9000"
addressing = "virtual-hosted"
region = "eu-west-1"
ca = "/etc/ottla/storage-ca.crt"
credentials = "instance"
access_key = "ottla"
secret_key = "file:/etc/ottla/storage.secret"
checksum = "sha256"
kms_key = "alias/ottla"
storage_class = "STANDARD_IA"
cache_bytes = 6000000
upload_bytes_per_second = 7000000
upload_interval_seconds = 22
backup_interval_seconds = 23
cleanup_interval_seconds = 24
keep_deleted = "12h"
[tls]
dir = "/etc/ottla/certs"
cert = "/etc/ottla/cert.pem"
key = "/etc/ottla/key.pem"
ca = "/etc/ottla/ca.pem"
principal_rules = "RULE:^CN=([^,]+).*$/$1/L,DEFAULT"
[security]
open = true
admin_password = "file:/etc/ottla/admin.password"
super_users = ["User:CN=ann,O=shop", "User:bob"]
mechanisms = ["SCRAM-SHA-512", "OAUTHBEARER", "GSSAPI"]
session_seconds = 17
[oauth]
jwks = "https://login.example.com/keys"
ca = "/etc/ottla/login-ca.crt"
issuer = "https://login.example.com"
audience = ["kafka", "ottla"]
audience_claim = "azp"
principal_claim = "client_id"
clock_skew_seconds = 18
[links]
profiles_dir = "/etc/ottla/links"
[tables]
url = "s3://lake/events"
memory_bytes = 100000000
namespace = "events"
catalog_url = "https://catalog.example.com/api"
catalog_warehouse = "lake"
catalog_ca = "/etc/ottla/catalog-ca.crt"
catalog_token = ""
catalog_credential = "env:CATALOG_CLIENT"
catalog_oauth_url = "https://login.example.com/token"
catalog_scope = "PRINCIPAL_ROLE:ALL"
[kerberos]
keytab = "/etc/ottla/ottla.keytab"
service_name = "events"
principal_rules = "RULE:[2:$1@$0](.*@EXAMPLE.COM)s/@.*//,DEFAULT"
clock_skew_seconds = 25
[delegation_tokens]
secret = "file:/etc/ottla/tokens.secret"
lifetime_seconds = 27
renewal_seconds = 26
[audit]
file = "/var/log/ottla/audit.jsonl"
topic = ""
sample = 19
"#;

#[test]
fn every_key_can_be_set() {
    let config = load(EVERY_KEY).expect("the file is valid");
    assert_eq!(config.broker.id, BrokerId(7));
    assert_eq!(config.broker.durability, Durability::PageCache);
    assert_eq!(config.broker.raft_shards, 21);
    assert_eq!(config.broker.sync_threads, 41);
    assert_eq!(config.broker.read_threads, 42);
    assert_eq!(config.broker.write_latency_budget_ms, 43);
    assert_eq!(
        config.kafka.advertised(9093),
        HostPort::new("broker.example.com", 9093)
    );
    assert_eq!(
        config.cluster.advertised(9193),
        HostPort::new("broker.example.com", 9193)
    );
    assert_eq!(
        config.cluster.seeds,
        [
            HostPort::new("seed.example.com", 9192),
            HostPort::new("::1", 9193)
        ]
    );
    assert_eq!(
        (config.cluster.balance, config.cluster.move_bytes_per_second),
        (false, 1_000_000)
    );
    assert_eq!(config.topics.partitions, 16);
    assert_eq!(
        (config.topics.retention_ms, config.topics.retention_bytes),
        (None, Some(1_000_000))
    );
    let consumers = (
        config.groups.consumer_session_timeout_ms,
        config.groups.consumer_heartbeat_interval_ms,
    );
    assert_eq!(consumers, (9, 8));
    assert_eq!(
        (
            config.groups.initial_rebalance_delay_ms,
            config.groups.offsets_retention_minutes
        ),
        (0, 4)
    );
    assert_eq!(config.cluster.transaction_version, 1);
    assert_eq!(
        config.transactions,
        Transactions {
            timeout_max_ms: 3_600_000,
            verify_partitions: false
        }
    );
    assert_eq!(
        config.compaction,
        Compaction {
            memory_bytes: 5_000_000,
            bytes_per_second: 16,
            threads: 43
        }
    );
    assert_eq!(config.limits.producer_idle_seconds, 14);
    assert_eq!(config.limits.scrub_bytes_per_second, 15);
    assert_eq!(config.log.format, LogFormat::Json);
    assert_eq!(config.admin.listen, Some(HostPort::new("127.0.0.1", 9645)));
    assert_eq!(
        load("[admin]\nlisten = \"\"\n").map(|config| config.admin.listen),
        Ok(None)
    );
    let left = EVERY_KEY
        .lines()
        .filter(|line| line.contains(" = "))
        .count();
    assert_eq!(left, KEYS.len(), "a key is missing from EVERY_KEY");
}

#[test]
fn too_many_raft_shards_are_rejected_with_the_valid_range() {
    assert!(load("[broker]\nraft_shards = 256\n").is_ok());
    let message = problems("[broker]\nraft_shards = 257\n").concat();
    assert!(message.contains("from 0 to 256"), "{message}");
}

#[test]
fn listener_tables_replace_the_default_listener_unless_kafka_listen_is_set() {
    let secure = "[tls]\ndir = 'certs'\n[[kafka.listener]]\nlisten = '127.0.0.1:9093'\nprotocol = \
                  'sasl_ssl'\n";
    let names = |file: &str| {
        load(file)
            .unwrap()
            .kafka
            .all_listeners()
            .into_iter()
            .map(|it| it.name)
            .collect::<Vec<_>>()
    };
    assert_eq!(names(secure), ["SASL_SSL"]);
    assert_eq!(
        names(&format!(
            "[kafka]\nlisten = '127.0.0.1:9092'\n{secure}name = 'outside'"
        )),
        ["PLAINTEXT", "OUTSIDE"]
    );
    let second = "[[kafka.listener]]\nlisten = '0.0.0.0:9094'\nprotocol = 'SASL_SSL'\n";
    for (file, told) in [
        (
            &*format!("{secure}{second}"),
            "ottla.toml:3: kafka.listener: SASL_SSL needs an advertised address",
        ),
        (
            &format!("{secure}{second}"),
            "two listeners are called SASL_SSL",
        ),
        (
            &format!("{secure}advertize = 'a:1'"),
            "ottla.toml:6: kafka.listener.advertize: unknown key (did you mean `advertise`?)",
        ),
        (
            "[[kafka.listener]]\nlisten = 'a:1'",
            "ottla.toml:1: kafka.listener.protocol: must be set",
        ),
        (
            "[kafka.listener]\nlisten = 'a:1'",
            "write [[kafka.listener]]",
        ),
        (
            "[kafka]\nprotocol = 'SSL'",
            "ottla.toml:2: kafka.protocol: SSL needs a certificate",
        ),
        ("[kafka]\nclient_certificates = 'required'", "has no TLS"),
        (
            "[oauth]\njwks = 'keys.json'",
            "needs oauth.issuer and oauth.audience",
        ),
    ] {
        let found = problems(file).join("\n");
        assert!(found.contains(told), "{found}");
    }
}

#[test]
fn an_inline_secret_is_rejected_without_being_echoed() {
    let found =
        problems("[security]\nadmin_password = 'hunter2'\n[admin]\ntoken = 12345\n").join("\n");
    assert!(
        found.contains("file:PATH") && !found.contains("hunter2") && !found.contains("12345"),
        "{found}"
    );
}

#[test]
fn all_problems_are_reported_at_once_in_line_order() {
    let found = problems(
        "broker = 3\n[kafka]\nlisen = \"127.0.0.1:1\"\nadvertise = \
         5\n[topic]\n[topics]\npartitions = \"many\"\nretention = 1\nlevel = 1\n[log]\nformat = \
         \"jsno\"\n[limits]\nconnections = 0\n",
    );
    assert_eq!(
        found,
        [
            "ottla.toml:1: broker: is a section: write [broker]",
            "ottla.toml:3: kafka.lisen: unknown key (did you mean `listen`?)",
            "ottla.toml:4: kafka.advertise: must be an address with a port, like \
             \"127.0.0.1:9092\", not 5",
            "ottla.toml:5: topic: unknown section (did you mean `[topics]`?)",
            "ottla.toml:7: topics.partitions: must be an integer from 1 to 10000, not \"many\"",
            "ottla.toml:8: topics.retention: unknown key (did you mean `retention_ms`?)",
            "ottla.toml:9: topics.level: unknown key (did you mean `log.level`?)",
            "ottla.toml:11: log.format: must be \"text\" or \"json\", not \"jsno\" (did you mean \
             `json`?)",
            "ottla.toml:13: limits.connections: must be an integer from 1 to 1000000, not 0",
        ]
    );
}

#[test]
fn invalid_toml_is_reported_with_its_line_number() {
    let found = problems("[broker]\nid = 1\ndata_dir = oops\n");
    assert!(found[0].starts_with("ottla.toml:3: "), "{found:?}");
    let found = problems("[broker]\nid = 1\nid = 2\n");
    assert!(found[0].starts_with("ottla.toml:3: "), "{found:?}");
}

#[test]
fn a_misspelled_log_level_is_rejected_with_a_suggestion() {
    assert!(load("[log]\nlevel = \"warn,ottla::raft=debug\"\n").is_ok());
    let found = problems("[log]\nlevel = \"inof\"\n");
    assert!(
        found[0].ends_with("not \"inof\" (did you mean `info`?)"),
        "{found:?}"
    );
    assert_eq!(problems("[log]\nlevel = \"\"\n").len(), 1);
}

#[test]
fn a_wildcard_listener_requires_an_advertised_address() {
    let found = problems("[kafka]\nlisten = \"0.0.0.0:9092\"\n");
    assert!(
        found[0].starts_with("ottla.toml:2: kafka.listen: 0.0.0.0:9092 listens on every"),
        "{found:?}"
    );
    assert!(found[0].contains("advertise = "), "{found:?}");
    assert!(load("[kafka]\nlisten = \"[::]:9092\"\nadvertise = \"a.example:9092\"\n").is_ok());
    assert_eq!(problems("[kafka]\nadvertise = \"0.0.0.0:9092\"\n").len(), 1);
}

#[test]
fn seeds_are_parsed_from_an_array_or_a_comma_separated_string() {
    let seeds = |seeds: &str| load(&format!("[broker]\nid = 1\n[cluster]\nseeds = {seeds}\n"));
    let two = vec![HostPort::new("a", 1), HostPort::new("b", 2)];
    assert_eq!(
        seeds("[\n  \"a:1\",\n  \"b:2\", # the last comma is TOML's\n]").map(|it| it.cluster.seeds),
        Ok(two.clone())
    );
    let from_env = |value: &str| {
        let env = env(&[("OTTLA_BROKER_ID", "1"), ("OTTLA_CLUSTER_SEEDS", value)]);
        Config::load(&Sources {
            file: Some(("ottla.toml", "[cluster]\nseeds = [\"file:1\"]\n")),
            env,
            flags: Vec::new(),
        })
    };
    assert_eq!(
        from_env("a:1, b:2").map(|it| it.cluster.seeds),
        Ok(two.clone())
    );
    assert_eq!(
        from_env("[\"a:1\", \"PLAINTEXT://b:2\"]\r").map(|it| it.cluster.seeds),
        Ok(two.clone())
    );
    assert_eq!(seeds("\"a:1,b:2\"").map(|it| it.cluster.seeds), Ok(two));
    assert_eq!(
        from_env("").map(|it| it.cluster.seeds),
        Ok(Vec::new()),
        "an empty variable overrides the file"
    );
    for bad in ["\"a:1,,b:2\"", "[\"a:1\", 2]", "[\"a\"]", "[[\"a:1\"]]"] {
        let found = seeds(bad).expect_err(bad).to_string();
        assert!(
            found
                .starts_with("ottla.toml:4: cluster.seeds: must be a list of addresses with ports"),
            "{found}"
        );
    }
    let found = from_env("a:1,,b:2")
        .expect_err("an address is missing")
        .to_string();
    assert!(
        found.starts_with("environment OTTLA_CLUSTER_SEEDS: cluster.seeds: must be a list"),
        "{found}"
    );
}

#[test]
fn a_broker_with_seeds_must_advertise_a_non_wildcard_inter_broker_address() {
    let among =
        |cluster: &str| format!("[broker]\nid = 1\n[cluster]\nseeds = [\"a:1\"]\n{cluster}\n");
    let found = problems(&among("listen = \"0.0.0.0:9192\""));
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(
        found[0].starts_with("ottla.toml:5: cluster.listen: 0.0.0.0:9192 listens on every"),
        "{found:?}"
    );
    assert!(
        found[0].contains("advertise = \"broker-1.example.com:9192\""),
        "{found:?}"
    );
    assert!(
        load(&among(
            "listen = \"[::]:9192\"\nadvertise = \"a.example:9192\""
        ))
        .is_ok()
    );
    assert!(
        load("[cluster]\nlisten = \"0.0.0.0:9192\"\n").is_ok(),
        "the inter-broker port is unused without seeds"
    );
    let found = problems(&among("advertise = \"0.0.0.0:9192\""));
    assert_eq!(
        found,
        ["ottla.toml:5: cluster.advertise: other brokers cannot connect to 0.0.0.0:9192"]
    );
}

#[test]
fn a_seed_with_port_zero_or_a_wildcard_address_is_rejected() {
    let seeds =
        |seeds: &str| problems(&format!("[broker]\nid = 1\n[cluster]\nseeds = [{seeds}]\n"));
    assert_eq!(
        seeds("\"a:1\", \"b:0\""),
        ["ottla.toml:4: cluster.seeds: b:0 has no port"]
    );
    let found = seeds("\"0.0.0.0:9192\", \"a:1\"");
    assert_eq!(
        found,
        ["ottla.toml:4: cluster.seeds: other brokers cannot connect to 0.0.0.0:9192"]
    );
}

#[test]
fn a_broker_with_seeds_requires_an_explicit_broker_id() {
    let seeds = "[cluster]\nseeds = [\"a:1\"]\n";
    let found = problems(seeds);
    assert_eq!(found.len(), 1, "{found:?}");
    assert!(
        found[0].contains("broker.id: must be set to a unique value on each broker"),
        "{found:?}"
    );
    let with_env = Sources {
        file: Some(("ottla.toml", seeds)),
        env: env(&[("OTTLA_BROKER_ID", "1")]),
        flags: Vec::new(),
    };
    assert_eq!(
        Config::load(&with_env).map(|config| config.broker.id),
        Ok(BrokerId(1)),
        "any source can set the id"
    );
}

#[test]
fn the_shipped_cluster_config_files_are_consistent() {
    let files = [
        include_str!("../../../config/cluster/broker-1.toml"),
        include_str!("../../../config/cluster/broker-2.toml"),
        include_str!("../../../config/cluster/broker-3.toml"),
    ];
    let brokers = files.map(|file| load(file).expect("the shipped file is valid"));
    assert_eq!(
        brokers.each_ref().map(|broker| broker.broker.id.0),
        [1, 2, 3]
    );
    assert_eq!(
        brokers.each_ref().map(|broker| broker.kafka.listen.port),
        [9092, 9093, 9094]
    );
    let listeners: Vec<HostPort> = brokers
        .iter()
        .map(|broker| broker.cluster.listen.clone())
        .collect();
    for (at, broker) in (1..).zip(&brokers) {
        assert_eq!(
            broker.cluster.seeds, listeners,
            "each file lists all three seeds in the same order"
        );
        assert_eq!(broker.cluster.name, brokers[0].cluster.name);
        assert_eq!(
            broker.broker.data_dir,
            PathBuf::from(format!("./ottla-data/broker-{at}"))
        );
    }
    let all = |broker: &Config| {
        [
            Some(broker.kafka.listen.clone()),
            Some(broker.cluster.listen.clone()),
            broker.admin.listen.clone(),
        ]
    };
    let addresses: BTreeSet<HostPort> = brokers.iter().flat_map(all).flatten().collect();
    assert_eq!(
        addresses.len(),
        9,
        "all listen addresses must be distinct: {addresses:?}"
    );
}

#[test]
fn conflicting_settings_are_reported() {
    let found =
        problems("[limits]\nin_flight_bytes = 1048576\n[admin]\nlisten = \"127.0.0.1:9092\"\n");
    assert_eq!(found.len(), 2, "{found:?}");
    assert!(
        found[0].starts_with("ottla.toml:4: admin.listen:"),
        "{found:?}"
    );
    assert!(
        found[1].contains("1048576 is less than limits.request_bytes, 104857600"),
        "{found:?}"
    );
}

#[test]
fn a_request_limit_above_the_inter_broker_maximum_is_rejected() {
    let why =
        "must be at most 133169152, not 134217728: brokers cannot send each other larger batches";
    let found = problems("[limits]\nrequest_bytes = 134217728\n");
    assert_eq!(
        found,
        [format!("ottla.toml:2: limits.request_bytes: {why}")]
    );
    assert!(load("[limits]\nrequest_bytes = 133169152\n").is_ok());
}

#[test]
fn two_listeners_cannot_share_an_address() {
    let cluster = "[broker]\nid = 1\n[cluster]\nseeds = [\"a:1\"]\nlisten = \"127.0.0.1:9092\"\n";
    assert_eq!(
        problems(cluster),
        ["ottla.toml:5: cluster.listen: 127.0.0.1:9092 is already used by kafka.listen"]
    );
    assert!(
        load("[cluster]\nlisten = \"127.0.0.1:9092\"\n").is_ok(),
        "the inter-broker port is unused without seeds"
    );
    let free = "[kafka]\nlisten = \"127.0.0.1:0\"\n[admin]\nlisten = \"127.0.0.1:0\"\n";
    assert!(
        load(free).is_ok(),
        "port 0 picks a free port for each listener"
    );
}

#[test]
fn flags_override_the_environment_which_overrides_the_file() {
    let sources = Sources {
        file: Some((
            "ottla.toml",
            "[kafka]\nlisten = \"a:1\"\n[broker]\ndata_dir = \"file\"\n[log]\nlevel = \"warn\"\n",
        )),
        env: env(&[
            ("OTTLA_KAFKA_LISTEN", "b:2"),
            ("OTTLA_BROKER_DATA_DIR", "env"),
            ("HOME", "/"),
        ]),
        flags: vec![Flag {
            name: "--listen",
            key: "kafka.listen",
            value: "c:3".into(),
        }],
    };
    let config = Config::load(&sources).expect("the sources are valid");
    assert_eq!(config.kafka.listen, HostPort::new("c", 3));
    assert_eq!(config.broker.data_dir, PathBuf::from("env"));
    assert_eq!(config.log.level, "warn");
}

#[test]
fn the_environment_and_flags_are_checked_like_the_file() {
    let sources = Sources {
        file: None,
        env: env(&[
            ("OTTLA_BROKER_ID", "x"),
            ("OTTLA_KAFKA_LISTE", "a:1"),
            ("OTTLA_BROKERS", "the command line's own"),
            ("OTTLA_TOPICS_AUTO_CREATE", "false"),
        ]),
        flags: vec![Flag {
            name: "--listen",
            key: "kafka.listen",
            value: "nowhere".into(),
        }],
    };
    let found = Config::load(&sources)
        .expect_err("problems are found")
        .to_string();
    assert_eq!(
        found.lines().collect::<Vec<_>>(),
        [
            "environment OTTLA_BROKER_ID: broker.id: must be an integer from 0 to 2147483647, not \
             `x`",
            "environment OTTLA_KAFKA_LISTE: unknown key (did you mean `OTTLA_KAFKA_LISTEN`?)",
            "--listen: kafka.listen: must be an address with a port, like \"127.0.0.1:9092\", not \
             `nowhere`",
        ]
    );
}

/// The values imitate `.env` files, with Windows line endings, quotes, and the conventions of other
/// programs.
#[test]
fn environment_values_tolerate_quotes_whitespace_and_other_programs_conventions() {
    let clean = [
        (
            "OTTLA_KAFKA_LISTEN",
            "127.0.0.1:1",
            "PLAINTEXT://127.0.0.1:1\r",
        ),
        ("OTTLA_KAFKA_ADVERTISE", "", "\"\""),
        ("OTTLA_TOPICS_PARTITIONS", "3", "\"3\"\r"),
        ("OTTLA_TOPICS_REPLICATION_FACTOR", "0", "-1"),
        ("OTTLA_TOPICS_AUTO_CREATE", "false", " False"),
        ("OTTLA_BROKER_RACK", "a", "a\u{a0}"),
        ("OTTLA_BROKER_DURABILITY", "page-cache", "'page-cache'"),
        (
            "OTTLA_LOG_LEVEL",
            "info,ottla::raft=debug",
            "INFO, ottla::raft = debug",
        ),
    ];
    let from_env = |name: &str, value: &str| {
        Config::load(&Sources {
            file: None,
            env: env(&[(name, value)]),
            flags: Vec::new(),
        })
        .expect(value)
    };
    for (name, clean, typed) in clean {
        assert_eq!(
            from_env(name, typed),
            from_env(name, clean),
            "{name}={typed:?}"
        );
    }
}

#[test]
fn a_lookalike_character_is_reported_with_its_line_and_column() {
    for (line, cause) in [
        (
            "partitions\u{a0}= 1",
            "column 11 is a no-break space: type a space",
        ),
        (
            "partitions = \u{201c}1\u{201d}",
            "column 14 is a typographic quote: type \"",
        ),
    ] {
        let found = load(&format!("[topics]\n{line}\n"))
            .expect_err(line)
            .to_string();
        assert!(
            found.starts_with("ottla.toml:2: ") && found.contains(cause),
            "{found}"
        );
    }
}
