//! Encodes JSON in the proto3 JSON mapping, or a row of text, as a payload.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use super::cells::CellReader;
use super::kind::Kind;
use super::scalars::{base64_bytes, expected, number_bits, string_form, warn_if_out_of_range};
use super::types::{FieldType, MessageType, ROOT_SCOPE, Types, WellKnown};
use super::validate::validate_message;
use super::well_known;
use super::wire::{self, Item, WireError};
use crate::common::{DEPTH_MAX, Input, PayloadError, excerpt};
use crate::json::Json;
use crate::options::EncodeOptions;
use crate::warnings::Warnings;

type Member = (String, Json);

pub(super) fn encode_message(
    types: &Types,
    message: usize,
    value: &Json,
    options: &EncodeOptions,
    warnings: &mut Warnings,
) -> Result<Vec<u8>, PayloadError> {
    let cells = CellReader {
        types,
        options: &options.text,
    };
    let mut encoder = Encoder { types, warnings };
    let payload = match (options.input, value) {
        (Input::Text, Json::Object(row)) => {
            warn_if_columns_are_missing(&types.messages[message], row, encoder.warnings);
            encoder.members(message, row.iter(), Some(cells), 1)?
        }
        (Input::Text, Json::String(cell)) => {
            let value = cells.value(Kind::Message(message), cell, encoder.warnings)?;
            encoder.message(message, &value, 1)?
        }
        _ => encoder.message(message, value, 1)?,
    };
    // This finds the required fields that are missing.
    validate_message(types, message, &payload, 1)?;
    Ok(payload)
}

/// Adds one warning for all such fields, so that a wide message does not displace other warnings.
fn warn_if_columns_are_missing(message: &MessageType, row: &[Member], warnings: &mut Warnings) {
    const NAMES_MAX: usize = 10;
    // The usual table has a column for each field.
    if row.len() >= message.fields.len() {
        return;
    }
    let given: BTreeSet<u32> = row
        .iter()
        .filter_map(|(name, _)| {
            message
                .field_named(name)
                .or_else(|| message.field_of_column(name))
        })
        .map(|it| it.number)
        .collect();
    let fields = message.always_printed.iter().map(|it| &message.fields[*it]);
    let missing: Vec<String> = fields
        .filter(|it| !given.contains(&it.number))
        .take(NAMES_MAX)
        .map(|it| excerpt(&it.name))
        .collect();
    if !missing.is_empty() {
        warnings.add("no column", None, || {
            let names = missing.join(", ");
            format!("fields without a column are stored as zero or empty, such as {names}")
        });
    }
}

struct Encoder<'t, 'w> {
    types: &'t Types,
    warnings: &'w mut Warnings,
}

