use serde_json::{Value, json};

use super::support::{DRAFT_2020, chain, check, compare, parse, rejection};
use crate::common::{DEPTH_MAX, INCOMPATIBILITIES_MAX, Policy};

/// Runs a test on half of the stack that the broker's threads have.
fn on_small_stack(test: fn()) {
    on_stack(1 << 20, test);
}

fn on_stack(bytes: usize, test: fn()) {
    let thread = std::thread::Builder::new().stack_size(bytes);
    thread.spawn(test).unwrap().join().unwrap();
}

fn nest(depth: usize, innermost: Value, wrap: impl Fn(Value) -> Value) -> Value {
    (0..depth).fold(innermost, |inner, _| wrap(inner))
}

fn in_array(value: Value) -> Value {
    Value::Array(vec![value])
}

fn in_object(value: Value) -> Value {
    Value::from_iter([("a", value)])
}

#[test]
fn cycles_that_consume_no_input_are_rejected() {
    for schema in [
        json!({"$ref": "#"}),
        json!({"anyOf": [{"type": "null"}, {"not": {"$ref": "#"}}]}),
        json!({"dependencies": {"a": {"$ref": "#"}}}),
        chain(500, |next| next, json!({"$ref": "#/$defs/0"})),
    ] {
        assert!(rejection(&schema).contains("refers to itself"));
    }
}

#[test]
fn schemas_that_expand_too_far_are_rejected() {
    let doubling = chain(
        25,
        |next| json!({"allOf": [next, next]}),
        json!({"type": "null"}),
    );
    assert!(rejection(&doubling).contains("expand to more than"));
    let deep = chain(40, |next| json!({"not": next}), json!({"type": "null"}));
    assert!(rejection(&deep).contains("levels deep"));
    let unevaluated = |next| json!({"anyOf": [next, next], "unevaluatedItems": false});
    assert!(rejection(&chain(16, unevaluated, json!({}))).contains("unevaluatedItems"));
    let patterns: Vec<_> = (0..200)
        .map(|it| json!({"pattern": format!("{it}.{{9999}}")}))
        .collect();
    assert!(rejection(&json!({"allOf": patterns})).contains("regular expressions need"));
}

#[test]
fn long_chains_of_references_need_little_stack() {
    on_small_stack(|| {
        let aliases = parse(&chain(2000, |next| next, json!({"type": "null"})));
        assert_eq!(check(&aliases, &json!(1)), "expected null, found 1");

        let link = |next| json!({"properties": {"a": next}});
        let old = parse(&chain(250, link, json!({"type": "integer"})));
        let new = parse(&chain(250, link, json!({"type": "number"})));
        assert_eq!(check(&old, &nest(DEPTH_MAX, json!(1), in_object)), "");
        assert_eq!(compare(&new, &old, Policy::Strict), Ok(Vec::new()));
        assert_eq!(compare(&old, &new, Policy::Strict).unwrap().len(), 1);
    });
}

#[test]
fn a_long_chain_of_definitions_needs_no_large_stack() {
    on_stack(128 << 10, || {
        let schema = |length: usize| {
            let mut schema = chain(length, |next| json!({"items": next}), json!({}));
            let reference = |index| json!({"$ref": format!("#/$defs/{index}")});
            schema["prefixItems"] = (0..length).rev().map(reference).collect();
            schema.as_object_mut().unwrap().remove("$ref");
            parse(&schema)
        };
        assert_eq!(check(&schema(2100), &json!([[1]])), "");
    });
}

#[test]
fn deep_comparisons_fit_the_stack() {
    on_small_stack(|| {
        let links: [fn(Value) -> Value; 4] = [
            |next| json!({"additionalProperties": next}),
            |next| json!({"prefixItems": [next]}),
            |next| json!({"oneOf": [{"type": "null"}, {"type": "array", "items": next}]}),
            |next| json!({"if": {"type": "array"}, "then": {"contains": next}}),
        ];
        for link in links {
            let old = parse(&chain(110, link, json!({"type": "null"})));
            let new = parse(&chain(110, link, json!({"type": "string"})));
            assert_eq!(compare(&old, &old, Policy::Strict), Ok(Vec::new()));
            assert_ne!(compare(&new, &old, Policy::Strict).unwrap(), [""; 0]);
        }
    });
}

#[test]
fn the_depth_of_records_is_limited_so_that_validation_fits_the_stack() {
    on_small_stack(|| {
        let links: [fn(Value) -> Value; 4] = [
            |next| json!({"allOf": [next]}),
            |next| json!({"anyOf": [{"type": "null"}, next]}),
            |next| json!({"oneOf": [{"required": ["b"], "type": "object"}, next]}),
            |next| json!({"anyOf": [{"type": "null"}, next], "unevaluatedProperties": false}),
        ];
        for link in links {
            let last = json!({"type": "object", "properties": {"a": {"$ref": "#"}}});
            let schema = parse(&chain(19, link, last));
            let error = |depth| check(&schema, &nest(depth, json!(1), in_object));
            assert_eq!(error(20), "the record is nested more than 19 levels deep");
            assert!(!error(19).is_empty() && !error(19).contains("nested"));
        }
        let list = parse(&json!({"anyOf": [{"type": "null"}, {"items": {"$ref": "#"}}]}));
        assert_eq!(check(&list, &nest(DEPTH_MAX, json!(1), in_array)), "");
        assert!(check(&list, &nest(DEPTH_MAX + 1, json!(1), in_array)).contains("100 levels"));
        assert!(list.validate(&[], &[b'['; 100_000]).is_err());
    });
}

