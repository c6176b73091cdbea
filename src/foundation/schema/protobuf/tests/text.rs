//! Parsing, printing, descriptors and message indexes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::DescriptorPool;

use super::support::{PROTO2, PROTO3, assert_refused, assert_stable, parse, parse_with, proto3};
use crate::common::Strictness::{Lenient, Strict};
use crate::protobuf::builtin;

/// Makes the indentation of empty lines visible.
fn marked(text: &str) -> String {
    text.replace(" \n", " ~\n")
}

#[test]
fn the_canonical_text_keeps_spelling_and_has_confluents_layout() {
    let expected = r#"syntax = "proto2";
package shop;

import "google/protobuf/descriptor.proto";

option java_package = "com.shop";

message Order {
  reserved "old";
  reserved 20, 10 to 12;

  option (label) = -inf;

  repeated Line lines = 2 [
    (rule).max = 0x10,
    (rule).tags = "a"
  ];
  optional double weight = 1 [
    deprecated = false,
    default = 1.50,
    json_name = "kg"
  ];
  map<string, Line> by_name = 3;
  optional bytes key = 4 [default = "\000\377\'"];

  oneof payment {
    bytes token = 8;
    string card = 7;
  }

  optional group Note = 9 {
    optional string text = 1;
  }

  extensions 100 to 199, 300;

  message Line {
    required sint32 count = 1;
  ~
    oneof unit {
      string name = 2;
    }
  }
}
message Rule {
  optional int32 max = 1;
  repeated string tags = 2;
}
enum State {
  reserved 7 to max, 5;
  option allow_alias = true;
  PAID = 2;
  NEW = 1;
  OPEN = 1 [deprecated = true];
}

extend google.protobuf.FieldOptions {
  optional Rule rule = 50001;
}
extend google.protobuf.MessageOptions {
  optional float label = 50001;
}
extend Order {
  optional State state = 100 [default = OPEN];
}

service Orders {
  rpc Watch (Order) returns (stream .shop.Order) {
    option deprecated = true;
  };
  rpc Get (Order) returns (Order);
}
"#;
    assert_eq!(marked(&parse(PROTO2).canonical()), expected);
}

