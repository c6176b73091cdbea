//! Encodes plain JSON, Avro's JSON encoding, and rows of text as a payload.

mod branches;

use std::collections::BTreeMap;

use super::binary::{write_bytes, write_size};
use super::model::{Field, Id, Kind, Node, Record, Types, text_steps};
use super::names::{Name, quoted};
use super::scalars::{Scalars, Source};
use super::unions::{TYPE_KEY, is_textual};
use crate::common::{DECODED_BYTES_MAX, DEPTH_MAX, Input, PayloadError};
use crate::json::Json;
use crate::options::EncodeOptions;
use crate::text::invalid;
use crate::warnings::Warnings;

/// The number of steps that encoding any value may take. Defaults and the trials of a union's
/// branches cause work that the size of the value does not bound.
const ENCODING_STEPS_BASE: usize = 1_000_000;
/// The number of further steps that each value in the input allows.
const ENCODING_STEPS_PER_VALUE: usize = 64;
/// The cost of a failed trial, which builds an error.
const FAILURE_STEPS: usize = 16;
/// A failed trial is remembered if it took more steps than this.
const REPEATABLE_STEPS_MAX: usize = 256;

type Encoded = Result<(), PayloadError>;

pub(super) fn encode(
    types: &Types,
    root: Id,
    value: &Json,
    options: &EncodeOptions,
    warnings: &mut Warnings,
) -> Result<Vec<u8>, PayloadError> {
    let source = match options.input {
        Input::Json => Source::Json,
        Input::Text => Source::Row,
    };
    let steps_max = ENCODING_STEPS_BASE + ENCODING_STEPS_PER_VALUE * weight(value, options.input);
    let mut encoder = Encoder::new(types, options, warnings, steps_max);
    encoder.tie_steps_left = Some(steps_max);
    match types[root].kind {
        // Confluent's serializers omit the length if the whole schema is `bytes`.
        Kind::Bytes => encoder.out = encoder.scalars.bytes(&types[root], value, source)?,
        _ => encoder.value(root, value, source, 0)?,
    }
    encoder.scalars.violation.map_or(Ok(encoder.out), Err)
}

/// Returns the cost of visiting all of `value` once.
fn weight(value: &Json, input: Input) -> usize {
    let contents = match value {
        Json::Array(items) => items.iter().map(|it| weight(it, input)).sum(),
        Json::Object(members) => members.iter().map(|it| weight(&it.1, input)).sum(),
        // A cell can hold JSON with a value in every second byte.
        Json::String(text) if input == Input::Text => text.len() / 2,
        _ => 0,
    };
    steps_of(value) + contents
}

/// Returns the cost of visiting `value`, without the values that it contains.
fn steps_of(value: &Json) -> usize {
    match value {
        Json::Number(text) | Json::String(text) => text_steps(text),
        Json::Object(members) => 1 + members.iter().map(|it| text_steps(&it.0)).sum::<usize>(),
        _ => 1,
    }
}

struct Encoder<'a> {
    types: &'a Types,
    steps: usize,
    steps_max: usize,
    /// The search for ties has its own steps, so that it never fails a record. `None` within it.
    tie_steps_left: Option<usize>,
    scalars: Scalars<'a>,
    /// The failed trials by type and address of the value. Without them, nested unions would take
    /// exponential time.
    failures: BTreeMap<(Id, *const Json), PayloadError>,
    out: Vec<u8>,
}

impl<'a> Encoder<'a> {
    const fn new(
        types: &'a Types,
        options: &'a EncodeOptions,
        warnings: &'a mut Warnings,
        steps_max: usize,
    ) -> Self {
        Self {
            types,
            steps: 0,
            steps_max,
            tie_steps_left: None,
            scalars: Scalars::new(options, warnings),
            failures: BTreeMap::new(),
            out: Vec::new(),
        }
    }

    /// Encodes a part of a value. `locate` adds the part to the path of its error or violation.
    fn part(
        &mut self,
        locate: impl Fn(PayloadError) -> PayloadError,
        encode: impl FnOnce(&mut Self) -> Encoded,
    ) -> Encoded {
        let was_valid = self.scalars.violation.is_none();
        encode(self).map_err(&locate)?;
        if was_valid {
            self.scalars.violation = self.scalars.violation.take().map(locate);
        }
        Ok(())
    }

