//! Avro, Protobuf and JSON Schema: parsing, canonical text, compatibility, and the encoding of
//! records. The crate is pure, and every function bounds its time and memory for any input.

mod avro;
mod common;
pub mod filter;
pub mod framing;
pub mod json;
mod json_schema;
mod options;
mod protobuf;
pub mod text;
mod warnings;

use avro::AvroSchema;
pub use common::{
    Budget, DECODED_BYTES_MAX, DEPENDENCIES_MAX, DEPENDENCY_BYTES_MAX, DEPTH_MAX, Dependency,
    INCOMPATIBILITIES_MAX, Incompatibility, Input, InvalidSchema, PayloadError, Policy,
    SCHEMA_BYTES_MAX, Strictness, TooComplex,
};
use json::Json;
use json_schema::JsonSchema;
pub use options::{DecodeOptions, EncodeOptions, JsonEncoding};
use protobuf::ProtobufSchema;
pub use warnings::{Setting, Warning, Warnings};

/// A parsed schema with its dependencies.
///
/// Methods with a `message` argument take the message indexes of a Protobuf record, and the other
/// formats ignore it.
pub struct Schema(Format);

enum Format {
    Avro(AvroSchema),
    Protobuf(ProtobufSchema),
    Json(Box<JsonSchema>),
}

macro_rules! each_format {
    ($schema:expr, $it:ident => $call:expr) => {
        match &$schema.0 {
            Format::Avro($it) => $call,
            Format::Protobuf($it) => $call,
            Format::Json($it) => $call,
        }
    };
}

// It follows the macro, which it uses.
pub mod typed;

impl Schema {
    /// Returns the type of the field at `path` in the decoded JSON, if that shows a time as a number.
    fn time_type(&self, path: &[String]) -> Option<text::TimeType> {
        match &self.0 {
            Format::Avro(it) => it.time_type(path),
            Format::Protobuf(_) | Format::Json(_) => None,
        }
    }

    /// Parses a schema. `schema_type` is `AVRO`, `PROTOBUF` or `JSON`. Each of the `dependencies`
    /// comes after those that it refers to.
    ///
    /// # Errors
    /// Fails if the schema is invalid or exceeds a limit.
    pub fn parse(
        schema_type: &str,
        text: &str,
        dependencies: &[Dependency<'_>],
        strictness: Strictness,
    ) -> Result<Self, InvalidSchema> {
        Ok(Self(match schema_type {
            "AVRO" => Format::Avro(AvroSchema::parse(text, dependencies, strictness)?),
            "PROTOBUF" => Format::Protobuf(ProtobufSchema::parse(text, dependencies, strictness)?),
            "JSON" => Format::Json(JsonSchema::parse(text, dependencies, strictness)?.into()),
            other => {
                return Err(InvalidSchema(format!(
                    "the schema type {:?} is not AVRO, PROTOBUF or JSON",
                    common::excerpt(other)
                )));
            }
        }))
    }

    /// Returns `AVRO`, `PROTOBUF` or `JSON`.
    #[must_use]
    pub const fn schema_type(&self) -> &'static str {
        match self.0 {
            Format::Avro(_) => "AVRO",
            Format::Protobuf(_) => "PROTOBUF",
            Format::Json(_) => "JSON",
        }
    }

    /// Returns the text that the registry stores.
    #[must_use]
    pub fn canonical(&self) -> String {
        each_format!(self, it => it.canonical())
    }

    /// Returns the text that the registry stores with `normalize=true`.
    #[must_use]
    pub fn normalized(&self) -> String {
        each_format!(self, it => it.normalized())
    }

    /// Returns the normalized text of an Avro schema with its references written out, or `None` for
    /// other formats.
    #[must_use]
    pub fn inlined(&self) -> Option<String> {
        match &self.0 {
            Format::Avro(it) => it.inlined(),
            _ => None,
        }
    }

    /// Returns a Protobuf schema as a base64 `FileDescriptorProto`, or `None` for other formats.
    #[must_use]
    pub fn serialized(&self) -> Option<String> {
        match &self.0 {
            Format::Protobuf(it) => Some(it.serialized()),
            _ => None,
        }
    }

    /// Returns the record's full name, as the record name strategies use it.
    #[must_use]
    pub fn record_name(&self, message: &[i32]) -> Option<String> {
        each_format!(self, it => it.record_name(message))
    }

    /// Returns the indexes of the Protobuf message with this name.
    #[must_use]
    pub fn message_indexes(&self, name: &str) -> Option<Vec<i32>> {
        match &self.0 {
            Format::Protobuf(it) => it.message_indexes(name),
            _ => None,
        }
    }

