//! `ottla schema import` and `ottla schema export`.

use std::io::Write;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::data::kit::{Broker, assert_told};
use crate::data::schemas::with_http;
use crate::support::cli;

/// Not canonical, as other registries may store it.
const MONEY: &str = "{ \"name\": \"Money\",\n  \"type\": \"fixed\", \"size\": 8 }";
const GUID: &str = "01234567-89ab-cdef-0123-456789abcdef";

fn line(key: &Value, value: &Value) -> String {
    let value = (!value.is_null()).then(|| value.to_string());
    format!("{}\n", json!({"key": key.to_string(), "value": value}))
}

fn schema(subject: &str, version: i32, value: &Value) -> String {
    line(
        &json!({"keytype": "SCHEMA", "subject": subject, "version": version, "magic": 1}),
        value,
    )
}

fn setting(keytype: &str, subject: Option<&str>, value: &Value) -> String {
    line(
        &json!({"keytype": keytype, "subject": subject, "magic": 0}),
        value,
    )
}

/// A `_schemas` topic in which a version precedes the one that it refers to, and whose highest id
/// is deleted permanently.
fn source() -> String {
    let references = json!([{"name": "Money", "subject": "money", "version": 3}]);
    [
        schema("a-value", 1, &json!({"id": 20, "schema": "[\"null\",\"Money\"]", "references": references})),
        schema("money", 3, &json!({"id": 7, "schema": MONEY, "guid": GUID, "metadata": {"properties": {"a": "b"}}})),
        schema("old", 1, &json!({"id": 7, "schema": MONEY, "guid": GUID, "metadata": {"properties": {"a": "b"}}})),
        schema("old", 2, &json!({"id": 8, "schema": "{}", "schemaType": "JSON"})),
        setting("DELETE_SUBJECT", Some("old"), &json!({"subject": "old", "version": 2})),
        schema(":.eu:a-value", 1, &json!({"id": 7, "schema": "// é\nmessage A {}", "schemaType": "PROTOBUF"})),
        schema("gone", 1, &json!({"id": 90, "schema": "\"int\""})),
        schema("gone", 1, &Value::Null),
        setting("CONFIG", None, &json!({"compatibilityLevel": "FULL"})),
        setting("CONFIG", Some("short"), &json!({"alias": "a-value"})),
        setting("MODE", Some("money"), &json!({"mode": "READONLY"})),
        setting("MODE", Some(":.eu:"), &json!({"mode": "READONLY"})),
    ]
    .concat()
}

fn export(broker: &Broker) -> String {
    broker.run("schema export", b"")
}

fn mode(broker: &Broker, scope: &str) -> Value {
    broker.json(&format!("schema config {scope}"), b"")["configs"]["mode"].clone()
}

fn next_id(broker: &Broker) -> Value {
    broker.json("schema register new --type avro", b"\"long\"")["id"].clone()
}

#[test]
fn an_import_keeps_everything_and_can_be_repeated() {
    let broker = Broker::start();
    assert_eq!(
        broker.json("schema import - --dry-run", source().as_bytes())["imported"],
        5
    );
    assert_eq!(export(&broker), "");
    assert_eq!(
        broker.json("schema import -", source().as_bytes()),
        json!({"applied": true, "imported": 5, "unchanged": 0, "soft_deleted": 2, "configs": 2, "modes": 2, "problems": []})
    );

    let money = broker.json("schema get money", b"");
    assert_eq!(
        json!([
            money["version"],
            money["id"],
            money["guid"],
            money["schema"],
            money["metadata"]
        ]),
        json!([3, 7, GUID, MONEY, {"properties": {"a": "b"}}])
    );
    assert_eq!(
        broker.run("schema get :.eu:a-value --raw", b""),
        "// é\nmessage A {}"
    );
    assert_eq!(
        broker.json("schema get old --deleted", b"")["deleted"],
        true
    );
    assert_eq!(broker.json("schema get short", b"")["id"], 20);
    assert_eq!(
        ["", "money", ":.eu:"].map(|it| mode(&broker, it)),
        ["READWRITE", "READONLY", "READONLY"]
    );

    // An import that is killed leaves IMPORT mode behind.
    let before = export(&broker);
    broker.run("schema config --mode import", b"");
    assert_eq!(
        broker.json("schema import -", source().as_bytes()),
        json!({"applied": true, "imported": 0, "unchanged": 5, "soft_deleted": 0, "configs": 0, "modes": 0, "problems": []})
    );
    assert_eq!(export(&broker), before);

    let later = source() + &schema("money", 4, &json!({"id": 91, "schema": "\"bytes\""}));
    assert_eq!(
        broker.json("schema import -", later.as_bytes())["imported"],
        1
    );
    assert_eq!(
        (mode(&broker, "money"), next_id(&broker)),
        (json!("READONLY"), json!(92))
    );
}

