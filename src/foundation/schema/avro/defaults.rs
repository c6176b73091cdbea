//! Validates the defaults of fields by Java's rules, which accept any string for an enum or a fixed
//! type, and a value of any branch for a union.

use std::collections::BTreeMap;

use super::model::{Field, Id, Kind, Record, Types, text_steps};
use super::names::quoted;
use crate::common::{DEPTH_MAX, InvalidSchema, TooComplex, excerpt};
use crate::json::Json;

/// The maximum number of steps to validate all defaults of a schema. A record's default includes
/// the defaults of its fields, so it can be exponentially large or infinite.
const DEFAULT_STEPS_MAX: usize = 4_000_000;

/// Checks the defaults of the records whose ids begin at `first_new`.
pub(super) fn check(types: &Types, first_new: Id) -> Result<(), InvalidSchema> {
    let mut validator = Validator {
        types,
        owner: first_new,
        steps_left: DEFAULT_STEPS_MAX,
    };
    for id in (first_new..types.nodes.len()).filter(|id| types.first_definition(*id) == *id) {
        let Kind::Record(record) = &types[id].kind else {
            continue;
        };
        validator.owner = id;
        for field in &record.fields {
            validator.check_field(field).map_err(|reason| {
                let (field, record) = (quoted(&field.name), types[id].label().quoted());
                InvalidSchema(format!("field {field} of {record}: {reason}"))
            })?;
        }
    }
    Ok(())
}

struct Validator<'a> {
    types: &'a Types,
    /// The record whose fields are being checked.
    owner: Id,
    steps_left: usize,
}

impl Validator<'_> {
    fn check_field(&mut self, field: &Field) -> Result<(), String> {
        let Some(default) = &field.default else {
            return Ok(());
        };
        let node = &self.types[field.id];
        // The parser has left a string here only for NaN and the infinities.
        if let (Kind::Float | Kind::Double, Json::String(_)) = (&node.kind, default) {
            return Ok(());
        }
        match self.fits(field.id, default, 0) {
            Ok(true) => Ok(()),
            Ok(false) => Err(format!(
                "the default {} is not a valid {}",
                excerpt(&default.to_string()),
                node.describe()
            )),
            Err(TooComplex) => {
                Err("the default is recursive, or too large when it is expanded".to_owned())
            }
        }
    }

    fn spend(&mut self, steps: usize) -> Result<(), TooComplex> {
        self.steps_left = self.steps_left.checked_sub(steps).ok_or(TooComplex)?;
        Ok(())
    }

    fn fits(&mut self, id: Id, value: &Json, depth: usize) -> Result<bool, TooComplex> {
        if depth > DEPTH_MAX {
            return Err(TooComplex);
        }
        self.spend(match value {
            Json::Number(text) => text_steps(text),
            _ => 1,
        })?;
        Ok(match (&self.types[id].kind, value) {
            (Kind::Null, Json::Null)
            | (Kind::Boolean, Json::Bool(_))
            | (Kind::Float | Kind::Double, Json::Number(_))
            | (Kind::String | Kind::Bytes | Kind::Enum(_) | Kind::Fixed(_), Json::String(_)) => {
                true
            }
            (Kind::Int, Json::Number(text)) => text.parse::<i32>().is_ok(),
            (Kind::Long, Json::Number(text)) => text.parse::<i64>().is_ok(),
            (Kind::Array(id), Json::Array(items)) => self.all_fit(*id, items.iter(), depth)?,
            (Kind::Map(id), Json::Object(members)) => {
                self.all_fit(*id, members.iter().map(|it| &it.1), depth)?
            }
            // Java clients could not parse the schema.
            (Kind::Record(_), Json::Object(_)) if id == self.owner => return Err(TooComplex),
            (Kind::Record(record), Json::Object(members)) => {
                self.fits_record(record, members, depth)?
            }
            (Kind::Union(union), _) => {
                for branch in &union.branches {
                    if self.fits(*branch, value, depth)? {
                        return Ok(true);
                    }
                }
                false
            }
            _ => false,
        })
    }

    fn all_fit<'v>(
        &mut self,
        id: Id,
        values: impl Iterator<Item = &'v Json>,
        depth: usize,
    ) -> Result<bool, TooComplex> {
        for value in values {
            if !self.fits(id, value, depth + 1)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn fits_record(
        &mut self,
        record: &Record,
        members: &[(String, Json)],
        depth: usize,
    ) -> Result<bool, TooComplex> {
        self.spend(members.iter().map(|it| 2 * text_steps(&it.0)).sum())?;
        let given: BTreeMap<&str, &Json> = members.iter().map(|it| (&*it.0, &it.1)).collect();
        for field in &record.fields {
            self.spend(text_steps(&field.name))?;
            let kind = &self.types[field.id].kind;
            let fits = match (given.get(&*field.name), &field.default, kind) {
                (Some(&value), _, _) => self.fits(field.id, value, depth + 1)?,
                (None, Some(Json::String(_)), Kind::Float | Kind::Double) => true,
                (None, Some(value), _) => self.fits(field.id, value, depth + 1)?,
                (None, None, _) => false,
            };
            if !fits {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