    /// Returns the reasons why this schema cannot read records that were written with `writer`.
    ///
    /// # Errors
    /// Fails if the comparison exceeds the budget.
    pub fn incompatibilities(
        &self,
        writer: &Self,
        policy: Policy,
        budget: &mut Budget,
    ) -> Result<Vec<Incompatibility>, TooComplex> {
        match (&self.0, &writer.0) {
            (Format::Avro(it), Format::Avro(writer)) => it.incompatibilities(writer, budget),
            (Format::Protobuf(it), Format::Protobuf(writer)) => {
                it.incompatibilities(writer, budget)
            }
            (Format::Json(it), Format::Json(writer)) => {
                it.incompatibilities(writer, policy, budget)
            }
            _ => Ok(vec![Incompatibility {
                error_type: "SCHEMA_TYPE_CHANGED",
                path: "/".to_owned(),
                reason: format!(
                    "The reader's schema type is {}, but the writer's is {}",
                    self.schema_type(),
                    writer.schema_type()
                ),
            }]),
        }
    }

    /// Returns the normalized text of a Protobuf schema that has maps, with `map<>` for each. It is
    /// the same for the source and for any compiler's descriptor.
    #[must_use]
    pub fn with_all_maps(&self) -> Option<&str> {
        match &self.0 {
            Format::Protobuf(it) => it.with_all_maps(),
            _ => None,
        }
    }

    /// Returns whether both are Avro schemas that differ at most in the order of custom properties.
    #[must_use]
    pub fn is_same_avro(&self, other: &Self) -> bool {
        matches!((&self.0, &other.0), (Format::Avro(a), Format::Avro(b)) if a.is_same(b))
    }

    /// Returns an upper estimate of the schema's memory, including what it compiles on first use.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + each_format!(self, it => it.memory_bytes())
    }

    /// Returns an upper bound of the memory that validating a payload needs.
    #[must_use]
    pub fn validation_bytes(&self, payload: &[u8]) -> usize {
        each_format!(self, it => it.validation_bytes(payload))
    }

    /// Returns an upper bound of the memory that decoding a payload needs, without the JSON.
    #[must_use]
    pub fn decoding_bytes(&self, payload: &[u8]) -> usize {
        each_format!(self, it => it.decoding_bytes(payload))
    }

    /// Checks that a payload decodes under this schema.
    ///
    /// # Errors
    /// Names the first field that does not.
    pub fn validate(&self, message: &[i32], payload: &[u8]) -> Result<(), PayloadError> {
        each_format!(self, it => it.validate(message, payload))
    }

    /// Like [`Self::validate`], but accepts any value of an Avro logical type's underlying type.
    ///
    /// # Errors
    /// Names the first field that does not decode.
    pub fn validate_structure(&self, message: &[i32], payload: &[u8]) -> Result<(), PayloadError> {
        match &self.0 {
            Format::Avro(it) => it.validate_structure(payload),
            _ => self.validate(message, payload),
        }
    }

    /// Decodes a payload to one line of JSON.
    ///
    /// # Errors
    /// Names the first field that does not decode.
    pub fn decode(&self, message: &[i32], payload: &[u8]) -> Result<String, PayloadError> {
        let options = DecodeOptions::default();
        self.decode_with(message, payload, options, &mut Warnings::default())
    }

    /// Like [`Self::decode`], and warns where encoding the JSON would give another record.
    ///
    /// # Errors
    /// Names the first field that does not decode. A failure adds no warnings.
    pub fn decode_with(
        &self,
        message: &[i32],
        payload: &[u8],
        options: DecodeOptions,
        warnings: &mut Warnings,
    ) -> Result<String, PayloadError> {
        let length = warnings.len();
        let decoded = each_format!(self, it => it.decode_with(message, payload, options, warnings));
        warnings.leave(0);
        decoded.inspect_err(|_| warnings.truncate(length))
    }

    /// Like [`Self::decode_with`], but may leave out the top-level fields that are not in `fields`.
    ///
    /// # Errors
    /// Fails if any part of the payload is invalid.
    pub fn decode_fields(
        &self,
        message: &[i32],
        payload: &[u8],
        options: DecodeOptions,
        fields: Option<&[&str]>,
    ) -> Result<String, PayloadError> {
        match (&self.0, fields) {
            (Format::Avro(it), Some(fields)) => it.decode_fields(payload, options, fields),
            _ => self.decode_with(message, payload, options, &mut Warnings::default()),
        }
    }

    /// Appends the payload for `value` to `out`.
    ///
    /// # Errors
    /// Names the first field that does not match the schema.
    pub fn encode(
        &self,
        message: &[i32],
        value: &Json,
        input: Input,
        out: &mut Vec<u8>,
    ) -> Result<(), PayloadError> {
        self.encode_with(message, value, &input.into(), &mut Warnings::default(), out)
    }

    /// Like [`Self::encode`], and warns about values that have another plausible meaning.
    ///
    /// # Errors
    /// Names the first field that does not match the schema. A failure adds no warnings.
    pub fn encode_with(
        &self,
        message: &[i32],
        value: &Json,
        options: &EncodeOptions,
        warnings: &mut Warnings,
        out: &mut Vec<u8>,
    ) -> Result<(), PayloadError> {
        let length = warnings.len();
        let encoded =
            each_format!(self, it => it.encode_with(message, value, options, warnings, out));
        warnings.leave(0);
        encoded.inspect_err(|_| warnings.truncate(length))
    }
}
