//! JSON Schema, drafts 4, 6, 7, 2019-09 and 2020-12.
//!
//! A schema and its dependencies are parsed into one graph of subschemas, in which references are
//! resolved and the drafts no longer differ. The compatibility check works on that graph, and the
//! validator is built from it when the first record arrives.

mod analysis;
mod compare;
mod documents;
mod graph;
mod keywords;
mod lowering;
mod messages;
mod meter;
mod pattern;
mod row;
#[cfg(test)]
mod tests;
mod uri;
mod validator;
mod value;

use std::sync::Arc;

use crate::common::{
    Budget, DECODED_BYTES_MAX, Dependency, Incompatibility, Input, InvalidSchema, PayloadError,
    Policy, Strictness, TooComplex, excerpt,
};
use crate::json::Json;
use documents::Documents;
use graph::Graph;
use validator::Validator;

/// A parsed JSON Schema.
pub(crate) struct JsonSchema {
    json: Json,
    graph: Arc<Graph>,
    validator: Validator,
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

        let nodes = keywords::read(Documents::index(&json, &parsed)?, strictness)?;
        let graph = Arc::new(analysis::analyze(nodes)?);
        Ok(Self {
            json,
            validator: Validator::new(Arc::clone(&graph)),
            graph,
        })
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
        self.validator.validate(payload)
    }

    /// Checks only that the payload is JSON, so that people can look at invalid records.
    pub(crate) fn decode(&self, _message: &[i32], payload: &[u8]) -> Result<String, PayloadError> {
        if payload.len() > DECODED_BYTES_MAX {
            return Err(PayloadError::new(format!(
                "the record is larger than {DECODED_BYTES_MAX} bytes"
            )));
        }
        let text = std::str::from_utf8(payload)
            .map_err(|error| PayloadError::new(format!("invalid JSON: {error}")))?;
        let json = Json::parse(text).map_err(|error| PayloadError::new(error.to_string()))?;
        Ok(json.to_string())
    }

    pub(crate) fn encode(
        &self,
        message: &[i32],
        value: &Json,
        input: Input,
        out: &mut Vec<u8>,
    ) -> Result<(), PayloadError> {
        let text = match input {
            Input::Json => value.to_string(),
            Input::Text => row::convert(&self.graph, value)?.to_string(),
        };
        self.validate(message, text.as_bytes())?;
        out.extend_from_slice(text.as_bytes());
        Ok(())
    }
}
