//! Converts options between their text form and their encoded form.
//!
//! An option that cannot be encoded stays in text form. Confluent does not check options, so
//! schemas with undeclared options are common, and its Java client prints values that do not fit
//! their type, such as `-1` for the highest `uint32`.

use super::builtin::DESCRIPTOR_TYPES;
use super::descriptor::{Element, UNINTERPRETED_OPTION};
use super::fields::{Present, items_of, last_item, present_fields};
use super::kind::Kind;
use super::limits::{OPTION_DEPTH_MAX, PRINTED_BYTES_MAX};
use super::literal::{decode_literal, encode_literal};
use super::tree::{Options, Setting, Value};
use super::types::{FieldType, ROOT_SCOPE, Types};
use super::wire::{self, Item, WireError};
use crate::common::{InvalidSchema, Strictness};

/// The least that the indentation and punctuation of a value add to the text.
const VALUE_BYTES: usize = 4;

/// Counts the bytes of expanded names and options, which can be far more than those of the input.
#[derive(Default)]
pub(super) struct Expansion(usize);

impl Expansion {
    pub fn add(&mut self, bytes: usize) -> Result<(), InvalidSchema> {
        self.0 += bytes;
        match self.0 > PRINTED_BYTES_MAX {
            true => Err(too_large()),
            false => Ok(()),
        }
    }
}

pub(super) fn too_large() -> InvalidSchema {
    InvalidSchema(format!(
        "the canonical or normalized text is larger than {PRINTED_BYTES_MAX} bytes"
    ))
}

/// Encodes the options of a declaration in `scope` as far as possible.
pub(super) fn encode_options(
    types: &Types,
    scope: usize,
    element: Element,
    options: &mut Options,
    strictness: Strictness,
) -> Result<(), InvalidSchema> {
    for mut setting in std::mem::take(&mut options.settings) {
        simplify(&mut setting.value);
        let encoder = match setting.name[0].starts_with('(') {
            true => Encoder { types, scope },
            false => Encoder {
                types: &DESCRIPTOR_TYPES,
                scope: ROOT_SCOPE,
            },
        };
        let message = encoder.types.message_in(ROOT_SCOPE, element.options_type());
        let field = message.and_then(|it| encoder.field(it, &setting.name[0]));
        let field = field.filter(|it| it.number != UNINTERPRETED_OPTION);
        if let Some(bytes) =
            field.and_then(|it| encoder.encode(it, &setting.name[1..], &setting.value))
        {
            options.encoded.extend(bytes);
            continue;
        }

        let is_standard =
            |it: &&FieldType| it.extension_scope.is_none() && it.kind.message().is_none();
        if let (Some(field), Strictness::Strict) = (field.filter(is_standard), strictness) {
            let expected = encoder.types.type_name(field.kind);
            let reason = format!("the option {} needs a value of type {expected}", field.name);
            return Err(InvalidSchema(reason));
        }
        options.settings.push(setting);
    }
    Ok(())
}

/// Sorts keys, drops empty lists, and replaces a list of one value with that value.
pub(super) fn simplify(value: &mut Value) {
    match value {
        Value::Message(members) => {
            members.retain(|it| !matches!(&it.1, Value::List(items) if items.is_empty()));
            members.sort_by(|a, b| a.0.cmp(&b.0));
            members.iter_mut().for_each(|it| simplify(&mut it.1));
        }
        Value::List(items) => {
            items.iter_mut().for_each(simplify);
            if items.len() == 1 {
                *value = items.remove(0);
            }
        }
        Value::Word(_) | Value::Text(_) => {}
    }
}

struct Encoder<'a> {
    types: &'a Types,
    scope: usize,
}

impl<'a> Encoder<'a> {
    fn field(&self, message: usize, key: &str) -> Option<&'a FieldType> {
        if key.starts_with(['(', '[']) {
            let name = key.trim_matches(['(', ')', '[', ']']);
            return self.types.resolve_extension(self.scope, name, message);
        }
        // The text format names a group by its type.
        let message = &self.types.messages[message];
        let group = || message.field_named(&key.to_ascii_lowercase());
        let group = || group().filter(|it| matches!(it.kind, Kind::Group(_)));
        message.field_named(key).or_else(group)
    }

    /// Encodes `field` with `value` at the `path` inside it.
    fn encode(&self, field: &FieldType, path: &[String], value: &Value) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        let mut put =
            |item: Item<'_>| wire::put_field(&mut out, field.number, field.kind.wire_type(), item);
        match (path, value, field.kind.message()) {
            ([key, rest @ ..], _, message) => {
                put(Item::Bytes(&self.encode(
                    self.field(message?, key)?,
                    rest,
                    value,
                )?));
            }
            ([], Value::List(items), _) if field.is_repeated() => {
                for item in items {
                    out.extend(self.encode(field, &[], item)?);
                }
            }
            ([], Value::Message(members), Some(message)) => {
                let mut body = Vec::new();
                for (key, member) in members {
                    body.extend(self.encode(self.field(message, key)?, &[], member)?);
                }
                put(Item::Bytes(&body));
            }
            ([], _, _) => put(encode_literal(self.types, field.kind, value)?),
        }
        Some(out)
    }
}

