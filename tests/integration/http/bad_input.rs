//! Oversized, cut-off and malformed input, and readers that stall.

use std::io::ErrorKind;
use std::net::{Shutdown, TcpListener};

use ottla_protocol::compression::Compression;
use serde_json::json;

use super::gateway_read::subscribe;
use super::kit::Broker;

#[test]
fn a_bad_body_is_rejected_in_the_apis_error_shape_and_changes_nothing() {
    let broker = Broker::start();
    broker.topic("t", 1, &[]);
    let valid = br#"{"schema": "\"string\""}"#;
    let packed = Compression::Gzip.compress(valid);
    // The members of a gzip stream add up: these are 512 MiB.
    let bomb = Compression::Gzip.compress(&vec![b' '; 1 << 20]).repeat(512);
    for (http, line) in [
        (&broker.registry, "POST /subjects/s/versions"),
        (&broker.gateway, "POST /v1/topics/t/records"),
    ] {
        http.with("content-length", "99000000000")
            .send(line, "")
            .assert("error 413");
        http.with("content-encoding", "br")
            .send(line, valid)
            .assert("error 415");
        http.send(line, b"{\"schema\": \"\xff\"}")
            .assert("error 400");
        http.send(line, "[".repeat(100_000)).assert("error 400");

        let gzip = http.with("content-encoding", "gzip");
        gzip.send(line, &bomb).assert("error 413");
        gzip.send(line, valid).assert("error 400");
        gzip.send(line, &packed[..packed.len() - 4])
            .assert("error 400");

        let chunk = [format!("{:x}\r\n", valid.len()).as_bytes(), valid, b"\r\n"].concat();
        for (http, body) in [
            (http.with("content-length", "1000"), &valid[..]),
            (http.with("transfer-encoding", "chunked"), &chunk[..]),
        ] {
            let mut cut_off = http.begin(line, body);
            cut_off.socket().shutdown(Shutdown::Write).unwrap();
            cut_off
                .response()
                .assert(r#"error 400 {"message": "~cut off"}"#);
        }
    }
    broker
        .gateway
        .send(
            "POST /v1/topics/t/records?format=lines",
            "x\n".repeat(100_001),
        )
        .assert("error 413");

    broker.registry.run("GET /subjects -> []");
    assert_eq!(broker.process.connect().produce("t", 0, 1, 1), 0);
}

#[test]
fn a_huge_deep_or_self_referring_schema_is_rejected() {
    let broker = Broker::start();
    let nested = |open: &str, middle: &str, close: &str| {
        format!("{}{middle}{}", open.repeat(20_000), close.repeat(20_000))
    };
    for (schema_type, schema, expected) in [
        (
            "AVRO",
            format!(r#"{{"type":"string","doc":"{}"}}"#, "x".repeat(1 << 20)),
            "error 42209",
        ),
        (
            "AVRO",
            nested(r#"{"type":"array","items":"#, r#""int""#, "}"),
            "error 42201",
        ),
        (
            "AVRO",
            r#"{"type":"record","name":"1st","fields":[]}"#.to_owned(),
            "error 42201",
        ),
        (
            "AVRO",
            r#"{"type":"record","name":"R","fields":[{"name":"a","type":"int","default":"x"}]}"#
                .to_owned(),
            "error 42201",
        ),
        ("JSON", nested(r#"{"not":"#, "{}", "}"), "error 42201"),
        ("JSON", r#"{"type":"text"}"#.to_owned(), "error 42201"),
        ("PROTOBUF", nested("message M { ", "", "}"), "error 42201"),
        ("PROTOBUF", "AAAA".to_owned(), "error 42201"),
    ] {
        let body = json!({"schema": schema, "schemaType": schema_type});
        broker
            .registry
            .send("POST /subjects/s/versions", body.to_string())
            .assert(expected);
    }
    broker.registry.run(r#"
        POST /subjects/s/versions {"schema": $V1, "references": [{"name": "self", "subject": "s", "version": 1}]} -> error 42201
        GET /subjects -> []
    "#);
}

#[test]
fn a_remote_reference_is_never_fetched() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    server.set_nonblocking(true).unwrap();
    let schema = json!({"$ref": format!("http://{}/item.json", server.local_addr().unwrap())});
    let broker = Broker::start();
    let registry = broker.registry.define("REMOTE", &schema.to_string());
    registry.run(r#"POST /subjects/s/versions {"schema": $REMOTE, "schemaType": "JSON"} -> error 42201 {"message": "~item.json"}"#);
    assert_eq!(server.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[test]
fn a_stalled_stream_or_body_delays_no_other_client_and_loses_nothing() {
    // More than the socket buffers of the stalled reader hold.
    const RECORDS: i64 = 24;
    let broker = Broker::start();
    let mut client = broker.topic("t", 1, &[]);
    let mut stalled = subscribe(&broker.gateway, "/v1/topics/t/events", "0:0");
    let _slow_bodies = [
        (&broker.registry, "POST /subjects/s/versions"),
        (&broker.gateway, "POST /v1/topics/t/records"),
    ]
    .map(|(http, line)| http.with("content-length", "1000").begin(line, "{"));

    for offset in 0..RECORDS {
        assert_eq!(client.produce("t", 0, 1, 500_000), offset);
    }
    broker
        .registry
        .run(r#"POST /subjects/s/versions {"schema": $V1} -> {"id": 1}"#);
    let mut other = subscribe(
        &broker.gateway,
        "/v1/topics/t/events",
        &format!("0:{RECORDS}"),
    );
    broker
        .gateway
        .run(r#"POST /v1/topics/t/records 1 -> {"count": 1}"#);
    assert_eq!(other.event().data["offset"], RECORDS);

    for offset in 0..=RECORDS {
        assert_eq!(stalled.event().data["offset"], offset);
    }
}
