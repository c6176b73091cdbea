use proptest::prelude::*;

use super::*;

#[test]
fn key_order_and_number_spelling_are_kept() {
    let json = Json::parse(r#" {"b": 1.50, "a": [1E+3, "\u001f\u00e9"], "b": -0} "#).unwrap();
    assert_eq!(json.to_string(), r#"{"b":-0,"a":[1E+3,"\u001Fé"]}"#);
    assert_eq!(Json::parse(&json.pretty()), Ok(json));
}

#[test]
fn errors_name_the_position() {
    let error = Json::parse("{\n \"a\": [1,,]}").unwrap_err().to_string();
    assert_eq!(error, "invalid JSON at line 2, column 10: expected a value");
    assert!(Json::parse(&"[".repeat(1 << 20)).is_err());
    assert!(Json::parse("/**/1").is_err() && Json::parse_with_comments("/**/1//").is_ok());
}

#[test]
fn errors_name_common_mistakes() {
    for (text, expected) in [
        ("[NaN]", "NaN is not a JSON number"),
        ("[-Infinity]", "-Infinity is not a JSON number"),
        ("[None]", "None is not JSON; write null"),
        ("[1, True]", "True is not JSON; write true"),
        (r#"{"a": undefined}"#, "undefined is not JSON; write null"),
        ("{'a': 1}", "not single quotes"),
        ("[“a”]", "not typographic ones"),
        ("[1, ]", "trailing comma"),
        (r#"{"a": 1,}"#, "trailing comma"),
        ("[1 /* a */]", "no comments"),
        ("1 # a", "no comments"),
        ("\u{feff}{}", "byte order mark"),
        ("{none: 1}", "key in double quotes: none is unquoted"),
        ("[2024-01-31]", "2024-01-31 is unquoted"),
        ("\"a\nb\"", "column 3: the string has a raw newline"),
        (r#""C:\users""#, r"write a backslash as \\"),
        (r#""\ud83d""#, "half a surrogate pair"),
        ("[007]", "007 has a leading zero"),
        ("[+49]", "+49 has a plus sign"),
        ("[.5]", ".5 needs a digit"),
    ] {
        let error = Json::parse(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn a_repeated_key_is_reported_if_a_value_is_lost() {
    for (text, kept, key) in [
        (
            r#"[{"a":1,"b":2,"a":3,"a":4}]"#,
            r#"[{"a":4,"b":2}]"#,
            Some("a"),
        ),
        (
            r#"{"a":1,"b":{"a":2},"a":1}"#,
            r#"{"a":1,"b":{"a":2}}"#,
            None,
        ),
    ] {
        let (json, repeated) = Json::parse_with_repeated_key(text).unwrap();
        assert_eq!((&*json.to_string(), repeated.as_deref()), (kept, key));
        assert_eq!(compact(text).unwrap(), text);
    }
}

#[test]
fn the_estimate_covers_the_tree() {
    for item in ["0", "[[[]]]", r#"{"":0}"#, r#""some text""#] {
        for count in [1, 100, 2000] {
            let text = format!("[{}]", vec![item; count].join(","));
            assert!(
                Json::parse(&text).unwrap().memory_bytes() <= Json::tree_bytes(text.as_bytes())
            );
        }
    }
}

proptest! {
    #[test]
    fn the_parser_agrees_with_serde_json(
        text in r#"([\[\]{},:"\\ é]|"a"|"a":|-|0|1|\.|e|null|true|\\u00e9){0,10}"#
    ) {
        let ours = Json::parse(&text).ok().map(|it| it.to_string());
        let read = |text: &str| serde_json::from_str::<serde_json::Value>(text).ok();
        prop_assert_eq!(ours.as_deref().and_then(read), read(&text));
        prop_assert_eq!(compact(&text).ok().as_deref().and_then(read), read(&text));
        prop_assert!(ours.is_none() || text.contains('e') || read(&text).is_some());
    }
}
