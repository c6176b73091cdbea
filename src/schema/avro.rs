//! Avro schemas and records. Parsing, canonical text and compatibility follow Avro 1.12 for Java,
//! which is what Confluent's registry runs.

mod binary;
mod compatibility;
mod decimal;
mod decoder;
mod defaults;
mod encoder;
mod logical;
mod model;
mod names;
mod numbers;
mod parser;
mod printer;
mod redefinition;
mod scalars;
#[cfg(test)]
mod tests;
mod time;

use std::collections::BTreeSet;

use crate::common::{
    Budget, Dependency, Incompatibility, Input, InvalidSchema, PayloadError, Strictness,
    TooComplex, excerpt,
};
use crate::json::Json;
use model::{Id, Kind, Types};
use printer::{Form, Imports};

/// A parsed Avro schema with the types of its dependencies.
pub(crate) struct AvroSchema {
    types: Types,
    root: Id,
    canonical: String,
    /// `None` if it equals the canonical text.
    normalized: Option<String>,
}

impl AvroSchema {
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

    pub(crate) fn validate(&self, _message: &[i32], payload: &[u8]) -> Result<(), PayloadError> {
        decoder::validate(&self.types, self.root, payload)
    }

    pub(crate) fn decode(&self, _message: &[i32], payload: &[u8]) -> Result<String, PayloadError> {
        decoder::decode(&self.types, self.root, payload)
    }

    pub(crate) fn encode(
        &self,
        message: &[i32],
        value: &Json,
        input: Input,
        out: &mut Vec<u8>,
    ) -> Result<(), PayloadError> {
        let payload = encoder::encode(&self.types, self.root, value, input)?;
        // The decoder's limits apply too, or the record could not be read back.
        self.validate(message, &payload)?;
        out.extend(payload);
        Ok(())
    }
}
