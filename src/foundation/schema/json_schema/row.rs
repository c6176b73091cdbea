//! Converts a cell, or an object of cells such as a CSV row, to the types that the schema expects.

use std::collections::BTreeSet;

use chrono::DateTime;

use super::graph::{ANYTHING, Graph, Node, NodeId, Scope};
use super::messages;
use super::meter::{Halt, Meter};
use super::value::Types;
use crate::common::{Input, PayloadError, excerpt};
use crate::json::Json;
use crate::text::{self, Columns, TextOptions, TimeType};
use crate::warnings::{Setting, Warnings};

/// The top-level properties of a schema.
pub(super) struct Table {
    /// The certain subschemas include the root.
    scope: Scope,
    names: Vec<String>,
    columns: Columns<usize>,
}

/// What a schema expects of a cell.
#[derive(Clone, Copy)]
struct Field {
    types: Types,
    time_type: Option<TimeType>,
    is_declared: bool,
}

impl Table {
    pub(super) fn new(graph: &Graph) -> Self {
        let mut scope = graph.scope(graph.root);
        scope.certain.push(graph.root);
        let names: BTreeSet<_> = scope
            .all()
            .flat_map(|id| graph[id].properties.keys())
            .collect();
        Self {
            columns: Columns::new(names.iter().map(|it| it.as_str()).zip(0..)),
            names: names.into_iter().cloned().collect(),
            scope,
        }
    }

    pub(super) fn convert(
        &self,
        graph: &Graph,
        row: &Json,
        options: &TextOptions,
        warnings: &mut Warnings,
    ) -> Result<Json, PayloadError> {
        let Json::Object(columns) = row else {
            let value = Field::of(graph, graph.root).convert(row, options, warnings)?;
            return Ok(value.unwrap_or(Json::Null));
        };
        let size = |(name, cell): &(String, Json)| name.len() + cell.as_str().map_or(0, str::len);
        let bytes = columns.iter().map(size).sum();
        let fields = self.fields(graph, columns, &mut Meter::for_record(bytes), warnings);
        let fields = fields.map_err(|halt| messages::halted(halt, None, bytes))?;

        let mut members = Vec::with_capacity(columns.len());
        for ((_, cell), (name, field)) in columns.iter().zip(fields) {
            let outer = warnings.enter(name);
            let value = field
                .convert(cell, options, warnings)
                .map_err(|it| it.in_field(name))?;
            warnings.leave(outer);
            members.extend(value.map(|value| (name.to_owned(), value)));
        }
        Ok(Json::Object(members))
    }

    /// Returns the property of each column. `Order ID` becomes `order_id` only if the row would be
    /// invalid otherwise, because an open schema also accepts the column under its own name.
    fn fields<'a>(
        &'a self,
        graph: &Graph,
        columns: &'a [(String, Json)],
        meter: &mut Meter,
        warnings: &mut Warnings,
    ) -> Result<Vec<(&'a str, Field)>, Halt> {
        let mut fields = Vec::with_capacity(columns.len());
        let (mut similar, mut taken, mut must_rename) = (Vec::new(), None, false);
        for (name, _) in columns {
            let field = self.field(graph, name, meter)?;
            let all_names = || columns.iter().map(|it| &it.0).collect::<BTreeSet<_>>();
            if !field.is_declared
                && let Some(property) = self.columns.find(name).map(|it| &self.names[it])
                && taken.get_or_insert_with(all_names).insert(property)
            {
                let requires = |id: &NodeId| graph[*id].assertions.required.contains(property);
                must_rename |= field.types.is_empty() || self.scope.certain.iter().any(requires);
                similar.push((fields.len(), property));
            }
            fields.push((name.as_str(), field));
        }
        for (index, property) in similar {
            if must_rename {
                fields[index] = (property, self.field(graph, property, meter)?);
                continue;
            }
            let outer = warnings.enter(fields[index].0);
            warnings.add("similar name", None, || {
                let property = excerpt(property);
                format!("it is stored as an additional property; if it is {property:?}, rename it")
            });
            warnings.leave(outer);
        }
        Ok(fields)
    }

    fn field(&self, graph: &Graph, name: &str, meter: &mut Meter) -> Result<Field, Halt> {
        let undeclared = |id: Option<NodeId>| Field {
            is_declared: false,
            ..Field::of(graph, id.unwrap_or(ANYTHING))
        };
        let mut field = undeclared(None);
        for id in &self.scope.certain {
            let declared = Field::declared(graph, &graph[*id], name, meter)?;
            field = field.and(declared.unwrap_or(undeclared(graph[*id].additional_properties)));
        }
        if field.is_declared && field.types != Types::ALL {
            return Ok(field);
        }

        let mut alternatives = Vec::new();
        for id in &self.scope.conditional {
            alternatives.extend(Field::declared(graph, &graph[*id], name, meter)?);
        }
        Ok(match alternatives.into_iter().reduce(Field::or) {
            Some(alternatives) => field.and(alternatives),
            None if field.is_declared || field.types != Types::ALL => field,
            None => undeclared(graph[graph.root].other_properties()),
        })
    }
}

