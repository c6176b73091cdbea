//! Schemas and payloads from an untrusted client: parsing, printing, comparing, decoding and encoding.
//!
//! The input is `SCHEMA 0xff SCHEMA 0xff PAYLOAD`. Random bytes are rarely a schema, so a sample stands in for each one
//! that does not parse. Printed text must parse and print the same again, and encoded records must be valid.
//! A valid record that decodes without a warning must encode to a record with the same JSON.

#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use ottla_schema::framing::Framed;
use ottla_schema::json::Json;
use ottla_schema::{Budget, DecodeOptions, Input, Policy, Schema, Strictness, Warnings};

const SAMPLES: [(&str, &str); 3] = [
    (
        "AVRO",
        r#"{"type":"record","name":"a.R","fields":[{"name":"s","type":"string"},{"name":"next","type":["null","R"]},
            {"name":"m","type":{"type":"map","values":{"type":"array","items":["null","double","long","int"]}}},
            {"name":"e","type":{"type":"enum","name":"E","symbols":["A","B"]},"default":"A"},
            {"name":"d","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}}]}"#,
    ),
    (
        "PROTOBUF",
        r#"syntax = "proto3"; package a; import "google/protobuf/timestamp.proto";
           message R { string s = 1; R next = 2; map<string, double> m = 3; repeated sint64 n = 4;
             oneof o { E e = 5; google.protobuf.Timestamp t = 6; } enum E { A = 0; } message In { bytes b = 1; } }"#,
    ),
    (
        "JSON",
        r##"{"type":"object","required":["s"],"properties":{"s":{"type":"string","pattern":"^a"},"next":{"$ref":"#"},
            "n":{"oneOf":[{"type":"null"},{"type":"array","uniqueItems":true,"items":{"multipleOf":0.5}}]}}}"##,
    ),
];

static PARSED: LazyLock<[Schema; 3]> = LazyLock::new(|| {
    SAMPLES.map(|(kind, text)| Schema::parse(kind, text, &[], Strictness::Strict).expect("the sample is valid"))
});

fuzz_target!(|data: &[u8]| {
    let mut parts = data.splitn(3, |byte| *byte == 0xff);
    let [first, second, payload] = [(); 3].map(|()| parts.next().unwrap_or_default());
    for ((kind, _), sample) in SAMPLES.iter().zip(&*PARSED) {
        let (reader, writer) = (parse(kind, first), parse(kind, second));
        let (reader, writer) = (reader.as_ref().unwrap_or(sample), writer.as_ref().unwrap_or(sample));
        for policy in [Policy::Strict, Policy::Lenient] {
            let _ = reader.incompatibilities(writer, policy, &mut Budget::default());
        }

        use_payload(reader, &[0], payload);
        if let Some(Ok((message, payload))) = Framed::parse(None, payload).map(|it| it.split(*kind == "PROTOBUF")) {
            let _ = reader.record_name(&message);
            use_payload(reader, &message, payload);
        }
    }
});

fn parse(kind: &str, text: &[u8]) -> Option<Schema> {
    let text = str::from_utf8(text).ok()?;
    let Ok(schema) = Schema::parse(kind, text, &[], Strictness::Strict) else {
        return Schema::parse(kind, text, &[], Strictness::Lenient).ok();
    };

    let reparse = |text: &str| Schema::parse(kind, text, &[], Strictness::Lenient).expect("printed text parses");
    let (canonical, normalized) = (schema.canonical(), schema.normalized());
    assert_eq!(reparse(&canonical).canonical(), canonical);
    assert_eq!(reparse(&normalized).normalized(), normalized);
    if let Some(descriptor) = schema.serialized() {
        assert_eq!(reparse(&descriptor).normalized(), normalized);
    }
    Some(schema)
}

fn use_payload(schema: &Schema, message: &[i32], payload: &[u8]) {
    if schema.validate(message, payload).is_ok() {
        assert_round_trip(schema, message, payload);
    }
    if let Ok(line) = schema.decode(message, payload) {
        assert!(!line.contains(['\n', '\r']), "a decoded record is one line");
    }

    let Some(value) = str::from_utf8(payload).ok().and_then(|text| Json::parse(text).ok()) else { return };
    for input in [Input::Json, Input::Text] {
        let mut encoded = Vec::new();
        if schema.encode(message, &value, input, &mut encoded).is_ok() {
            schema.validate(message, &encoded).expect("what was encoded is valid");
            assert_round_trip(schema, message, &encoded);
        }
    }
}

/// Compares exact JSON, because a record has many encodings, such as padded varints and arrays in several blocks.
fn assert_round_trip(schema: &Schema, message: &[i32], payload: &[u8]) {
    let decode = |payload: &[u8], is_exact| {
        let (options, mut warnings) = (DecodeOptions { is_exact, ..DecodeOptions::default() }, Warnings::default());
        let line = match schema.decode_with(message, payload, options, &mut warnings) {
            Err(error) if error.is_too_large() => return None,
            other => other.expect("a valid record decodes"),
        };
        match Json::parse(&line) {
            // Arrays and wrappers add levels, so JSON can be deeper than its record.
            Err(error) if error.to_string().contains("levels deep") => None,
            other => Some((other.expect("a decoded record is JSON"), warnings)),
        }
    };
    let Some((exact, _)) = decode(payload, true) else { return };
    for is_exact in [true, false] {
        let Some((value, _)) = decode(payload, is_exact).filter(|it| it.1.is_empty()) else { continue };
        let mut encoded = Vec::new();
        schema.encode(message, &value, Input::Json, &mut encoded).expect("a decoded record encodes");
        assert_eq!(decode(&encoded, true).map(|it| it.0).as_ref(), Some(&exact));
    }
}
