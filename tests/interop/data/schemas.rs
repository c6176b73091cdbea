//! `ottla schema`, and `ottla produce` and `ottla consume` with schemas.

use std::net::TcpListener;

use serde_json::{Value, json};

use crate::data::kit::{Broker, Record, assert_told, send, stdout};
use crate::support::process::Process;
use crate::support::terminal::Terminal;

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"item","type":"string"}]}"#;
const PROTO: &str =
    "syntax = \"proto3\";\nmessage Other {}\nmessage Order { int32 id = 1; string item = 2; }\n";
const JSON: &str =
    r#"{"type":"object","properties":{"id":{"type":"integer"},"item":{"type":"string"}}}"#;
const LINE: &str = "{\"id\":1,\"item\":\"tea\"}\n";
/// `LINE` in Avro's encoding, after the schema id 1.
const AVRO_BYTES: &[u8] = b"\0\0\0\0\x01\x02\x06tea";

/// Starts a broker whose registry has an HTTP port, and returns its URL too.
pub fn with_http() -> (Broker, String) {
    let process = Process::start(&[("REGISTRY_LISTEN", "127.0.0.1:0")]);
    let url = format!("http://{}", process.port("registry").unwrap());
    (Broker(process), url)
}

fn register(broker: &Broker, subject: &str, schema_type: &str, text: &str) -> Value {
    broker.json(
        &format!("schema register {subject} --type {schema_type}"),
        text.as_bytes(),
    )
}

fn with_field(field: &str) -> String {
    ORDER.replace("}]}", &format!("}},{field}]}}"))
}

fn values(broker: &Broker, topic: &str) -> Vec<Option<Vec<u8>>> {
    broker
        .read(topic)
        .into_values()
        .flatten()
        .map(|it| it.value)
        .collect()
}

