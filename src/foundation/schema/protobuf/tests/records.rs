//! Validating, decoding and encoding records.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use proptest::prelude::*;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor};

use super::support::{PROTO2, PROTO3, RECORD, encode, parse};
use crate::common::{DEPTH_MAX, Input};
use crate::json::Json;
use crate::protobuf::{ProtobufSchema, wire};

static ALL: LazyLock<ProtobufSchema> = LazyLock::new(|| parse(PROTO3));
static ORDER: LazyLock<ProtobufSchema> = LazyLock::new(|| parse(PROTO2));
static PAYLOAD: LazyLock<Vec<u8>> = LazyLock::new(|| encode(&ALL, RECORD, Input::Json).unwrap());
static REFERENCE: LazyLock<MessageDescriptor> = LazyLock::new(|| {
    let mut pool = DescriptorPool::global();
    let bytes = STANDARD.decode(ALL.serialized()).unwrap();
    pool.decode_file_descriptor_proto(&bytes[..]).unwrap();
    pool.get_message_by_name("all.All").unwrap()
});

/// Decodes a payload, and removes the members that an empty `All` has too.
#[track_caller]
fn without_zeros(schema: &ProtobufSchema, payload: &[u8]) -> String {
    fn prune(value: &mut Json, zeros: &Json) {
        match value {
            Json::Array(items) => items.iter_mut().for_each(|it| prune(it, zeros)),
            Json::Object(members) => {
                members.retain(|it| zeros.get(&it.0) != Some(&it.1));
                members.iter_mut().for_each(|it| prune(&mut it.1, zeros));
            }
            _ => {}
        }
    }
    let mut value = Json::parse(&schema.decode(&[], payload).unwrap()).unwrap();
    prune(
        &mut value,
        &Json::parse(&ALL.decode(&[], &[]).unwrap()).unwrap(),
    );
    value.to_string()
}

#[track_caller]
fn round_trip(schema: &ProtobufSchema, json: &str, input: Input) -> String {
    without_zeros(schema, &encode(schema, json, input).unwrap())
}

#[test]
fn every_type_survives_a_round_trip() {
    assert_eq!(without_zeros(&ALL, &PAYLOAD), RECORD);
    let order = r#"{"weight":0.0,"lines":[{"count":-1}],"by_name":{},"note":{"text":"a"},"[shop.state]":"NEW"}"#;
    assert_eq!(round_trip(&ORDER, order, Input::Json), order);
}

#[test]
fn encoding_accepts_the_other_spellings_of_the_json_mapping() {
    let json = r#"{"isSet":true,"i32":"1.5e1","i64":3,"u32":0,"data":"-_8","color":1,"child":null,
        "json":null,"at":"2024-05-01T14:00:00+02:00"}"#;
    let expected = r#"{"i32":15,"i64":"3","is_set":true,"data":"+/8=","color":"RED","json":null,"at":"2024-05-01T12:00:00Z"}"#;
    assert_eq!(round_trip(&ALL, json, Input::Json), expected);
}

#[test]
fn a_text_row_is_converted_to_the_types_of_its_fields() {
    let row = r#"{"f64":"2.5","i32":"","is_set":"TRUE","text":"7","color":"1","child":"{\"i32\":1}",
        "numbers":"[1]","maybe":"","left":"","right":"{}","took":"2s","json":"word","wrapped":"5"}"#;
    let expected = r#"{"f64":2.5,"is_set":true,"text":"7","color":"RED","child":{"i32":1},"numbers":[1],"right":{},"took":"2s","json":"word","wrapped":"5"}"#;
    assert_eq!(round_trip(&ALL, row, Input::Text), expected);
    assert_eq!(
        encode(&ALL, r#"{"child":"{"}"#, Input::Text)
            .unwrap_err()
            .path,
        "child"
    );
}

