//! Converts the cells of a table to the proto3 JSON mapping.

use super::kind::Kind;
use super::scalars::{NON_FINITE, timestamp};
use super::types::{FieldType, Types, WellKnown};
use super::well_known::format_timestamp;
use crate::common::{Input, PayloadError};
use crate::json::Json;
use crate::text::{TextOptions, boolean, warn_if_null_word};
use crate::warnings::Warnings;

#[derive(Clone, Copy)]
pub(super) struct CellReader<'a> {
    pub types: &'a Types,
    pub options: &'a TextOptions,
}

impl CellReader<'_> {
    /// Returns the JSON of a field, or `None` if the field is absent.
    pub fn field(
        self,
        field: &FieldType,
        cell: &str,
        warnings: &mut Warnings,
    ) -> Result<Option<Json>, PayloadError> {
        // A row has cells for all members of a oneof, so an empty string cannot select one.
        let is_string = field.kind == Kind::String && !field.is_repeated() && field.oneof.is_none();
        if self.options.is_null(cell) || (cell.is_empty() && !is_string && !field.is_required()) {
            if field.has_implicit_presence()
                && let Some(zero) = self.misleading_zero(field.kind)
            {
                warnings.add("missing", None, || {
                    format!(
                        "a missing value is stored as {zero}, because the field is not optional"
                    )
                });
            }
            return Ok(None);
        }
        let value = match field.is_repeated() {
            true => self.json(cell)?,
            false => self.value(field.kind, cell, warnings)?,
        };
        if self.unwrapped(field.kind) == Kind::String && !field.is_required() {
            warn_if_null_word(cell, Input::Text, warnings);
        }
        Ok(Some(value))
    }

    /// Returns the JSON of a single value.
    pub fn value(
        self,
        kind: Kind,
        cell: &str,
        warnings: &mut Warnings,
    ) -> Result<Json, PayloadError> {
        let (options, string) = (self.options, || Json::String(cell.to_owned()));
        Ok(match (self.unwrapped(kind), self.types.well_known(kind)) {
            (_, Some(WellKnown::Value)) => match options.number(cell) {
                Ok(number) if options.has_decimal_comma && cell.contains(['.', ',']) => {
                    Json::Number(number)
                }
                _ => Json::parse(cell).unwrap_or_else(|_| string()),
            },
            (_, Some(WellKnown::Timestamp)) => {
                let (seconds, nanos) = timestamp(cell, Some(options), warnings)?;
                format_timestamp(seconds, nanos).map_or_else(string, Json::String)
            }
            (Kind::String, _) => {
                options.warn_if_unconverted(cell, warnings);
                string()
            }
            (Kind::Bytes, _) | (_, Some(WellKnown::Duration | WellKnown::FieldMask)) => string(),
            (Kind::Message(_) | Kind::Group(_), _) => self.json(cell)?,
            (Kind::Bool, _) => {
                Json::Bool(boolean(cell).ok_or_else(|| options.mismatch("a boolean", cell))?)
            }
            (Kind::Float | Kind::Double, _) if NON_FINITE.contains(&cell) => string(),
            (Kind::Float | Kind::Double, _) => Json::Number(options.number(cell)?),
            (Kind::Enum(index), _) if self.types.enums[index].numbers.contains_key(cell.trim()) => {
                Json::String(cell.trim().to_owned())
            }
            (Kind::Enum(_), _) => Json::Number(options.integer(cell, warnings).map_err(|_| {
                options.mismatch(
                    &format!("a value of type {}", self.types.type_name(kind)),
                    cell,
                )
            })?),
            _ => Json::Number(options.integer(cell, warnings)?),
        })
    }

    /// Returns what consumers read for an unset field, if that looks like a real value.
    fn misleading_zero(&self, kind: Kind) -> Option<&str> {
        match kind {
            Kind::Bool => Some("false"),
            Kind::Enum(index) => {
                let name = self.types.enums[index].names.get(&0)?.as_str();
                (!name.contains("UNSPECIFIED") && !name.contains("UNKNOWN")).then_some(name)
            }
            _ => kind.wire_type().is_number().then_some("0"),
        }
    }

    /// Returns the scalar inside a type like `Int32Value`, or else the type itself.
    fn unwrapped(self, kind: Kind) -> Kind {
        let wrapper = kind
            .message()
            .filter(|_| self.types.well_known(kind) == Some(WellKnown::Wrapper));
        let field = wrapper.map(|it| &self.types.messages[it].fields[0]);
        field
            .filter(|it| !it.is_repeated())
            .map_or(kind, |it| it.kind)
    }

    fn json(self, cell: &str) -> Result<Json, PayloadError> {
        Json::parse(cell).map_err(|error| match cell.trim_start().starts_with(['{', '[']) {
            true => PayloadError::new(error.to_string()),
            false => self.options.mismatch("a JSON object or array", cell),
        })
    }
}