impl<'t> Encoder<'t, '_> {
    fn message(
        &mut self,
        index: usize,
        value: &Json,
        depth: usize,
    ) -> Result<Vec<u8>, PayloadError> {
        if depth > DEPTH_MAX {
            return Err(WireError::TooDeep.into());
        }
        let message = &self.types.messages[index];
        let mut out = Vec::new();
        match (message.well_known, value) {
            (Some(WellKnown::Wrapper), _) => {
                self.field(&mut out, &message.fields[0], value, depth)?
            }
            (Some(WellKnown::Value), _) => {
                self.field(&mut out, value_member(message, value), value, depth)?
            }
            (Some(WellKnown::Any), Json::Object(members)) if value.get("@type").is_some() => {
                return self.any(value, members, depth);
            }
            (_, Json::Object(members)) => {
                return self.members(index, members.iter(), None, depth);
            }
            (well_known, _) => return string_form(well_known, value, self.warnings),
        }
        Ok(out)
    }

    fn any(
        &mut self,
        value: &Json,
        members: &[Member],
        depth: usize,
    ) -> Result<Vec<u8>, PayloadError> {
        let url = value.get("@type").unwrap_or(&Json::Null);
        let name = url.as_str().unwrap_or_default();
        let index = well_known::any_type(self.types, name).ok_or_else(|| {
            expected("the URL of a type that the schema has", url).in_field("@type")
        })?;

        let others = members.iter().filter(|it| it.0 != "@type");
        let contents = match (self.types.messages[index].well_known, value.get("value")) {
            (None, _) => self.members(index, others, None, depth + 1)?,
            (Some(_), Some(inner)) if members.len() == 2 => self
                .message(index, inner, depth + 1)
                .map_err(|it| it.in_field("value"))?,
            (Some(_), _) => return Err(PayloadError::new("expected only @type and value")),
        };
        validate_message(self.types, index, &contents, depth + 1)?;

        let mut out = Vec::new();
        wire::put_bytes(&mut out, 1, name);
        if !contents.is_empty() {
            wire::put_bytes(&mut out, 2, contents);
        }
        Ok(out)
    }

    /// Encodes the members of an object in the order of their field numbers. `cells` is set for a row.
    fn members<'a>(
        &mut self,
        index: usize,
        members: impl Iterator<Item = &'a Member>,
        cells: Option<CellReader<'_>>,
        depth: usize,
    ) -> Result<Vec<u8>, PayloadError> {
        let types = self.types;
        let (mut fields, mut oneofs) = (BTreeMap::new(), BTreeMap::new());
        for (key, value) in members {
            let error = |reason: String| PayloadError::new(reason).in_field(key);
            let similar = || cells.and_then(|_| types.messages[index].field_of_column(key));
            let field = self
                .find_field(index, key)
                .or_else(similar)
                .ok_or_else(|| {
                    let name = types.type_name(Kind::Message(index));
                    error(format!("the message {name} has no such field"))
                })?;
            let value = match (cells, value) {
                (Some(cells), Json::String(cell)) => {
                    let outer = self.warnings.enter(key);
                    let value = cells.field(field, cell, self.warnings);
                    self.warnings.leave(outer);
                    value.map_err(|it| it.in_field(key))?.map(Cow::Owned)
                }
                (_, Json::Null) if !self.accepts_null(field) => None,
                _ => Some(Cow::Borrowed(value)),
            };
            let Some(value) = value else { continue };

            if let Some((other, ..)) = fields.insert(field.number, (key, field, value)) {
                return Err(error(format!(
                    "the field is also given as {}",
                    excerpt(other)
                )));
            }
            if let Some(other) = field.oneof.and_then(|it| oneofs.insert(it, key)) {
                return Err(error(format!(
                    "{} is in the same oneof and is set too",
                    excerpt(other)
                )));
            }
        }

        let mut out = Vec::new();
        for (key, field, value) in fields.values() {
            let outer = self.warnings.enter(key);
            self.field(&mut out, field, value, depth)
                .map_err(|it| it.in_field(key))?;
            self.warnings.leave(outer);
        }
        warn_if_out_of_range(&types.messages[index], &out, self.warnings)?;
        Ok(out)
    }

    fn find_field(&self, message: usize, key: &str) -> Option<&'t FieldType> {
        self.types.messages[message].field_named(key).or_else(|| {
            let name = key.strip_prefix('[')?.strip_suffix(']')?;
            self.types.resolve_extension(ROOT_SCOPE, name, message)
        })
    }

    /// Returns whether `null` is a value of the field, and not its absence.
    fn accepts_null(&self, field: &FieldType) -> bool {
        !field.is_repeated()
            && match field.kind {
                Kind::Enum(index) => self.types.enums[index].is_null,
                kind => self.types.well_known(kind) == Some(WellKnown::Value),
            }
    }

    /// Appends a field. `depth` is that of the enclosing message.
    fn field(
        &mut self,
        out: &mut Vec<u8>,
        field: &FieldType,
        value: &Json,
        depth: usize,
    ) -> Result<(), PayloadError> {
        if !field.is_repeated() {
            return self.single(out, field, value, field.has_implicit_presence(), depth);
        }
        match (self.types.map_fields(field), value) {
            (Some(entry), Json::Object(members)) => {
                let mut keys = BTreeSet::new();
                for member in members {
                    let encoded = self
                        .map_entry(entry, member, &mut keys, depth + 1)
                        .map_err(|it| it.in_field(&member.0))?;
                    wire::put_field(
                        out,
                        field.number,
                        field.kind.wire_type(),
                        Item::Bytes(&encoded),
                    );
                }
            }
            (Some(_), _) => return Err(expected("an object", value)),
            (None, Json::Array(items)) if field.is_packed && !items.is_empty() => {
                let mut packed = Vec::new();
                for (index, item) in items.iter().enumerate() {
                    let bits = number_bits(self.types, field.kind, item, self.warnings)
                        .map_err(|it| it.in_item(index))?;
                    wire::put_number(&mut packed, field.kind.wire_type(), bits);
                }
                wire::put_bytes(out, field.number, packed);
            }
            (None, Json::Array(items)) => {
                for (index, item) in items.iter().enumerate() {
                    self.single(out, field, item, false, depth)
                        .map_err(|it| it.in_item(index))?;
                }
            }
            (None, _) => return Err(expected("an array", value)),
        }
        Ok(())
    }

    fn map_entry(
        &mut self,
        (key_field, value_field): (&FieldType, &FieldType),
        (key, value): &Member,
        keys: &mut BTreeSet<Vec<u8>>,
        depth: usize,
    ) -> Result<Vec<u8>, PayloadError> {
        let key = match (key_field.kind, key.parse()) {
            (Kind::Bool, Ok(flag)) => Json::Bool(flag),
            _ => Json::String(key.clone()),
        };
        let mut out = Vec::new();
        self.single(&mut out, key_field, &key, false, depth)?;
        // A number has several spellings.
        if key_field.kind != Kind::String && !keys.insert(out.clone()) {
            self.warnings.add("repeated key", None, || {
                format!(
                    "the key {} replaces an equal one",
                    excerpt(&key.to_string())
                )
            });
        }
        self.single(&mut out, value_field, value, false, depth)?;
        Ok(out)
    }

    /// Appends one value with its tag.
    fn single(
        &mut self,
        out: &mut Vec<u8>,
        field: &FieldType,
        value: &Json,
        omits_zero: bool,
        depth: usize,
    ) -> Result<(), PayloadError> {
        let bytes;
        let item = match (field.kind, value) {
            (Kind::Message(index) | Kind::Group(index), _) => {
                bytes = self.message(index, value, depth + 1)?;
                Item::Bytes(&bytes)
            }
            (Kind::String, Json::String(text)) => Item::Bytes(text.as_bytes()),
            (Kind::String, _) => return Err(expected("a string", value)),
            (Kind::Bytes, _) => {
                bytes = base64_bytes(value).ok_or_else(|| expected("base64 text", value))?;
                Item::Bytes(&bytes)
            }
            (kind, _) => Item::Number(number_bits(self.types, kind, value, self.warnings)?),
        };
        if !omits_zero || !field.kind.is_zero(item) {
            wire::put_field(out, field.number, field.kind.wire_type(), item);
        }
        Ok(())
    }
}

/// Returns the member of `google.protobuf.Value` that holds this kind of JSON.
fn value_member<'a>(message: &'a MessageType, value: &Json) -> &'a FieldType {
    &message.fields[match value {
        Json::Null => 0,
        Json::Number(_) => 1,
        Json::String(_) => 2,
        Json::Bool(_) => 3,
        Json::Object(_) => 4,
        Json::Array(_) => 5,
    }]
}
