use serde_json::{Value, json};

use super::support::{DRAFT_2020, compare, parse, parse_with};
use crate::common::Policy;

fn verdict(old: &Value, new: &Value, policy: Policy) -> String {
    compare(&parse(new), &parse(old), policy)
        .unwrap()
        .join(", ")
}

/// Each line has an old schema, a new one and the incompatibilities, separated by `|`.
fn assert_verdicts(policy: Policy, table: &str) {
    for line in table.lines().filter(|it| !it.trim().is_empty()) {
        let columns: Vec<_> = line.split('|').map(str::trim).collect();
        let schema = |text: &str| {
            let mut schema: Value = serde_json::from_str(text).unwrap();
            if line.contains("unevaluated") {
                schema["$schema"] = DRAFT_2020.into();
            }
            schema
        };
        let found = verdict(&schema(columns[0]), &schema(columns[1]), policy);
        assert_eq!(found, columns[2], "{line}");
    }
}

#[test]
fn each_restriction_may_be_relaxed_but_not_tightened() {
    let table = r#"
        {"type":"number"} | {"type":"integer"} | TYPE_NARROWED #
        {"type":["string","null"]} | {"type":"string"} | TYPE_NARROWED #
        {"enum":[1,2]} | {"const":1.0} | ENUM_ARRAY_NARROWED #/enum
        {} | {"maxLength":3} | MAX_LENGTH_ADDED #/maxLength
        {"minLength":1} | {"minLength":2} | MIN_LENGTH_INCREASED #/minLength
        {} | {"pattern":"a"} | PATTERN_ADDED #/pattern
        {"maximum":9007199254740993} | {"maximum":9007199254740992} | MAXIMUM_DECREASED #/maximum
        {"minimum":1} | {"exclusiveMinimum":1} | EXCLUSIVE_MINIMUM_ADDED #/exclusiveMinimum
        {"multipleOf":0.1} | {"multipleOf":0.3} | MULTIPLE_OF_EXPANDED #/multipleOf
        {"multipleOf":0.25} | {"multipleOf":100} | MULTIPLE_OF_EXPANDED #/multipleOf
        {} | {"uniqueItems":true} | UNIQUE_ITEMS_ADDED #/uniqueItems
        {"maxItems":2} | {"maxItems":1} | MAX_ITEMS_DECREASED #/maxItems
        {} | {"minProperties":1} | MIN_PROPERTIES_ADDED #/minProperties
        {} | {"required":["a"]} | REQUIRED_ATTRIBUTE_ADDED #/required/a
        {} | {"dependencies":{"a":["b"]}} | DEPENDENCY_ARRAY_ADDED #/dependencies/a
        {} | {"dependencies":{"a":{"required":["b"]}}} | DEPENDENCY_SCHEMA_ADDED #/dependencies/a
        {} | {"additionalProperties":false} | ADDITIONAL_PROPERTIES_REMOVED #/additionalProperties
        {} | {"additionalProperties":{"type":"null"}} | ADDITIONAL_PROPERTIES_NARROWED #/additionalProperties
        {} | {"properties":{"a":{"type":"null"}}} | OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL #/properties/a
        {} | {"propertyNames":{"maxLength":1}} | MAX_LENGTH_ADDED #/propertyNames/maxLength
        {"items":[{}]} | {"items":[{},{"type":"null"}]} | ITEM_ADDED_TO_OPEN_CONTENT_MODEL #/items/1
        {"items":[{}]} | {"items":[{}],"additionalItems":false} | ADDITIONAL_ITEMS_REMOVED #/additionalItems
        {"items":[{},{}],"additionalItems":false} | {"items":[{}],"additionalItems":false} | ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL #/items/1
        {"items":{"type":"number"}} | {"items":{"type":"integer"}} | TYPE_NARROWED #/items
        {"contains":{"type":"number"}} | {"contains":{"type":"integer"}} | CONTAINS_NARROWED #/contains
        {"not":{"type":"integer"}} | {"not":{"type":"number"}} | NOT_TYPE_EXTENDED #/not
        {"oneOf":[{"type":"null"},{"type":"string"}]} | {"oneOf":[{"type":"null"}]} | SUM_TYPE_NARROWED #/oneOf
        {"anyOf":[{"minimum":1},{"maximum":5}]} | {"oneOf":[{"minimum":1},{"maximum":5}]} | COMBINED_TYPE_CHANGED #/oneOf
        {"allOf":[{"minimum":1}]} | {"allOf":[{"minimum":1},{"maximum":5}]} | PRODUCT_TYPE_EXTENDED #/allOf, MAXIMUM_ADDED #/allOf/1/maximum
        {} | {"if":{"minimum":1},"then":{"maximum":5}} | CONDITION_ADDED #/if
        {"if":{"minimum":1},"then":{"maximum":6}} | {"if":{"minimum":1},"then":{"maximum":5}} | MAXIMUM_DECREASED #/then/maximum
    "#;
    assert_verdicts(Policy::Strict, table);
    for line in table.trim().lines() {
        let columns: Vec<_> = line.split('|').collect();
        assert_verdicts(Policy::Strict, &format!("{}|{}|", columns[1], columns[0]));
    }
}

