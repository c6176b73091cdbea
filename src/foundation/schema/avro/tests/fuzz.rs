//! Feeds generated and mutated input to the parser, the decoder and the encoder.

use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::support::{json, record, schema};
use crate::avro::AvroSchema;
use crate::common::{Budget, Input, Strictness};
use crate::json::Json;

/// Generates schemas from so few names that they often collide, recur and shadow each other.
fn schema_text() -> impl Strategy<Value = String> {
    let name = || select(&["A", "B", "a.A", "a.B", "b.A", ".B", "a.int"]);
    let primitive = select(&[
        "'null'", "'int'", "'long'", "'float'", "'string'", "'bytes'",
    ]);
    let leaf = prop_oneof![
        4 => primitive.prop_map(str::to_owned),
        1 => name().prop_map(|it| format!("'{it}'")),
        1 => name().prop_map(|it| format!("{{'type':'enum','name':'{it}','symbols':['X','Y']}}")),
        1 => (name(), name()).prop_map(|(name, alias)| {
            format!("{{'type':'fixed','name':'{name}','size':1,'aliases':['{alias}','B']}}")
        }),
    ];
    leaf.prop_recursive(4, 12, 2, move |inner| {
        let attributes = select(&[
            "",
            "",
            ",'default':1e-50",
            ",'default':{}",
            ",'z':1,'y':1e999",
        ]);
        prop_oneof![
            1 => inner.clone().prop_map(|it| format!("{{'type':'array','items':{it}}}")),
            1 => inner.clone().prop_map(|it| format!("{{'type':'map','values':{it}}}")),
            1 => (inner.clone(), inner.clone()).prop_map(|(a, b)| format!("[{a},{b}]")),
            3 => (name(), inner.clone(), inner, attributes).prop_map(|(name, a, b, attributes)| {
                record(name, &[("a", &a), ("b", &(b + attributes))])
            }),
        ]
    })
}

fn mutated(mut bytes: Vec<u8>, edits: Vec<(Index, Option<u8>)>) -> Vec<u8> {
    for (index, byte) in edits {
        let start = index.index(bytes.len() + 1);
        bytes.splice(start..bytes.len().min(start + 1), byte);
    }
    bytes
}

fn edits() -> impl Strategy<Value = Vec<(Index, Option<u8>)>> {
    let byte = prop_oneof![0..8_u8, any::<u8>()];
    prop::collection::vec((any::<Index>(), prop::option::of(byte)), 0..3)
}

fn check_fixed_points(text: &str) {
    for strictness in [Strictness::Strict, Strictness::Lenient] {
        let Ok(parsed) = AvroSchema::parse(text, &[], strictness) else {
            continue;
        };
        let canonical = AvroSchema::parse(&parsed.canonical(), &[], strictness).unwrap();
        assert_eq!(canonical.canonical(), parsed.canonical());
        assert_eq!(canonical.normalized(), parsed.normalized());
        let found = canonical.incompatibilities(&parsed, &mut Budget::default());
        assert_eq!(found, Ok(Vec::new()));

        let normalized = AvroSchema::parse(&parsed.normalized(), &[], strictness).unwrap();
        assert_eq!(normalized.canonical(), parsed.normalized());
        assert_eq!(normalized.normalized(), parsed.normalized());
    }
}

fn check_round_trip(schema: &AvroSchema, payload: &[u8]) {
    let decoded = schema.decode(&[], payload);
    assert_eq!(
        schema.validate_structure(payload).err(),
        decoded.clone().err()
    );
    let Ok(text) = schema.validate(&[], payload).and(decoded) else {
        return;
    };
    let (value, mut out) = (Json::parse(&text).unwrap(), Vec::new());
    schema.encode(&[], &value, Input::Json, &mut out).unwrap();
    assert_eq!(schema.decode(&[], &out), Ok(value.to_string()));
}

fn sample_schema() -> AvroSchema {
    let fields = [
        ("a", "['null','int','double','string','R']"),
        (
            "b",
            "{'type':'map','values':{'type':'array','items':'float'}}",
        ),
        (
            "c",
            "{'type':'bytes','logicalType':'decimal','precision':99,'scale':3}",
        ),
        ("d", "{'type':'long','logicalType':'timestamp-micros'}"),
    ];
    schema(&record("R", &fields))
}

const SAMPLE: &str = "{'a':{'a':'x','b':{},'c':-1.5e20,'d':1},'b':{'k':[1.5]},'c':1,\
    'd':'2024-01-31T13:45:00.5+01:00'}";

proptest! {
    #[test]
    fn printed_schemas_are_fixed_points(text in schema_text(), edits in edits()) {
        check_fixed_points(&json(&text));
        check_fixed_points(&String::from_utf8_lossy(&mutated(json(&text).into_bytes(), edits)));
    }

    #[test]
    fn arbitrary_text_does_not_panic(text in any::<String>()) {
        check_fixed_points(&text);
        check_fixed_points(&Json::String(text).to_string());
    }

    #[test]
    fn arbitrary_payloads_fail_or_round_trip(
        text in schema_text(),
        payload in prop::collection::vec(prop_oneof![4 => 0..5_u8, 1 => any::<u8>()], 0..12),
    ) {
        if let Ok(parsed) = AvroSchema::parse(&json(&text), &[], Strictness::Lenient) {
            for length in 0..=payload.len() {
                check_round_trip(&parsed, &payload[..length]);
            }
        }
    }

    #[test]
    fn mutated_payloads_fail_or_round_trip(edits in edits()) {
        let (parsed, mut payload) = (sample_schema(), Vec::new());
        let value = Json::parse(&json(SAMPLE)).unwrap();
        parsed.encode(&[], &value, Input::Json, &mut payload).unwrap();
        check_round_trip(&parsed, &mutated(payload, edits));
    }

    #[test]
    fn mutated_values_fail_or_round_trip(edits in edits(), is_text: bool) {
        let (parsed, mut payload) = (sample_schema(), Vec::new());
        let text = mutated(json(SAMPLE).into_bytes(), edits);
        let input = if is_text { Input::Text } else { Input::Json };
        if let Ok(value) = Json::parse(&String::from_utf8_lossy(&text))
            && parsed.encode(&[], &value, input, &mut payload).is_ok()
        {
            check_round_trip(&parsed, &payload);
        }
    }

    #[test]
    fn decimals_equal_the_arithmetic_of_integers(number: i128) {
        let parsed = schema("{'type':'bytes','logicalType':'decimal','precision':39}");
        prop_assert_eq!(parsed.decode(&[], &number.to_be_bytes()), Ok(number.to_string()));
        check_round_trip(&parsed, &number.to_be_bytes());
    }
}
