use serde_json::{Map, Value, json};

use crate::Schema;
use crate::common::{Budget, Dependency, Policy, Strictness, TooComplex};

pub(super) const DRAFT_4: &str = "http://json-schema.org/draft-04/schema#";
pub(super) const DRAFT_2019: &str = "https://json-schema.org/draft/2019-09/schema";
pub(super) const DRAFT_2020: &str = "https://json-schema.org/draft/2020-12/schema";

pub(super) fn parse(schema: &Value) -> Schema {
    parse_with(schema, &[]).unwrap()
}

pub(super) fn parse_with(schema: &Value, dependencies: &[(&str, Value)]) -> Result<Schema, String> {
    let texts: Vec<_> = dependencies.iter().map(|it| it.1.to_string()).collect();
    let named = dependencies.iter().zip(&texts);
    let dependencies: Vec<_> = (named.map(|(it, text)| Dependency { name: it.0, text })).collect();
    Schema::parse(
        "JSON",
        &schema.to_string(),
        &dependencies,
        Strictness::Strict,
    )
    .map_err(|it| it.0)
}

pub(super) fn rejection(schema: &Value) -> String {
    parse_with(schema, &[]).err().unwrap()
}

/// Returns the error, or an empty string for a valid record.
pub(super) fn check(schema: &Schema, record: &Value) -> String {
    let result = schema.validate(&[], record.to_string().as_bytes());
    result.err().map(|it| it.to_string()).unwrap_or_default()
}

/// Returns each incompatibility as its type and path.
pub(super) fn compare(
    reader: &Schema,
    writer: &Schema,
    policy: Policy,
) -> Result<Vec<String>, TooComplex> {
    let found = reader.incompatibilities(writer, policy, &mut Budget::default())?;
    let summaries = found.iter().map(|it| {
        assert!(it.reason.contains("reader") && it.reason.contains("writer"));
        format!("{} {}", it.error_type, it.path)
    });
    Ok(summaries.collect())
}

/// Returns a schema of `length` definitions, each made by `link` from a reference to the next.
pub(super) fn chain(length: usize, link: impl Fn(Value) -> Value, last: Value) -> Value {
    let reference = |index: usize| json!({"$ref": format!("#/$defs/{index}")});
    let links = (0..length).map(|index| (index.to_string(), link(reference(index + 1))));
    let mut definitions: Map<_, _> = links.collect();
    definitions.insert(length.to_string(), last);
    let mut schema = json!({"$schema": DRAFT_2020, "$ref": "#/$defs/0"});
    schema["$defs"] = definitions.into();
    schema
}
