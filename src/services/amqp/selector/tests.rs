use bytes::Bytes;
use ottla_protocol::record::Header;

use super::*;
use crate::codec::{Field, descriptor};
use crate::message::Message;

fn typed_record() -> Record {
    let properties = [
        ("color", Field::Str("red_1%")),
        ("weight", Field::Int(5)),
        ("digits", Field::Str("5")),
        ("urgent", Field::Bool(true)),
    ];
    let properties: Vec<_> = properties
        .iter()
        .flat_map(|it| [Field::Str(it.0), it.1])
        .collect();
    let payload = Bytes::from(
        Field::Section(descriptor::APPLICATION_PROPERTIES, &Field::Map(&properties)).to_vec(),
    );
    Message::parse(&payload)
        .unwrap()
        .to_record(&payload, 7, 0)
        .unwrap()
        .record
}

fn kafka_record(value: &str) -> Record {
    let header = Header {
        key: "a".into(),
        value: Some(value.to_owned().into()),
    };
    Record {
        offset: 0,
        timestamp: 0,
        key: None,
        value: None,
        headers: vec![header],
    }
}

fn matches(text: &str, record: &Record) -> bool {
    Selector::parse(text, None)
        .unwrap()
        .select(record)
        .unwrap()
        .is_match
}

#[test]
fn conditions_have_three_values() {
    let record = typed_record();
    for (text, expected) in [
        ("weight * 2 + 1 = 11 AND urgent", true),
        ("weight / 2 = 2 AND weight / 2.0 = 2.5", true),
        (
            "weight BETWEEN 5 AND 0x6 AND weight NOT BETWEEN 6 AND 010",
            true,
        ),
        ("color IN ('blue', 'red_1%')", true),
        (r"color LIKE 'r_d\_%\%' ESCAPE '\'", true),
        ("color LIKE 'red'", false),
        ("digits = 5", false),
        ("missing = 1", false),
        ("NOT missing = 1", false),
        ("missing NOT IN ('a')", false),
        ("missing = 1 OR urgent", true),
        ("NOT (missing = 1 AND NOT urgent)", true),
        ("missing IS NULL AND color IS NOT NULL", true),
        ("weight / 0 = 1 OR NOT weight / 0 = 1", false),
        (
            "JMSPriority = 4 AND JMSDeliveryMode = 'NON_PERSISTENT'",
            true,
        ),
    ] {
        assert_eq!(matches(text, &record), expected, "{text}");
    }
}

#[test]
fn a_kafka_header_takes_the_type_of_what_it_is_compared_with() {
    assert!(matches("a > 9 AND a = '10'", &kafka_record("10")));
    assert!(matches("a", &kafka_record("true")));
    assert!(!matches("a > 9", &kafka_record("ten")));
}

#[test]
fn a_senders_own_messages_can_be_excluded() {
    let is_match = |origin| {
        Selector::parse("", Some(origin))
            .unwrap()
            .select(&typed_record())
            .unwrap()
            .is_match
    };
    assert_eq!([7, 8].map(is_match), [false, true]);
}

#[test]
fn an_invalid_selector_is_refused_with_its_reason() {
    for (text, reason) in [
        ("a != 1", "write <> instead of !="),
        ("a = 'b", "a closing ' is missing"),
        ("a = NULL", "only after IS"),
        ("a = 1 b", "expected AND, OR or the end"),
        ("1 + 2", "expected a condition"),
        ("JMSRedelivered", "cannot be used"),
        (&"(".repeat(10_000), "nested more than 32"),
        (&"a".repeat(20_000), "more than 16384 bytes"),
    ] {
        let refusal = Selector::parse(text, None).unwrap_err().description;
        assert!(refusal.contains(reason), "{refusal}");
    }
}

#[test]
fn a_costly_pattern_fails_instead_of_occupying_the_leader() {
    let selector = Selector::parse(&format!("a LIKE '%{}b%'", "a".repeat(10_000)), None).unwrap();
    assert!(
        selector
            .select(&kafka_record(&"a".repeat(1 << 20)))
            .unwrap_err()
            .contains("Simplify it")
    );
}