    /// Once this has failed for lack of steps, it always fails, which ends all further trials.
    fn spend(&mut self, steps: usize) -> Encoded {
        self.steps += steps;
        if self.steps > self.steps_max || self.out.len() > DECODED_BYTES_MAX {
            self.steps_max = 0;
            return Err(PayloadError::new(
                "the record is too large or too complex to encode with its defaults and unions",
            ));
        }
        Ok(())
    }

    fn value(&mut self, id: Id, value: &Json, source: Source, depth: usize) -> Encoded {
        self.spend(steps_of(value))?;
        let node = &self.types[id];
        match (&node.kind, value) {
            (_, Json::String(text)) if source == Source::Row => self.cell(id, value, text, depth),
            (Kind::Union(union), _) => self.union(union, value, source, depth),
            (_, Json::Array(_) | Json::Object(_)) if depth >= DEPTH_MAX => Err(PayloadError::new(
                format!("the value is nested more than {DEPTH_MAX} levels deep"),
            )),
            (Kind::Record(record), Json::Object(members)) => {
                self.record(node, record, members, source, depth + 1)
            }
            (Kind::Array(id), Json::Array(items)) => self.array(*id, items, source, depth + 1),
            (Kind::Map(id), Json::Object(members)) => self.map(*id, members, source, depth + 1),
            _ => self.scalars.encode(node, value, source, &mut self.out),
        }
    }

    fn array(&mut self, id: Id, items: &[Json], source: Source, depth: usize) -> Encoded {
        if !items.is_empty() {
            write_size(&mut self.out, items.len());
        }
        for (index, item) in items.iter().enumerate() {
            self.part(
                |it| it.in_item(index),
                |it| it.value(id, item, source, depth),
            )?;
        }
        self.out.push(0);
        Ok(())
    }

    fn map(&mut self, id: Id, members: &[(String, Json)], source: Source, depth: usize) -> Encoded {
        if !members.is_empty() {
            write_size(&mut self.out, members.len());
        }
        for (key, value) in members {
            write_bytes(&mut self.out, key.as_bytes());
            self.part(
                |it| it.in_field(key),
                |it| it.value(id, value, source, depth),
            )?;
        }
        self.out.push(0);
        Ok(())
    }

    fn record(
        &mut self,
        node: &Node,
        record: &Record,
        members: &[(String, Json)],
        source: Source,
        depth: usize,
    ) -> Encoded {
        self.spend(record.fields.len())?;
        let mut values = vec![None; record.fields.len()];
        for (key, value) in members {
            let is_own_name = || value.as_str().map(Name::absolute) == Some(node.label());
            let position = match record.positions.get(key) {
                Some(position) => *position,
                // Java accepts a default with surplus members.
                None if source == Source::Default => continue,
                None if key == TYPE_KEY && is_own_name() => continue,
                None => similar_position(record, key, source).map_err(|it| it.in_field(key))?,
            };
            if let Some((other, _)) = values[position].replace((key, value)) {
                let reason = format!("the field is also given as {}", quoted(other));
                return Err(PayloadError::new(reason).in_field(key));
            }
        }
        for (field, member) in record.fields.iter().zip(values) {
            let (value, outer) = (
                member.map(|it| it.1),
                self.scalars.warnings.enter(&field.name),
            );
            let encoded = self.part(
                |it| it.in_field(&field.name),
                |it| it.field(field, value, source, depth),
            );
            self.scalars.warnings.leave(outer);
            encoded?;
        }
        Ok(())
    }

    fn field(
        &mut self,
        field: &Field,
        value: Option<&Json>,
        source: Source,
        depth: usize,
    ) -> Encoded {
        let is_blank = match value
            .and_then(Json::as_str)
            .filter(|_| source == Source::Row)
        {
            Some(cell) if self.is_null(field.id, cell)? => !self.is_nullable(field.id)?,
            _ => false,
        };
        match (value, &field.default) {
            (Some(value), None) => self.value(field.id, value, source, depth),
            (Some(value), Some(_)) if !is_blank => self.value(field.id, value, source, depth),
            (_, Some(default)) => {
                let encoded = self.value(field.id, default, Source::Default, depth);
                encoded.map_err(|mut error| {
                    if source != Source::Default {
                        error.reason.insert_str(0, "the default is unusable: ");
                    }
                    error
                })
            }
            (None, None) => Err(PayloadError::new("it is missing and has no default")),
        }
    }

