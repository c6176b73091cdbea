//! Every writer warns about records that are not encoded as the topic's subjects describe.

use std::io::Write;

use super::kit::{Broker, framed};
use crate::support::cli::ottla;
use crate::support::terminal::Terminal;

/// Starts a broker whose topic `t` has subjects for keys and values.
fn start() -> Broker {
    let broker = Broker::start();
    broker.registry.run(
        r#"
        POST /subjects/t-key/versions {"schema": "\"int\""} -> {"id": 1}
        POST /subjects/t-value/versions {"schema": $STRING} -> {"id": 2}
    "#,
    );
    broker.topic("t", 1, &[]);
    broker
}

/// Runs a command that must succeed, and returns its stderr.
fn warnings(broker: &Broker, line: &str, input: &[u8]) -> String {
    let output = ottla(
        broker.process.address(),
        &Vec::from_iter(line.split(' ')),
        input,
    );
    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{line}: {errors}");
    errors
}

#[test]
fn produce_names_the_subject_and_the_option_once_for_each_unencoded_part() {
    let broker = start();
    let (key, value) = ("pass --key-schema t-key", "pass --schema t-value");
    for (flags, input, expected) in [
        ("--key 4711 --tombstone", &b"\n"[..], &[key][..]),
        ("-K :", b"1:a\n2:b\n", &[key, value]),
        ("--csv --key-field id", b"id,n\n1,2\n", &[key, value]),
        ("--json", br#"{"key": null, "value": "a"}"#, &[value]),
        ("--file -", b"a", &[value]),
        ("--key 1 --schema t-value", b"\"a\"\n", &[key]),
        ("--key 1 --key-schema t-key --tombstone", b"\n", &[]),
        ("--key a --key-schema t-value --tombstone", b"\n", &[key]),
        ("--file -", &framed(999, b"a"), &[value]),
        ("--file - --header __value_schema_id=junk", b"a", &[value]),
        ("--file -", &framed(2, b"\x02a"), &[]),
    ] {
        let said = warnings(&broker, &format!("produce t {flags}"), input);
        assert_eq!(said.lines().count(), expected.len(), "{flags}: {said}");
        assert!(expected.iter().all(|it| said.contains(it)), "{said}");
    }

    broker.topic("plain", 1, &[]);
    assert_eq!(warnings(&broker, "produce plain --key 1", b"a\n"), "");
}

#[test]
fn the_subject_is_that_of_the_topics_context_and_must_have_a_version() {
    let broker = start();
    broker.topic(
        "u",
        1,
        &[("confluent.schema.validation.context.name", "shop")],
    );
    broker.registry.run(
        r#"
        POST /subjects/u-key/versions {"schema": $STRING} -> {"id": 2}
        POST /subjects/:.shop:u-value/versions {"schema": $STRING} -> {"id": 1}
        GET /topics/u/subjects -> {"key": null, "value": {"subject": ":.shop:u-value", "ids": [1]}}
        DELETE /subjects/t-key -> [1]
        GET /topics/t/subjects -> {"key": null, "value": {"subject": "t-value", "ids": [2]}}
    "#,
    );
}

#[test]
fn a_tombstone_warns_of_keys_with_an_earlier_schema() {
    let broker = start();
    broker
        .registry
        .run(r#"POST /subjects/t-key/versions {"schema": "\"long\""} -> {"id": 3}"#);
    let erase = "produce t --key 1 --key-schema t-key --tombstone";
    assert!(warnings(&broker, erase, b"\n").contains("--key-schema-version"));
    let exact = format!("{erase} --key-schema-version 1");
    assert_eq!(warnings(&broker, &exact, b"\n"), "");
}

#[test]
fn a_terminal_is_asked_first() {
    let broker = start();
    let commands = "! $O produce t --key 1 --tombstone && $O consume t --exit-at-end --format %k=";
    let mut terminal = Terminal::start(broker.process.address(), commands);
    terminal.keyboard.write_all(b"n\n\n").unwrap();
    let screen = terminal.finish();
    assert!(screen.contains("--key-schema t-key"), "{screen}");
    assert!(
        screen.contains("not confirmed") && !screen.contains("1="),
        "{screen}"
    );
}

#[test]
fn both_http_apis_warn() {
    let broker = start();
    broker.gateway.run(
        r#"
        POST /v1/topics/t/records?format=json "a" -> {"count": 1, "warnings": ["~pass schema=t-value"]}
        POST /v1/topics/t/records?format=json&schema=t-value "a" -> {"count": 1, "warnings": "-"}
        POST /v1/topics/t/records?format=records {"records": [{"key": "1", "value": null}]} -> {"warnings": ["~pass key_schema=t-key"]}
    "#,
    );
    for (id, warnings) in [(2, r#""-""#), (1, r#"["~foreign schema id 1"]"#)] {
        let response = broker
            .gateway
            .send("POST /v1/topics/t/records?format=raw", framed(id, b"\x02a"));
        response.assert(&format!(r#"{{"warnings": {warnings}}}"#));
    }
    let proxy = broker.gateway.typed("application/vnd.kafka.json.v2+json");
    proxy
        .run(r#"POST /topics/t {"records": [{"value": 1}]} -> {"warnings": ["~value_schema_id"]}"#);
}

#[test]
fn an_import_warns() {
    let broker = start();
    broker.topic("plain", 1, &[]);
    warnings(&broker, "produce plain", b"a\n");
    let export = ottla(broker.process.address(), &["topic", "export", "plain"], b"");
    let said = warnings(&broker, "topic import - --as t", &export.stdout);
    assert!(said.contains("subject t-value"), "{said}");
}