#[test]
fn fan_out_in_a_recursive_schema_ends_on_a_deep_record() {
    let branch = |min| json!({"minItems": min, "items": {"$ref": "#"}});
    for keyword in ["allOf", "anyOf", "oneOf"] {
        let schema = json!({
            "$schema": DRAFT_2020,
            "type": "array",
            keyword: [branch(0), branch(1)],
            "unevaluatedItems": {"$ref": "#"},
        });
        assert!(!check(&parse(&schema), &nest(90, json!(1), in_array)).is_empty());
    }
}

#[test]
fn the_work_for_a_record_is_limited_by_its_size() {
    let branches: Vec<_> = (0..1000).map(|it| json!({"const": it})).collect();
    let schema = parse(&json!({"items": {"anyOf": branches}}));
    assert_eq!(check(&schema, &json!(vec![0; 100])), "");
    assert!(check(&schema, &json!(vec![0; 1000])).contains("too complex"));
    assert_eq!(check(&schema, &json!([0])), "");

    // Skipped subschemas must not count as matching.
    let expensive = json!({"pattern": "[ab]*a[ab]{2000}c"});
    for schema in [json!({"not": expensive}), expensive] {
        assert!(check(&parse(&schema), &json!("ab".repeat(5000))).contains("too complex"));
    }
    let keys = parse(&json!({"patternProperties": {"a[ab]{2000}c": false}}));
    assert!(check(&keys, &json!({"ab".repeat(5000): 1})).contains("too complex"));
}

#[test]
fn a_pattern_that_reaches_a_limit_is_not_a_mismatch() {
    let text = json!(format!("{}!", "a".repeat(20_000)));
    assert!(check(&parse(&json!({"pattern": "^(a+)+$"})), &text).contains("does not match"));
    for (pattern, expected) in [
        (r"^(a+)+\1$", "simplify the pattern"),
        (r"(?=.*b)", "simplify the pattern"),
        (r"^(a|b)*\1$", "backtracks too far"),
        (r"\p{Alnum}", "unknown Unicode property"),
        (
            &format!("{}{}", "(".repeat(99), ")".repeat(99)),
            "nested too deeply",
        ),
    ] {
        let error = check(&parse(&json!({"not": {"pattern": pattern}})), &text);
        assert!(error.contains(expected), "{pattern}: {error}");
    }
}

#[test]
fn the_branches_of_a_recursive_schema_share_their_verdicts() {
    let branch = |kind| json!({"properties": {"a": {"$ref": "#"}, "kind": {"const": kind}}});
    let schema = parse(&json!({"oneOf": [branch(1), branch(2), branch(3)]}));
    let record = nest(
        60,
        json!({"kind": 1}),
        |inner| json!({"a": inner, "kind": 3}),
    );
    assert_eq!(check(&schema, &record), "");
}

#[test]
fn patterns_and_dense_records_need_little_memory() {
    let name = |min| json!({"pattern": format!(r"^\p{{L}}[\p{{L}} .'-]{{{min},120}}$")});
    let schema = parse(&json!({"allOf": Vec::from_iter((0..5).map(name))}));
    assert_eq!(check(&schema, &json!("Zoë Lee")), "");
    assert!((100 << 10..1 << 20).contains(&schema.memory_bytes()));

    let densest = format!("[{}0]", "0,".repeat(1 << 19)).into_bytes();
    assert!((8 << 20..24 << 20).contains(&schema.validation_bytes(&densest)));
    assert_eq!(schema.decoding_bytes(&densest), 0);
    assert!(schema.validation_bytes(&vec![b' '; 1 << 20]) < 128 << 10);
}

#[test]
fn unique_items_handles_large_arrays_of_similar_values() {
    let schema = parse(&json!({"uniqueItems": true}));
    let mut items: Vec<_> = (0..10_000).map(|it| json!(u64::MAX - it)).collect();
    assert_eq!(check(&schema, &json!(items)), "");
    items.extend([json!({"a": [1]}), json!({"a": [1.0]})]);
    assert_eq!(check(&schema, &json!(items)), "the items are not unique");
}

#[test]
fn shared_definitions_are_compared_once_and_findings_are_limited() {
    let tree = |last| {
        parse(&chain(
            60,
            |next| json!({"properties": {"a": next, "b": next}}),
            last,
        ))
    };
    let (old, new) = (
        tree(json!({"type": "integer"})),
        tree(json!({"type": "number"})),
    );
    assert_eq!(compare(&new, &old, Policy::Strict), Ok(Vec::new()));
    assert_eq!(compare(&old, &new, Policy::Strict).unwrap().len(), 1);

    let names: Vec<_> = (0..500).map(|it| it.to_string()).collect();
    let found = compare(&parse(&json!({"required": names})), &old, Policy::Strict);
    assert_eq!(found.unwrap().len(), INCOMPATIBILITIES_MAX);
}
