//! The produce and metadata requests of Confluent's REST Proxy, version 2.

use super::client::Http;
use super::kit::{Broker, framed};

fn embedding(broker: &Broker, format: &str) -> Http {
    broker
        .gateway
        .typed(&format!("application/vnd.kafka.{format}.v2+json"))
}

#[test]
fn each_embedded_format_stores_what_confluents_proxy_stores() {
    let broker = Broker::start();
    let cases = [
        (
            "json",
            "",
            r#"{"key": "k", "value": {"a":1}}"#,
            Some(b"\"k\"".to_vec()),
            br#"{"a":1}"#.to_vec(),
        ),
        (
            "binary",
            "",
            r#"{"key": "aw==", "value": "AP8="}"#,
            Some(b"k".to_vec()),
            b"\0\xff".to_vec(),
        ),
        (
            "avro",
            r#""key_schema": $STRING, "value_schema": $V1,"#,
            r#"{"key": "k", "value": {"name": "ann"}}"#,
            Some(framed(1, b"\x02k")),
            framed(2, b"\x06ann"),
        ),
        (
            "jsonschema",
            r#""value_schema": $JSON,"#,
            r#"{"value": {"count":1}}"#,
            None,
            framed(3, br#"{"count":1}"#),
        ),
        (
            "protobuf",
            r#""value_schema": $PROTO,"#,
            r#"{"value": {"name": "ann"}}"#,
            None,
            framed(4, b"\0\x0a\x03ann"),
        ),
    ];
    for (format, schemas, record, key, value) in cases {
        broker.topic(format, 1, &[]);
        let offsets =
            r#"[{"partition": 0, "offset": 0, "error_code": null, "error": null}, {"offset": 1}]"#;
        let script = format!(
            r#"POST /topics/{format} {{{schemas} "records": [{record}, {record}]}} -> {{"offsets": {offsets}}}"#
        );
        embedding(&broker, format).run(&script);
        let stored = broker.batch_at(format, 0).remove(1);
        assert_eq!(
            (stored.key, stored.value),
            (key.map(Into::into), Some(value.into())),
            "{format}"
        );
    }

    broker.registry.run(
        r#"GET /subjects -> ["avro-key", "avro-value", "jsonschema-value", "protobuf-value"]"#,
    );
    embedding(&broker, "avro").run(r#"
        POST /topics/avro {"value_schema_id": 2, "records": [{"value": {"name": "bob"}}]} -> {"offsets": [{"offset": 2}], "key_schema_id": null, "value_schema_id": 2}
        POST /topics/avro {"records": [{"value": {"name": "bob"}}]} -> error 42202
        POST /topics/avro {"value_schema_id": 2, "records": [{"key": "k"}]} -> error 42201
        POST /topics/avro {"value_schema_id": 2, "records": [{"value": {"name": 1}}]} -> error 42203
        POST /topics/avro {"value_schema_id": 3, "records": [{"value": {"count": 1}}]} -> error 42205
        POST /topics/avro {"value_schema": $BROKEN, "records": [{"value": 1}]} -> error 42205
    "#);
    embedding(&broker, "binary")
        .run(r#"POST /topics/binary {"records": [{"value": "%"}]} -> error 422"#);
    embedding(&broker, "xml").run(r#"POST /topics/json {"records": [{"value": 1}]} -> error 415"#);
}

#[test]
fn partitions_and_metadata_have_confluents_shape() {
    let broker = Broker::start_with(&[("TOPICS_AUTO_CREATE", "false")]);
    broker.topic("t", 2, &[("retention.ms", "77000")]);
    embedding(&broker, "json").run(r#"
        POST /topics/t {"records": [{"value": 1, "partition": 1}, {"value": 2, "partition": 0}, {"value": 3, "partition": 1}]} -> {"offsets": [{"partition": 1, "offset": 0}, {"partition": 0, "offset": 0}, {"partition": 1, "offset": 1}]}
        POST /topics/t/partitions/1 {"records": [{"value": 4}]} -> {"offsets": [{"partition": 1, "offset": 2}]}
        POST /topics/t/partitions/2 {"records": [{"value": 4}]} -> error 40402
        POST /topics/none {"records": [{"value": 4}]} -> error 40401
        POST /topics/t {"records": []} -> error 422

        GET /brokers -> {"brokers": [1]}
        GET /topics -> ["t"]
        GET /topics/t -> {"name": "t", "configs": {"retention.ms": "77000"}, "partitions": [{"partition": 0}, {"partition": 1}]}
        GET /topics/t/partitions -> [{"partition": 0}, {"partition": 1}]
        GET /topics/t/partitions/1 -> {"partition": 1, "leader": 1, "replicas": [{"broker": 1, "leader": true, "in_sync": true}]}
        GET /topics/t/partitions/1/offsets -> {"beginning_offset": 0, "end_offset": 3}
        GET /topics/t/partitions/2 -> error 40402
        GET /topics/t/partitions/2/offsets -> error 40402
        GET /topics/none -> error 40401
        POST /consumers/g {} -> error 404 {"message": "~consumer instances"}
        GET /v3/clusters -> error 404 {"message": "~v3"}
    "#);
}

#[test]
fn a_partly_failed_request_is_not_answered_with_200() {
    let broker = Broker::start();
    broker.topic("t", 2, &[("max.message.bytes", "2000")]);
    embedding(&broker, "json").define("LARGE", &"x".repeat(3000)).run(r#"
        POST /topics/t {"records": [{"value": 1, "partition": 0}, {"value": $LARGE, "partition": 1}]} -> error 413 {"offsets": [{"partition": 0, "offset": 0, "error_code": null}, {"offset": null, "error_code": 50002}]}
        GET /v1/topics/t -> {"partitions": [{"end_offset": 1}, {"end_offset": 0}]}
    "#);
}
