use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::support::{DRAFT_2020, compare};
use crate::Schema;
use crate::common::{Input, Policy, Strictness};
use crate::json::Json;

const KEYWORDS: &str = "$ref $id $anchor $dynamicRef $defs type enum const allOf anyOf oneOf not if \
    then else properties patternProperties additionalProperties unevaluatedProperties required \
    dependentSchemas dependentRequired propertyNames items prefixItems unevaluatedItems contains \
    maxContains minimum exclusiveMaximum multipleOf maxLength pattern uniqueItems default a";
const SCALARS: &str = r##"true false null 0 1 -1 0.5 1e308 1e-320 1e999 18446744073709551616 "a" "#"
    "#/$defs/a" "#a" "object" "integer" "^a" "(" {} []"##;
const SAMPLE: &str = r##"{"properties":{"a":{"$ref":"#/definitions/b"},"é":{"enum":[1,"x"]}},
    "definitions":{"b":{"oneOf":[{"type":"null"},{"items":{"$ref":"#"},"minItems":1}]}}}"##;

/// Generates JSON texts that consist of keywords, whether or not their values suit them.
fn keyword_soup() -> impl Strategy<Value = String> {
    let words = |text: &'static str| select(text.split_whitespace().collect::<Vec<_>>());
    let scalar = words(SCALARS).prop_map(str::to_owned);
    scalar.prop_recursive(4, 24, 3, move |inner| {
        let member = (words(KEYWORDS), inner.clone()).prop_map(|it| format!("{:?}:{}", it.0, it.1));
        let members = prop::collection::vec(member, 1..4);
        let items = prop::collection::vec(inner, 1..3);
        prop_oneof![
            3 => members.prop_map(|it| format!("{{{}}}", it.join(","))),
            1 => items.prop_map(|it| format!("[{}]", it.join(","))),
        ]
    })
}

fn mutated(text: &'static str) -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(any::<(Index, u8)>(), 0..3).prop_map(move |changes| {
        let mut bytes = text.as_bytes().to_vec();
        for (index, byte) in changes {
            *index.get_mut(&mut bytes) = byte;
        }
        bytes
    })
}

fn exercise(schema: &Schema, strictness: Strictness, record: &[u8]) {
    let canonical = Schema::parse("JSON", &schema.canonical(), &[], strictness).unwrap();
    assert_eq!(canonical.canonical(), schema.canonical());
    let normalized = Schema::parse("JSON", &schema.normalized(), &[], strictness).unwrap();
    assert_eq!(normalized.canonical(), schema.normalized());
    assert_eq!(compare(&normalized, schema, Policy::Strict), Ok(Vec::new()));

    let verdict = schema.validate(&[], record);
    let Ok(line) = schema.decode(&[], record) else {
        return assert!(verdict.is_err());
    };
    let (value, mut out) = (Json::parse(&line).unwrap(), Vec::new());
    let encoded = schema.encode(&[], &value, Input::Json, &mut out);
    assert!(verdict.is_err() || (encoded.is_ok() && out == value.to_string().as_bytes()));
    let _ = schema.encode(&[], &value, Input::Text, &mut out);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn any_combination_of_keywords_is_handled(
        old in keyword_soup(),
        new in keyword_soup(),
        record in keyword_soup(),
    ) {
        let parse = |text| {
            let text = format!(r#"{{"$schema":"{DRAFT_2020}","$defs":{{"a":{{}}}},"allOf":[{text}]}}"#);
            Schema::parse("JSON", &text, &[], Strictness::Lenient)
        };
        if let (Ok(old), Ok(new)) = (parse(old), parse(new)) {
            exercise(&old, Strictness::Lenient, record.as_bytes());
            prop_assert!(compare(&new, &old, Policy::Strict).is_ok());
        }
    }

    #[test]
    fn mutated_schemas_and_records_are_handled(
        schema in mutated(SAMPLE),
        record in prop_oneof![mutated(r#"{"a":[{"é":1.0},{"a":null}]}"#), any::<Vec<u8>>()],
    ) {
        let text = String::from_utf8_lossy(&schema);
        if let Ok(schema) = Schema::parse("JSON", &text, &[], Strictness::Strict) {
            exercise(&schema, Strictness::Strict, &record);
        }
    }
}