#[test]
fn properties_are_compared_by_the_content_model() {
    assert_verdicts(
        Policy::Strict,
        r#"
        {"format":"email"} | {"format":"uri","title":"a","properties":{"a":{"title":"b"}}} |
        {"additionalProperties":false} | {"properties":{"a":{"type":"null"}},"additionalProperties":false} |
        {"additionalProperties":false} | {"properties":{"a":{}},"required":["a"]} | REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL #/properties/a
        {"additionalProperties":false} | {"properties":{"a":{"default":1}},"required":["a"]} |
        {"properties":{"a":{}},"additionalProperties":false} | {"additionalProperties":false} | PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL #/properties/a
        {"properties":{"a":false},"additionalProperties":false} | {"additionalProperties":false} |
        {"additionalProperties":{"type":"integer"}} | {"properties":{"a":{"type":"number"}}} |
        {"patternProperties":{"^a":{"type":"number"}}} | {"properties":{"ab":{"type":"integer"}}} | PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL #/properties/ab
        {"properties":{"a":{}},"additionalProperties":false} | {"additionalProperties":{"type":"null"}} | PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL #/properties/a
        {"patternProperties":{"^a":{}},"additionalProperties":false} | {"patternProperties":{"^a":{},"^b":{"type":"null"}},"additionalProperties":false} |
        {"patternProperties":{"^a":{}},"additionalProperties":false} | {"additionalProperties":false} | ADDITIONAL_PROPERTIES_REMOVED #/additionalProperties
        {"allOf":[{"properties":{"a":{}}}],"unevaluatedProperties":false} | {"allOf":[{"properties":{"a":{},"b":{"type":"null"}}}],"unevaluatedProperties":false} |
        {"allOf":[{"properties":{"a":{}}}],"unevaluatedProperties":false} | {"unevaluatedProperties":false} | PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL #/properties/a
        {"anyOf":[{"properties":{"a":{"minimum":2}}},{}],"unevaluatedProperties":false} | {"anyOf":[{"properties":{"a":{"minimum":1}}},{}],"unevaluatedProperties":false} |
        "#,
    );
}

