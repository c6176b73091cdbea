//! The compatibility rules.

use super::support::{PROTO2, parse, parse_with, proto3};
use crate::common::{Budget, INCOMPATIBILITIES_MAX, Strictness, TooComplex};
use crate::protobuf::ProtobufSchema;

fn compare(reader: &ProtobufSchema, writer: &ProtobufSchema) -> String {
    let found = reader
        .incompatibilities(writer, &mut Budget::default())
        .unwrap();
    assert!(
        found
            .iter()
            .all(|it| it.reason.contains("reader") && it.reason.contains("writer"))
    );
    let found = found
        .iter()
        .map(|it| format!("{} {}", it.error_type, it.path));
    found.collect::<Vec<_>>().join(", ")
}

#[track_caller]
fn check(syntax: &str, cases: &[(&str, &str, &str)]) {
    let schema = |body| {
        parse(&format!(
            "syntax = '{syntax}'; message M {{ {body} }} message A {{}} message B {{}} enum E {{ X = 0; }}"
        ))
    };
    for (writer, reader, expected) in cases {
        assert_eq!(
            compare(&schema(reader), &schema(writer)),
            *expected,
            "{writer} to {reader}"
        );
    }
}

#[test]
fn types_change_only_within_one_encoding() {
    let (kind, scalar) = (
        "FIELD_KIND_CHANGED #/M/1",
        "FIELD_SCALAR_KIND_CHANGED #/M/1",
    );
    check(
        "proto3",
        &[
            (
                "int64 a = 1; string b = 2;",
                "E renamed = 1; bytes b = 2; A added = 3;",
                "",
            ),
            (
                "fixed32 a = 1; sint32 b = 2; A c = 3;",
                "sfixed32 a = 1; sint64 b = 2;",
                "",
            ),
            ("int32 a = 1;", "sint32 a = 1;", scalar),
            ("float a = 1;", "fixed32 a = 1;", scalar),
            ("bytes a = 1;", "A a = 1;", kind),
            ("map<int32, A> a = 1;", "repeated A a = 1;", kind),
            ("map<int32, A> a = 1;", "map<int64, A> b = 1;", ""),
            ("map<int32, A> a = 1;", "map<string, A> a = 1;", scalar),
            ("map<int32, A> a = 1;", "", ""),
            ("A a = 1;", "B a = 1;", "FIELD_NAMED_TYPE_CHANGED #/M/1"),
            (
                "message N {} enum F { Y = 0; }",
                "",
                "MESSAGE_REMOVED #/M/N",
            ),
        ],
    );
}

#[test]
fn labels_of_numbers_and_required_fields_are_fixed() {
    let label = "FIELD_NUMERIC_LABEL_CHANGED #/M/1";
    check(
        "proto3",
        &[
            ("int32 a = 1;", "repeated int32 a = 1;", ""),
            ("optional int32 a = 1;", "repeated int32 a = 1;", label),
            ("optional string a = 1;", "repeated string a = 1;", ""),
        ],
    );
    check(
        "proto2",
        &[
            ("", "required A a = 1;", "REQUIRED_FIELD_ADDED #/M/1"),
            ("required A a = 1;", "", "REQUIRED_FIELD_REMOVED #/M/1"),
            ("optional E a = 1;", "required E a = 1;", label),
            (
                "optional group G = 1 {}",
                "optional G g = 1; message G {}",
                "FIELD_KIND_CHANGED #/M/1",
            ),
        ],
    );
}

#[test]
fn oneofs_cannot_lose_or_join_fields() {
    let both = "oneof o { A a = 1; B b = 2; }";
    check(
        "proto3",
        &[
            ("A a = 1;", both, ""),
            (both, "A a = 1; optional B b = 2;", ""),
            (both, "", ""),
            (both, "oneof p { A a = 1; }", "ONEOF_FIELD_REMOVED #/M/o/2"),
            (
                "A a = 1; optional B b = 2;",
                both,
                "MULTIPLE_FIELDS_MOVED_TO_ONEOF #/M/o",
            ),
            (
                "oneof o { A a = 1; } B b = 2;",
                both,
                "FIELD_MOVED_TO_EXISTING_ONEOF #/M/o",
            ),
        ],
    );
}

#[test]
fn packages_and_referenced_messages_are_compared() {
    let schema = |package: &str, field: &str| {
        let text = proto3(&format!(
            "package {package}; import 'd'; message M {{ D d = 1; }}"
        ));
        let dependency = proto3(&format!("message D {{ D next = 1; {field} a = 2; }}"));
        parse_with(&text, &[("d", &dependency)], Strictness::Strict).unwrap()
    };
    let found = compare(&schema("p", "int32"), &schema("q", "string"));
    assert_eq!(found, "PACKAGE_CHANGED #/, FIELD_SCALAR_KIND_CHANGED #/D/2");
}

#[test]
fn a_file_and_its_descriptor_are_compatible() {
    let source = parse(PROTO2);
    let descriptor = parse(&source.serialized());
    assert_eq!(
        compare(&source, &descriptor) + &compare(&descriptor, &source),
        ""
    );
}

#[test]
fn a_long_chain_is_compared_within_the_limits() {
    let chain = |last: &str| {
        let link = |at| format!("message M{at} {{ M{0} a = 1; {last} b = 2; }}", at + 1);
        parse(&proto3(
            &((0..500).map(link).collect::<String>() + "message M500 {}"),
        ))
    };
    let (reader, writer) = (chain("bool"), chain("string"));
    let mut budget = Budget::default();
    assert_eq!(
        reader
            .incompatibilities(&writer, &mut budget)
            .unwrap()
            .len(),
        INCOMPATIBILITIES_MAX
    );
    assert_eq!(
        reader.incompatibilities(&reader, &mut budget),
        Ok(Vec::new())
    );
    while budget.spend(1000).is_ok() {}
    assert_eq!(
        reader.incompatibilities(&reader, &mut budget),
        Err(TooComplex)
    );
}
