use serde_json::json;

use super::support::{DRAFT_2020, check, parse};
use crate::common::Input;
use crate::json::Json;
use crate::{DecodeOptions, EncodeOptions, Schema, Warnings};

fn order() -> Schema {
    parse(&json!({
        "type": "object",
        "required": ["id"],
        "additionalProperties": false,
        "patternProperties": {"^n_": {"type": "number"}},
        "properties": {
            "id": {"type": "integer", "minimum": 1},
            "note": {"type": ["string", "null"], "pattern": "^[a-z0-9]*$"},
            "paid": {"type": "boolean"},
            "price": {"type": ["number", "null"]},
            "state": {"enum": ["new", "done"]},
            "empty": {"additionalProperties": false},
            "either": {"oneOf": [{"minimum": 0}, {"maximum": 9}]},
            "customer": {"oneOf": [{"type": "null"}, {"$ref": "#/definitions/customer"}]},
        },
        "definitions": {"customer": {
            "type": "object",
            "properties": {"emails": {"items": {"type": "string"}, "uniqueItems": true}},
        }},
    }))
}

fn encode(schema: &Schema, text: &str, input: Input) -> String {
    let mut out = b">".to_vec();
    match schema.encode(&[], &Json::parse(text).unwrap(), input, &mut out) {
        Ok(()) => String::from_utf8(out).unwrap(),
        Err(error) => {
            assert_eq!(out, b">");
            error.to_string()
        }
    }
}

#[test]
fn errors_name_the_field_and_quote_only_short_values() {
    let schema = order();
    assert_eq!(
        check(&schema, &json!({})),
        "field id: the required field is missing"
    );
    for (name, value, expected) in [
        ("id", json!(0), "id: 0 is less than the minimum of 1"),
        ("x/y", json!(0), "x/y: the schema does not allow this field"),
        (
            "empty",
            json!({"0": 1}),
            "empty.0: the schema does not allow this field",
        ),
        (
            "state",
            json!("old"),
            r#"state: "old" is not an allowed value: "done", "new""#,
        ),
        (
            "either",
            json!(5),
            "either: the value must match exactly one of the 2 schemas of oneOf",
        ),
        (
            "customer",
            json!({"emails": ["a", [1]]}),
            "customer.emails[1]: expected string, found an array",
        ),
        (
            "customer",
            json!({"emails": ["a", "a"]}),
            "customer.emails: the items are not unique",
        ),
        (
            "note",
            json!("A".repeat(999)),
            "note: a string of 999 bytes does not match the pattern ^[a-z0-9]*$",
        ),
    ] {
        let mut record = json!({"id": 1});
        record[name] = value;
        assert_eq!(check(&schema, &record), format!("field {expected}"));
    }
}

#[test]
fn properties_of_matching_branches_count_as_evaluated() {
    let schema = parse(&json!({
        "$schema": DRAFT_2020,
        "oneOf": [
            {"properties": {"a": true}, "required": ["a"]},
            {"properties": {"b": true, "c": true}, "required": ["b"]},
        ],
        "unevaluatedProperties": false,
    }));
    assert_eq!(check(&schema, &json!({"b": 1, "c": 1})), "");
    assert!(check(&schema, &json!({"a": 1, "c": 1})).starts_with("field c: "));
}

#[test]
fn decoding_needs_only_json_and_encoding_validates() {
    let schema = order();
    let line = schema
        .decode(&[], b"{ \"price\": 1.50,\n \"id\": 7 }")
        .unwrap();
    assert_eq!(
        encode(&schema, &line, Input::Json),
        r#">{"price":1.50,"id":7}"#
    );
    assert_eq!(schema.decode(&[], b" [ ] ").unwrap(), "[]");
    assert_eq!(
        encode(&schema, "[]", Input::Json),
        "expected object, found an array"
    );
    for payload in [&b""[..], b"{\"id\":", b"\"\xff\"", b"{\"id\":1} 2"] {
        assert!(schema.decode(&[], payload).is_err() && schema.validate(&[], payload).is_err());
    }
}

