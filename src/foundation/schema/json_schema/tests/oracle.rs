//! Compares verdicts with those of the `jsonschema` crate.

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

use super::support::{DRAFT_2020, check, parse_with};

fn word(words: &'static str) -> impl Strategy<Value = &'static str> + Clone {
    select(words.split_whitespace().collect::<Vec<_>>())
}

fn record() -> impl Strategy<Value = Value> {
    let scalars = r#"null true false 0 -0.0 1 1.0 2 -3 0.5 9007199254740993 "" "a" "ab" "é\n""#;
    let scalar = word(scalars).prop_map(|it| it.parse::<Value>().unwrap());
    scalar.prop_recursive(3, 12, 3, |inner| {
        let object = btree_map(word("a ab b"), inner.clone(), 0..4).prop_map(Value::from_iter);
        prop_oneof![object, vec(inner, 0..4).prop_map(Value::from)]
    })
}

fn schema() -> impl Strategy<Value = Value> {
    let numeric = "minimum maximum exclusiveMinimum exclusiveMaximum multipleOf minLength \
        maxLength minItems maxItems minContains maxContains minProperties maxProperties";
    let single = "not if then else items contains propertyNames additionalProperties \
        unevaluatedItems unevaluatedProperties";
    let assertion = prop_oneof![
        (word(numeric), (1..3).prop_map(Value::from)),
        word("null boolean integer number string array object").prop_map(|it| ("type", it.into())),
        vec(record(), 1..4).prop_map(|it| ("enum", it.into())),
        select(vec![
            ("$ref", json!("#")),
            ("required", json!(["b", "a"])),
            ("dependentRequired", json!({"a": ["b"]})),
            ("uniqueItems", json!(true)),
            ("pattern", json!("a(?!b)")),
            ("patternProperties", json!({"^(?!b)": {"type": "number"}})),
        ]),
    ]
    .boxed();
    let leaf = vec(assertion.clone(), 1).prop_map(Value::from_iter);
    prop_oneof![any::<bool>().prop_map(Value::from), leaf].prop_recursive(3, 40, 3, move |inner| {
        let list = vec(inner.clone(), 1..4).prop_map(Value::from);
        let map = btree_map(word("a ab b"), inner.clone(), 1..3).prop_map(Value::from_iter);
        let keyword = prop_oneof![
            1 => assertion.clone(),
            3 => (word(single), inner),
            1 => (word("allOf anyOf oneOf prefixItems"), list),
            1 => (word("properties patternProperties dependentSchemas"), map),
        ];
        vec(keyword, 1..4).prop_map(Value::from_iter)
    })
}

proptest! {
    #[test]
    fn verdicts_agree_with_an_independent_validator(schema in schema(), records in vec(record(), 12)) {
        let schema = json!({"$schema": DRAFT_2020, "allOf": [schema]});
        // Cycles that consume no input are refused.
        if let Ok(ours) = parse_with(&schema, &[]) {
            let theirs = jsonschema::validator_for(&schema).unwrap();
            for record in records {
                let error = check(&ours, &record);
                prop_assert_eq!(error.is_empty(), theirs.is_valid(&record), "{} {}", schema, record);
            }
        }
    }
}