#[test]
fn a_registry_a_topic_and_a_file_give_the_same_copy() {
    let (original, url) = with_http();
    original.run("schema import -", source().as_bytes());
    let (expected, directory) = (export(&original), tempfile::tempdir().unwrap());
    let file = directory
        .path()
        .join("schemas.jsonl.zst")
        .display()
        .to_string();
    original.run(&format!("schema export --output {file}"), b"");
    original.run("produce _schemas --json", expected.as_bytes());

    let topic = format!(
        "--from-topic _schemas --source-brokers {}",
        original.0.address()
    );
    for from in [format!("--from-registry {url}"), topic, file] {
        let copy = Broker::start();
        copy.run(&format!("schema import {from}"), b"");
        assert_eq!(export(&copy), expected, "{from}");
        assert_eq!(next_id(&copy), 91, "{from}");
    }
    assert_told(
        &original.attempt("schema import --from-topic none", b""),
        4,
        "none",
    );
    assert_told(
        &original.attempt(&format!("schema import --from-registry {url}/none"), b""),
        2,
        "no schema registry",
    );
}

#[test]
fn conflicts_stop_an_import_and_force_never_overwrites_a_version() {
    let broker = Broker::start();
    let own = schema("own", 1, &json!({"id": 7, "schema": "\"int\""}))
        + &setting("CONFIG", None, &json!({"compatibilityLevel": "NONE"}));
    broker.run("schema import -", own.as_bytes());
    let before = export(&broker);
    let refused = broker.attempt("schema import -", source().as_bytes());
    for words in [
        "version 3 of subject money (id 7)",
        "subject a-value (id 20): it refers to",
        "the config of the default context",
        "--force",
    ] {
        assert_told(&refused, 1, words);
    }
    assert_eq!(export(&broker), before);

    assert_told(
        &broker.attempt("schema import - --force", source().as_bytes()),
        1,
        "problems: 3",
    );
    assert_eq!(broker.run("schema get --id 7 --raw", b""), "\"int\"");
    assert_eq!(broker.json("schema get :.eu:a-value", b"")["id"], 7);
    assert_eq!(
        broker.json("schema config", b"")["configs"],
        json!({"compatibility": "FULL", "mode": "READWRITE"})
    );
}

#[test]
fn what_cannot_be_imported_is_reported_and_its_id_stays_taken() {
    let broker = Broker::start();
    let good = schema("good", 1, &json!({"id": 1, "schema": "\"int\""}));
    assert_told(
        &broker.attempt("schema import -", format!("{good}{{\"key\":").as_bytes()),
        1,
        "line 2",
    );
    assert_eq!(export(&broker), "");

    let input = good
        + &schema("bad", 1, &json!({"id": 5, "schema": "{"}))
        + &line(&json!("\u{1b}[2J"), &json!({}));
    let output = broker.attempt("schema import -", input.as_bytes());
    assert_told(
        &output,
        1,
        "cannot import version 1 of subject bad (id 5): Invalid schema",
    );
    assert_told(&output, 1, "cannot import line 3");
    assert!(!output.stderr.contains(&0x1b));
    assert_eq!(
        broker.json("schema list", b"")["subjects"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    assert_eq!(next_id(&broker), 6);
}

#[test]
fn an_interrupted_import_restores_the_mode_and_continues_to_more_than_a_page() {
    let broker = Broker::start();
    let version = |id: i32| {
        schema(
            &format!("s{}", id % 7),
            id,
            &json!({"id": id, "schema": "\"int\""}),
        )
    };
    let input: String = (1..=1_100).map(version).collect();
    let mut import = cli::command(broker.0.address(), &["schema", "import", "-"])
        .spawn()
        .unwrap();
    import
        .stdin
        .take()
        .unwrap()
        .write_all(input.as_bytes())
        .unwrap();
    while import.try_wait().unwrap().is_none() {
        if broker.attempt("schema get --id 1100", b"").status.success() {
            kill_process(Pid::from_child(&import), Signal::INT).unwrap();
            break;
        }
    }
    import.wait().unwrap();
    assert_eq!(
        (mode(&broker, ""), next_id(&broker)),
        (json!("READWRITE"), json!(1_101))
    );

    broker.run("schema import -", input.as_bytes());
    assert_eq!(export(&broker).lines().count(), 1_101);
}