#[test]
fn a_subject_is_registered_checked_compared_and_deleted() {
    let broker = Broker::start();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("order.avsc");
    std::fs::write(&file, format!("\u{feff}{ORDER}\r\n")).unwrap();
    let table = broker.run(&format!("schema register o-value {}", file.display()), b"");
    assert_eq!(table, "SUBJECT  VERSION  ID\no-value  1        1\n");
    assert_told(
        &broker.attempt("schema register o-value", ORDER.as_bytes()),
        2,
        "--type",
    );
    assert_told(
        &broker.attempt("schema diff o-value", b""),
        4,
        "no version before 1",
    );

    let breaking = with_field(r#"{"name":"note","type":"string"}"#);
    let checked = broker.attempt("schema check o-value --type avro", breaking.as_bytes());
    assert_told(&checked, 1, "not compatible");
    assert!(
        String::from_utf8_lossy(&checked.stdout).starts_with("READER_FIELD_MISSING_DEFAULT_VALUE")
    );
    assert_told(
        &broker.attempt("schema check o-value --type avro", b"{"),
        1,
        "not compatible",
    );
    assert_told(
        &broker.attempt("schema register o-value --type avro", breaking.as_bytes()),
        1,
        "note",
    );
    let config = broker.json("schema config o-value --compatibility forward", b"");
    assert_eq!(
        config["configs"],
        json!({"compatibility": "FORWARD", "mode": "READWRITE"})
    );
    assert_eq!(
        broker.json("schema check o-value --type avro", breaking.as_bytes())["compatible"],
        true
    );
    assert_eq!(
        register(&broker, "o-value", "avro", &breaking)["version"],
        2
    );
    assert_eq!(
        broker.json("schema config o-value --reset", b"")["configs"]["compatibility"],
        "BACKWARD"
    );

    let diff = broker.run("schema diff o-value", b"");
    assert!(
        diff.starts_with("--- o-value version 1 (id 1)\n+++ o-value version 2 (id 2)\n@@ "),
        "{diff}"
    );
    assert!(
        diff.contains("\n+      \"name\": \"note\",\n") && !diff.contains("\n-"),
        "{diff}"
    );
    assert_eq!(
        broker.run(
            &format!("schema diff o-value --from 1 --file {}", file.display()),
            b""
        ),
        ""
    );
    assert_eq!(broker.run("schema get --id 1 --raw", b""), ORDER);
    let indented = broker.run("schema get o-value", b"");
    assert_eq!(
        register(&broker, "o-value", "avro", &indented)["version"],
        2
    );

    assert_eq!(
        broker.json("schema delete o-value --version latest", b"")["versions"],
        json!([2])
    );
    assert_eq!(
        broker.json("schema list --deleted", b"")["subjects"][0]["version"],
        1
    );
    assert_eq!(
        broker.json("schema list o-value --deleted", b"")["versions"][1]["deleted"],
        true
    );
    assert_eq!(
        broker.json("schema delete o-value --permanent", b"")["versions"],
        json!([1, 2])
    );
    assert_eq!(
        broker.json("schema list --deleted", b""),
        json!({"subjects": []})
    );
    for missing in [
        "get o-value",
        "get --id 1",
        "list o-value",
        "delete o-value",
    ] {
        assert_told(
            &broker.attempt(&format!("schema {missing}"), b""),
            4,
            "not found",
        );
    }
    assert_eq!(broker.run("schema delete o-value --if-exists", b""), "");
}

#[test]
fn references_are_registered_and_followed() {
    let broker = Broker::start();
    register(&broker, "shop/order.proto", "protobuf", PROTO);
    let cart = b"syntax = \"proto3\"; import \"order.proto\"; message Cart { Order first = 1; }";
    assert_told(
        &broker.attempt("schema register c-value --type protobuf", cart),
        1,
        "order.proto",
    );
    broker.run(
        "schema register c-value --type protobuf --reference order.proto=shop/order.proto",
        cart,
    );
    assert_eq!(
        broker.json("schema get c-value", b"")["references"][0]["version"],
        1
    );
    assert_told(
        &broker.attempt("schema delete shop/order.proto", b""),
        1,
        "c-value",
    );

    let line = "{\"first\":{\"id\":1,\"item\":\"tea\"}}\n";
    broker.run("produce c --schema c-value", line.as_bytes());
    assert_eq!(broker.run("consume c --exit-at-end", b""), line);
}

#[test]
fn json_and_csv_are_encoded_and_decoded_in_all_three_formats() {
    let broker = Broker::start();
    let formats: [(&str, &str, &str, &[u8]); 3] = [
        ("avro", ORDER, "", AVRO_BYTES),
        (
            "protobuf",
            PROTO,
            "--message Order",
            b"\0\0\0\0\x02\x02\x02\x08\x01\x12\x03tea",
        ),
        ("json", JSON, "", b"\0\0\0\0\x03{\"id\":1,\"item\":\"tea\"}"),
    ];
    for (topic, text, message, bytes) in formats {
        register(&broker, &format!("{topic}-value"), topic, text);
        let produce = format!("produce {topic} --schema {topic}-value {message}");
        broker.run(&produce, format!("{LINE}\n").as_bytes());
        broker.run(
            &format!("{produce} --json-values"),
            format!("[{LINE}]").as_bytes(),
        );
        broker.run(
            &format!("{produce} --csv --schema-version 1"),
            b"id;item\r\n1;tea\r\n",
        );

        let wrong = broker.attempt(&format!("{produce} --csv"), b"item;id\ntea;1\ntea;many\n");
        assert_told(&wrong, 1, "line 3: the value does not match");
        assert_told(&wrong, 1, "field id");
        assert_eq!(values(&broker, topic), vec![Some(bytes.to_vec()); 3]);
        assert_eq!(
            broker.run(&format!("consume {topic} --exit-at-end"), b""),
            LINE.repeat(3)
        );
    }

    let wrong = broker.attempt(
        "produce lines --schema avro-value",
        format!("{LINE}\n{{\"id\":1}}\n{LINE}").as_bytes(),
    );
    assert_told(
        &wrong,
        1,
        "line 3: the value does not match schema 1: field item",
    );
    assert_eq!(values(&broker, "lines").len(), 1);
    assert_told(
        &broker.attempt("produce new --schema none", b""),
        4,
        "not found",
    );
    assert!(!broker.has_topic("new"));
}

#[test]
fn keys_are_json_or_plain_text_and_tombstones_stay_null() {
    let broker = Broker::start();
    register(&broker, "text", "avro", "\"string\"");
    register(&broker, "long", "avro", "\"long\"");
    register(
        &broker,
        "record",
        "avro",
        r#"{"type":"record","name":"K","fields":[{"name":"id","type":"int"}]}"#,
    );
    for subject in ["text", "long", "record"] {
        broker.run(
            &format!("produce t --csv --key-field id --key-schema {subject}"),
            b"id,a\n42,b\n",
        );
    }
    broker.run(
        "produce t --key ann --key-schema text --schema long --tombstone",
        b"\n",
    );
    let keys = broker.run(r"consume t --exit-at-end --format %k/%K\n", b"");
    assert_eq!(keys, "\"42\"/4\n42/2\n{\"id\":42}/9\n\"ann\"/5\n");
    assert_eq!(values(&broker, "t")[3], None);
    assert_told(
        &broker.attempt("produce t --key ann --key-schema long", b"x\n"),
        2,
        "--key",
    );
}

#[test]
fn every_mode_of_consume_decodes_and_json_output_stays_lossless() {
    let broker = Broker::start();
    register(&broker, "t-value", "avro", ORDER);
    broker.run("topic create t", b"");
    broker.run("queue config q --set share.auto.offset.reset=earliest", b"");
    let record = |value: &[u8]| Record {
        value: Some(value.to_vec()),
        ..Record::text("k", "")
    };
    let by_header = Record {
        headers: vec![(
            "__value_schema_id".to_owned(),
            Some(AVRO_BYTES[..5].to_vec()),
        )],
        ..record(&AVRO_BYTES[5..])
    };
    let records = vec![
        record(AVRO_BYTES),
        by_header,
        record(b"\0\0\0\0\x09unknown"),
        record(b"plain"),
    ];
    send(&broker.producer(&[]), "t", &[(0, records)].into());

    for mode in ["", "--group g", "--queue q"] {
        let output = broker.attempt(&format!("consume t --num 4 {mode}"), b"");
        assert_eq!(String::from_utf8_lossy(&output.stderr), "");
        assert_eq!(
            stdout(output),
            format!("{LINE}{LINE}\0\0\0\0\x09unknown\nplain\n")
        );
    }
    assert_eq!(
        broker
            .run("consume t --num 1 --no-decode --format %v", b"")
            .as_bytes(),
        AVRO_BYTES
    );
    assert_eq!(
        broker.run("consume t --num 1 --format %v{hex}", b""),
        "00000000010206746561"
    );
    assert_eq!(
        broker.json("consume t --num 1", b"")["value_decoded"],
        json!({"id": 1, "item": "tea"})
    );
    let printed = broker.run("consume t --exit-at-end --format json", b"");
    broker.run("produce copy --json", printed.as_bytes());
    assert_eq!(broker.read("copy"), broker.read("t"));

    broker.run(
        "produce broken --raw",
        b"\0\0\0\0\x01\x02\n\0\0\0\0\x01\x02\n",
    );
    let output = broker.attempt("consume broken --exit-at-end", b"");
    assert_told(
        &output,
        0,
        "the value at offset 0 of partition 0 is not decoded",
    );
    assert_eq!(
        (
            output.stdout.len(),
            String::from_utf8_lossy(&output.stderr).lines().count()
        ),
        (14, 1)
    );
}

#[test]
fn another_registry_replaces_the_clusters() {
    let ((other, url), broker) = (with_http(), Broker::start());
    register(&other, "t-value", "avro", ORDER);
    broker.run(
        &format!("produce t --schema t-value --schema-registry {url}"),
        LINE.as_bytes(),
    );
    assert_eq!(
        broker.run("consume t --num 1 --format %v", b"").as_bytes(),
        AVRO_BYTES
    );
    assert_eq!(
        broker.run(&format!("consume t --num 1 --schema-registry {url}/"), b""),
        LINE
    );

    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://ann:hunter2@{}", silent.local_addr().unwrap());
    let output = broker.attempt(
        &format!("consume t --num 1 --timeout 1 --schema-registry {url}"),
        b"",
    );
    // A slow broker ends the command with the same code.
    assert_told(&output, 3, "127.0.0.1");
    assert!(
        output.stdout.is_empty() && !String::from_utf8_lossy(&output.stderr).contains("hunter2")
    );
}

#[test]
fn a_schema_cannot_control_the_terminal() {
    let broker = Broker::start();
    register(&broker, "s", "json", "{\"title\":\"\u{9b}2J\"}");
    let commands = r#""$O" schema get s && "$O" schema get s --raw && "$O" schema get s --format json &&
        "$O" schema export && echo {} | "$O" schema diff s --file -"#;
    let shown = Terminal::start(broker.0.address(), commands).finish();
    assert_eq!(
        (shown.matches("2J").count(), shown.contains('\u{9b}')),
        (5, false),
        "{shown}"
    );
}
