//! `ottla broker ...` against the real binary, which owns the log filter.

use ottla_state::{broker_config, topic_config};
use serde_json::{Value, json};

use crate::support::cli::{ottla, output_text};
use crate::support::process::Process;

const LEADER_RATE: &str = "leader.replication.throttled.rate";

fn text(broker: &Process, line: &str) -> String {
    output_text(broker.address(), &line.split(' ').collect::<Vec<_>>(), b"")
}

fn parsed(broker: &Process, line: &str) -> Value {
    serde_json::from_str(&text(broker, &format!("{line} --format json"))).unwrap()
}

fn assert_fails(broker: &Process, line: &str, code: i32, hint: &str) {
    let output = ottla(broker.address(), &line.split(' ').collect::<Vec<_>>(), b"");
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(code), "{line}: {error}");
    assert!(error.contains(hint), "{line}: {error}");
}

/// Returns the value, source and brokers of each row of a config.
fn rows(broker: &Process, name: &str) -> Value {
    let found = parsed(broker, &format!("broker config get {name}"));
    let rows = found["configs"].as_array().unwrap().iter();
    rows.map(|it| json!([it["value"], it["source"], it["brokers"]]))
        .collect()
}

#[test]
fn a_config_is_set_for_the_cluster_and_overridden_on_a_broker() {
    let broker = Process::start(&[("TOPICS_PARTITIONS", "4")]);
    let listed = parsed(&broker, "broker list");
    assert_eq!(
        listed["brokers"][0]["address"],
        broker.address().to_string()
    );
    assert!(text(&broker, "broker list").contains("up, controller"));
    assert_eq!(
        rows(&broker, "num.partitions"),
        json!([["4", "static-broker", [1]]])
    );

    let default = json!([["604800000", "default", [1]]]);
    text(&broker, "broker config set log.retention.ms=1d --dry-run");
    assert_eq!(rows(&broker, "log.retention.ms"), default);
    assert_eq!(
        text(&broker, "cluster config set log.retention.ms 3d"),
        "set log.retention.ms=259200000 (3d) for the cluster\n"
    );
    assert_eq!(rows(&broker, "log.retention.hours")[0][0], "72");
    text(&broker, "broker config set log.retention.ms -1 --id 1");
    assert_eq!(
        rows(&broker, "log.retention.ms"),
        json!([
            ["-1", "dynamic-broker", [1]],
            ["259200000", "dynamic-default-broker", []]
        ])
    );
    assert_eq!(rows(&broker, "log.retention.hours")[0][0], "-1");
    assert_fails(
        &broker,
        "broker config delete log.retention.ms",
        0,
        "overridden on broker 1",
    );
    text(&broker, "broker config delete log.retention.ms --id 1");
    assert_eq!(rows(&broker, "log.retention.ms"), default);

    for (line, code, hint) in [
        (
            "set num.partitions=2",
            1,
            "set topics.partitions in the configuration file",
        ),
        ("set log.retention.hours=2", 1, "Set log.retention.ms"),
        ("set retention.ms=1d", 4, "did you mean log.retention.ms?"),
        (
            "delete log_retention_ms",
            4,
            "did you mean log.retention.ms?",
        ),
        ("set ottla.drain=true", 2, "`ottla cluster drain`"),
        ("get colour", 4, "no broker config colour"),
        ("get --id 7", 4, "the online brokers are 1"),
        ("set log.retention.ms", 2, "expected KEY=VALUE"),
        ("set log.retention.ms=1GB", 2, "log.retention.ms: "),
        ("set compression.type=zip", 1, "must be one of"),
    ] {
        assert_fails(&broker, &format!("broker config {line}"), code, hint);
    }
    assert_fails(
        &broker,
        "topic create x -r 3",
        1,
        "Add brokers or lower the replication factor",
    );
}

#[test]
fn internal_topic_configs_are_reported_before_and_after_the_topic_exists() {
    let broker = Process::start(&[]);
    let names = ["num.partitions", "replication.factor", "segment.bytes"];
    let reported = || names.map(|it| rows(&broker, &format!("offsets.topic.{it}"))[0][0].clone());
    assert_eq!(reported(), ["16", "1", "33554432"]);
    assert_eq!(rows(&broker, "transaction.state.log.min.isr")[0][0], "1");
    assert_eq!(rows(&broker, "authorizer.class.name")[0][0], "");

    assert_fails(&broker, "group describe nobody", 4, "nobody");
    text(
        &broker,
        "topic alter __consumer_offsets --set segment.bytes=2097152",
    );
    assert_eq!(reported(), ["16", "1", "2097152"]);
}

