//! Schema validation of the batches that Kafka clients produce.

use bytes::Bytes;
use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::InitProducerIdRequest;
use ottla_protocol::record::{BatchBuilder, NewRecord, Producer};

use super::kit::{Broker, batch_of, framed};
use crate::security::requests::{OK, TOPIC, set_config};
use crate::support::client::{Client, produce};

const VALUES: (&str, &str) = ("confluent.value.schema.validation", "true");
const PAYLOADS: (&str, &str) = ("ottla.value.schema.payload.validation", "true");
/// An Avro string, which is also a `shop.User` of version 1.
const ANN: &[u8] = b"\x06ann";
/// The version byte and the GUID of the Avro schema `"string"`.
const STRING_GUID: &[u8] = b"\x01\x09\x5d\x71\xcf\x12\x55\x6b\x9d\x5e\x33\x0a\xd5\x75\xb3\xdf\x5d";

/// The batch's offset, or the index and the message of each invalid record.
type Outcome = Result<i64, Vec<(i32, String)>>;

fn send_batch(client: &mut Client, topic: &str, batch: Bytes) -> Outcome {
    let response = client.ask(&produce(topic, 0, -1, batch));
    let partition = &response.responses[0].partition_responses[0];
    if partition.error_code == OK {
        return Ok(partition.base_offset);
    }
    assert_eq!(
        partition.error_code,
        ErrorCode::INVALID_RECORD,
        "{partition:?}"
    );
    let errors = partition.record_errors.iter();
    let errors: Vec<_> = errors
        .map(|it| {
            (
                it.batch_index,
                it.batch_index_error_message.as_deref().unwrap().to_owned(),
            )
        })
        .collect();
    let message = partition.error_message.as_deref().unwrap();
    assert!(
        message.contains(&errors[0].1),
        "most clients show only this: {message}"
    );
    Err(errors)
}

fn send(client: &mut Client, topic: &str, record: NewRecord<'_>) -> Outcome {
    send_batch(
        client,
        topic,
        batch_of(BatchBuilder::new(Compression::None), &[record]),
    )
}

fn valued(value: &[u8]) -> NewRecord<'_> {
    NewRecord {
        value: Some(value),
        ..NewRecord::default()
    }
}

/// Checks that a record was accepted if `reason` is empty, and otherwise rejected with that text.
#[track_caller]
fn assert_outcome(outcome: &Outcome, reason: &str) {
    let is_expected = match outcome {
        Ok(_) => reason.is_empty(),
        Err(errors) => !reason.is_empty() && errors[0].1.contains(reason),
    };
    assert!(is_expected, "expected {reason:?}, got {outcome:?}");
}

#[test]
fn an_id_must_belong_to_the_subject_of_the_key_or_value() {
    let broker = Broker::start();
    for (vendor, suffix) in [
        ("confluent", "schema.validation"),
        ("redpanda", "schema.id.validation"),
    ] {
        broker.registry.run(&format!(
            r#"
            POST /subjects/{vendor}-key/versions {{"schema": $STRING}} -> {{"id": 1}}
            POST /subjects/{vendor}-value/versions {{"schema": $V1}} -> {{"id": 2}}
        "#
        ));
        let (keys, values) = (
            format!("{vendor}.key.{suffix}"),
            format!("{vendor}.value.{suffix}"),
        );
        let mut client = broker.topic(vendor, 1, &[(&keys, "true"), (&values, "true")]);
        let (key, value) = (framed(1, ANN), framed(2, ANN));
        let (undecodable, unknown) = (framed(2, b"\xff"), framed(9, ANN));
        let (key, value) = (&key[..], &value[..]);
        for (key, value, reason) in [
            (Some(key), Some(value), ""),
            (None, Some(value), ""),
            (Some(key), None, ""),
            (None, Some(&undecodable[..]), ""),
            (Some(value), Some(value), "-key"),
            (Some(key), Some(key), "-value"),
            (None, Some(&unknown[..]), "schema 9"),
            (Some(&b"plain"[..]), None, "the key names no schema"),
            (None, Some(&b"{}"[..]), "the value names no schema"),
            (None, Some(&b""[..]), "the value names no schema"),
            (None, Some(&value[..4]), "the value names no schema"),
        ] {
            assert_outcome(
                &send(
                    &mut client,
                    vendor,
                    NewRecord {
                        key,
                        value,
                        ..NewRecord::default()
                    },
                ),
                reason,
            );
        }

        assert_eq!(set_config(&mut client, TOPIC, vendor, &values, "false"), OK);
        assert_eq!(
            send(&mut client, vendor, valued(b"plain")),
            Ok(4),
            "nothing invalid was appended"
        );
    }
}