#[test]
fn encoding_errors_name_the_field() {
    for (json, expected) in [
        (
            r#"{"children":[{},{"x":1}]}"#,
            "children[1].x: the message all.All has no such",
        ),
        (
            r#"{"i32":2147483648}"#,
            "i32: expected a value of type int32, but found 2147483648",
        ),
        (r#"{"u64":1.5}"#, "u64: expected a value of type uint64"),
        (r#"{"f32":1e39}"#, "f32: expected a value of type float"),
        (
            r#"{"color":"BLUE"}"#,
            "color: expected a value of type all.Color",
        ),
        (
            r#"{"names":{"a":""}}"#,
            "names.a: expected a value of type int32",
        ),
        (
            r#"{"is_set":true,"isSet":true}"#,
            "isSet: the field is also given as is_set",
        ),
        (
            r#"{"left":"","right":{}}"#,
            "right: left is in the same oneof",
        ),
        (
            r#"{"any":{"@type":"x/Other"}}"#,
            "any.@type: expected the URL",
        ),
        (
            r#"{"at":"2024-02-30T00:00:00Z"}"#,
            "at: \"2024-02-30T00:00:00Z\" is not a day",
        ),
    ] {
        let error = encode(&ALL, json, Input::Json).unwrap_err().to_string();
        assert!(error.starts_with(&format!("field {expected}")), "{error}");
    }
    let error = encode(&ORDER, r#"{"lines":[{}]}"#, Input::Json).unwrap_err();
    assert_eq!(
        error.to_string(),
        "field lines[0].count: the required field is missing"
    );
}

#[test]
fn validation_errors_name_the_field() {
    for (payload, expected) in [
        (
            &b"\x92\x01\x00\x92\x01\x03\x72\x01\xff"[..],
            "field children[1].text: the string is not",
        ),
        (b"\x1a\x00", "field i32: the type int32 needs a varint, but"),
        (b"\x72\xff\xff\xff\xff\x07", "field text: the data ends"),
        (
            b"\x20\xff\xff\xff\xff\xff\xff\xff\xff\xff\x02",
            "field i64: a varint is too long",
        ),
        (b"\xfa\x01\x03abc", "field loose: the data ends"),
        (b"\xa3\x06\xac\x06", "field #100: the start and end tags"),
        (b"\x00", "a field number is out of range"),
        (b"\x0f", "a tag has an invalid wire type"),
    ] {
        let error = ALL.validate(&[], payload).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn all_required_fields_must_be_present() {
    let fields: String = (1..=130)
        .map(|it| format!("required E f{it} = {it};"))
        .collect();
    let schema = parse(&format!("message M {{ {fields} }} enum E {{ A = 1; }}"));
    let mut payload = Vec::new();
    (1..=129)
        .chain([129])
        .for_each(|it| wire::put_int(&mut payload, it, 1));
    assert_eq!(schema.validate(&[], &payload).unwrap_err().path, "f130");
    wire::put_int(&mut payload, 130, 1);
    assert_eq!(schema.validate(&[], &payload), Ok(()));
    assert!(
        schema
            .validate(&[], b"\x08\x02")
            .unwrap_err()
            .reason
            .starts_with("2 is not a value")
    );
}

#[test]
fn decoding_merges_repeated_occurrences_and_skips_unknown_fields() {
    let parts = [
        r#"{"i32":1,"child":{"i32":1},"numbers":[1],"names":{"1":"a"},"left":"a"}"#,
        r#"{"i32":2,"child":{"u32":2},"numbers":[2],"names":{"1":"b"},"right":{}}"#,
    ];
    let mut payload = parts
        .map(|it| encode(&ALL, it, Input::Json).unwrap())
        .concat();
    payload.extend(b"\xa3\x06\x08\x01\xa4\x06\x98\x01\x06");
    let expected =
        r#"{"i32":2,"child":{"i32":1,"u32":2},"numbers":[1,2,3],"names":{"1":"b"},"right":{}}"#;
    assert_eq!(without_zeros(&ALL, &payload), expected);
}

#[test]
fn well_known_types_without_a_special_form_are_ordinary_messages() {
    let json =
        r#"{"any":{"type_url":"x/Other","value":"CAE="},"mask":{"paths":["A"]},"at":{"nanos":-1}}"#;
    assert_eq!(round_trip(&ALL, json, Input::Json), json);
    let other = parse("package google.protobuf; message Value { optional Value next = 1; }");
    assert_eq!(
        round_trip(&other, r#"{"next":{}}"#, Input::Json),
        r#"{"next":{}}"#
    );
}

#[test]
fn the_depth_of_a_record_is_limited() {
    let wrap = |number: u32, inner: &[u8]| {
        let mut out = Vec::new();
        wire::put_bytes(&mut out, number, inner);
        out
    };
    let deepest = (1..DEPTH_MAX).fold(Vec::new(), |inner, _| wrap(17, &inner));
    let chain = parse("message M { optional M child = 17; }");
    let json = chain.decode(&[], &deepest).unwrap();
    assert_eq!(encode(&chain, &json, Input::Json).unwrap(), deepest);
    for payload in [wrap(17, &deepest), b"\xa3\x06".repeat(100_000)] {
        assert!(
            ALL.decode(&[], &payload)
                .unwrap_err()
                .reason
                .contains("nested more than")
        );
    }

    // Parsers do not look into an `Any`, so its contents are valid at any depth.
    let any = |inner: Vec<u8>, _| [wrap(1, b"/google.protobuf.Any"), wrap(2, &inner)].concat();
    let json = ALL
        .decode(&[], &wrap(24, &(0..1000).fold(Vec::new(), any)))
        .unwrap();
    assert_eq!(json.matches("@type").count(), DEPTH_MAX - 2);
}

/// Checks that a valid payload parses in another library, and that its JSON round-trips.
fn check_payload(payload: &[u8]) {
    let _ = ORDER.decode(&[], payload);
    let decoded = ALL.decode(&[], payload);
    assert_eq!(ALL.validate(&[], payload).is_ok(), decoded.is_ok());
    if let Ok(json) = decoded {
        DynamicMessage::decode(REFERENCE.clone(), payload).unwrap();
        let again = encode(&ALL, &json, Input::Json).unwrap();
        assert_eq!(ALL.decode(&[], &again).unwrap(), json);
    }
}

proptest! {
    #[test]
    fn arbitrary_payloads_are_decoded_or_refused(payload in prop::collection::vec(any::<u8>(), 0..12)) {
        check_payload(&payload);
    }

    #[test]
    fn mutated_payloads_are_decoded_or_refused(at: prop::sample::Index, byte: u8) {
        let mut payload = PAYLOAD.clone();
        *at.get_mut(&mut payload) = byte;
        check_payload(&payload);
        check_payload(&PAYLOAD[..at.index(payload.len())]);
    }

    #[test]
    fn arbitrary_cells_are_encoded_or_refused(
        name in "f32|i64|u32|data|color|numbers|any|took|mask|json|at|wrapped",
        cell in "([-+.:,0-9eEsTZé\\[\\]]|99999999999|2024-05-01){0,8}",
    ) {
        if let Ok(payload) = encode(&ALL, &format!(r#"{{"{name}":"{cell}"}}"#), Input::Text) {
            check_payload(&payload);
        }
    }
}
