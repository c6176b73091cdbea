//! Tests the state that cluster version 17 stores (see `tests/golden/make --tenants`).
//!
//! The scripts in `tests/features` check its tables and AMQP subscriptions.

use std::process::Output;

use serde_json::{Value, json};

use crate::apis::released::{WITH_TENANTS, golden};
use crate::security::kit::until;
use crate::support::cli::{command, ottla, output_text};
use crate::support::process::Process;
use crate::support::server::copy;

/// Each has a tenant and a link of its name.
const STAGES: [&str; 2] = ["checkpoint", "log"];
const SETTINGS: [(&str, &str); 3] = [
    ("KAFKA_LISTENER_SASL_LISTEN", "127.0.0.1:0"),
    ("KAFKA_LISTENER_SASL_PROTOCOL", "SASL_PLAINTEXT"),
    ("GROUPS_OFFSETS_RETENTION_MINUTES", "52560000"),
];

fn as_operator(broker: &Process, line: &str) -> String {
    output_text(broker.address(), &Vec::from_iter(line.split(' ')), b"")
}

fn try_as_user(broker: &Process, user: &str, line: &str) -> Output {
    let arguments = Vec::from_iter(line.split(' ').chain(["--user", user]));
    let mut run = command(broker.port("kafka.SASL").unwrap(), &arguments);
    run.env("OTTLA_PASSWORD", "golden-password");
    run.output().unwrap()
}

fn as_user(broker: &Process, user: &str, line: &str) -> String {
    let output = try_as_user(broker, user, line);
    assert!(output.status.success(), "{user}: {line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

/// Returns these fields of each element of an array.
fn columns(rows: &Value, fields: &[&str]) -> Value {
    let row = |row: &Value| Value::from_iter(fields.iter().map(|field| row[*field].clone()));
    Value::from_iter(rows.as_array().unwrap().iter().map(row))
}

fn consume(topic: &str) -> String {
    format!("consume {topic} --offset start --read-committed --exit")
}

fn assert_orders(consumed: &str, tenant: &str, totals: &[i32]) {
    let order = |total: &i32| json!({ "tenant": tenant, "total": total });
    assert_eq!(
        Vec::from_iter(consumed.lines().map(parse)),
        Vec::from_iter(totals.iter().map(order))
    );
}

fn check_tenants(broker: &Process) {
    let limits = json!({
        "storage": 1_000_000_001,
        "partitions": 102,
        "groups": 103,
        "transactional-ids": 104,
        "schemas": 105,
        "connections": 106,
        "produce-rate": 10_000_007,
        "fetch-rate": 10_000_008,
        "request-percentage": 109,
    });
    let listed = parse(&as_operator(broker, "tenant list --format json"));
    assert_eq!(
        columns(&listed["tenants"], &["name", "admins", "limits"]),
        json!([["checkpoint", ["ann"], limits], ["log", ["ann"], limits]]),
        "the deleted tenants are gone"
    );

    for stage in STAGES {
        let (ann, bob) = (format!("ann@{stage}"), format!("bob@{stage}"));
        let orders = as_user(broker, &bob, &consume("orders"));
        assert_orders(&orders, stage, &[1, 2, 3]);
        let refused = try_as_user(broker, &bob, &consume("large"));
        let why = String::from_utf8(refused.stderr).unwrap();
        assert!(why.contains("TOPIC_AUTHORIZATION_FAILED"), "{why}");

        // The second quota was synced by the tenant's link.
        let quotas = as_user(broker, &ann, "quota list");
        for rate in ["consumer_byte_rate  7000000", "producer_byte_rate  8000000"] {
            assert!(quotas.contains(rate), "{quotas}");
        }
        let group = as_user(broker, &ann, "group describe billing --format json");
        assert_eq!(parse(&group)["groups"][0]["offsets"][0]["committed"], 2);
        let schema = as_user(broker, &ann, "schema get customers-value");
        assert_eq!(parse(&schema)["name"], stage);
    }
}

fn check_views(broker: &Process) {
    for stage in STAGES {
        let ann = format!("ann@{stage}");
        let (accepted, offered) = (format!("{stage}-accepted"), format!("{stage}-offered"));
        let listed = parse(&as_user(broker, &ann, "view list --format json"));
        assert_eq!(
            columns(&listed["views"], &["tenant", "name", "filter", "state"]),
            json!([
                [stage, "large", "total>1", "active"],
                ["default", accepted, "@key=a", "active"],
                ["default", offered, "total=3", "offered"],
            ])
        );
        assert_orders(&as_user(broker, &ann, &consume("large")), stage, &[2, 3]);
        assert_orders(&as_operator(broker, &consume(&accepted)), stage, &[1]);

        let accept = format!("view accept {offered} --from-tenant {stage}");
        as_operator(broker, &accept);
        assert_orders(&as_operator(broker, &consume(&offered)), stage, &[3]);
    }
}

#[test]
fn tenants_and_views_are_read_from_a_checkpoint_and_from_the_log() {
    for released in WITH_TENANTS {
        let broker = Process::start_on_copy(&golden(released), &SETTINGS);
        check_tenants(&broker);
        check_views(&broker);
    }
}

#[test]
fn tenants_and_views_are_restored_from_a_store_of_cluster_version_17() {
    let store = tempfile::tempdir().unwrap();
    copy(&golden("store-level-17"), store.path());
    let url = format!("file://{}", store.path().display());
    let mut settings = vec![("STORAGE_URL", url.as_str())];
    settings.extend(SETTINGS);
    let broker = Process::start(&settings);

    as_operator(&broker, "cluster restore");
    check_tenants(&broker);
    check_views(&broker);
    as_operator(&broker, "cluster verify --deep");
}

#[test]
fn source_topics_and_holds_are_read_from_a_checkpoint_and_from_the_log() {
    for released in WITH_TENANTS {
        let broker = Process::start_on_copy(&golden(released), &SETTINGS);
        for stage in STAGES {
            // The command exits with code 1, because the source is gone.
            let describe = ["link", "describe", stage, "--format", "json"];
            let link = until("the link reports its hold", || {
                let described = ottla(broker.address(), &describe, b"").stdout;
                let link = serde_json::from_slice::<Value>(&described).ok();
                link.filter(|it| it["progress"]["held_offsets"] == 2)
            });
            for (setting, value) in [
                ("tenant", json!(stage)),
                ("offset_wait_seconds", json!(77)),
                ("expire_offsets", json!(true)),
                ("sync_group_configs", json!(false)),
                ("sync_quotas", json!(true)),
            ] {
                assert_eq!(link["settings"][setting], value, "{setting}");
            }
            let (held, taken) = (format!("{stage}-held"), format!("{stage}-taken"));
            assert_eq!(
                columns(&link["unmirrored"], &["topic", "state"]),
                json!([[taken, "blocked"]])
            );

            let ann = format!("ann@{stage}");
            assert_eq!(as_user(&broker, &ann, &consume(&held)), "a\nb\nc\n");
            as_operator(&broker, &format!("link release {stage} --all --apply"));
            assert_eq!(as_user(&broker, &ann, &consume(&held)), "c\n");
        }
    }
}
