use super::*;
use crate::{Input, Strictness};

/// Prints what it visits.
struct Printer<'a>(&'a Layout, Vec<String>);

impl Printer<'_> {
    fn print(&mut self, node: Node, text: &str) -> Visited {
        let members = self.0.shapes().iter().flat_map(|it| match it {
            Shape::Struct(members) => &members[..],
            _ => &[],
        });
        let name = members.filter(|it| it.node == node).map(|it| &it.name);
        let name = String::from_iter(name.map(|it| format!("{it}=")));
        self.1.push(name + text);
        Ok(())
    }
}

impl Visitor for Printer<'_> {
    fn scalar(&mut self, node: Node, value: Scalar<'_>) -> Visited {
        let text = match value {
            Scalar::Bytes(bytes) => String::from_utf8_lossy(bytes).into(),
            Scalar::Integer(it) => it.to_string(),
            other => format!("{other:?}"),
        };
        self.print(node, &text)
    }

    fn null(&mut self, node: Node) -> Visited {
        self.print(node, "null")
    }

    fn begin(&mut self, node: Node) -> Visited {
        self.print(node, "(")
    }

    fn item(&mut self, _: Node) {
        self.1.push("*".to_owned());
    }

    fn end(&mut self, _: Node) -> Visited {
        self.1.push(")".to_owned());
        Ok(())
    }
}

fn parse(kind: &str, text: &str) -> Schema {
    Schema::parse(kind, text, &[], Strictness::Strict).unwrap()
}

fn visit_bytes(schema: &Schema, payload: &[u8]) -> String {
    let layout = schema.layout(&[0]).unwrap();
    let mut printer = Printer(&layout, Vec::new());
    match schema.visit(&layout, payload, &mut printer) {
        Ok(()) => printer.1.join(" "),
        Err(error) => error.to_string(),
    }
}

fn visit(schema: &Schema, json: &str) -> String {
    let (value, mut payload) = (Json::parse(json).unwrap(), Vec::new());
    (schema.encode(&[0], &value, Input::Json, &mut payload)).unwrap();
    visit_bytes(schema, &payload)
}

#[test]
fn avro_unions_logical_types_and_recursion_are_typed() {
    let schema = parse(
        "AVRO",
        r#"{"type":"record","name":"A","fields":[
            {"name":"u","type":["null","int","string"]},
            {"name":"t","type":{"type":"long","logicalType":"timestamp-millis"}},
            {"name":"d","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}},
            {"name":"m","type":{"type":"map","values":["null","long"]}},
            {"name":"next","type":["null","A"]}]}"#,
    );
    let inner = r#"{"u":null,"t":0,"d":0.00,"m":{},"next":null}"#;
    let outer =
        format!(r#"{{"u":"x","t":1700000000000,"d":-2.56,"m":{{"k":null}},"next":{inner}}}"#);
    assert_eq!(
        visit(&schema, &outer),
        format!(
            "( u=( int=null string=x ) t=1700000000000000 d=Decimal(-256) m=( * k null ) next={inner} )"
        )
    );
}

#[test]
fn a_repeated_key_and_endless_empty_items_are_refused() {
    let map = parse("AVRO", r#"{"type":"map","values":"null"}"#);
    assert!(visit_bytes(&map, b"\x04\x02k\x02k\0").contains("twice"));
    let list = parse("AVRO", r#"{"type":"array","items":"null"}"#);
    assert!(visit_bytes(&list, b"\xfe\xff\xff\xff\x7f\0").contains("occupy no bytes"));
}

#[test]
fn protobuf_fields_without_presence_have_their_defaults() {
    let schema = parse(
        "PROTOBUF",
        r#"syntax = "proto3";
        import "google/protobuf/timestamp.proto";
        import "google/protobuf/wrappers.proto";
        message A {
          int32 plain = 1; optional int32 absent = 2; uint64 big = 3; repeated sint32 list = 4;
          map<int32, string> map = 5; google.protobuf.Timestamp at = 6;
          google.protobuf.StringValue note = 7; E e = 8;
        }
        enum E { ZERO = 0; }"#,
    );
    let json = r#"{"big":"18446744073709551615","list":[-1,2],"map":{"0":""},
        "at":"1970-01-01T00:00:01.000002003Z","note":"n","e":7}"#;
    assert_eq!(
        visit(&schema, json),
        "( plain=0 absent=null big=Decimal(18446744073709551615) list=( * -1 * 2 ) map=( * 0  ) \
         at=1000002 note=n e=7 )"
    );
}

#[test]
fn json_properties_that_are_not_declared_are_kept() {
    let schema = parse(
        "JSON",
        r##"{"type":"object","properties":{
            "n":{"type":["integer","null"]}, "any":{"type":["string","integer"]},
            "at":{"type":"string","format":"date-time"},
            "m":{"type":"object","additionalProperties":{"type":"number"}},
            "kids":{"type":"array","items":{"$ref":"#"}}}}"##,
    );
    let json =
        r#"{"n":2.0,"any":"7","at":"1970-01-01T01:00:01+01:00","m":{"a":1},"kids":[{}],"x":1}"#;
    assert_eq!(
        visit(&schema, json),
        r#"( any="7" at=1000000 kids=( * {} ) m=( * a Double(1.0) ) n=2 _other_properties={"x":1} )"#
    );
    assert!(visit(&schema, r#"{"n":1e30}"#).contains("field n: 1e30 is out of range"));
}

#[test]
fn a_short_schema_that_expands_to_millions_of_fields_is_refused() {
    let mut text = r#""int""#.to_owned();
    for n in 0..25 {
        let again = if n == 0 {
            "int".to_owned()
        } else {
            format!("R{}", n - 1)
        };
        text = format!(
            r#"{{"type":"record","name":"R{n}","fields":[{{"name":"a","type":{text}}},{{"name":"b","type":"{again}"}}]}}"#
        );
    }
    let error = parse("AVRO", &text).layout(&[]).unwrap_err();
    assert!(error.reason.contains("more than 2000 fields"), "{error}");
}
