//! Puts a resolved syntax tree into the order and form of the normalized text. Messages keep their
//! order, because records refer to them by index.

use std::collections::BTreeMap;

use super::kind::Kind;
use super::limits::FIELD_NUMBER_MAX;
use super::options::simplify;
use super::tree::{
    Declarations, Enum, Extend, Extensions, Field, FieldForm, File, Label, Message, Options, Range,
    Reserved, Value, camel_case,
};

pub(super) fn normalize_file(file: &mut File) {
    let is_proto3 = file.is_proto3();
    file.syntax = file.syntax.filter(|_| is_proto3);
    file.imports.sort();
    file.imports.dedup();
    normalize_options(&mut file.options);
    for service in &mut file.services {
        normalize_options(&mut service.options);
        for method in &mut service.methods {
            normalize_options(&mut method.options);
        }
    }
    let prefix = package_prefix(file);
    normalize_declarations(&mut file.declarations, &prefix, is_proto3);
}

pub(super) fn package_prefix(file: &File) -> String {
    match file.package.as_str() {
        "" => String::new(),
        package => format!(".{package}"),
    }
}

fn normalize_options(options: &mut Options) {
    fn key(name: &[String]) -> &str {
        name[0].trim_matches(['(', ')'])
    }
    options
        .settings
        .sort_by(|a, b| key(&a.name).cmp(key(&b.name)));
    options
        .settings
        .iter_mut()
        .for_each(|it| simplify(&mut it.value));
}

/// `prefix` is the full name of the enclosing package or message.
fn normalize_declarations(declarations: &mut Declarations, prefix: &str, is_proto3: bool) {
    let mut merged: Vec<Extend> = Vec::new();
    let mut positions = BTreeMap::new();
    for extend in std::mem::take(&mut declarations.extends) {
        let position = *positions
            .entry(extend.extendee.clone())
            .or_insert(merged.len());
        match merged.get_mut(position) {
            Some(earlier) => earlier.fields.extend(extend.fields),
            None => merged.push(extend),
        }
    }
    merged
        .iter_mut()
        .for_each(|it| normalize_fields(&mut it.fields));
    declarations.extends = merged;

    for declaration in &mut declarations.enums {
        normalize_enum(declaration, is_proto3);
    }
    for message in &mut declarations.messages {
        let full_name = format!("{prefix}.{}", message.name);
        normalize_declarations(&mut message.declarations, &full_name, is_proto3);
        normalize_message(message);
        let is_named =
            |field: &str, entry: &str| camel_case(&format!("_{field}")) + "Entry" == entry;
        restore_maps(message, &full_name, is_named);
    }
}

/// Also restores the maps whose entries do not have protoc's names, such as `mEntry` in Confluent's
/// descriptors. Returns whether there were any. The stored normalized text keeps them written out.
pub(super) fn restore_all_maps(declarations: &mut Declarations, prefix: &str) -> bool {
    let letters = |name: &str| name.replace('_', "").to_ascii_lowercase();
    let mut is_changed = false;
    for message in &mut declarations.messages {
        let full_name = format!("{prefix}.{}", message.name);
        is_changed |= restore_all_maps(&mut message.declarations, &full_name);
        let is_named = |field: &str, entry: &str| letters(field) + "entry" == letters(entry);
        is_changed |= restore_maps(message, &full_name, is_named);
    }
    is_changed
}

fn normalize_fields(fields: &mut [Field]) {
    fields.sort_by_key(|it| it.number);
    for field in fields {
        // Some compilers put every field's JSON name into the descriptor, and others do not.
        let implied = Value::Text(camel_case(&field.name).into_bytes());
        let settings = &mut field.options.settings;
        settings.retain(|it| !it.is("json_name") || it.value != implied);
        normalize_options(&mut field.options);
    }
}

fn normalize_range(range: Range, highest: i32) -> Range {
    Range::new(range.start, range.last().min(highest.max(range.start)))
}

fn normalize_reserved(reserved: &mut Vec<Vec<Reserved>>, highest: i32) {
    let items = std::mem::take(reserved).into_iter().flatten();
    reserved.extend(items.map(|item| match item {
        Reserved::Range(range) => vec![Reserved::Range(normalize_range(range, highest))],
        name => vec![name],
    }));
    reserved.sort();
}

fn normalize_enum(declaration: &mut Enum, is_proto3: bool) {
    normalize_reserved(&mut declaration.reserved, i32::MAX);
    normalize_options(&mut declaration.options);
    for value in &mut declaration.values {
        normalize_options(&mut value.options);
    }
    // protoc needs zero first in proto3, and in proto2 if the enum is the value of a map.
    let values = &mut declaration.values;
    let is_zero_first = is_proto3 || values.first().is_some_and(|it| it.number == 0);
    let rank = |number: i32| (is_zero_first && number != 0, number);
    values.sort_by(|a, b| (rank(a.number), &a.name).cmp(&(rank(b.number), &b.name)));
}

fn normalize_message(message: &mut Message) {
    normalize_reserved(&mut message.reserved, FIELD_NUMBER_MAX);
    normalize_options(&mut message.options);
    normalize_fields(&mut message.fields);
    for oneof in &mut message.oneofs {
        normalize_options(&mut oneof.options);
        normalize_fields(&mut oneof.fields);
    }
    message
        .oneofs
        .sort_by_key(|it| it.fields.first().map(|it| it.number));

    for mut statement in std::mem::take(&mut message.extensions) {
        normalize_options(&mut statement.options);
        message
            .extensions
            .extend(statement.ranges.iter().map(|it| Extensions {
                ranges: vec![normalize_range(*it, FIELD_NUMBER_MAX)],
                options: statement.options.clone(),
            }));
    }
    message
        .extensions
        .sort_by_key(|it| it.ranges.first().copied());
}

/// Turns each repeated field whose type is its own map entry message into a `map<>` field.
/// Returns whether there was one.
fn restore_maps(
    message: &mut Message,
    full_name: &str,
    is_named: impl Fn(&str, &str) -> bool,
) -> bool {
    let nested = message.declarations.messages.iter_mut();
    let mut entries: BTreeMap<String, &mut Message> = nested
        .filter(|it| !it.is_implied && is_plain_map_entry(it))
        .map(|it| (it.name.clone(), it))
        .collect();
    let count = entries.len();
    for field in &mut message.fields {
        if let Some((parent, name)) = field.type_name.rsplit_once('.')
            && field.label == Some(Label::Repeated)
            && parent == full_name
            && is_named(&field.name, name)
            && let Some(entry) = entries.remove(name)
        {
            entry.is_implied = true;
            field.form = FieldForm::Map;
        }
    }
    entries.len() < count
}

/// Returns whether `map<>` declares everything that the message has.
fn is_plain_map_entry(message: &Message) -> bool {
    let [key, value] = &message.fields[..] else {
        return false;
    };
    let is_plain = |field: &Field, name: &str, number: i32| {
        (field.name.as_str(), field.number, field.form) == (name, number, FieldForm::Plain)
            && field.label != Some(Label::Repeated)
    };
    let Declarations {
        messages,
        enums,
        extends,
    } = &message.declarations;
    message.is_map_entry()
        && is_plain(key, "key", 1)
        && is_plain(value, "value", 2)
        && Kind::scalar_named(&key.type_name).is_some_and(Kind::is_map_key)
        && messages.len() + enums.len() + extends.len() == 0
        && message.oneofs.len() + message.extensions.len() == 0
}
