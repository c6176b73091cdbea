//! What `consume` and the gateway show for records that name a schema.

use super::kit::{Broker, framed};
use crate::support::cli::{ottla, output_text};

fn put(broker: &Broker, topic: &str, value: &[u8]) {
    let line = format!("POST /v1/topics/{topic}/records?format=raw");
    broker.gateway.send(&line, value).assert(r#"{"count": 1}"#);
}

#[test]
fn an_id_is_looked_up_in_the_context_of_the_topic() {
    let broker = Broker::start();
    broker.registry.run(
        r#"
        POST /subjects/validated-value/versions {"schema": $STRING} -> {"id": 1}
        POST /subjects/named-value/versions {"schema": $STRING} -> {"id": 1}
        POST /subjects/:.shop:shop.User/versions {"schema": $V1} -> {"id": 1}
    "#,
    );
    let configs = [
        ("confluent.schema.validation.context.name", "shop"),
        (
            "confluent.value.subject.name.strategy",
            "RecordNameStrategy",
        ),
        ("confluent.value.schema.validation", "true"),
    ];
    for (topic, config_count, json) in [
        ("validated", 3, r#"{"name":"ann"}"#),
        ("configured", 1, r#"{"name":"ann"}"#),
        ("named", 1, r#""ann""#),
        ("plain", 0, r#""ann""#),
    ] {
        broker.topic(topic, 1, &configs[..config_count]);
        put(&broker, topic, &framed(1, b"\x06ann"));
        let printed = output_text(
            broker.process.address(),
            &["consume", topic, "--exit-at-end"],
            b"",
        );
        assert_eq!(printed.trim(), json, "{topic}");
        broker.gateway.run(&format!(
            r#"GET /v1/topics/{topic}/records?decode=true -> {{"records": [{{"value": {json}, "warnings": "-"}}]}}"#
        ));
    }
}

#[test]
fn an_ambiguous_value_is_reported_or_exact_and_filters_see_it_bare() {
    let broker = Broker::start();
    let union = r#"{"type":"record","name":"R","fields":[{"name":"n","type":["int","long"]}]}"#;
    broker.registry.define("UNION", union).run(
        r#"
        POST /subjects/t-value/versions {"schema": $UNION} -> {"id": 1}
        POST /subjects/other/versions {"schema": $PROTO, "schemaType": "PROTOBUF"} -> {"id": 2}
    "#,
    );
    broker.topic("t", 1, &[]);
    let long = framed(1, b"\x02\x0a");
    for value in [&long[..], &long, &framed(2, b"\x02\x02"), b"null"] {
        put(&broker, "t", value);
    }
    broker.gateway.run(
        r#"
        GET /v1/topics/t/records?decode=true&limit=1 -> {"records": [{"value": {"n": 5}, "value_schema_id": 1, "warnings": ["~exact=true"]}]}
        GET /v1/topics/t/records?decode=true&exact=true&limit=1 -> {"records": [{"value": {"n": {"long": 5}}, "warnings": "-"}]}
        GET /v1/topics/t/records?decode=true&from=0:2 -> {"records": [{"value_message": "shop.Second"}, {"value": null, "value_is_json": true}]}
        GET /v1/topics/t/records?exact=true -> error 400
    "#,
    );
    for (flags, json, records, warnings) in [
        (&["n=5"][..], r#"{"n":5}"#, 2, 1),
        (&["n=5", "--exact"], r#"{"n":{"long":5}}"#, 2, 0),
        (&["count=0", "--exact"], r#"{"count":0}"#, 1, 0),
    ] {
        let arguments = [&["consume", "t", "--exit-at-end", "--filter"], flags].concat();
        let output = ottla(broker.process.address(), &arguments, b"");
        let [out, errors] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
        assert_eq!(out, format!("{json}\n").repeat(records), "{errors}");
        assert_eq!(errors.matches("--exact").count(), warnings, "{errors}");
    }
}

#[test]
fn what_would_be_read_as_another_record_is_reported() {
    let broker = Broker::start();
    broker.registry.run(
        r#"
        POST /subjects/text/versions {"schema": $STRING} -> {"id": 1}
        POST /subjects/proto/versions {"schema": $PROTO, "schemaType": "PROTOBUF"} -> {"id": 2}
        POST /subjects/:.shop:user/versions {"schema": $V1} -> {"id": 1}
    "#,
    );
    broker.topic("t", 1, &[]);
    put(&broker, "t", &framed(2, b"\x02\x02"));
    broker.gateway.run(
        r#"
        POST /v1/topics/t/records?schema=:.shop:user {"name": "ann"} -> {"warnings": ["~would be decoded"]}
    "#,
    );
    let encoded = r#"{"key_base64":"AAAAAAECYQ==","value_base64":"AAAAAAECYQ=="}"#;
    for (line, input, expected) in [
        ("consume t --num 1", "", "the message shop.Second"),
        (
            "produce t --schema :.shop:user",
            r#"{"name":"ann"}"#,
            "would be decoded",
        ),
        (
            "produce t --json --key-schema text",
            encoded,
            "omit --key-schema",
        ),
        ("produce t --json --schema text", encoded, "omit --schema"),
    ] {
        let arguments: Vec<_> = line.split(' ').collect();
        let output = ottla(broker.process.address(), &arguments, input.as_bytes());
        let errors = String::from_utf8(output.stderr).unwrap();
        assert!(errors.contains(expected), "{line}: {errors}");
    }
}
