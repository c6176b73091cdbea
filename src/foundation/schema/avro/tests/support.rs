//! Helpers of the tests. Their JSON has single quotes, which need no escapes.

use crate::avro::AvroSchema;
use crate::common::{Dependency, Input, InvalidSchema, PayloadError, Strictness};
use crate::json::Json;
use crate::options::DecodeOptions;
use crate::warnings::Warnings;

impl AvroSchema {
    pub(super) fn decode(&self, message: &[i32], payload: &[u8]) -> Result<String, PayloadError> {
        self.decode_with(
            message,
            payload,
            DecodeOptions::default(),
            &mut Warnings::default(),
        )
    }

    pub(super) fn encode(
        &self,
        message: &[i32],
        value: &Json,
        input: Input,
        out: &mut Vec<u8>,
    ) -> Result<(), PayloadError> {
        self.encode_with(message, value, &input.into(), &mut Warnings::default(), out)
    }
}

pub(super) fn logical(underlying: &str, name: &str) -> String {
    format!("{{'type':'{underlying}','logicalType':'{name}'}}")
}

pub(super) fn json(text: &str) -> String {
    text.replace('\'', "\"")
}

pub(super) fn parse_with(
    text: &str,
    references: &[String],
    strictness: Strictness,
) -> Result<AvroSchema, InvalidSchema> {
    let texts: Vec<String> = references.iter().map(|it| json(it)).collect();
    let dependencies = texts.iter().map(|text| Dependency { name: text, text });
    AvroSchema::parse(&json(text), &dependencies.collect::<Vec<_>>(), strictness)
}

pub(super) fn schema(text: &str) -> AvroSchema {
    parse_with(text, &[], Strictness::Strict).unwrap()
}

/// Returns the text of a record. Each field is its name and type, and may continue with attributes.
pub(super) fn record(name: &str, fields: &[(&str, &str)]) -> String {
    let field = |(name, rest): &(&str, &str)| format!("{{'name':'{name}','type':{rest}}}");
    let fields: Vec<String> = fields.iter().map(field).collect();
    let fields = fields.join(",");
    format!("{{'type':'record','name':'{name}','fields':[{fields}]}}")
}

/// Returns records `R0` to `R{last}`. `R0` is empty, and each other has two of its predecessor.
pub(super) fn doubling_records(last: usize, attributes: &str) -> Vec<String> {
    let next = |index: usize| {
        let previous = format!("'R{index}'{attributes}");
        let fields = [("a", &*previous), ("b", &*previous)];
        record(&format!("R{}", index + 1), &fields)
    };
    let first = std::iter::once(record("R0", &[]));
    first.chain((0..last).map(next)).collect()
}

pub(super) fn encode(schema: &AvroSchema, value: &str, input: Input) -> Result<Vec<u8>, String> {
    let (value, mut out) = (Json::parse(&json(value)).unwrap(), Vec::new());
    let encoded = schema.encode(&[], &value, input, &mut out);
    encoded.map(|()| out).map_err(|it| it.to_string())
}

#[track_caller]
pub(super) fn assert_fails<T>(result: Result<T, impl ToString>, expected: &str) {
    let message = result.err().map(|it| it.to_string());
    let is_expected = message
        .as_ref()
        .is_some_and(|it| it.contains(&json(expected)));
    assert!(is_expected, "expected {expected:?}, got {message:?}");
}