    /// Returns whether a type, or a branch if it is a union, passes `test`.
    fn has_branch(&mut self, id: Id, test: fn(&Node) -> bool) -> Result<bool, PayloadError> {
        let types = self.types;
        let Kind::Union(union) = &types[id].kind else {
            return Ok(test(&types[id]));
        };
        self.spend(union.branches.len())?;
        Ok(union.branches.iter().any(|it| test(&types[*it])))
    }

    fn is_nullable(&mut self, id: Id) -> Result<bool, PayloadError> {
        self.has_branch(id, |it| matches!(it.kind, Kind::Null))
    }

    /// Returns whether a cell is a null marker, or is empty where the type has no empty string.
    fn is_null(&mut self, id: Id, cell: &str) -> Result<bool, PayloadError> {
        let is_text = |it: &Node| matches!(it.kind, Kind::String) && it.logical.is_none();
        Ok(self.scalars.options.text.is_null(cell)
            || (cell.is_empty() && !self.has_branch(id, is_text)?))
    }

    /// Encodes one string of a row: as null, as the array or object that it spells, or as a scalar.
    fn cell(&mut self, id: Id, cell: &Json, text: &str, depth: usize) -> Encoded {
        if self.is_null(id, text)? {
            if self.is_nullable(id)? {
                return self.value(id, &Json::Null, Source::Cell, depth);
            }
            if !text.is_empty() {
                return Err(invalid(cell, "is a null marker, but the type has no null"));
            }
        }
        let is_nested = text.trim_ascii_start().starts_with(['[', '{']);
        if !is_nested || !self.has_branch(id, |it| !is_textual(it))? {
            return self.value(id, cell, Source::Cell, depth);
        }

        self.spend(text.len())?;
        let json = Json::parse(text).map_err(|it| PayloadError::new(it.to_string()));
        let Err(as_json) = json.and_then(|it| self.temporary(id, &it, depth)) else {
            return Ok(());
        };
        (self.attempt(None, id, cell, Source::Cell, depth)).or(Err(as_json))
    }

    /// Attempts a value whose address may be reused, so its failures must be forgotten afterwards.
    fn temporary(&mut self, id: Id, value: &Json, depth: usize) -> Encoded {
        let failures = std::mem::take(&mut self.failures);
        let encoded = self.attempt(None, id, value, Source::Json, depth);
        self.failures = failures;
        encoded
    }

    /// Encodes a value, after the position of its branch if given. A failure leaves no trace.
    fn attempt(
        &mut self,
        position: Option<usize>,
        id: Id,
        value: &Json,
        source: Source,
        depth: usize,
    ) -> Encoded {
        let key = (id, std::ptr::from_ref(value));
        if let Some(error) = self.failures.get(&key) {
            let error = error.clone();
            self.spend(FAILURE_STEPS + text_steps(&error.path))?;
            return Err(error);
        }
        let (length, steps) = (self.out.len(), self.steps);
        let (warnings, was_valid) = (
            self.scalars.warnings.len(),
            self.scalars.violation.is_none(),
        );
        if let Some(position) = position {
            write_size(&mut self.out, position);
        }
        let Err(error) = self.value(id, value, source, depth) else {
            return Ok(());
        };

        self.out.truncate(length);
        self.scalars.warnings.truncate(warnings);
        self.scalars.violation.take_if(|_| was_valid);
        let is_nested = matches!(value, Json::Array(_) | Json::Object(_));
        if is_nested && self.steps - steps > REPEATABLE_STEPS_MAX {
            self.failures.insert(key, error.clone());
        }
        self.spend(FAILURE_STEPS + error.path.len())?;
        Err(error)
    }
}

/// Returns the position of the field for a key that is no field's exact name.
fn similar_position(record: &Record, key: &str, source: Source) -> Result<usize, PayloadError> {
    match record.similar_position(key) {
        Some(position) if source == Source::Row => Ok(position),
        Some(position) => Err(PayloadError::new(format!(
            "the schema has no such field, but it has {}",
            quoted(&record.fields[position].name)
        ))),
        None => Err(PayloadError::new("the schema has no such field")),
    }
}
