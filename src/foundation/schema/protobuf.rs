//! Protobuf schemas, given as `.proto` source or as a base64 `FileDescriptorProto`.
//!
//! Both forms become a syntax tree (`source`, `descriptor`), which is printed (`print`) and linked
//! into tables of types (`link`). Compatibility checks and records use only those tables.

mod builtin;
mod cells;
mod compatibility;
mod convert;
mod decode;
mod descriptor;
mod encode;
mod fields;
mod indexes;
mod kind;
mod lexer;
mod limits;
mod link;
mod literal;
mod load;
mod memory;
mod normalize;
mod option_syntax;
mod options;
mod print;
mod resolve;
mod rules;
mod scalars;
mod serialize;
mod source;
#[cfg(test)]
mod tests;
mod tree;
mod typed;
mod types;
mod validate;
mod well_known;
mod wire;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::common::{
    Budget, Dependency, Incompatibility, InvalidSchema, PayloadError, Strictness, TooComplex,
    excerpt,
};
use crate::json::Json;
use crate::options::{DecodeOptions, EncodeOptions};
use crate::warnings::Warnings;
use kind::Kind;
use lexer::{Lexer, Token};
use load::Dependencies;
use memory::Footprint;
use tree::File;
use types::Types;

/// A parsed Protobuf schema. The texts are made while parsing, because they can exceed a limit.
#[derive(Debug)]
pub(crate) struct ProtobufSchema {
    canonical: String,
    normalized: String,
    /// The normalized text with `map<>` for every map, if that differs.
    with_all_maps: Option<String>,
    descriptor: Vec<u8>,
    types: Types,
    footprint: Footprint,
}

impl ProtobufSchema {
    pub(crate) fn parse(
        text: &str,
        dependencies: &[Dependency<'_>],
        strictness: Strictness,
    ) -> Result<Self, InvalidSchema> {
        let mut file = load::parse_file(text)?;
        let dependencies = Dependencies::parse(dependencies)?;
        if !load::is_base64(text) {
            return Self::from_source(file, text, &dependencies, strictness);
        }

        // The registry stores the text, so a descriptor means what its text means.
        let linked = dependencies.link(&file, "", strictness)?;
        resolve::decode_file_options(&mut file, &linked.types, false)?;
        let text = print_within_limits(&file)?;
        drop((file, linked));
        let file = source::parse_source(&text)
            .map_err(|error| InvalidSchema(format!("in the text of the descriptor: {error}")))?;
        Self::from_source(file, &text, &dependencies, strictness)
    }

    fn from_source(
        mut file: File,
        text: &str,
        dependencies: &Dependencies<'_>,
        strictness: Strictness,
    ) -> Result<Self, InvalidSchema> {
        let linked = dependencies.link(&file, text, strictness)?;
        if strictness == Strictness::Strict {
            rules::check_rules(&file)?;
        }
        let mut canonical = print_within_limits(&file)?;

        resolve::resolve_file(&mut file, &linked.types, strictness)?;
        let descriptor = serialize::serialize_file(&file, &linked);

        // Encoding and decoding the options gives each value one spelling.
        resolve::decode_file_options(&mut file, &linked.types, true)?;
        normalize::normalize_file(&mut file);
        let normalized = print_within_limits(&file)?;
        if normalized.is_empty() && strictness == Strictness::Strict {
            return Err(InvalidSchema("the schema is empty".to_owned()));
        }
        // Stored normalized text must print as itself, although only the canonical text moves
        // `default` and `json_name` behind a field's other options.
        if normalized == text {
            canonical.clone_from(&normalized);
        }
        let prefix = normalize::package_prefix(&file);
        let with_all_maps = match normalize::restore_all_maps(&mut file.declarations, &prefix) {
            true => print_within_limits(&file).ok(),
            false => None,
        };
        Ok(Self {
            canonical,
            normalized,
            with_all_maps,
            descriptor,
            footprint: Footprint::of(&linked.types),
            types: linked.types,
        })
    }

    pub(crate) fn canonical(&self) -> String {
        self.canonical.clone()
    }

    pub(crate) fn normalized(&self) -> String {
        self.normalized.clone()
    }

    pub(crate) fn with_all_maps(&self) -> Option<&str> {
        let text = self.with_all_maps.as_ref().unwrap_or(&self.normalized);
        text.contains("map<").then_some(text)
    }

    pub(crate) fn serialized(&self) -> String {
        STANDARD.encode(&self.descriptor)
    }

    pub(crate) fn record_name(&self, message: &[i32]) -> Option<String> {
        let message = indexes::message_at(&self.types, message)?;
        Some(self.types.type_name(Kind::Message(message)))
    }

    pub(crate) fn message_indexes(&self, name: &str) -> Option<Vec<i32>> {
        indexes::indexes_of(&self.types, name)
    }

    pub(crate) fn incompatibilities(
        &self,
        writer: &Self,
        budget: &mut Budget,
    ) -> Result<Vec<Incompatibility>, TooComplex> {
        compatibility::incompatibilities(&self.types, &writer.types, budget)
    }

    pub(crate) fn validate(&self, message: &[i32], payload: &[u8]) -> Result<(), PayloadError> {
        validate::validate_message(&self.types, self.message(message)?, payload, 1)
    }

    pub(crate) fn decode_with(
        &self,
        message: &[i32],
        payload: &[u8],
        options: DecodeOptions,
        warnings: &mut Warnings,
    ) -> Result<String, PayloadError> {
        let message = self.message(message)?;
        decode::decode_message(&self.types, message, payload, options.bytes_max, warnings)
    }

    pub(crate) fn encode_with(
        &self,
        message: &[i32],
        value: &Json,
        options: &EncodeOptions,
        warnings: &mut Warnings,
        out: &mut Vec<u8>,
    ) -> Result<(), PayloadError> {
        let message = self.message(message)?;
        let payload = encode::encode_message(&self.types, message, value, options, warnings)?;
        out.extend(payload);
        Ok(())
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let texts = self.canonical.capacity()
            + self.normalized.capacity()
            + self.with_all_maps.as_ref().map_or(0, String::capacity);
        (texts + self.descriptor.capacity()) * 5 / 4 + self.footprint.types_bytes
    }

    pub(crate) fn validation_bytes(&self, payload: &[u8]) -> usize {
        self.footprint.validation_bytes(payload)
    }

    pub(crate) fn decoding_bytes(&self, payload: &[u8]) -> usize {
        self.footprint.decoding_bytes(payload)
    }

    fn message(&self, indexes: &[i32]) -> Result<usize, PayloadError> {
        indexes::message_at(&self.types, indexes).ok_or_else(|| {
            let indexes = excerpt(&format!("{indexes:?}"));
            PayloadError::new(format!(
                "the schema has no message at the indexes {indexes}"
            ))
        })
    }
}

/// Prints a file, and checks that the text is small enough to be parsed again.
fn print_within_limits(file: &File) -> Result<String, InvalidSchema> {
    let text = print::print_file(file).ok_or_else(options::too_large)?;
    let count_tokens = || {
        let mut lexer = Lexer::new(&text)?;
        while lexer.token != Token::End {
            lexer.advance()?;
        }
        Ok(())
    };
    count_tokens().map_err(|error: InvalidSchema| {
        InvalidSchema(format!("in the canonical or normalized text: {error}"))
    })?;
    Ok(text)
}
