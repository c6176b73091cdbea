//! Round trips of generated records under generated schemas. prost-reflect writes and compares them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message as _;
use prost_reflect::{Cardinality, DescriptorPool, DynamicMessage, Kind, MessageDescriptor, Value};

use super::support::{encode, parse};
use crate::common::Input;
use crate::options::DecodeOptions;
use crate::warnings::Warnings;

const KEYS: &str =
    "int32 int64 uint32 uint64 sint32 sint64 fixed32 fixed64 sfixed32 sfixed64 bool string";
const WELL_KNOWN: &str = "Any Any Duration Empty FieldMask Struct Value ListValue NullValue Timestamp \
    FloatValue UInt64Value StringValue BytesValue BoolValue";

struct Generator(u64);

impl Generator {
    fn next(&mut self) -> u32 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (self.0 >> 32).try_into().unwrap()
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.next() as usize % items.len()]
    }

    fn word(&mut self, words: &'static str) -> &'static str {
        self.pick(&words.split(' ').collect::<Vec<_>>())
    }

    fn type_name(&mut self) -> String {
        match self.next() % 3 {
            0 => self.word(KEYS).to_owned(),
            1 => self.word("float double bytes E M0 M1").to_owned(),
            _ => format!("google.protobuf.{}", self.word(WELL_KNOWN)),
        }
    }

    fn field(&mut self, is_proto3: bool, number: u32) -> String {
        let (kind, rest) = (self.type_name(), format!("f_{number} = {number};"));
        match (self.next() % 7, is_proto3) {
            (0, _) => format!("repeated {kind} {rest}"),
            (1, _) => format!("map<{}, {kind}> {rest}", self.word(KEYS)),
            (2, _) => format!(
                "oneof o{number} {{ {kind} {rest} {} g{number} = {number}00; }}",
                self.type_name()
            ),
            (3, false) => format!("required {} {rest}", self.word(KEYS)),
            (4, false) => {
                format!("repeated group G_{number} = {number} {{ optional {kind} {rest} }}")
            }
            (3..6, true) => format!("{kind} {rest}"),
            _ => format!("optional {kind} {rest}"),
        }
    }

    fn schema(&mut self) -> String {
        let syntax = self.word("proto2 proto3 proto3");
        let mut text = format!("syntax = '{syntax}'; enum E {{ A = 0; B = 1; C = -1; }}");
        for file in "any duration empty field_mask struct timestamp wrappers".split(' ') {
            text += &format!("import 'google/protobuf/{file}.proto';");
        }
        for name in ["M0", "M1"] {
            let fields: String = (1..8)
                .map(|it| self.field(syntax == "proto3", it))
                .collect();
            text += &format!("message {name} {{ {fields} }}");
        }
        text
    }

    fn value(&mut self, kind: &Kind, depth: usize) -> Value {
        let (high, low) = (self.next(), self.next());
        let narrow = self.pick(&[0, 1, 1 << 31, u32::MAX, low, low >> 3]);
        let random = u64::from(high) << 32 | u64::from(low);
        let wide = self.pick(&[0, 1, 1 << 63, u64::MAX, random, random >> 30]);
        match (kind, Value::default_value(kind)) {
            (Kind::Message(it), _) => Value::Message(self.message(it, depth + 1)),
            (Kind::Enum(it), zero) if it.name() == "NullValue" => zero,
            (Kind::Enum(_), _) => Value::EnumNumber(narrow.cast_signed()),
            // JSON has only one NaN, and a `Value` has none.
            (Kind::Float, _) if f32::from_bits(narrow).is_nan() => {
                Value::F32(self.pick(&[f32::NAN, f32::INFINITY]))
            }
            (Kind::Float, _) => Value::F32(f32::from_bits(narrow)),
            (Kind::Double, _) if f64::from_bits(wide).is_nan() => Value::F64(f64::MAX),
            (Kind::Double, _) => Value::F64(f64::from_bits(wide)),
            (Kind::Bool, _) => Value::Bool(low.is_multiple_of(2)),
            (Kind::String, _) => {
                Value::String(self.word(" a_b aB , 1 NaN null @type é\"\n\0😀").to_owned())
            }
            (Kind::Bytes, _) => {
                Value::Bytes(low.to_le_bytes()[..high as usize % 5].to_vec().into())
            }
            (_, Value::I32(_)) => Value::I32(narrow.cast_signed()),
            (_, Value::U32(_)) => Value::U32(narrow),
            (_, Value::I64(_)) => Value::I64(wide.cast_signed()),
            _ => Value::U64(wide),
        }
    }

    fn message(&mut self, descriptor: &MessageDescriptor, depth: usize) -> DynamicMessage {
        let mut message = DynamicMessage::new(descriptor.clone());
        if descriptor.name() == "Any" && self.pick(&[true, true, false]) {
            let name =
                self.word("M1 google.protobuf.Any google.protobuf.Value google.protobuf.Duration");
            let inner = descriptor.parent_pool().get_message_by_name(name).unwrap();
            let contents = self.message(&inner, depth + 1).encode_to_vec();
            message.set_field_by_number(1, Value::String(format!("type.googleapis.com/{name}")));
            message.set_field_by_number(2, Value::Bytes(contents.into()));
            return message;
        }
        for field in descriptor.fields() {
            let is_needed =
                field.cardinality() == Cardinality::Required || field.name() == "null_value";
            if !is_needed && (depth > 3 || self.pick(&[true, false])) {
                continue;
            }
            let value = match field.kind() {
                // With one entry, the order of a map cannot differ.
                Kind::Message(entry) if field.is_map() => {
                    let key = self.value(&entry.map_entry_key_field().kind(), depth);
                    let value = self.value(&entry.map_entry_value_field().kind(), depth);
                    Value::Map([(key.into_map_key().unwrap(), value)].into())
                }
                kind if field.is_list() => Value::List(
                    (0..self.next() % 3)
                        .map(|_| self.value(&kind, depth))
                        .collect(),
                ),
                kind => self.value(&kind, depth),
            };
            message.set_field(&field, value);
        }
        message
    }
}

#[test]
fn generated_records_survive_decoding_and_encoding() {
    for seed in 0..200 {
        let mut generator = Generator(seed);
        let text = generator.schema();
        let (schema, mut pool) = (parse(&text), DescriptorPool::global());
        let file = STANDARD.decode(schema.serialized()).unwrap();
        pool.decode_file_descriptor_proto(&file[..]).unwrap();
        let root = pool.get_message_by_name("M0").unwrap();
        // The text format expands an `Any`, and unlike `==` it distinguishes -0.0 from 0.0.
        let read = |payload: &[u8]| {
            DynamicMessage::decode(root.clone(), payload)
                .unwrap()
                .to_string()
        };

        for _ in 0..20 {
            let (payload, mut warnings) = (
                generator.message(&root, 0).encode_to_vec(),
                Warnings::default(),
            );
            let json = schema
                .decode_with(&[], &payload, DecodeOptions::default(), &mut warnings)
                .unwrap();
            let again = encode(&schema, &json, Input::Json).map(|it| read(&it));
            assert_eq!(again, Ok(read(&payload)), "seed {seed}: {json}\n{text}");
            assert_eq!(warnings[..], [], "seed {seed}: {json}");
        }
    }
}
