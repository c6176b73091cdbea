//! Zero values, cells, warnings and the limits on memory.

use super::support::{PROTO2, PROTO3, encode, parse, proto3};
use crate::common::Input;
use crate::json::Json;
use crate::options::{DecodeOptions, EncodeOptions};
use crate::protobuf::{ProtobufSchema, wire};
use crate::warnings::{Warning, Warnings};

fn encode_with(
    schema: &ProtobufSchema,
    json: &str,
    options: &EncodeOptions,
) -> (Vec<u8>, Warnings) {
    let (value, mut out, mut warnings) =
        (Json::parse(json).unwrap(), Vec::new(), Warnings::default());
    schema
        .encode_with(&[], &value, options, &mut warnings, &mut out)
        .unwrap();
    (out, warnings)
}

#[track_caller]
fn assert_warns(warnings: &[Warning], expected: &str) {
    let is_expected = matches!(warnings, [it] if it.to_string().contains(expected));
    assert!(is_expected, "{warnings:?} lacks {expected}");
}

#[test]
fn fields_without_presence_are_printed_with_their_zero_values() {
    let schema = parse(&proto3(
        "message M { bool paid = 1; int32 id = 2; int64 stock = 3; string note = 4; E e = 5; \
         repeated M items = 6; map<string, M> map = 7; optional int32 maybe = 8; M child = 9; \
         oneof o { int32 left = 10; } } enum E { NONE = 0; }",
    ));
    let json = r#"{"paid":false,"id":7,"stock":"0","note":"","e":"NONE","items":[],"map":{}}"#;
    assert_eq!(schema.decode(&[], b"\x10\x07").unwrap(), json);
    assert_eq!(encode(&schema, json, Input::Json).unwrap(), b"\x10\x07");
}

#[test]
fn decoding_warns_about_what_json_cannot_express() {
    let (all, order) = (parse(PROTO3), parse(PROTO2));
    for (schema, payload, expected) in [
        (&all, &b"\xa0\x06\x01"[..], "unknown field number 100"),
        (&all, b"\xe2\x01\x02\x18\x01", "field at: the unknown field"),
        (&all, b"\xa2\x01\x02\x18\x01", "field names: the unknown"),
        (&all, b"\xda\x01\x00", "field json: a Value without a kind"),
        (&all, b"\xda\x01\x09\x11\0\0\0\0\0\0\xf8\x7f", "NaN"),
        (&all, b"\xda\x01\x02\x08\x01", "NullValue"),
        (&order, b"\x3a\x01\xff", "field card: the bytes"),
    ] {
        let mut warnings = Warnings::default();
        schema
            .decode_with(&[], payload, DecodeOptions::default(), &mut warnings)
            .unwrap();
        assert_warns(&warnings, expected);
    }
}

#[test]
fn encoding_warns_about_doubtful_values() {
    let all = parse(PROTO3);
    for (input, json, expected) in [
        (Input::Text, r#"{"i32":"12.000"}"#, "field i32: the point"),
        (Input::Text, r#"{"wrapped":"4.00638E+12"}"#, "exponent"),
        (Input::Text, r#"{"f64":""}"#, "stored as 0"),
        (Input::Text, r#"{"left":"NULL"}"#, "stored as a string"),
        (Input::Text, r#"{"at":"2024-05-01"}"#, "01T00:00:00Z"),
        (Input::Json, r#"{"at":"2024-05-01 12:00:00"}"#, "12:00:00Z"),
        (Input::Json, r#"{"at":{"seconds":1714564800000}}"#, "range"),
        (Input::Json, r#"{"child":{"f32":16777217}}"#, "child.f32"),
        (Input::Json, r#"{"json":9007199254740993}"#, "is rounded"),
        (Input::Json, r#"{"i64":1.2345678901234568e18}"#, "precision"),
        (Input::Json, r#"{"names":{"1":"a","01":"b"}}"#, "replaces"),
    ] {
        let mut warnings = encode_with(&all, json, &input.into()).1.to_vec();
        warnings.retain(|it| it.cause != "no column");
        assert_warns(&warnings, expected);
    }
    let (_, warnings) = encode_with(&parse(PROTO2), r#"{"[shop.state]":3}"#, &Input::Json.into());
    assert_warns(&warnings, "3 is not a value of the proto2 enum");
}

#[test]
fn a_row_warns_about_values_that_consumers_see_but_it_lacks() {
    let schema = parse(&proto3(
        "message M { double price = 1; E kind = 2; optional int32 n = 3; } enum E { DEPOSIT = 0; }",
    ));
    for (row, expected) in [
        (r#"{"Price":"1"}"#, "such as kind"),
        (r#"{"price":"1","kind":""}"#, "stored as DEPOSIT"),
    ] {
        assert_warns(&encode_with(&schema, row, &Input::Text.into()).1, expected);
    }
}

#[test]
fn cells_are_read_in_the_notation_of_the_options() {
    let mut options = EncodeOptions::from(Input::Text);
    options.text.has_decimal_comma = true;
    options.text.date_format = Some("%d.%m.%Y".parse().unwrap());
    options.text.null_markers = vec!["NULL".to_owned()];
    let (all, wrapper) = (
        parse(PROTO3),
        parse("import public 'google/protobuf/wrappers.proto';"),
    );
    for (schema, text, json) in [
        (
            &all,
            r#"{"F64":"1.234,5","Is Set":"t"}"#,
            r#"{"f64":1234.5,"is_set":true}"#,
        ),
        (
            &all,
            r#"{"i64":"12.000","maybe":"NULL","left":"NULL"}"#,
            r#"{"i64":12000}"#,
        ),
        (
            &all,
            r#"{"at":"31.12.1969 23:59:59.5+01"}"#,
            r#"{"at":"1969-12-31T22:59:59.5Z"}"#,
        ),
        (&all, r#""{\"f32\":1.5}""#, r#"{"f32":1.5}"#),
        (&all, r#"{"json":"1.234"}"#, r#"{"json":1234}"#),
        (&wrapper, r#""1,5""#, "1.5"),
    ] {
        let (payload, warnings) = encode_with(schema, text, &options);
        assert_eq!(payload, encode(schema, json, Input::Json).unwrap());
        assert!(warnings.iter().all(|it| it.cause == "no column"), "{text}");
    }
}

#[test]
fn a_map_entry_without_a_value_lacks_its_required_fields() {
    let error = parse(PROTO2).validate(&[], b"\x1a\x00").unwrap_err();
    assert_eq!(error.path, "by_name[0].value.count");
}

#[test]
fn decoding_is_charged_by_values_and_stops_at_its_limit() {
    let all = parse(PROTO3);
    let [dense, text] = [(17, b"\x92\x01\x00"), (14, b"\0\0\0")].map(|(number, unit)| {
        let mut payload = Vec::new();
        wire::put_bytes(&mut payload, number, unit.repeat(10_000));
        payload
    });
    assert!(all.decoding_bytes(&dense) > all.decoding_bytes(&text) + 10_000 * 48);
    for payload in [dense, text] {
        let length = all.decode(&[], &payload).unwrap().len();
        let decode = |bytes_max| {
            let options = DecodeOptions {
                bytes_max,
                ..DecodeOptions::default()
            };
            all.decode_with(&[], &payload, options, &mut Warnings::default())
        };
        assert!(decode(length).is_ok() && decode(length - 1).unwrap_err().is_too_large());
    }
}