#[test]
fn validation_follows_registrations_deletions_and_the_context() {
    let broker = Broker::start();
    let mut client = broker.topic("t", 1, &[VALUES]);
    let value = framed(1, ANN);
    for (change, reason) in [
        (
            r#"POST /subjects/:.eu:t-value/versions {"schema": $V1} -> {"id": 1}"#,
            "schema 1",
        ),
        (
            r#"POST /subjects/t-value/versions {"schema": $V1} -> {"id": 1}"#,
            "",
        ),
        ("DELETE /subjects/t-value -> [1]", ""),
        ("DELETE /subjects/t-value?permanent=true -> [1]", "schema 1"),
    ] {
        broker.registry.run(change);
        assert_outcome(&send(&mut client, "t", valued(&value)), reason);
    }
    assert_eq!(
        set_config(
            &mut client,
            TOPIC,
            "t",
            "confluent.schema.validation.context.name",
            "eu"
        ),
        OK
    );
    assert_outcome(&send(&mut client, "t", valued(&value)), "");
}

#[test]
fn the_strategy_selects_the_subject() {
    let broker = Broker::start();
    broker.registry.run(r#"
        POST /subjects/t-value/versions {"schema": $STRING} -> {"id": 1}
        POST /subjects/shop.User/versions {"schema": $V1} -> {"id": 2}
        POST /subjects/t-shop.User/versions {"schema": $V2} -> {"id": 3}
        POST /subjects/shop.Second/versions {"schema": $PROTO, "schemaType": "PROTOBUF"} -> {"id": 4}
        POST /subjects/t-Item/versions {"schema": $JSON, "schemaType": "JSON"} -> {"id": 5}
    "#);
    let mut client = broker.topic("t", 1, &[VALUES]);
    let (first_message, second_message) = (framed(4, b"\0"), framed(4, b"\x02\x02"));
    let values = [
        framed(1, ANN),
        framed(2, ANN),
        framed(3, ANN),
        first_message,
        second_message,
        framed(5, b"{}"),
    ];
    for (config, prefix) in [
        (
            "confluent.value.subject.name.strategy",
            "io.confluent.kafka.serializers.subject.",
        ),
        ("redpanda.value.subject.name.strategy", ""),
    ] {
        for (strategy, expected) in [
            (
                "RecordNameStrategy",
                [false, true, false, false, true, false],
            ),
            (
                "TopicRecordNameStrategy",
                [false, false, true, false, false, true],
            ),
            (
                "TopicNameStrategy",
                [true, false, false, false, false, false],
            ),
        ] {
            assert_eq!(
                set_config(
                    &mut client,
                    TOPIC,
                    "t",
                    config,
                    &format!("{prefix}{strategy}")
                ),
                OK
            );
            let accepted = values
                .each_ref()
                .map(|value| send(&mut client, "t", valued(value)).is_ok());
            assert_eq!(accepted, expected, "{config}={strategy}");
        }
        assert_eq!(
            set_config(&mut client, TOPIC, "t", config, "com.example.Own"),
            ErrorCode::INVALID_CONFIG
        );
    }
}

#[test]
fn a_guid_in_a_header_takes_precedence_over_a_prefix() {
    let broker = Broker::start();
    broker.registry.run(
        r#"
        POST /subjects/t-value/versions {"schema": $STRING} -> {"id": 1}
        POST /subjects/t-key/versions {"schema": $INT} -> {"id": 2}
    "#,
    );
    let mut client = broker.topic(
        "t",
        1,
        &[PAYLOADS, ("confluent.key.schema.validation", "true")],
    );
    let (prefixed, unknown) = (framed(1, ANN), [1; 17]);
    for (header, guid, key, value, reason) in [
        ("__value_schema_id", STRING_GUID, None, ANN, ""),
        (
            "__value_schema_id",
            STRING_GUID,
            None,
            &ANN[..2],
            "does not match",
        ),
        (
            "__value_schema_id",
            &unknown[..],
            None,
            &prefixed[..],
            "01010101-0101",
        ),
        (
            "__value_schema_id",
            &STRING_GUID[..9],
            None,
            ANN,
            "names no schema",
        ),
        (
            "__key_schema_id",
            STRING_GUID,
            None,
            ANN,
            "the value names no schema",
        ),
        (
            "__key_schema_id",
            STRING_GUID,
            Some(ANN),
            &prefixed[..],
            "t-key",
        ),
    ] {
        let headers = [("trace", None), (header, Some(guid))];
        assert_outcome(
            &send(
                &mut client,
                "t",
                NewRecord {
                    key,
                    headers: &headers,
                    ..valued(value)
                },
            ),
            reason,
        );
    }
}

#[test]
fn every_compressed_batch_is_checked_and_its_invalid_records_are_listed() {
    let broker = Broker::start();
    broker
        .registry
        .run(r#"POST /subjects/t-value/versions {"schema": $V1} -> {"id": 1}"#);
    let mut client = broker.topic("t", 1, &[VALUES]);
    let (good, bad) = (framed(1, ANN), framed(2, ANN));
    let mut offset = 0;
    for codec in [
        Compression::None,
        Compression::Gzip,
        Compression::Snappy,
        Compression::Lz4,
        Compression::Zstd,
    ] {
        // Without validation, the broker decompresses only a sample of the batches.
        for _ in 0..3 {
            let batch = batch_of(BatchBuilder::new(codec), &[valued(&good); 2]);
            assert_eq!(send_batch(&mut client, "t", batch), Ok(offset));
            offset += 2;

            let mixed = [valued(&good), valued(&bad), valued(&good), valued(b"plain")];
            let errors = send_batch(&mut client, "t", batch_of(BatchBuilder::new(codec), &mixed))
                .unwrap_err();
            assert_eq!(
                errors.iter().map(|it| it.0).collect::<Vec<_>>(),
                [1, 3],
                "{codec:?}"
            );
        }
    }
}

#[test]
fn payload_validation_names_the_field_in_each_format() {
    let broker = Broker::start();
    broker.registry.run(
        r#"
        PUT /config {"compatibility": "NONE"} -> "*"
        POST /subjects/t-value/versions {"schema": $V2} -> {"id": 1}
        POST /subjects/t-value/versions {"schema": $JSON, "schemaType": "JSON"} -> {"id": 2}
        POST /subjects/t-value/versions {"schema": $PROTO, "schemaType": "PROTOBUF"} -> {"id": 3}
        POST /subjects/t-key/versions {"schema": $V1} -> {"id": 4}
    "#,
    );
    let mut client = broker.topic(
        "t",
        1,
        &[PAYLOADS, ("ottla.key.schema.payload.validation", "true")],
    );
    for (value, reason) in [
        (framed(1, b"\x06ann\x02"), ""),
        (framed(1, ANN), "field age"),
        (framed(1, b"\x06ann\x02more"), "does not match"),
        (framed(2, br#"{"count": 1}"#), ""),
        (framed(2, br#"{"count": "one"}"#), "field count"),
        (framed(2, b"{"), "does not match"),
        (framed(3, b"\0\x0a\x03ann"), ""),
        (framed(3, b"\x02\x02\x08\x07"), ""),
        (framed(3, b"\0\x0a\x01\xff"), "field name"),
        (framed(3, b"\x02\x08"), "does not match"),
        (framed(4, ANN), "t-value"),
    ] {
        assert_outcome(&send(&mut client, "t", valued(&value)), reason);
    }
    for (key, reason) in [
        (framed(4, ANN), ""),
        (framed(4, b"\x06a"), "the key does not match"),
    ] {
        assert_outcome(
            &send(
                &mut client,
                "t",
                NewRecord {
                    key: Some(&key),
                    ..NewRecord::default()
                },
            ),
            reason,
        );
    }
}

#[test]
fn an_idempotent_producer_continues_after_a_rejected_batch() {
    let broker = Broker::start();
    broker
        .registry
        .run(r#"POST /subjects/t-value/versions {"schema": $V1} -> {"id": 1}"#);
    let mut client = broker.topic("t", 1, &[VALUES]);
    let init = InitProducerIdRequest {
        transactional_id: None,
        ..Default::default()
    };
    let (id, good) = (client.ask(&init).producer_id, framed(1, ANN));
    let mut send = |epoch, base_sequence, value: &[u8]| {
        let builder = BatchBuilder::new(Compression::None).producer(Producer {
            id,
            epoch,
            base_sequence,
        });
        send_batch(&mut client, "t", batch_of(builder, &[valued(value)])).ok()
    };

    assert_eq!(send(0, 0, &good), Some(0));
    assert_eq!(send(0, 1, b"plain"), None);
    assert_eq!(
        send(0, 1, &good),
        Some(1),
        "the sequence number is still free"
    );
    assert_eq!(send(0, 2, b"plain"), None);
    assert_eq!(send(1, 0, &good), Some(2), "other clients bump their epoch");
    assert_eq!(send(1, 0, &good), Some(2), "a retry is not appended again");
}

#[test]
fn a_topic_can_opt_out_of_the_checks_of_logical_types() {
    let broker = Broker::start();
    let registry = broker
        .registry
        .define("UUID", r#"{"type":"string","logicalType":"uuid"}"#);
    registry.run(r#"POST /subjects/t-value/versions {"schema": $UUID} -> {"id": 1}"#);
    let mut client = broker.topic("t", 1, &[PAYLOADS]);
    for (is_on, payload, reason) in [
        ("true", ANN, "schema 1"),
        ("false", ANN, ""),
        ("false", b"\xff", "schema 1"),
    ] {
        let name = "ottla.schema.logical.type.validation";
        assert_eq!(set_config(&mut client, TOPIC, "t", name, is_on), OK);
        assert_outcome(&send(&mut client, "t", valued(&framed(1, payload))), reason);
    }
}

#[test]
fn validation_encoding_and_decoding_refuse_what_exceeds_the_memory_budget() {
    let broker = Broker::start_with(&[("LIMITS_SCHEMA_MEMORY_BYTES", "16777216")]);
    broker.registry.run(
        r#"POST /subjects/t-value/versions {"schema": "{}", "schemaType": "JSON"} -> {"id": 1}"#,
    );
    let mut client = broker.topic("t", 1, &[PAYLOADS]);
    let zeros = |count| format!("[{}0]", "0,".repeat(count));
    let json = zeros(400_000);
    for (query, body, status) in [
        ("format=raw", framed(1, json.as_bytes()), 422),
        ("schema=t-value", json.into_bytes(), 413),
    ] {
        let response = broker
            .gateway
            .send(&format!("POST /v1/topics/t/records?{query}"), body);
        response.assert(&format!(
            r#"error {status} {{"message": "~limits.schema_memory_bytes"}}"#
        ));
    }
    assert_eq!(
        send(
            &mut client,
            "t",
            valued(&framed(1, zeros(50_000).as_bytes()))
        ),
        Ok(0)
    );

    let value = framed(1, zeros(1_000_000).as_bytes());
    let batch = batch_of(BatchBuilder::new(Compression::Lz4), &[valued(&value)]);
    assert_eq!(
        send_batch(&mut broker.topic("plain", 1, &[]), "plain", batch),
        Ok(0)
    );
    broker.gateway.run(r#"GET /v1/topics/plain/records?decode=true -> {"records": [{"value_error": "~limits.schema_memory_bytes"}]}"#);
}