#[test]
fn the_lenient_policy_ignores_only_optional_properties_and_closing() {
    assert_verdicts(
        Policy::Lenient,
        r#"
        {} | {"properties":{"a":{"type":"null"}},"additionalProperties":false} |
        {"properties":{"a":{}},"additionalProperties":false} | {"additionalProperties":false} |
        {} | {"properties":{"a":{}},"required":["a"]} | REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL #/properties/a
        {"properties":{"a":{"type":"string"}}} | {"properties":{"a":{"type":"null"}}} | TYPE_CHANGED #/properties/a
        {"additionalProperties":{"type":"string"}} | {"additionalProperties":{"type":"null"}} | TYPE_CHANGED #/additionalProperties
        {"anyOf":[{"properties":{"a":{"type":"string"}}},{"type":"null"}]} | {"properties":{"a":{"type":"null"}}} | TYPE_CHANGED #/properties/a
        {"oneOf":[{"properties":{"a":{"const":1}}},{"properties":{"b":{"const":1}}}]} | {"oneOf":[{"properties":{"a":{"const":1}}}]} | SUM_TYPE_NARROWED #/oneOf
        "#,
    );
}

#[test]
fn branches_may_be_added_reordered_and_regrouped() {
    assert_verdicts(
        Policy::Strict,
        r#"
        {"type":"string"} | {"oneOf":[{"type":"null"},{"type":"string"}]} |
        {"type":["string","null"]} | {"oneOf":[{"type":"null"},{"type":"string"}]} |
        {"oneOf":[{"type":"null"},{"type":"string"}]} | {"type":["string","null"]} |
        {"oneOf":[{"const":1},{"const":2}]} | {"enum":[1,2]} |
        {"anyOf":[{"const":1},{"const":2}]} | {"anyOf":[{"enum":[1,2]},{"const":1}]} |
        {"anyOf":[{"const":1},{"const":2}]} | {"anyOf":[{"enum":[1,2]}]} |
        {"type":"string"} | {"not":{"type":"null"}} |
        {"not":{"oneOf":[{"minimum":1},{}]}} | {"not":{"oneOf":[{}]}} | NOT_TYPE_EXTENDED #/not
        {"properties":{"k":{"const":1}}} | {"if":{"type":"object","properties":{"k":{"const":2}},"required":["k"]},"then":false} |
        {"oneOf":[{"type":"null"},{"type":"string"}]} | {"oneOf":[{"type":"null"},{"type":"string","minLength":1}]} | COMBINED_TYPE_SUBSCHEMAS_CHANGED #/oneOf, MIN_LENGTH_ADDED #/oneOf/1/minLength
        "#,
    );
}

#[test]
fn a_change_in_one_of_many_unions_is_cheap() {
    let schema = |limit: u32| {
        let union = |index: u32| {
            let length = if index == 29 { limit } else { 5 };
            json!({"anyOf": [{"required": [index.to_string()]}, {"maxProperties": length}]})
        };
        json!({"allOf": (0..30).map(union).collect::<Vec<_>>()})
    };
    assert_eq!(verdict(&schema(5), &schema(6), Policy::Strict), "");
    assert!(verdict(&schema(5), &schema(4), Policy::Strict).contains("#/allOf/29/anyOf"));
}

#[test]
fn a_wrong_assumption_about_a_recursive_schema_is_retracted() {
    // `b` holds only if `a` does, and `a` is first tried under an `anyOf` that holds anyway.
    let schema = |name: &str| {
        let (a, b) = (json!({"$ref": "#/$defs/a"}), json!({"$ref": "#/$defs/b"}));
        json!({
            "properties": {"first": {"anyOf": [a, {}]}, "second": b},
            "$defs": {"a": {"properties": {"b": b, "c": {"type": name}}}, "b": {"items": a}},
        })
    };
    assert_eq!(
        verdict(&schema("integer"), &schema("number"), Policy::Strict),
        ""
    );
    assert_eq!(
        verdict(&schema("number"), &schema("integer"), Policy::Strict),
        "TYPE_NARROWED #/properties/second/items/properties/c"
    );
}

#[test]
fn changed_dependencies_are_compared() {
    let root = json!({"properties": {"id": {"$ref": "id.json"}}});
    let with = |name: &str| parse_with(&root, &[("id.json", json!({"type": name}))]).unwrap();
    let found = compare(&with("string"), &with("integer"), Policy::Strict);
    assert_eq!(found.unwrap(), ["TYPE_CHANGED #/properties/id"]);
}
