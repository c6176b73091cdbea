//! Encodes plain JSON, Avro's JSON encoding, and rows of text as a payload.

use std::collections::BTreeMap;

use super::binary::{write_bytes, write_size};
use super::decimal::Decimal;
use super::model::{Field, Id, Kind, Node, Record, Types, Union, text_steps};
use super::numbers::{self, is_integer};
use super::scalars::{self, Source};
use crate::common::{DECODED_BYTES_MAX, DEPTH_MAX, Input, PayloadError, excerpt};
use crate::json::Json;

/// The number of steps that encoding any value may take. Defaults and the trials of a union's
/// branches cause work that the size of the value does not bound.
const ENCODING_STEPS_BASE: usize = 1_000_000;
/// The number of further steps that each value in the input allows.
const ENCODING_STEPS_PER_VALUE: usize = 64;
/// The cost of a failed trial, which builds an error.
const FAILURE_STEPS: usize = 16;
/// A failed trial is remembered if it took more steps than this.
const REPEATABLE_STEPS_MAX: usize = 256;
/// The maximum number of a union's branches that a message lists.
const LISTED_BRANCHES_MAX: usize = 8;

type Encoded = Result<(), PayloadError>;

pub(super) fn encode(
    types: &Types,
    root: Id,
    value: &Json,
    input: Input,
) -> Result<Vec<u8>, PayloadError> {
    let source = match input {
        Input::Json => Source::Json,
        Input::Text => Source::Row,
    };
    // Confluent's serializers omit the length if the whole schema is `bytes`.
    if matches!(types[root].kind, Kind::Bytes) {
        return scalars::bytes(&types[root], value, source);
    }
    let mut encoder = Encoder {
        types,
        steps: 0,
        steps_max: ENCODING_STEPS_BASE + ENCODING_STEPS_PER_VALUE * weight(value, input),
        failures: BTreeMap::new(),
        out: Vec::new(),
    };
    encoder.value(root, value, source, 0)?;
    Ok(encoder.out)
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
    /// The failed trials by type and address of the value. Without them, nested unions would take
    /// exponential time.
    failures: BTreeMap<(Id, *const Json), PayloadError>,
    out: Vec<u8>,
}

impl Encoder<'_> {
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
                self.record(record, members, source, depth + 1)
            }
            (Kind::Array(id), Json::Array(items)) => self.array(*id, items, source, depth + 1),
            (Kind::Map(id), Json::Object(members)) => self.map(*id, members, source, depth + 1),
            _ => scalars::encode(node, value, source, &mut self.out),
        }
    }

    fn array(&mut self, id: Id, items: &[Json], source: Source, depth: usize) -> Encoded {
        if !items.is_empty() {
            write_size(&mut self.out, items.len());
        }
        for (index, item) in items.iter().enumerate() {
            let encoded = self.value(id, item, source, depth);
            encoded.map_err(|it| it.in_item(index))?;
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
            let encoded = self.value(id, value, source, depth);
            encoded.map_err(|it| it.in_field(key))?;
        }
        self.out.push(0);
        Ok(())
    }

    fn record(
        &mut self,
        record: &Record,
        members: &[(String, Json)],
        source: Source,
        depth: usize,
    ) -> Encoded {
        self.spend(record.fields.len())?;
        let mut values = vec![None; record.fields.len()];
        for (key, value) in members {
            match record.positions.get(key) {
                Some(position) => values[*position] = Some(value),
                // Java accepts a default with surplus members.
                None if source == Source::Default => {}
                None => return Err(PayloadError::new("the schema has no such field").in_field(key)),
            }
        }
        for (field, value) in record.fields.iter().zip(values) {
            let encoded = self.field(field, value, source, depth);
            encoded.map_err(|it| it.in_field(&field.name))?;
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
        let is_blank = source == Source::Row
            && value.and_then(Json::as_str) == Some("")
            && !self.has_branch(field.id, |it| matches!(it.kind, Kind::Null | Kind::String))?;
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

    /// Encodes one string of a row: as the JSON that it spells, or else as a string, or else as a
    /// number or boolean in a spreadsheet's spelling.
    fn cell(&mut self, id: Id, cell: &Json, text: &str, depth: usize) -> Encoded {
        if text.is_empty()
            && self.has_branch(id, |it| matches!(it.kind, Kind::Null))?
            && !self.has_branch(id, |it| matches!(it.kind, Kind::String))?
        {
            return self.value(id, &Json::Null, Source::Cell, depth);
        }
        if !self.has_branch(id, |it| !is_textual(it))? {
            return self.value(id, cell, Source::Cell, depth);
        }

        self.spend(text.len())?;
        let as_json = match Json::parse(text) {
            Ok(Json::Null | Json::String(_)) => None,
            Ok(json) => Some(self.temporary(id, &json, depth)),
            Err(error) if text.starts_with(['[', '{']) => {
                Some(Err(PayloadError::new(error.to_string())))
            }
            Err(_) => None,
        };
        if as_json == Some(Ok(())) {
            return Ok(());
        }
        let Err(as_string) = self.attempt(None, id, cell, Source::Cell, depth) else {
            return Ok(());
        };
        match (as_json, loose_scalar(text)) {
            (Some(failure), _) => failure,
            (None, Some(json)) => self.temporary(id, &json, depth),
            (None, None) => Err(as_string),
        }
    }

    /// Attempts a value whose address may be reused, so its failures must be forgotten afterwards.
    fn temporary(&mut self, id: Id, value: &Json, depth: usize) -> Encoded {
        let failures = std::mem::take(&mut self.failures);
        let encoded = self.attempt(None, id, value, Source::Json, depth);
        self.failures = failures;
        encoded
    }

    /// Encodes a value, after the position of its branch if given. A failure writes nothing.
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
        if let Some(position) = position {
            write_size(&mut self.out, position);
        }
        let Err(error) = self.value(id, value, source, depth) else {
            return Ok(());
        };

        self.out.truncate(length);
        let is_nested = matches!(value, Json::Array(_) | Json::Object(_));
        if is_nested && self.steps - steps > REPEATABLE_STEPS_MAX {
            self.failures.insert(key, error.clone());
        }
        self.spend(FAILURE_STEPS + error.path.len())?;
        Err(error)
    }

    fn union(&mut self, union: &Union, value: &Json, source: Source, depth: usize) -> Encoded {
        let mut first_error = None;
        if let (Json::Object(members), Source::Json) = (value, source)
            && let [(key, content)] = &members[..]
            && let Some(position) = union.position_of_wrapper(key)
        {
            let id = union.branches[position];
            match self.attempt(Some(position), id, content, source, depth) {
                Ok(()) => return Ok(()),
                Err(error) => first_error = Some(error),
            }
        }

        for (_, position) in self.candidates(union, value, source)? {
            let id = union.branches[position];
            match self.attempt(Some(position), id, value, source, depth) {
                Ok(()) => return Ok(()),
                Err(error) => first_error = first_error.or(Some(error)),
            }
            self.spend(0)?;
        }
        Err(first_error.unwrap_or_else(|| scalars::mismatch(&self.list_branches(union), value)))
    }

    /// Returns the rank and position of each branch that may fit `value`, the best first.
    fn candidates(
        &mut self,
        union: &Union,
        value: &Json,
        source: Source,
    ) -> Result<Vec<(u8, usize)>, PayloadError> {
        let (mut candidates, steps) = (Vec::new(), steps_of(value));
        for (position, id) in union.branches.iter().enumerate() {
            self.spend(steps)?;
            let rank = rank(&self.types[*id], value);
            candidates.extend(rank.map(|rank| (rank, position)));
        }
        // A default belongs to the first branch that fits.
        if source != Source::Default {
            candidates.sort_unstable();
        }
        Ok(candidates)
    }

    fn list_branches(&self, union: &Union) -> String {
        let listed = union.branches.iter().take(LISTED_BRANCHES_MAX);
        let mut labels: Vec<String> = listed
            .map(|id| excerpt(&self.types[*id].label().to_string()))
            .collect();
        if union.branches.len() > LISTED_BRANCHES_MAX {
            labels.push("...".to_owned());
        }
        format!("one of [{}]", labels.join(", "))
    }
}

