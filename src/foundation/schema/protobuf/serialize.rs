//! Encodes a resolved syntax tree as a `FileDescriptorProto`. The field numbers are those of
//! `descriptor.proto`. prost's types are not used because they cannot hold custom options.

use std::collections::BTreeSet;

use super::descriptor::Element;
use super::kind::Kind;
use super::limits::FIELD_NUMBER_MAX;
use super::link::Linked;
use super::literal::normalize_default;
use super::tree::{
    Declarations, Enum, Field, FieldForm, File, ImportKind, Label, Message, Options, Range,
    Reserved, Service, Value,
};
use super::types::{ROOT_SCOPE, Types};
use super::wire::{put_bytes, put_int};

/// The name that Confluent's registry gives every file. Clients replace it with the import path.
const FILE_NAME: &str = "default";

pub(super) fn serialize_file(file: &File, linked: &Linked) -> Vec<u8> {
    let serializer = Serializer {
        types: &linked.types,
        is_proto3: file.is_proto3(),
    };
    let mut out = named(FILE_NAME);
    if !file.package.is_empty() {
        put_bytes(&mut out, 2, &file.package);
    }
    for (import, index) in linked.imports.iter().zip(0..) {
        put_bytes(&mut out, 3, &import.path);
        match import.kind {
            ImportKind::Plain => {}
            ImportKind::Public => put_int(&mut out, 10, index),
            ImportKind::Weak => put_int(&mut out, 11, index),
        }
    }
    serializer.put_declarations(&mut out, &file.declarations, [4, 5, 7]);
    for declaration in &file.services {
        put_bytes(&mut out, 6, service(declaration));
    }
    put_options(&mut out, Element::File, &file.options);
    if let Some(syntax) = file.syntax {
        put_bytes(&mut out, 12, syntax.name());
    }
    out
}

/// Starts a descriptor. All of them have their name in field 1.
fn named(name: &str) -> Vec<u8> {
    let mut out = Vec::new();
    put_bytes(&mut out, 1, name);
    out
}

fn put_options(out: &mut Vec<u8>, element: Element, options: &Options) {
    if !options.encoded.is_empty() {
        put_bytes(out, element.options_number(), &options.encoded);
    }
}

/// Encodes a range. Its end is exclusive in a message and inclusive in an enum.
fn range(range: Range, is_enum: bool) -> Vec<u8> {
    let mut out = Vec::new();
    put_int(&mut out, 1, range.start);
    match is_enum {
        true => put_int(&mut out, 2, range.last()),
        false => put_int(&mut out, 2, range.last().min(FIELD_NUMBER_MAX) + 1),
    }
    out
}

fn put_reserved(out: &mut Vec<u8>, reserved: &[Vec<Reserved>], is_enum: bool) {
    let (ranges, names) = if is_enum { (4, 5) } else { (9, 10) };
    for item in reserved.iter().flatten() {
        match item {
            Reserved::Range(it) => put_bytes(out, ranges, range(*it, is_enum)),
            Reserved::Name(name) => put_bytes(out, names, &*String::from_utf8_lossy(name)),
        }
    }
}

fn service(service: &Service) -> Vec<u8> {
    let mut out = named(&service.name);
    for method in &service.methods {
        let mut encoded = named(&method.name);
        for (part, name, stream) in [(&method.request, 2, 5), (&method.response, 3, 6)] {
            put_bytes(&mut encoded, name, &part.type_name);
            if part.is_stream {
                put_int(&mut encoded, stream, 1);
            }
        }
        put_options(&mut encoded, Element::Method, &method.options);
        put_bytes(&mut out, 2, encoded);
    }
    put_options(&mut out, Element::Service, &service.options);
    out
}

struct Serializer<'a> {
    types: &'a Types,
    is_proto3: bool,
}