#[test]
fn the_default_throttle_survives_a_restart_and_an_override_does_not() {
    let mut broker = Process::start(&[]);
    let applied =
        |broker: &Process, rate| broker.wait_for_line(&["set the replication throttle", rate]);
    assert_eq!(rows(&broker, LEADER_RATE), json!([[null, "default", [1]]]));
    assert_fails(
        &broker,
        &format!("broker config set {LEADER_RATE}=-5"),
        1,
        "non-negative",
    );
    text(&broker, &format!("broker config set {LEADER_RATE}=7MB/s"));
    applied(&broker, "=7000000");
    text(
        &broker,
        &format!("broker config set {LEADER_RATE}=9MB/s --id 1"),
    );
    applied(&broker, "=9000000");

    broker.kill_and_restart();
    assert_eq!(
        rows(&broker, LEADER_RATE),
        json!([["7000000", "dynamic-default-broker", [1]]])
    );
    // The broker logs this only if it applied the rate again after the restart.
    text(&broker, &format!("broker config delete {LEADER_RATE}"));
    broker.wait_for_line(&["removed the replication throttle"]);
}

#[test]
fn removing_the_brokers_throttles_warns_of_the_default_one() {
    let broker = Process::start(&[]);
    let off = ottla(broker.address(), &["partition", "throttle", "off"], b"");
    assert!(off.status.success() && off.stderr.is_empty(), "{off:?}");

    text(&broker, &format!("broker config set {LEADER_RATE}=7MB/s"));
    let advice = format!("`ottla broker config delete {LEADER_RATE}`");
    assert_fails(&broker, "partition throttle off", 0, &advice);
}

#[test]
fn a_logger_changes_what_the_broker_logs() {
    let broker = Process::start(&[("LOG_LEVEL", "info")]);
    let level = |name: &str| {
        let found = parsed(&broker, "broker logger list");
        let mut loggers = found["loggers"].as_array().unwrap().iter();
        loggers.find(|it| it["name"] == name).unwrap()["level"].clone()
    };
    assert_eq!(
        [level("root"), level("ottla_server"), level("openraft")],
        ["INFO", "INFO", "ERROR"]
    );
    assert_eq!(broker.lines_with("DEBUG"), [""; 0]);

    text(&broker, "broker logger set ottla_server=debug");
    assert_eq!(
        [level("ottla_server"), level("ottla_raft")],
        ["DEBUG", "INFO"]
    );
    broker.wait_for_line(&["DEBUG", "ottla_server", "connection"]);

    // Of these three changes, only the last leaves the level that is needed to log it.
    text(&broker, "broker logger set off");
    assert_eq!(level("ottla_raft"), "OFF");
    text(
        &broker,
        "broker logger set ottla_raft::transport trace --id 1",
    );
    text(&broker, "broker logger reset");
    broker.wait_for_line(&["changed the log levels", "off,info\""]);
    assert_eq!(broker.lines_with("changed the log levels").len(), 2);
    assert_eq!([level("root"), level("ottla_server")], ["INFO", "INFO"]);

    assert_fails(
        &broker,
        "broker logger set raft=debug",
        1,
        "Did you mean ottla_raft?",
    );
    assert_fails(&broker, "broker logger set loud", 1, "Valid log levels are");
}

#[test]
fn every_dynamic_config_can_be_previewed_set_and_deleted() {
    let broker = Process::start(&[]);
    let of_topics = topic_config::DEFINITIONS
        .iter()
        .filter_map(|it| it.broker_name);
    let others = broker_config::definitions().map(|it| it.name);
    for name in of_topics.chain(others) {
        let found = parsed(&broker, &format!("broker config get {name}"));
        if found["configs"][0]["read_only"] == true {
            continue;
        }
        let value = found["configs"][0]["value"].as_str().unwrap();
        for (line, expected) in [
            (format!("delete {name}"), "is not set"),
            (format!("set {name}={value} --dry-run"), "would set"),
            (format!("set {name}={value}"), "set "),
            (format!("delete {name}"), "deleted"),
        ] {
            let output = text(&broker, &format!("broker config {line}"));
            assert!(output.contains(expected), "{line}: {output}");
        }
    }
}