#[test]
fn cells_are_converted_to_the_types_of_their_fields() {
    let schema = order();
    for (row, expected) in [
        (
            r#"{"id":" 7","note":"007","paid":"TRUE","n_1":"1.50","customer":"{\"a\": 1}"}"#,
            r#">{"id":7,"note":"007","paid":true,"n_1":1.50,"customer":{"a":1}}"#,
        ),
        (
            r#"{"id":"7","note":"","paid":"","price":""}"#,
            r#">{"id":7,"note":"","price":null}"#,
        ),
        (
            r#"{"id":"seven"}"#,
            r#"field id: expected integer, but found "seven""#,
        ),
        (r#"{"id":""}"#, "field id: the required field is missing"),
        (
            r#"{"id":"7","x":"1"}"#,
            "field x: the schema does not allow this field",
        ),
    ] {
        assert_eq!(encode(&schema, row, Input::Text), expected);
    }
    let union = parse(&json!({"anyOf": [{"properties": {"a": {"type": "integer"}}}, false]}));
    assert_eq!(
        encode(&union, r#"{"a":"1","b":"2"}"#, Input::Text),
        r#">{"a":1,"b":"2"}"#
    );
}

#[test]
fn decoding_keeps_repeated_keys_and_obeys_its_limit() {
    let (schema, text) = (order(), r#"{"id":"a","\u0069d":1}"#);
    assert_eq!(schema.validate(&[], text.as_bytes()), Ok(()));
    assert_eq!(
        schema.decode(&[], text.as_bytes()).unwrap(),
        r#"{"id":"a","id":1}"#
    );
    let options = DecodeOptions {
        bytes_max: 9,
        ..DecodeOptions::default()
    };
    let decoded = schema.decode_with(&[], text.as_bytes(), options, &mut Warnings::default());
    assert!(decoded.unwrap_err().is_too_large());
}

/// Returns the record with its warnings, or the error.
fn convert(schema: &serde_json::Value, value: &serde_json::Value, is_german: bool) -> String {
    let mut options = EncodeOptions::from(Input::Text);
    if is_german {
        options.text.has_decimal_comma = true;
        options.text.date_format = "%d.%m.%Y".parse().ok();
        options.text.null_markers = vec!["NULL".to_owned()];
    }
    let value = Json::parse(&value.to_string()).unwrap();
    let (mut warnings, mut out) = (Warnings::default(), Vec::new());
    match parse(schema).encode_with(&[], &value, &options, &mut warnings, &mut out) {
        Ok(()) => (warnings.iter()).fold(String::from_utf8(out).unwrap(), |all, it| {
            format!("{all} ! {it}")
        }),
        Err(error) => format!("! {error}"),
    }
}

#[test]
fn keys_and_columns_follow_the_shared_rules_for_cells() {
    for (kind, cell, is_german, stored, remark) in [
        ("integer", "12.0", false, "12.0", ""),
        ("integer", "12.000", false, "12.000", "thousands"),
        ("integer", "12.000", true, "12000", ""),
        ("integer", "4.00638E+12", false, "4.00638E+12", "exponent"),
        ("number", "1.234,50", true, "1234.50", ""),
        ("number", "12,5", false, "", "decimal comma"),
        ("boolean", "t", false, "true", ""),
        ("string", "NULL", true, "null", ""),
        ("string", "NULL", false, r#""NULL""#, "null marker"),
        (
            "string",
            "31.01.2024",
            true,
            r#""31.01.2024""#,
            "declare a date",
        ),
        ("date", "31.01.2024", true, r#""2024-01-31""#, ""),
        ("date", "31.02.2024", true, "", "calendar"),
        ("date", "45322", false, r#""45322""#, "date format"),
        (
            "date-time",
            "31.01.2024 13:45+01",
            true,
            r#""2024-01-31T12:45:00Z""#,
            "",
        ),
        (
            "date-time",
            "2024-01-31T13:45:00+01:00",
            true,
            r#""2024-01-31T13:45:00+01:00""#,
            "",
        ),
        ("array", "['a']", false, "", "single quotes"),
        (
            "object",
            r#"{"b":1,"b":2}"#,
            false,
            r#"{"b":2}"#,
            "repeated",
        ),
    ] {
        let base = if kind.starts_with("date") {
            "string"
        } else {
            kind
        };
        let field = json!({"oneOf": [{"type": "null"}, {"type": base, "format": kind}]});
        let key = convert(&field, &json!(cell), is_german);
        let (record, said) = key.split_once('!').unwrap_or((&key, ""));
        assert_eq!(
            (record.trim(), said.is_empty()),
            (stored, remark.is_empty()),
            "{key}"
        );
        assert!(said.contains(remark), "{key}");

        let row = convert(
            &json!({"properties": {"a": field}}),
            &json!({"a": cell}),
            is_german,
        );
        assert!(
            row.contains(stored) && (said.is_empty() || row.ends_with(&format!("field a:{said}"))),
            "{row}"
        );
    }
}

#[test]
fn a_column_is_renamed_only_if_the_row_would_be_invalid() {
    for (keyword, value, expected) in [
        ("required", json!(["order_id"]), r#"{"order_id":7}"#),
        ("additionalProperties", json!(false), r#"{"order_id":7}"#),
        (
            "additionalProperties",
            json!(true),
            r#"{"Order ID":"7"} ! "#,
        ),
    ] {
        let schema = json!({"properties": {"order_id": {"type": "integer"}}, keyword: value});
        assert!(convert(&schema, &json!({"Order ID": "7"}), false).starts_with(expected));
    }
}