impl Serializer<'_> {
    fn put_declarations(
        &self,
        out: &mut Vec<u8>,
        declarations: &Declarations,
        [messages, enums, extensions]: [u32; 3],
    ) {
        for message in &declarations.messages {
            put_bytes(out, messages, self.message(message));
        }
        for declaration in &declarations.enums {
            put_bytes(out, enums, self.enumeration(declaration));
        }
        for extend in &declarations.extends {
            for field in &extend.fields {
                let mut encoded = self.field(field);
                put_bytes(&mut encoded, 2, &extend.extendee);
                put_bytes(out, extensions, encoded);
            }
        }
    }

    fn is_proto3_optional(&self, field: &Field) -> bool {
        self.is_proto3 && field.label == Some(Label::Optional)
    }

    fn message(&self, message: &Message) -> Vec<u8> {
        let mut out = named(&message.name);
        for oneof in &message.oneofs {
            let mut encoded = named(&oneof.name);
            put_options(&mut encoded, Element::Oneof, &oneof.options);
            put_bytes(&mut out, 8, encoded);
        }

        let oneof_names = message.oneofs.iter().map(|it| &it.name);
        let names = message.all_fields().map(|it| &it.1.name).chain(oneof_names);
        let mut names: BTreeSet<String> = names.cloned().collect();
        let mut oneof_count = message.oneofs.len();
        for (mut oneof, field) in message.all_fields() {
            // An optional proto3 field is the only member of a oneof that follows the real ones.
            if self.is_proto3_optional(field) {
                put_bytes(&mut out, 8, named(&synthetic_oneof_name(field, &mut names)));
                oneof = Some(oneof_count);
                oneof_count += 1;
            }
            let mut encoded = self.field(field);
            if let Some(index) = oneof.and_then(|it| i32::try_from(it).ok()) {
                put_int(&mut encoded, 9, index);
            }
            put_bytes(&mut out, 2, encoded);
        }

        self.put_declarations(&mut out, &message.declarations, [3, 4, 6]);
        for extensions in &message.extensions {
            for it in &extensions.ranges {
                let mut encoded = range(*it, false);
                put_options(&mut encoded, Element::ExtensionRange, &extensions.options);
                put_bytes(&mut out, 5, encoded);
            }
        }
        put_options(&mut out, Element::Message, &message.options);
        put_reserved(&mut out, &message.reserved, false);
        out
    }

    fn field(&self, field: &Field) -> Vec<u8> {
        let mut out = named(&field.name);
        put_int(&mut out, 3, field.number);
        put_int(&mut out, 4, field.label.unwrap_or(Label::Optional) as i32);

        let types = self.types;
        if let Some((kind, file)) = types.resolve_type(ROOT_SCOPE, &field.type_name, &types.visible)
        {
            let kind = match (kind, field.form) {
                (Kind::Message(index), FieldForm::Group) => Kind::Group(index),
                _ => kind,
            };
            put_int(&mut out, 5, kind.descriptor_number());
            if file.is_some() {
                put_bytes(&mut out, 6, &field.type_name);
            }

            let allows_default = !self.is_proto3 && field.label != Some(Label::Repeated);
            let default = field.options.get("default").filter(|_| allows_default);
            match default.and_then(|it| normalize_default(types, kind, it)) {
                Some(Value::Text(bytes)) if kind == Kind::Bytes => {
                    put_bytes(&mut out, 7, c_escaped(&bytes))
                }
                Some(Value::Text(text)) => put_bytes(&mut out, 7, text),
                Some(Value::Word(word)) => put_bytes(&mut out, 7, word),
                _ => {}
            }
        }
        put_options(&mut out, Element::Field, &field.options);
        // protobuf-es, which the JavaScript client uses, does not derive a missing JSON name.
        put_bytes(&mut out, 10, field.json_name());
        if self.is_proto3_optional(field) {
            put_int(&mut out, 17, 1);
        }
        out
    }

    fn enumeration(&self, declaration: &Enum) -> Vec<u8> {
        let mut out = named(&declaration.name);
        let mut values: Vec<_> = declaration.values.iter().collect();
        // Libraries refuse a proto3 enum that does not start with zero.
        if self.is_proto3 && values.first().is_some_and(|it| it.number != 0) {
            values.sort_by_key(|it| it.number != 0);
        }
        for value in values {
            let mut encoded = named(&value.name);
            put_int(&mut encoded, 2, value.number);
            put_options(&mut encoded, Element::EnumValue, &value.options);
            put_bytes(&mut out, 2, encoded);
        }
        put_options(&mut out, Element::Enum, &declaration.options);
        put_reserved(&mut out, &declaration.reserved, true);
        out
    }
}

/// Returns an unused name. It is the one that `protoc` picks, unless that takes many attempts.
fn synthetic_oneof_name(field: &Field, names: &mut BTreeSet<String>) -> String {
    let mut name = format!("_{}", field.name.strip_prefix('_').unwrap_or(&field.name));
    if names.contains(&name) {
        name.insert(0, 'X');
    }
    if names.contains(&name) {
        name = format!("{name}_{}", names.len());
    }
    while !names.insert(name.clone()) {
        name.insert(0, 'X');
    }
    name
}

fn c_escaped(bytes: &[u8]) -> String {
    let escaped = bytes.iter().map(|byte| match byte {
        b' '..=b'~' | b'\n' | b'\r' | b'\t' => byte.escape_ascii().to_string(),
        _ => format!("\\{byte:03o}"),
    });
    escaped.collect()
}
