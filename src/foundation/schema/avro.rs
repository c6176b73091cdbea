//! Avro schemas and records. Parsing, canonical text and compatibility follow Avro 1.12 for Java,
//! which is what Confluent's registry runs.

mod binary;
mod compatibility;
mod constraints;
mod decimal;
mod decoder;
mod defaults;
mod encoder;
mod logical;
mod memory;
mod model;
mod names;
mod numbers;
mod parser;
mod paths;
mod printer;
mod redefinition;
mod scalars;
#[cfg(test)]
mod tests;
mod typed;
mod unions;

use std::collections::BTreeSet;

use crate::common::{
    Budget, Dependency, Incompatibility, InvalidSchema, PayloadError, Strictness, TooComplex,
    excerpt,
};
use crate::json::Json;
use crate::options::{DecodeOptions, EncodeOptions};
use crate::warnings::Warnings;
use model::{Id, Kind, Types};
use printer::{Form, Imports};

/// The memory for building an error with the longest path.
const ERROR_BYTES_MAX: usize = 32 << 10;

/// A parsed Avro schema with the types of its dependencies.
pub(crate) struct AvroSchema {
    types: Types,
    root: Id,
    canonical: String,
    /// `None` if it equals the canonical text.
    normalized: Option<String>,
}

impl AvroSchema {
    pub(crate) fn time_type(&self, path: &[String]) -> Option<crate::text::TimeType> {
        paths::time_type(&self.types, self.root, path)
    }

    pub(crate) fn parse(
        text: &str,
        dependencies: &[Dependency<'_>],
        strictness: Strictness,
    ) -> Result<Self, InvalidSchema> {
        let mut types = Types::new();
        let mut imports = Imports::default();
        let mut seen = BTreeSet::new();
        for dependency in dependencies.iter().filter(|it| seen.insert(it.name)) {
            let parsed = parser::parse(&mut types, dependency.text, Strictness::Lenient);
            imports.roots.insert(parsed.map_err(|error| {
                let name = excerpt(dependency.name);
                InvalidSchema(format!("in the reference {name:?}: {error}"))
            })?);
        }
        imports.end = types.nodes.len();

        // Printing can exceed a limit, so it is part of parsing.
        let root = parser::parse(&mut types, text, strictness)?;
        let canonical = printer::print(&types, root, &imports, Form::Canonical)?;
        let normalized = printer::print(&types, root, &imports, Form::Normalized)?;
        unions::find_overlaps(&mut types);
        Ok(Self {
            types,
            root,
            normalized: (normalized != canonical).then_some(normalized),
            canonical,
        })
    }

    pub(crate) fn canonical(&self) -> String {
        self.canonical.clone()
    }

    pub(crate) fn normalized(&self) -> String {
        self.normalized.as_ref().unwrap_or(&self.canonical).clone()
    }

    pub(crate) fn inlined(&self) -> Option<String> {
        printer::print(
            &self.types,
            self.root,
            &Imports::default(),
            Form::Normalized,
        )
        .ok()
    }

    pub(crate) fn record_name(&self, _message: &[i32]) -> Option<String> {
        let root = &self.types[self.root];
        matches!(root.kind, Kind::Record(_)).then(|| root.label().to_string())
    }

    pub(crate) fn incompatibilities(
        &self,
        writer: &Self,
        budget: &mut Budget,
    ) -> Result<Vec<Incompatibility>, TooComplex> {
        compatibility::check(
            (&self.types, self.root),
            (&writer.types, writer.root),
            budget,
        )
    }

    /// The canonical text fixes the order of all keys but those of custom properties and defaults.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let sorted = |text: &str| {
            let mut json = Json::parse(text).ok()?;
            json.sort_keys();
            Some(json.to_string())
        };
        self.canonical.len() == other.canonical.len()
            && sorted(&self.canonical).is_some_and(|it| Some(it) == sorted(&other.canonical))
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let normalized = self.normalized.as_ref().map_or(0, String::capacity);
        memory::types_bytes(&self.types) + self.canonical.capacity() + normalized
    }

    pub(crate) const fn validation_bytes(&self, _payload: &[u8]) -> usize {
        ERROR_BYTES_MAX
    }

    pub(crate) const fn decoding_bytes(&self, payload: &[u8]) -> usize {
        // Bytes become a string of up to twice their size. To find the branch that a scalar selects,
        // it is parsed and encoded again, and it may be a symbol from the schema.
        let copies = match self.types.has_overlapping_scalars {
            true => payload
                .len()
                .saturating_mul(8)
                .saturating_add(self.canonical.len()),
            false => payload.len().saturating_mul(2),
        };
        copies.saturating_add(2 * ERROR_BYTES_MAX)
    }

    pub(crate) fn validate(&self, _message: &[i32], payload: &[u8]) -> Result<(), PayloadError> {
        decoder::validate::<true>(&self.types, self.root, payload)
    }

    pub(crate) fn validate_structure(&self, payload: &[u8]) -> Result<(), PayloadError> {
        decoder::validate::<false>(&self.types, self.root, payload)
    }

    pub(crate) fn decode_with(
        &self,
        _message: &[i32],
        payload: &[u8],
        options: DecodeOptions,
        warnings: &mut Warnings,
    ) -> Result<String, PayloadError> {
        decoder::decode(&self.types, self.root, payload, options, warnings)
    }

    pub(crate) fn decode_fields(
        &self,
        payload: &[u8],
        options: DecodeOptions,
        fields: &[&str],
    ) -> Result<String, PayloadError> {
        decoder::decode_fields(&self.types, self.root, payload, options, fields)
    }

    pub(crate) fn encode_with(
        &self,
        _message: &[i32],
        value: &Json,
        options: &EncodeOptions,
        warnings: &mut Warnings,
        out: &mut Vec<u8>,
    ) -> Result<(), PayloadError> {
        let payload = encoder::encode(&self.types, self.root, value, options, warnings)?;
        // The decoder's limits apply too, or the record could not be read back.
        self.validate_structure(&payload)?;
        out.extend(payload);
        Ok(())
    }
}
