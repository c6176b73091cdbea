//! Every field and parameter of a write has an effect or is reported.

use serde_json::json;

use super::kit::{Broker, framed};

#[test]
fn what_has_no_effect_is_refused_or_causes_a_warning() {
    let broker = Broker::start();
    broker.topic("t", 1, &[]);
    broker.topic("stamped", 1, &[("message.timestamp.type", "LogAppendTime")]);
    broker.gateway.run(r#"
        POST /v1/topics/stamped/records 1 -> {"warnings": "-"}
        POST /v1/topics/stamped/records?format=records {"records": [{"value": 1, "timestamp": 1706695200000}]} -> {"warnings": ["~LogAppendTime"]}
        POST /v1/topics/t/records?format=records {"records": [{"value": 1, "timestamp": 1706695200}]} -> {"warnings": ["~looks like seconds"]}
        POST /v1/topics/t/records?key=a 1 -> {"warnings": "-"}
        POST /v1/topics/t/records?schema_version=1&message=M&key_message=K 1 -> {"warnings": ["~schema_version", "~message", "~key_message"]}
        POST /v1/topics/t/records?separator=;&header=X-Absent&key=a&key=b 1 -> {"warnings": ["~key is repeated", "~separator", "~X-Absent"]}
        POST /v1/topics/t/records?key=a&key_field=id {"id": 1.5} -> {"warnings": ["~key has no effect", "~rules=cli"]}
        POST /v1/topics/t/records?format=csv&decimal_comma=true a -> error 400 {"message": "~decimal_comma needs"}
        POST /v1/topics/t/records {"a": NaN} -> error 400 {"message": "~NaN is not a JSON number"}
        POST /v1/topics/t/records?format=records {"records": [{"key": "a", "value": null}]} -> {"warnings": "-"}
        POST /v1/topics/t/records?format=records {"records": [{"key": "a"}, {"key": "b"}]} -> {"warnings": ["~record 0: it has no value", "~: 1"]}
        POST /v1/topics/t/records?format=records {"records": [{"key": "a", "value_error": "x"}]} -> error 400
        PUT /v1/groups/g/offsets {"offsets": [{"topic": "t", "partition": 0, "offset": 1}, {"topic": "t", "partition": 0, "offset": 2}]} -> {"warnings": ["~repeated"]}
        POST /v1/queues/q/topics/t/receive {"limit": 5} -> {"warnings": ["~body has no effect"]}
    "#);
    let line = format!("POST /v1/queues/q/acknowledge?{}", "receipt=x&".repeat(101));
    broker
        .gateway
        .send(&line, "")
        .assert(r#"error 400 {"message": "~100 parameters"}"#);

    broker.gateway.typed("application/vnd.kafka.json.v2+json").run(r#"
        POST /topics/t {"records": [{"key": "a", "value": null}]} -> {"warnings": "-"}
        POST /topics/t {"records": [{"key": "a"}]} -> {"warnings": ["~tombstone"]}
        POST /topics/t {"records": [{"key": "a", "Value": 1}]} -> error 422 {"message": "~`Value`"}
        POST /topics/t {"records": [{"Key": "a", "value": 1, "headers": []}]} -> {"warnings": ["~`Key`", "~`headers`"]}
        POST /topics/t?async=true {"schema": "", "value_schema_id": 1, "records": [{"value": 1}]} -> {"warnings": ["~`async`", "~`schema`", "~value_schema_id"]}
        POST /topics/t/partitions/0 {"records": [{"value": 1, "partition": 3}]} -> {"warnings": ["~partition"]}
        POST /topics/t?dry_run=true {"records": [{"value": 1}]} -> error 400
    "#);
}

#[test]
fn the_route_or_a_parameter_selects_how_a_decimal_string_is_read() {
    let broker = Broker::start();
    broker.topic("t", 1, &[]);
    let decimal = r#"{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}"#;
    let proxy = broker.gateway.typed("application/vnd.kafka.avro.v2+json");
    proxy.define("DECIMAL", decimal).run(r#"
        POST /topics/t {"value_schema": $DECIMAL, "records": [{"value": "1"}]} -> {"warnings": ["~0.49"]}
        POST /v1/topics/t/records?schema=t-value&json_encoding=avro "1" -> {"count": 1}
        POST /v1/topics/t/records?schema=t-value&json_encoding=plain "1" -> {"warnings": "-"}
        POST /v1/topics/t/records?schema=t-value "N/A" -> error 42203
        POST /v1/topics/t/records?key_schema=t-value&key=N/A 1 -> error 42203
    "#);
    for (offset, cents) in (0..).zip([49, 49, 100]) {
        assert_eq!(broker.values_at("t", offset), [framed(1, &[cents])]);
    }
}

#[test]
fn records_that_were_read_are_written_back_unchanged() {
    let broker = Broker::start();
    let registry = broker.registry.define("OPTION", r#"["null","string"]"#);
    registry.run(r#"POST /subjects/s/versions {"schema": $OPTION} -> {"id": 1}"#);
    let plain = json!([{"key": "k", "value": "\"quoted\""}, {"value": "null"}, {"value": "text"}, {"value": null}]);
    let avro = json!([{"value": "\0\0\0\0\u{1}\0"}, {"value": "\0\0\0\0\u{1}\u{2}\u{2}a"}, {"value": null}]);

    for (topic, records, schema) in [("plain", plain, ""), ("avro", avro, "&schema=s")] {
        broker.topic(topic, 1, &[]);
        let write = |query: &str, body: &str| {
            broker.gateway.send(
                &format!("POST /v1/topics/{topic}/records?format=records{query}"),
                body,
            )
        };
        let stored = |offset| {
            let records = broker.batch_at(topic, offset).into_iter();
            records
                .map(|it| (it.key, it.value, it.timestamp))
                .collect::<Vec<_>>()
        };
        write("", &json!({ "records": records }).to_string()).assert(r#"{"warnings": "-"}"#);
        let [raw, decoded] = [false, true].map(|it| {
            broker
                .gateway
                .get(&format!("/v1/topics/{topic}/records?decode={it}"))
                .body
        });

        for (query, page) in [("", &raw), (schema, &decoded)] {
            let copy = write(query, page).assert(r#"{"warnings": "*"}"#);
            assert_eq!(
                stored(copy["batches"][0]["offset"].as_i64().unwrap()),
                stored(0),
                "{page}"
            );
        }
        if !schema.is_empty() {
            write("", &decoded).assert(r#"error 400 {"message": "~pass the parameter schema"}"#);
        }
    }
}