/// Returns how well a union's branch preserves `value`, where 0 is best, or `None` if it cannot fit.
fn rank(node: &Node, value: &Json) -> Option<u8> {
    Some(match (&node.kind, value) {
        (Kind::Null, Json::Null)
        | (Kind::Boolean, Json::Bool(_))
        | (Kind::Array(_), Json::Array(_)) => 0,

        (Kind::Int | Kind::Long, Json::Number(text)) if is_integer(text) => 0,
        (_, Json::Number(_)) if Decimal::of(node).is_some() => 1,
        (Kind::Double, Json::Number(_)) => 2,
        (Kind::Float, Json::Number(_)) => 3,
        (Kind::Int | Kind::Long, Json::Number(_)) => 4,

        (Kind::Enum(it), Json::String(text)) if it.positions.contains_key(text) => 0,
        (Kind::String, Json::String(_)) => 1,
        (Kind::Bytes | Kind::Fixed(_), Json::String(_)) if is_textual(node) => 2,
        (Kind::Float | Kind::Double | Kind::Int | Kind::Long, Json::String(_)) => 3,
        (Kind::Bytes | Kind::Fixed(_) | Kind::Enum(_), Json::String(_)) => 4,

        (Kind::Map(_), Json::Object(_)) => 1,
        (Kind::Record(record), Json::Object(members)) => {
            let is_known = |(key, _): &(String, Json)| record.positions.contains_key(key);
            match members.iter().all(is_known) {
                true if members.len() == record.fields.len() => 0,
                true => 2,
                false => 3,
            }
        }
        _ => return None,
    })
}

/// Returns whether a type's values are only ever strings or null.
fn is_textual(node: &Node) -> bool {
    match node.kind {
        Kind::Null | Kind::String | Kind::Enum(_) => true,
        Kind::Bytes | Kind::Fixed(_) => Decimal::of(node).is_none(),
        _ => false,
    }
}

/// Converts spellings that JSON lacks, such as `TRUE`, `007`, `+1` and `.5`.
fn loose_scalar(text: &str) -> Option<Json> {
    let text = text.trim();
    if let Ok(value) = text.to_ascii_lowercase().parse() {
        return Some(Json::Bool(value));
    }
    let is_numeric =
        text.ends_with(|it| matches!(it, '0'..='9' | '.')) && numbers::parse_double(text).is_some();
    is_numeric.then(|| Json::Number(text.trim_start_matches('+').to_owned()))
}
