//! Schemas and helpers that the tests share.

use crate::common::{Dependency, Input, PayloadError, Strictness};
use crate::json::Json;
use crate::options::DecodeOptions;
use crate::protobuf::ProtobufSchema;
use crate::warnings::Warnings;

/// Uses every kind of declaration, in an order that the printer changes.
pub(super) const PROTO2: &str = r#"
syntax = 'proto2'; // A comment.
option java_package = "com." "shop";
package shop;
import "google/protobuf/descriptor.proto";
enum State { option allow_alias = true; reserved 7 to max, 5; PAID = 0x2; NEW = 1; OPEN = 1 [deprecated = true]; }
service Orders { rpc Watch (Order) returns (stream .shop.Order) { option deprecated = true; } rpc Get(Order) returns (Order) {} }
message Order {
  message Line { required sint32 count = 1; oneof unit { string name = 2; } }
  extensions 100 to 199, 300;
  optional group Note = 9 { optional string text = 1; }
  oneof payment { bytes token = 8; /* Another. */ string card = 7; }
  repeated Line lines = 2 [(rule).max = 0x10, (rule).tags = "a"];
  optional double weight = 1 [json_name = "kg", default = 1.50, deprecated = false];
  map<string,Line> by_name = 3;
  optional bytes key = 4 [default = "\0\xff'"];
  reserved "old"; reserved 20, 10 to 12;
  option (label) = -inf;
}
message Rule { optional int32 max = 1; repeated string tags = 2; }
extend google.protobuf.FieldOptions { optional Rule rule = 50001; }
extend google.protobuf.MessageOptions { optional float label = 50001; }
extend Order { optional State state = 100 [default = OPEN]; }
"#;

/// Has a field of every type.
pub(super) const PROTO3: &str = r#"
syntax = "proto3";
package all;
import "google/protobuf/any.proto"; import "google/protobuf/duration.proto";
import "google/protobuf/field_mask.proto"; import "google/protobuf/struct.proto";
import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";
message All {
  double f64 = 1; float f32 = 2; int32 i32 = 3; int64 i64 = 4; uint32 u32 = 5; uint64 u64 = 6;
  sint32 s32 = 7; sint64 s64 = 8; fixed32 x32 = 9; fixed64 x64 = 10; sfixed32 y32 = 11;
  sfixed64 y64 = 12; bool is_set = 13; string text = 14; bytes data = 15; Color color = 16;
  All child = 17; repeated All children = 18; repeated sint32 numbers = 19;
  map<int32, string> names = 20; optional int32 maybe = 21;
  oneof choice { string left = 22; All right = 23; }
  google.protobuf.Any any = 24; google.protobuf.Duration took = 25;
  google.protobuf.FieldMask mask = 26; google.protobuf.Value json = 27;
  google.protobuf.Timestamp at = 28; google.protobuf.Int64Value wrapped = 29;
  map<bool, All> flags = 30; repeated fixed32 loose = 31 [packed = false];
}
enum Color { NONE = 0; RED = 1; }
"#;

/// A record of [`PROTO3`] as `decode` writes it, without the fields that are zero.
pub(super) const RECORD: &str = concat!(
    r#"{"f64":-0.0,"f32":0.1,"i32":-1,"i64":"-9223372036854775808","u32":4294967295,"#,
    r#""u64":"18446744073709551615","s32":-2147483648,"s64":"-3","x32":9,"x64":"10","y32":-11,"#,
    r#""y64":"-12","is_set":true,"text":"é\n","data":"AP8=","color":"RED","#,
    r#""child":{"f64":"NaN","f32":"-Infinity","color":7},"children":[{},{"left":""}],"#,
    r#""numbers":[0,-1],"names":{"-1":"","2":"b"},"maybe":0,"right":{},"#,
    r#""any":{"@type":"x/all.All","any":{"@type":"x/google.protobuf.Duration","value":"1s"}},"#,
    r#""took":"-0.001500s","mask":"a.isSet,b","json":{"a":[null,1.5,"s",false,{}]},"#,
    r#""at":"1969-12-31T23:59:59.500Z","wrapped":"0","flags":{"false":{}},"loose":[1,2]}"#
);

pub(super) fn parse_with(
    text: &str,
    dependencies: &[(&str, &str)],
    strictness: Strictness,
) -> Result<ProtobufSchema, String> {
    let dependencies = dependencies
        .iter()
        .map(|(name, text)| Dependency { name, text });
    ProtobufSchema::parse(text, &dependencies.collect::<Vec<_>>(), strictness).map_err(|it| it.0)
}

#[track_caller]
pub(super) fn parse(text: &str) -> ProtobufSchema {
    parse_with(text, &[], Strictness::Strict).unwrap()
}

pub(super) fn proto3(body: &str) -> String {
    format!("syntax = \"proto3\"; {body}")
}

#[track_caller]
pub(super) fn assert_refused(text: &str, reason: &str) {
    let error = parse_with(text, &[], Strictness::Strict)
        .map(drop)
        .unwrap_err();
    assert!(error.contains(reason), "{error:?} lacks {reason:?}");
}

pub(super) fn encode(
    schema: &ProtobufSchema,
    json: &str,
    input: Input,
) -> Result<Vec<u8>, PayloadError> {
    let mut out = Vec::new();
    schema.encode_with(
        &[],
        &Json::parse(json).unwrap(),
        &input.into(),
        &mut Warnings::default(),
        &mut out,
    )?;
    Ok(out)
}

impl ProtobufSchema {
    pub(super) fn decode(&self, message: &[i32], payload: &[u8]) -> Result<String, PayloadError> {
        self.decode_with(
            message,
            payload,
            DecodeOptions::default(),
            &mut Warnings::default(),
        )
    }
}

/// Checks that the stored texts parse to themselves, and that all forms normalize alike.
#[track_caller]
pub(super) fn assert_stable(schema: &ProtobufSchema, strictness: Strictness) {
    let again = |text: String| parse_with(&text, &[], strictness).unwrap();
    let (canonical, normalized) = (again(schema.canonical()), again(schema.normalized()));
    assert_eq!(canonical.canonical(), schema.canonical());
    assert_eq!(canonical.normalized(), schema.normalized());
    assert_eq!(normalized.canonical(), schema.normalized());
    assert_eq!(normalized.normalized(), schema.normalized());
}
