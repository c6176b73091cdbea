//! JSON Schema, drafts 4, 6, 7, 2019-09 and 2020-12.
//!
//! A schema and its dependencies are parsed into one graph of subschemas, in which references are
//! resolved and the drafts no longer differ. Validation and the compatibility check work on it.

mod analysis;
mod compare;
mod documents;
mod graph;
mod keywords;
mod memory;
mod messages;
mod meta_schemas;
mod meter;
mod pattern;
mod pattern_set;
mod record;
mod row;
#[cfg(test)]
mod tests;
mod typed;
mod uri;
mod validator;
mod value;

use std::sync::OnceLock;

use crate::common::{
    Budget, Dependency, Incompatibility, Input, InvalidSchema, PayloadError, Policy, Strictness,
    TooComplex, excerpt,
};
use crate::json::{self, Json};
use crate::options::{DecodeOptions, EncodeOptions};
use crate::warnings::Warnings;
use documents::{Documents, Overrides};
use graph::Graph;
use memory::Footprint;
use row::Table;

/// A parsed JSON Schema.
pub(crate) struct JsonSchema {
    json: Json,
    graph: Graph,
    footprint: Footprint,
    table: OnceLock<Table>,
}

impl JsonSchema {
    pub(crate) fn parse(
        text: &str,
        dependencies: &[Dependency<'_>],
        strictness: Strictness,
    ) -> Result<Self, InvalidSchema> {
        let json = Json::parse(text).map_err(|error| InvalidSchema(error.to_string()))?;
        let mut parsed: Vec<(&str, Json)> = Vec::new();
        for Dependency { name, text } in dependencies {
            if parsed.iter().all(|it| it.0 != *name) {
                let json = Json::parse(text).map_err(|error| {
                    InvalidSchema(format!("in the reference {:?}: {error}", excerpt(name)))
                })?;
                parsed.push((name, json));
            }
        }

        let read = |overrides| {
            let documents = Documents::index(&json, &parsed, overrides)?;
            analysis::analyze(keywords::read(documents, strictness)?)
        };
        let graph = read(Overrides::Outermost).or_else(|error| match strictness {
            Strictness::Strict => Err(error),
            // A stored schema stays usable even if its dynamic scopes exceed a limit.
            Strictness::Lenient => read(Overrides::TopLevel),
        })?;
        let mut footprint = Footprint::of(&graph);
        footprint.bytes += size_of::<Self>() + json.memory_bytes();
        Ok(Self {
            json,
            graph,
            footprint,
            table: OnceLock::new(),
        })
    }

    pub(crate) const fn memory_bytes(&self) -> usize {
        self.footprint.bytes
    }

    pub(crate) fn validation_bytes(&self, payload: &[u8]) -> usize {
        validator::memory_bytes(payload) + self.footprint.matching_bytes
    }

    pub(crate) fn decoding_bytes(&self, payload: &[u8]) -> usize {
        json::unescaping_bytes(payload)
    }

    pub(crate) fn canonical(&self) -> String {
        self.json.to_string()
    }

    pub(crate) fn normalized(&self) -> String {
        let mut json = self.json.clone();
        json.sort_keys();
        json.to_string()
    }

    pub(crate) fn record_name(&self, _message: &[i32]) -> Option<String> {
        self.json.get("title")?.as_str().map(str::to_owned)
    }

    pub(crate) fn incompatibilities(
        &self,
        writer: &Self,
        policy: Policy,
        budget: &mut Budget,
    ) -> Result<Vec<Incompatibility>, TooComplex> {
        compare::incompatibilities(&self.graph, &writer.graph, policy, budget)
    }

    pub(crate) fn validate(&self, _message: &[i32], payload: &[u8]) -> Result<(), PayloadError> {
        validator::validate(&self.graph, as_text(payload)?)
    }

    /// Checks only that the payload is JSON, so that people can look at invalid records.
    pub(crate) fn decode_with(
        &self,
        _message: &[i32],
        payload: &[u8],
        options: DecodeOptions,
        _warnings: &mut Warnings,
    ) -> Result<String, PayloadError> {
        if payload.len() > options.bytes_max {
            return Err(PayloadError::too_large(options.bytes_max));
        }
        json::compact(as_text(payload)?).map_err(|error| PayloadError::new(error.to_string()))
    }

    pub(crate) fn encode_with(
        &self,
        _message: &[i32],
        value: &Json,
        options: &EncodeOptions,
        warnings: &mut Warnings,
        out: &mut Vec<u8>,
    ) -> Result<(), PayloadError> {
        let mut text = String::new();
        match options.input {
            Input::Json => value.write(&mut text, None),
            Input::Text => {
                let table = self.table.get_or_init(|| Table::new(&self.graph));
                let converted = table.convert(&self.graph, value, &options.text, warnings)?;
                converted.write(&mut text, None);
            }
        }
        validator::validate(&self.graph, &text)?;
        out.extend_from_slice(text.as_bytes());
        Ok(())
    }
}

fn as_text(payload: &[u8]) -> Result<&str, PayloadError> {
    str::from_utf8(payload).map_err(|error| PayloadError::new(format!("invalid JSON: {error}")))
}