#[test]
fn the_normalized_text_sorts_qualifies_and_merges() {
    let expected = r#"package shop;

import "google/protobuf/descriptor.proto";

option java_package = "com.shop";

message Order {
  reserved 10 to 12;
  reserved 20;
  reserved "old";

  option (shop.label) = -inf;

  optional double weight = 1 [
    default = 1.5,
    deprecated = false,
    json_name = "kg"
  ];
  repeated .shop.Order.Line lines = 2 [(shop.rule) = {
    max: 16,
    tags: "a"
  }];
  map<string, .shop.Order.Line> by_name = 3;
"#;
    assert_eq!(parse(PROTO2).normalized()[..expected.len()], *expected);
}

#[test]
fn a_file_and_its_descriptor_have_the_same_normalized_text() {
    for text in [PROTO2, PROTO3] {
        let source = parse(text);
        let descriptor = parse(&source.serialized());
        assert_eq!(descriptor.normalized(), source.normalized());
        assert_stable(&source, Strict);
        assert_stable(&descriptor, Strict);
    }
}

#[test]
fn text_from_a_descriptor_has_map_entries_and_confluents_metadata() {
    // From protoc: `message M { map<string, int32> m = 1; optional int32 n = 2; }`.
    let descriptor = "\
        CgdtLnByb3RvEgFwIlsKAU0SFgoBbRgBIAMoCzILLnAuTS5NRW50cnkSDgoBbhgCIAEoBUgAiAEBGigKBk1F\
        bnRyeRILCgNrZXkYASABKAkSDQoFdmFsdWUYAiABKAU6AjgBQgQKAl9uYgZwcm90bzM=";
    let expected = "syntax = \"proto3\";\npackage p;\n\nmessage M {\n  repeated .p.M.MEntry m = 1;\n  \
        optional int32 n = 2;\n\n  message MEntry {\n    option map_entry = true;\n  \n    \
        string key = 1;\n    int32 value = 2;\n  }\n}\n";
    assert_eq!(parse(descriptor).canonical(), expected);

    let field =
        r#"bytes b = 1 [(confluent.field_meta) = {tags: "PII" params {key: "scale" value: "2"}}];"#;
    let source = parse(&proto3(&format!(
        "import 'confluent/meta.proto'; message M {{ {field} }}"
    )));
    let text = parse(&source.serialized())
        .canonical()
        .replace([' ', '\n'], "");
    assert!(
        text.contains(r#"{params:[{value:"2",key:"scale"}],tags:["PII"]}"#),
        "{text}"
    );
}

#[test]
fn another_library_reads_the_descriptor_with_its_custom_options() {
    let mut pool = DescriptorPool::global();
    let bytes = STANDARD.decode(parse(PROTO2).serialized()).unwrap();
    pool.decode_file_descriptor_proto(&bytes[..]).unwrap();
    let order = pool.get_message_by_name("shop.Order").unwrap();
    let options = order.get_field_by_name("lines").unwrap().options();
    assert_eq!(options.to_string(), r#"[shop.rule]{max:16,tags:["a"]}"#);
    let default = order.get_field_by_name("key").unwrap().default_value();
    assert_eq!(default.as_bytes().unwrap()[..], *b"\0\xff'");
}

#[test]
fn every_built_in_file_can_be_imported() {
    assert_eq!(builtin::FILES.len(), 12 + 17 + 4);
    let imports: String = builtin::FILES
        .keys()
        .map(|it| format!("import '{it}';"))
        .collect();
    parse(&proto3(&format!(
        "{imports} message M {{ google.type.Money a = 1; confluent.type.Decimal b = 2; }}"
    )));
}

#[test]
fn localized_text_is_built_in_unless_it_is_registered() {
    let body = "message M { google.type.LocalizedText t = 1; }";
    let importing = format!("import '{}'; {body}", builtin::LOCALIZED_TEXT);
    let own = [(
        builtin::LOCALIZED_TEXT,
        "package google.type; message LocalizedText {}",
    )];
    for (text, dependencies, strictness) in [
        (&*importing, &[][..], Strict),
        (&importing, &own, Strict),
        (body, &[], Lenient),
        ("message M { google.type.Date d = 1; }", &[], Lenient),
    ] {
        let parsed = parse_with(&proto3(text), dependencies, strictness);
        assert!(parsed.is_ok(), "{text}");
    }
}

#[test]
fn a_dependency_in_either_form_overrides_a_built_in_file() {
    let text = proto3("import 'google/type/date.proto'; message M { google.type.Date d = 1; }");
    let date = proto3("package google.type; message Date { string iso = 1; }");
    for date in [parse(&date).serialized(), date] {
        let dependencies = [
            ("google/type/date.proto", &*date),
            ("google/type/date.proto", "{"),
        ];
        let schema = parse_with(&text, &dependencies, Strict).unwrap();
        assert_eq!(
            schema.decode(&[], b"\n\x03\n\x01x").unwrap(),
            r#"{"d":{"iso":"x"}}"#
        );
    }
}

#[test]
fn the_first_of_two_declarations_in_dependencies_is_used() {
    let old = ("old", "message D { optional int32 a = 1; }");
    let new = (
        "new",
        "message D { optional .D.Inner a = 1; message Inner {} }",
    );
    let text = "import 'old'; message M { optional D d = 1; }";
    let schema = parse_with(text, &[old, new], Strict).unwrap();
    assert_eq!(schema.validate(&[], b"\n\x02\x08\x01"), Ok(()));
    let error = parse_with("import 'old'; message D {}", &[old], Strict).unwrap_err();
    assert_eq!(error, "D: \"old\" declares it too");
}

#[test]
fn only_public_imports_are_transitive() {
    let (c, b) = (("c", "message C {}"), ("b", "import public 'c';"));
    let text = "import 'a'; message M { optional C c = 1; }";
    parse_with(text, &[c, b, ("a", "import public 'b';")], Strict).unwrap();
    let error = parse_with(text, &[c, b, ("a", "import 'b';")], Strict).unwrap_err();
    assert_eq!(error, "M.c: the type C is in \"c\", which is not imported");

    let wrapper = parse_with(b.1, &[c], Strict).unwrap();
    assert_eq!(wrapper.record_name(&[]).unwrap(), "C");
}

#[test]
fn what_protoc_or_confluents_clients_produce_is_accepted() {
    for body in [
        "message M { int32 foo_bar = 1; int32 foobar = 2; }",
        "option doc = 'Undeclared'; message M { int32 a = 1 [(other.option) = { a: [1, 2] }]; }",
        "message M { string a = 1 [(confluent.field_meta).tags = 'PII']; }",
        "enum E { MINUS = -1; ZERO = 0; }",
    ] {
        assert_stable(&parse(&proto3(body)), Strict);
    }
    parse(
        "message M { extensions 5 [verification = UNVERIFIED]; optional bytes b = 1 [default = abc]; }",
    );
}

#[test]
fn mistakes_that_other_registries_stored_are_refused_only_in_new_schemas() {
    for (body, reason) in [
        (
            "import 'other.proto'; message M {}",
            "\"other.proto\" is neither built in",
        ),
        (
            "message M { google.protobuf.Empty e = 1; }",
            "which is not imported",
        ),
        (
            "message M { int32 a = 1; int32 b = 1; }",
            "M.b: the field a has the number 1",
        ),
        (
            "message M { int32 a = 1; reserved 1 to 3; }",
            "M.a: the number 1 is reserved",
        ),
        (
            "message M { int32 a_b = 1; int32 aB = 2; }",
            "the same JSON name",
        ),
        ("message M { int32 a = 19000; }", "19000 to 19999"),
        (
            "message M { int32 a = 1 [default = 1]; }",
            "proto3 has no default",
        ),
        (
            "message M { int32 a = 1 [deprecated = 7]; }",
            "M: a: the option deprecated",
        ),
        (
            "enum A { X = 0; } enum B { X = 0; }",
            "X: the name is declared twice",
        ),
        ("enum A { X = 1; }", "must be 0"),
        ("enum A { X = 0; Y = 0; }", "allow_alias"),
    ] {
        assert_refused(&proto3(body), reason);
        assert_stable(&parse_with(&proto3(body), &[], Lenient).unwrap(), Lenient);
    }
}

#[test]
fn errors_name_the_place_and_the_cause() {
    let text = "// é\nmessage M {\n  optional int32 a = 1 [x = 1]\n}";
    assert_refused(text, "line 4, column 1: expected ';', but found '}'");
    assert_refused(
        "message M {\n int32 a = 1; }",
        "line 2, column 2: fields must have a label",
    );
    assert_refused(
        "package p; message M { optional X a = 1; }",
        "p.M.a: the type X is not defined",
    );
    assert_refused("edition = \"2023\";", "editions are not supported");
    assert_refused(
        &STANDARD.encode(b"\x62\x08editions"),
        "editions are not supported",
    );
    assert_refused("nonsense", "neither .proto source nor a base64");
    assert_refused(" ", "the schema is empty");
    let error = parse_with("message M {}", &[("a.proto", "message {")], Strict).unwrap_err();
    assert!(
        error.starts_with("in \"a.proto\": line 1, column 9"),
        "{error}"
    );
}

#[test]
fn nested_indexes_count_map_entries_as_the_descriptor_lists_them() {
    let source = parse(&proto3(
        "package p; message A {} message B { map<int32, A> m = 1; message C { message A {} } }",
    ));
    assert_eq!(source.record_name(&[]).unwrap(), "p.A");
    assert_eq!(source.message_indexes("C").unwrap(), [1, 0]);
    assert_eq!(source.message_indexes("A").unwrap(), [0]);
    assert_eq!(source.message_indexes(".p.B.C.A").unwrap(), [1, 0, 0]);
    assert_eq!(source.message_indexes("MEntry"), None);
    assert_eq!(source.message_indexes("q.C"), None);

    let entry = "message MEntry { option map_entry = true; int32 key = 1; int32 value = 2; }";
    let printed = parse(&proto3(&format!(
        "package p; message A {{}} message B {{ repeated MEntry m = 1; {entry} message C {{}} }}"
    )));
    assert_eq!(printed.message_indexes("B.C").unwrap(), [1, 1]);
    for schema in [source, printed] {
        // The JavaScript client skips the entry, and the Python client counts it.
        assert_eq!(schema.record_name(&[1, 0]).unwrap(), "p.B.C");
        assert_eq!(schema.record_name(&[1, 1]).unwrap(), "p.B.C");
        assert_eq!(schema.record_name(&[1, 2]), None);
        assert!(schema.validate(&[-1], b"").is_err());
    }
}
