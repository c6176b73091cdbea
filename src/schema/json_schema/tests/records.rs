use serde_json::json;

use super::support::{DRAFT_2020, check, parse};
use crate::common::Input;
use crate::json::Json;
use crate::json_schema::JsonSchema;

fn order() -> JsonSchema {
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

fn encode(schema: &JsonSchema, text: &str, input: Input) -> String {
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
            r#"field id: expected integer, found "seven""#,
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
