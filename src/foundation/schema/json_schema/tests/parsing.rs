use serde_json::json;

use super::support::{DRAFT_4, DRAFT_2019, DRAFT_2020, check, parse, parse_with, rejection};
use crate::Schema;
use crate::common::Strictness;

#[test]
fn the_canonical_text_keeps_order_and_spelling_and_normalizing_sorts() {
    fn is_shareable(_: &(impl Send + Sync)) {}
    let text = r#"{ "title": "Price", "maximum": 1.50 }"#;
    let schema = Schema::parse("JSON", text, &[], Strictness::Strict).unwrap();
    assert_eq!(schema.canonical(), r#"{"title":"Price","maximum":1.50}"#);
    assert_eq!(schema.normalized(), r#"{"maximum":1.50,"title":"Price"}"#);
    assert_eq!(schema.record_name(&[]).as_deref(), Some("Price"));
    is_shareable(&schema);
}

#[test]
fn malformed_keywords_are_rejected_in_new_schemas_and_tolerated_in_stored_ones() {
    for (schema, start) in [
        (
            json!({"properties": {"a": {"type": "int"}}}),
            "at #/properties/a/type: expected one",
        ),
        (
            json!({"required": true}),
            "at #/required: expected an array",
        ),
        (
            json!({"minLength": -1}),
            "at #/minLength: expected a non-negative",
        ),
        (
            json!({"multipleOf": 0}),
            "at #/multipleOf: expected a positive",
        ),
        (json!({"oneOf": [1]}), "at #/oneOf/0: expected a schema"),
        (
            json!({"definitions": {"a": {"pattern": "("}}}),
            "at #/definitions/a/pattern: ",
        ),
        (
            json!({"exclusiveMinimum": true}),
            "at #/exclusiveMinimum: expected a number",
        ),
        (
            json!({"$schema": DRAFT_2020, "items": [{}]}),
            "at #/items: expected a schema",
        ),
    ] {
        assert!(
            rejection(&schema).starts_with(start),
            "{}",
            rejection(&schema)
        );
        assert!(Schema::parse("JSON", &schema.to_string(), &[], Strictness::Lenient).is_ok());
    }
    assert!(rejection(&json!("string")).contains("an object or a boolean"));
}

#[test]
fn a_reference_outside_the_schema_must_be_registered() {
    for reference in [
        "https://schemas.invalid/a.json",
        "file:///absent.json",
        "a.json#/b",
    ] {
        assert!(rejection(&json!({"$ref": reference})).contains("add it as a reference"));
    }
    assert!(rejection(&json!({"$ref": "#/a"})).contains("does not exist"));
    assert!(rejection(&json!({"$ref": "#/a", "a": 1})).contains("is not a schema"));
    parse(&json!({"$schema": "https://schemas.invalid/meta", "enum": [{"$ref": "a.json"}]}));
}

#[test]
fn dependencies_are_found_by_name_or_id() {
    let dependencies = [
        (
            "common/id.json",
            json!({"type": "integer", "required": true}),
        ),
        ("common/id.json", json!({"type": "string"})),
        (
            "common/user.json",
            json!({"definitions": {"a/b": {"$ref": "id.json"}}}),
        ),
        (
            "by name",
            json!({"$id": "https://other.invalid/x", "$ref": "common/id.json"}),
        ),
    ];
    for reference in [
        "common/id.json",
        "./common/user.json#/definitions/a~1b",
        "https://base.invalid/common/id.json#",
        "by name",
        "https://other.invalid/x",
    ] {
        let schema = json!({"$id": "https://base.invalid/root", "items": {"$ref": reference}});
        let schema = parse_with(&schema, &dependencies).unwrap();
        assert_eq!(
            check(&schema, &json!([1, "a"])),
            r#"field [1]: expected integer, found "a""#
        );
    }
}

#[test]
fn each_draft_has_its_own_keywords() {
    let beside =
        |draft| json!({"$schema": draft, "$ref": "#/$defs/a", "$defs": {"a": {}}, "maximum": 0});
    for (schema, record, is_valid) in [
        (
            json!({"$schema": DRAFT_4, "maximum": 1, "exclusiveMaximum": true}),
            json!(1),
            false,
        ),
        (json!({"$schema": DRAFT_4, "const": 1}), json!(2), true),
        (
            json!({"$schema": DRAFT_4, "type": "integer"}),
            json!(1.0),
            false,
        ),
        (json!({"type": "integer"}), json!(1.0), true),
        (
            json!({"format": "email", "contentEncoding": "base64"}),
            json!("?"),
            true,
        ),
        (
            json!({"items": [{}], "additionalItems": false}),
            json!([1, 2]),
            false,
        ),
        (json!({"prefixItems": [false]}), json!([1]), true),
        (
            json!({"$schema": DRAFT_2020, "prefixItems": [false]}),
            json!([1]),
            false,
        ),
        (beside(DRAFT_4), json!(1), true),
        (beside(DRAFT_2019), json!(1), false),
    ] {
        assert_eq!(
            check(&parse(&schema), &record).is_empty(),
            is_valid,
            "{schema}"
        );
    }
}

#[test]
fn the_top_level_schema_overrides_a_dynamic_anchor() {
    let tree = json!({"$dynamicAnchor": "node", "items": {"$dynamicRef": "#node"}});
    let schema =
        json!({"$schema": DRAFT_2020, "$dynamicAnchor": "node", "$ref": "tree", "maxItems": 1});
    let schema = parse_with(&schema, &[("tree", tree)]).unwrap();
    assert_eq!(
        check(&schema, &json!([[1, 2]])),
        "field [0]: the array has more than 1 items"
    );
}

#[test]
fn each_use_of_a_generic_schema_has_its_own_dynamic_anchor() {
    let page =
        json!({"items": {"$dynamicRef": "#entry"}, "$defs": {"a": {"$dynamicAnchor": "entry"}}});
    let of = |kind| {
        let entry = json!({"$dynamicAnchor": "entry", "type": kind});
        json!({"$id": kind, "$ref": "page", "$defs": {"a": entry}})
    };
    let schema = json!({"$schema": DRAFT_2020, "prefixItems": [of("integer"), of("string")]});
    let schema = parse_with(&schema, &[("page", page)]).unwrap();
    assert_eq!(check(&schema, &json!([[1], ["a"]])), "");
    assert!(check(&schema, &json!([["a"], []])).contains("[0][0]: expected integer"));
    assert!(check(&schema, &json!([[], [1]])).contains("[1][0]: expected string"));
}

#[test]
fn only_a_new_schema_is_refused_for_its_number_of_dynamic_scopes() {
    let resource =
        |it| json!({"$id": format!("r{it}"), "$dynamicAnchor": format!("a{it}"), "$ref": "all"});
    let resources = Vec::from_iter((0..30).map(resource));
    let schema = json!({"$schema": DRAFT_2020, "$id": "all", "prefixItems": resources});
    assert!(rejection(&schema).contains("dynamic anchors"));
    assert!(Schema::parse("JSON", &schema.to_string(), &[], Strictness::Lenient).is_ok());
}

#[test]
fn meta_schemas_are_built_in_unless_they_are_registered() {
    for uri in [
        DRAFT_4,
        "https://json-schema.org/draft-07/schema",
        DRAFT_2019,
        DRAFT_2020,
    ] {
        let reference = json!({"$ref": uri});
        let schema = parse(&reference);
        assert_eq!(check(&schema, &json!({"not": {"type": "null"}})), "");
        assert!(check(&schema, &json!({"not": {"type": 5}})).starts_with("field not.type"));

        let registered = parse_with(&reference, &[(uri, json!({}))]).unwrap();
        assert_eq!(check(&registered, &json!({"type": 5})), "");
    }
}

#[test]
fn legacy_syntax_and_large_sets_of_patterns_are_accepted() {
    for (pattern, count) in [
        (r"[\w-.]", 1),
        ("{a}", 1),
        ("](?!a)", 1),
        (r"\p{L}{200}", 7),
    ] {
        let all = (0..count).map(|it| json!({"pattern": format!("{it}{pattern}")}));
        let schema = parse(&json!({"allOf": Vec::from_iter(all)}));
        assert_ne!(check(&schema, &json!("")), "", "{pattern}");
    }
}
