//! Converts an object of strings, such as a CSV row, to the types of the schema's properties.

use serde_json::Value;

use super::graph::{Graph, Node, Scope};
use super::pattern::matching_steps;
use super::value::Types;
use super::{messages, meter};
use crate::common::PayloadError;
use crate::json::Json;

pub(super) fn convert(graph: &Graph, row: &Json) -> Result<Json, PayloadError> {
    let Json::Object(columns) = row else {
        let found = row.kind();
        return Err(PayloadError::new(format!("expected a row, found {found}")));
    };
    let size = |(name, cell): &(String, Json)| name.len() + cell.as_str().map_or(0, str::len);
    let bytes = columns.iter().map(size).sum();

    let scope = graph.scope(graph.root);
    let types = |column: &(String, Json)| column_types(graph, &scope, &column.0);
    let types: Vec<_> = meter::run(bytes, || columns.iter().map_while(types).collect())
        .map_err(|halt| messages::halted(graph, halt, bytes))?;

    let mut members = Vec::with_capacity(columns.len());
    for ((name, cell), types) in columns.iter().zip(types) {
        let value = match cell {
            Json::String(text) => convert_cell(text, types).map_err(|it| it.in_field(name))?,
            other => Some(other.clone()),
        };
        members.extend(value.map(|value| (name.clone(), value)));
    }
    Ok(Json::Object(members))
}

/// Returns `None` for a cell that is omitted.
fn convert_cell(text: &str, types: Types) -> Result<Option<Json>, PayloadError> {
    // A column that the schema forbids stays a string, and validation reports it.
    if types.contains(Types::STRING) || (types.is_empty() && !text.is_empty()) {
        return Ok(Some(Json::String(text.to_owned())));
    }
    match text.trim() {
        "" => Ok(types.contains(Types::NULL).then_some(Json::Null)),
        word if word.eq_ignore_ascii_case("true") => Ok(Some(Json::Bool(true))),
        word if word.eq_ignore_ascii_case("false") => Ok(Some(Json::Bool(false))),
        json => Json::parse(json).map(Some).map_err(|_| {
            let found = messages::describe(&text.into());
            PayloadError::new(format!("expected {types}, found {found}"))
        }),
    }
}

/// Returns the types that a column can have, or `None` if the steps are used up.
fn column_types(graph: &Graph, scope: &Scope, name: &str) -> Option<Types> {
    let name = Value::from(name);
    let mut types = Types::ALL;
    let mut is_declared = false;
    for id in scope.certain.iter().chain([&graph.root]) {
        let declared = declared_types(graph, &graph[*id], &name)?;
        let additional = graph[*id].additional_properties;
        is_declared |= declared.is_some();
        let own = declared.or(additional.map(|id| graph[id].possible_types));
        types = types & own.unwrap_or(Types::ALL);
    }
    if is_declared && types != Types::ALL {
        return Some(types);
    }

    let mut alternatives = Vec::new();
    for id in &scope.conditional {
        alternatives.extend(declared_types(graph, &graph[*id], &name)?);
    }
    if !alternatives.is_empty() {
        return Some(types & alternatives.into_iter().collect());
    }
    let unevaluated = graph[graph.root].other_properties();
    let unevaluated = unevaluated.filter(|_| !is_declared && types == Types::ALL);
    Some(unevaluated.map_or(types, |id| graph[id].possible_types))
}

/// Returns the types that `properties` and `patternProperties` allow, if either has the name.
fn declared_types(graph: &Graph, node: &Node, name: &Value) -> Option<Option<Types>> {
    let text = name.as_str().unwrap_or_default();
    meter::spend(1).then_some(())?;
    let mut schemas = Vec::from_iter(node.properties.get(text));
    for (pattern, id) in &node.pattern_properties {
        meter::spend(1 + matching_steps(pattern.states(), text.len())).then_some(())?;
        if pattern.matches(name) == Some(true) {
            schemas.push(id);
        }
    }
    let types = schemas.into_iter().map(|id| graph[*id].possible_types);
    Some(types.reduce(|a, b| a & b))
}