/// Turns the encoded options of a declaration into text, in the order that Confluent prints them.
/// Options whose declarations the schema does not have are dropped.
pub(super) fn decode_options(
    types: &Types,
    element: Element,
    options: &mut Options,
    decoder: &mut Decoder,
) -> Result<(), InvalidSchema> {
    let encoded = std::mem::take(&mut options.encoded);
    if encoded.is_empty() {
        return Ok(());
    }
    let mut settings = Vec::new();
    for (types, is_custom) in [(&*DESCRIPTOR_TYPES, false), (types, true)] {
        let Some(message) = types.message_in(ROOT_SCOPE, element.options_type()) else {
            continue;
        };
        let present = present_fields(&types.messages[message], &[Item::Bytes(&encoded)]);
        for present in present.map_err(malformed)?.values() {
            let field = present.field;
            if field.extension_scope.is_some() != is_custom || field.number == UNINTERPRETED_OPTION
            {
                continue;
            }
            let name = types.field_key(field).replace('[', "(").replace(']', ")");
            let is_meta = name.starts_with("(confluent.") && name.ends_with("_meta)");
            let rank = (is_custom, !is_meta, standard_rank(element, field.number));
            let values = match decoder.field(types, present, 0)? {
                Value::List(items) => items,
                Value::Message(members) if is_meta && members.is_empty() => Vec::new(),
                single => vec![single],
            };
            for value in values {
                decoder.expansion.add(name.len())?;
                settings.push((rank, Setting::new(&name, value)));
            }
        }
    }
    settings.sort_by_key(|it| it.0);
    options
        .settings
        .splice(..0, settings.into_iter().map(|it| it.1));
    Ok(())
}

/// Confluent prints these standard options first, and the others by number.
fn standard_rank(element: Element, number: u32) -> usize {
    let first: &[u32] = match element {
        Element::File => &[1, 8, 10, 20, 27],
        Element::Field => &[1, 2, 6],
        _ => &[],
    };
    first
        .iter()
        .position(|it| *it == number)
        .unwrap_or(first.len())
}

fn malformed(error: WireError) -> InvalidSchema {
    InvalidSchema(format!("the encoded options are malformed: {error}"))
}

#[derive(Default)]
pub(super) struct Decoder {
    /// Whether maps are sorted by key, since compilers do not agree on their order.
    pub sorts_maps: bool,
    pub expansion: Expansion,
}

impl Decoder {
    fn field(
        &mut self,
        types: &Types,
        present: &Present<'_>,
        depth: usize,
    ) -> Result<Value, InvalidSchema> {
        let field = present.field;
        if !field.is_repeated() {
            return self.value(types, field.kind, &present.items, depth);
        }
        let mut items = Vec::new();
        for item in present.elements() {
            items.push(self.value(types, field.kind, &[item.map_err(malformed)?], depth)?);
        }
        if self.sorts_maps && types.map_fields(field).is_some() {
            items.iter_mut().for_each(simplify);
            items.sort();
        }
        Ok(Value::List(items))
    }

    fn value(
        &mut self,
        types: &Types,
        kind: Kind,
        items: &[Item<'_>],
        depth: usize,
    ) -> Result<Value, InvalidSchema> {
        let Some(index) = kind.message() else {
            let value = decode_literal(types, kind, last_item(items));
            let length = if let Value::Word(word) = &value {
                word.len()
            } else {
                0
            };
            self.expansion.add(length + VALUE_BYTES)?;
            return Ok(value);
        };
        if depth >= OPTION_DEPTH_MAX {
            let reason = format!("an option is nested more than {OPTION_DEPTH_MAX} levels deep");
            return Err(InvalidSchema(reason));
        }
        self.expansion.add(VALUE_BYTES)?;

        let message = &types.messages[index];
        let mut fields = present_fields(message, items).map_err(malformed)?;
        if message.is_map_entry {
            // Compilers differ in whether they write a key or value that is empty.
            for field in message
                .fields
                .iter()
                .filter(|it| it.kind.message().is_none())
            {
                let items = Vec::new();
                fields
                    .entry(field.number)
                    .or_insert(Present { field, items });
            }
        }
        let mut members = Vec::new();
        for present in fields.values() {
            let key = match present.field {
                FieldType {
                    kind: Kind::Group(body),
                    extension_scope: None,
                    ..
                } => types.simple_name(*body).to_owned(),
                field => types.field_key(field),
            };
            self.expansion.add(key.len())?;
            members.push((key, self.field(types, present, depth + 1)?));
        }

        // Confluent prints the value first for these two parameters of a decimal.
        let key = items_of(&fields, 1).last().map(|it| it.bytes());
        if matches!(key, Some(b"precision" | b"scale"))
            && types.type_name(kind) == "confluent.Meta.ParamsEntry"
        {
            members.reverse();
        }
        Ok(Value::Message(members))
    }
}
