//! `POST /v1/topics/{topic}/records`, checked with a Kafka client where the bytes matter.

use ottla_protocol::compression::Compression;
use ottla_state::access::Quota;

use super::kit::{Broker, framed};
use crate::security::requests::set_quota;

const NDJSON: &str = "application/x-ndjson";
const RECORDS: &str = "application/vnd.ottla.records+json";

#[test]
fn each_body_format_becomes_records() {
    let broker = Broker::start();
    broker.topic("t", 1, &[]);
    /// The media type, the query, the body and the stored values.
    type Case<'a> = (&'a str, &'a str, &'a [u8], &'a [&'a [u8]]);
    let cases: [Case<'_>; 8] = [
        (
            "application/json",
            "",
            br#"{"a": 1.50}"#,
            &[br#"{"a": 1.50}"#],
        ),
        ("application/cloudevents+json", "", b"[1, 2]", &[b"[1, 2]"]),
        (
            NDJSON,
            "",
            b"{\"a\":1}\r\n\n2\r3",
            &[br#"{"a":1}"#, b"2", b"3"],
        ),
        (
            "text/csv; charset=utf-8",
            "",
            b"a,b\r\n1,\"x,\"\"y\"\"\"\r\n",
            &[br#"{"a":"1","b":"x,\"y\""}"#],
        ),
        (
            "text/plain",
            "?format=csv&separator=;",
            b"a;b\n1;2",
            &[br#"{"a":"1","b":"2"}"#],
        ),
        (
            "text/plain",
            "?format=lines",
            b"one\r\n\xef\xbb\xbftwo\rthree\n",
            &[b"one", b"two", b"three"],
        ),
        ("application/octet-stream", "", b"\0\xff\n", &[b"\0\xff\n"]),
        (
            RECORDS,
            "",
            br#"{"records": [{"value": "text"}, {"value": {"a": 1}}, {"value_base64": "/w=="}]}"#,
            &[b"text", br#"{"a": 1}"#, b"\xff"],
        ),
    ];
    let mut offset = 0;
    for (media_type, query, body, values) in cases {
        let (line, count) = (format!("POST /v1/topics/t/records{query}"), values.len());
        let plain = broker.gateway.typed(media_type);
        for (http, body) in [
            (
                plain.with("content-encoding", "gzip"),
                Compression::Gzip.compress(body),
            ),
            (plain, body.to_vec()),
        ] {
            let expected = format!(
                r#"{{"count": {count}, "batches": [{{"partition": 0, "offset": {offset}, "count": {count}}}]}}"#
            );
            http.send(&line, body).assert(&expected);
            assert_eq!(broker.values_at("t", offset), values, "{media_type}{query}");
            offset += i64::try_from(count).unwrap();
        }
    }
}

#[test]
fn keys_partitions_and_chosen_headers_are_stored() {
    let broker = Broker::start();
    broker.topic("t", 1, &[]);
    let webhook = broker
        .gateway
        .with("x-event", "push")
        .with("x-other", "1")
        .with("cookie", "secret");
    webhook.run(r#"
        POST /v1/topics/t/records?header=X-Event&header=X-Absent&key=a%20b {} -> {"count": 1}
        POST /v1/topics/t/records?key_field=user.id {"user": {"id": "ann"}} -> {"count": 1}
        POST /v1/topics/t/records?format=records {"records": [{"key": "gone", "timestamp": 5, "headers": [{"name": "h", "value_base64": "/w=="}]}]} -> {"count": 1}
        POST /v1/topics/t/records?header=Cookie {} -> error 400
        POST /v1/topics/t/records?header=authorization {} -> error 400
        GET /v1/topics/t/records -> {"records": [{"key": "a b", "headers": [{"name": "X-Event", "value": "push"}]}, {"key": "ann", "headers": []}, {"key": "gone", "value": null, "timestamp": 5, "headers": [{"name": "h", "value_base64": "/w=="}]}]}
    "#);

    // Kafka's murmur2 hashes of these keys are -790332482 and 479470107.
    broker.topic("wide", 7, &[]);
    let partition = |hash: i32| (hash & i32::MAX) % 7;
    broker.gateway.run(&format!(
        r#"
        POST /v1/topics/wide/records?key=foobar 1 -> {{"batches": [{{"partition": {}}}]}}
        POST /v1/topics/wide/records?key=abc 1 -> {{"batches": [{{"partition": {}}}]}}
        POST /v1/topics/wide/records?key=abc&partition=5 1 -> {{"batches": [{{"partition": 5}}]}}
    "#,
        partition(-790_332_482),
        partition(479_470_107)
    ));
}

#[test]
fn an_invalid_request_writes_nothing_and_names_the_place() {
    let broker = Broker::start();
    broker.topic("t", 1, &[]);
    for (query, body, expected) in [
        (
            "format=ndjson",
            "1\n2\n{\n",
            r#"error 400 {"message": "~Line 3"}"#,
        ),
        (
            "format=csv",
            "a,b\n1,2\n3\n",
            r#"error 400 {"message": "~Line 3"}"#,
        ),
        (
            "format=csv",
            "a\n1\n\"open\n",
            r#"error 400 {"message": "~Line 3"}"#,
        ),
        (
            "format=ndjson&key_field=id",
            "{\"id\":1}\n{}",
            r#"error 400 {"message": "~Line 2"}"#,
        ),
        (
            "format=records",
            r#"{"records": [{"value": 1}, {"payload": 2}]}"#,
            r#"error 400 {"message": "~Record 1"}"#,
        ),
        ("format=json", "1 2", "error 400"),
        ("format=xml", "1", "error 400"),
        ("shard=0", "1", r#"error 400 {"message": "~shard"}"#),
        ("partition=1", "1", "error 40402"),
    ] {
        broker
            .gateway
            .send(&format!("POST /v1/topics/t/records?{query}"), body)
            .assert(expected);
    }
    broker.gateway.run(r#"
        GET /v1/topics/t -> {"name": "t", "partitions": [{"partition": 0, "leader": 1, "start_offset": 0, "end_offset": 0}]}
        POST /v1/topics/a%20b/records 1 -> error 400
        POST /v1/topics/new/records 1 -> error 40401
        GET /v1/topics/new -> error 40401
        GET /v1/topics -> {"topics": ["t"]}
        POST /v1/topics/new/records?create=true 1 -> {"count": 1}
        DELETE /v1/topics/t -> error 405
        GET /v1/openapi.json -> {"openapi": "*"}
    "#);
}

#[test]
fn schemas_encode_and_decode_on_request() {
    let broker = Broker::start();
    broker.topic("t", 1, &[]);
    broker.registry.run(
        r#"
        POST /subjects/avro/versions {"schema": $V1} -> {"id": 1}
        POST /subjects/avro/versions {"schema": $V2} -> {"id": 2}
        POST /subjects/json/versions {"schema": $JSON, "schemaType": "JSON"} -> {"id": 3}
        POST /subjects/proto/versions {"schema": $PROTO, "schemaType": "PROTOBUF"} -> {"id": 4}
        POST /subjects/key/versions {"schema": $STRING} -> {"id": 5}
    "#,
    );
    let cases = [
        (
            "schema=avro&key_schema=key&key=k",
            r#"{"name": "ann"}"#,
            framed(2, b"\x06ann\0"),
        ),
        (
            "schema=avro&schema_version=1",
            r#"{"name": "ann"}"#,
            framed(1, b"\x06ann"),
        ),
        (
            "schema=avro&format=csv",
            "age,name\n3,bob",
            framed(2, b"\x06bob\x06"),
        ),
        (
            "schema=json",
            r#"{"count":1}"#,
            framed(3, br#"{"count":1}"#),
        ),
        (
            "schema=proto",
            r#"{"name": "ann"}"#,
            framed(4, b"\0\x0a\x03ann"),
        ),
        (
            "schema=proto&message=shop.Second",
            r#"{"count": 7}"#,
            framed(4, b"\x02\x02\x08\x07"),
        ),
    ];
    for (offset, (query, body, value)) in (0..).zip(cases) {
        broker
            .gateway
            .send(&format!("POST /v1/topics/t/records?{query}"), body)
            .assert(r#"{"count": 1}"#);
        assert_eq!(broker.values_at("t", offset), [value], "{query}");
    }
    assert_eq!(
        broker.batch_at("t", 0)[0].key.as_deref(),
        Some(&framed(5, b"\x02k")[..])
    );

    for value in [framed(9, b""), framed(1, b"\x7f"), b"[1]".to_vec()] {
        broker
            .gateway
            .send("POST /v1/topics/t/records?format=raw", value)
            .assert(r#"{"count": 1}"#);
    }
    broker.gateway.run(r#"
        POST /v1/topics/t/records?schema=avro {"name": 1} -> error 42203 {"message": "~field name"}
        POST /v1/topics/t/records?schema=json {} -> error 42203 {"message": "~count"}
        POST /v1/topics/t/records?schema=none {} -> error 42205 {"message": "~none"}
        GET /v1/topics/t/records?decode=true&limit=3 -> {"records": [{"key": "k", "value": {"name": "ann", "age": 0}}, {"value": {"name": "ann", "age": "-"}}, {"value": {"name": "bob", "age": 3}}]}
        GET /v1/topics/t/records?decode=true&from=0:3&limit=3 -> {"records": [{"value": {"count": 1}}, {"value": {"name": "ann"}}, {"value": {"count": 7}}]}
        # A record that does not decode does not stop the reader.
        GET /v1/topics/t/records?decode=true&from=0:6 -> {"records": [{"value_base64": "AAAAAAk=", "value_error": "~9"}, {"value_error": "*"}, {"value": [1]}]}
    "#);

    broker.topic(
        "checked",
        1,
        &[("confluent.value.schema.validation", "true")],
    );
    broker
        .registry
        .run(r#"POST /subjects/checked-value/versions {"schema": $V1} -> {"id": 1}"#);
    broker.gateway.run(r#"
        POST /v1/topics/checked/records {"name": "ann"} -> error 422 {"message": "~names no schema"}
        POST /v1/topics/checked/records?schema=checked-value {"name": "ann"} -> {"batches": [{"offset": 0}]}
    "#);
}

#[test]
fn batches_fit_the_topics_limit_and_a_partial_failure_reports_what_is_durable() {
    let broker = Broker::start();
    broker.topic("t", 1, &[("max.message.bytes", "2000")]);
    let lines: Vec<_> = (0..60).map(|number| format!("{number:0200}")).collect();
    broker
        .gateway
        .send("POST /v1/topics/t/records?format=lines", lines.join("\n"))
        .assert(r#"{"count": 60}"#);
    let page = broker
        .gateway
        .get("/v1/topics/t/records")
        .assert(r#"{"next": "~0:60@"}"#);
    let values: Vec<_> = page["records"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["value"].as_str().unwrap())
        .collect();
    assert_eq!(values, lines);

    let large = "x".repeat(3000);
    broker
        .gateway
        .send("POST /v1/topics/t/records?format=raw", &large)
        .assert(r#"error 413 {"batches": "-"}"#);
    let response = broker.gateway.send(
        "POST /v1/topics/t/records?format=lines",
        format!("small\n{large}\nsmall"),
    );
    response
        .assert(r#"error 413 {"batches": [{"offset": 60, "count": 1}], "unconfirmed": [1, 2]}"#);
    broker
        .gateway
        .run(r#"POST /v1/topics/t/records 1 -> {"batches": [{"offset": 61}]}"#);
}

#[test]
fn a_caller_over_its_quota_is_told_when_to_retry_and_nothing_is_written() {
    let broker = Broker::start();
    let mut kafka = broker.topic("t", 1, &[]);
    set_quota(
        &mut kafka,
        ("client-id", "ottla"),
        Quota::ProducedBytes,
        Some(1000.0),
    );
    let post = |bytes| {
        broker
            .gateway
            .send("POST /v1/topics/t/records?format=raw", vec![0; bytes])
    };
    assert_eq!(post(200_000).status, 200);

    let refused = post(1);
    let seconds: u32 = refused.header("retry-after").unwrap().parse().unwrap();
    assert!(
        refused.status == 429 && (100..=200).contains(&seconds),
        "{}",
        refused.body
    );
    assert_eq!(kafka.produce("t", 0, 1, 1), 1);
}