impl Field {
    fn of(graph: &Graph, id: NodeId) -> Self {
        Self {
            types: graph[id].possible_types,
            time_type: graph[id].time_type,
            is_declared: true,
        }
    }

    /// Returns what `properties` and `patternProperties` expect, if either has the name.
    fn declared(
        graph: &Graph,
        node: &Node,
        name: &str,
        meter: &mut Meter,
    ) -> Result<Option<Self>, Halt> {
        let mut schemas = Vec::from_iter(node.properties.get(name));
        for (pattern, id) in &node.pattern_properties {
            // Validation reports a pattern that cannot be evaluated.
            schemas.extend((pattern.matches(name, meter) == Ok(true)).then_some(id));
            meter.spend(1)?;
        }
        meter.spend(1)?;
        Ok(schemas
            .into_iter()
            .map(|id| Self::of(graph, *id))
            .reduce(Self::and))
    }

    fn and(self, other: Self) -> Self {
        Self {
            types: self.types & other.types,
            time_type: self.time_type.or(other.time_type),
            is_declared: self.is_declared || other.is_declared,
        }
    }

    fn or(self, other: Self) -> Self {
        Self {
            types: self.types | other.types,
            ..self.and(other)
        }
    }

    /// Returns `None` for a cell that is omitted.
    fn convert(
        self,
        cell: &Json,
        options: &TextOptions,
        warnings: &mut Warnings,
    ) -> Result<Option<Json>, PayloadError> {
        let (Json::String(text), types) = (cell, self.types) else {
            return Ok(Some(cell.clone()));
        };
        // A column that the schema forbids stays a string, and validation reports it.
        let is_string = types.contains(Types::STRING) || (types.is_empty() && !text.is_empty());
        if options.is_null(text) || (!is_string && text.trim().is_empty()) {
            return Ok(types.contains(Types::NULL).then_some(Json::Null));
        }
        Ok(Some(match is_string {
            true => Json::String(self.string(text, options, warnings)?),
            false => typed(text, types, options, warnings)?,
        }))
    }

    fn string(
        self,
        text: &str,
        options: &TextOptions,
        warnings: &mut Warnings,
    ) -> Result<String, PayloadError> {
        if self.is_declared && self.types.contains(Types::NULL) {
            text::warn_if_null_word(text, Input::Text, warnings);
        }
        let is_rfc_3339 = |time_type| match time_type {
            TimeType::Date => DateTime::parse_from_rfc3339(&format!("{text}T00:00:00Z")).is_ok(),
            _ => DateTime::parse_from_rfc3339(text).is_ok(),
        };
        match self.time_type {
            None => options.warn_if_unconverted(text, warnings),
            Some(_) if text.is_empty() => {}
            Some(it) if options.date_format.is_some() => {
                let count = options.time(text, it, warnings)?;
                // A timestamp that needs no conversion keeps its offset.
                if !is_rfc_3339(it) || it.parse(text, warnings) != Ok(count) {
                    return rfc_3339(count, it).ok_or_else(|| options.mismatch("a date", text));
                }
            }
            Some(it) if is_rfc_3339(it) => {}
            Some(_) => warnings.add("not RFC 3339", Some(Setting::DateFormat), || {
                format!(
                    "{:?} is stored as it is, but the field's format needs RFC 3339",
                    excerpt(text)
                )
            }),
        }
        Ok(text.to_owned())
    }
}

/// Writes a count of days or nanoseconds.
fn rfc_3339(count: i128, time_type: TimeType) -> Option<String> {
    const NANOS: i128 = 1_000_000_000;
    let nanos = count * (86_400 * NANOS / time_type.units_per_day());
    let seconds = nanos.div_euclid(NANOS).try_into().ok()?;
    let time = DateTime::from_timestamp(seconds, nanos.rem_euclid(NANOS).try_into().ok()?)?;
    Some(match time_type {
        TimeType::Date => time.date_naive().to_string(),
        _ => format!("{}T{}Z", time.date_naive(), time.time()),
    })
}

/// Converts a cell that cannot be a string.
fn typed(
    text: &str,
    types: Types,
    options: &TextOptions,
    warnings: &mut Warnings,
) -> Result<Json, PayloadError> {
    let text = text.trim();
    if text == "null" && types.contains(Types::NULL) {
        return Ok(Json::Null);
    }
    if text.starts_with(['[', '{']) && types.overlaps(Types::ARRAY | Types::OBJECT) {
        let parsed = Json::parse_with_repeated_key(text);
        let (json, repeated) = parsed.map_err(|error| PayloadError::new(error.to_string()))?;
        if let Some(key) = repeated {
            warnings.add("repeated key", None, || {
                format!(
                    "the key {:?} is repeated, and only its last value is stored",
                    excerpt(&key)
                )
            });
        }
        return Ok(json);
    }
    let number = match types & Types::NUMBER {
        Types::NONE => None,
        Types::INTEGER => options.integer(text, warnings).ok(),
        _ => options.number(text).ok(),
    };
    let boolean = || text::boolean(text).filter(|_| types.contains(Types::BOOLEAN));
    let value = number
        .map(Json::Number)
        .or_else(|| boolean().map(Json::Bool));
    value.ok_or_else(|| options.mismatch(&types.to_string(), text))
}
