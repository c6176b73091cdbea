//! Builds the syntax tree from a descriptor whose options are placeholders.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost_types::field_descriptor_proto::{Label as ProtoLabel, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    ServiceDescriptorProto, UninterpretedOption,
};

use super::kind::Kind;
use super::lexer::{is_identifier, unescape};
use super::limits::NAME_BYTES_MAX;
use super::tree::{
    Declarations, Enum, EnumValue, Extend, Extensions, Field, FieldForm, File, Import, ImportKind,
    Label, Message, Method, MethodType, Oneof, Options, Range, Reserved, Service, Setting, Syntax,
    Value, simple_name,
};
use crate::common::{InvalidSchema, excerpt};

/// What a placeholder stands for. The placeholder is an uninterpreted option whose value is the
/// index of this item.
pub(super) enum Lifted {
    Settings(Vec<Setting>),
    Encoded(Vec<u8>),
    Reserved(Vec<Reserved>),
    Extensions(Extensions),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Source,
    Descriptor,
}

/// Takes the placeholders out of any of prost's options types, which share no trait.
macro_rules! placeholders {
    ($options:expr) => {
        $options.map_or_else(Vec::new, |it| it.uninterpreted_option)
    };
}

pub(super) fn convert(
    proto: FileDescriptorProto,
    lifted: Vec<Lifted>,
    origin: Origin,
) -> Result<File, InvalidSchema> {
    let syntax = match proto.syntax() {
        "" => None,
        name => Some(Syntax::parse(name.as_bytes()).map_err(|it| InvalidSchema(it.to_owned()))?),
    };
    let mut converter = Converter {
        lifted: lifted.into_iter().map(Some).collect(),
        origin,
        is_proto3: syntax == Some(Syntax::Proto3),
    };

    let package = match proto.package() {
        "" => String::new(),
        name if name.starts_with('.') => return Err(invalid_name(name)),
        name => dotted_name(name)?,
    };
    let imports = imports(&proto);
    let (messages, enums) = (proto.message_type, proto.enum_type);
    let mut declarations = converter.declarations(messages, enums, proto.extension)?;
    mark_groups(&mut declarations, [].iter())?;
    let services = proto.service.into_iter().map(|it| converter.service(it));
    Ok(File {
        services: services.collect::<Result<_, _>>()?,
        options: converter.options(placeholders!(proto.options))?,
        syntax,
        package,
        imports,
        declarations,
        tokens: 0,
    })
}

fn imports(proto: &FileDescriptorProto) -> Vec<Import> {
    let plain = |path: &String| Import {
        kind: ImportKind::Plain,
        path: path.clone(),
    };
    let mut imports: Vec<_> = proto.dependency.iter().map(plain).collect();
    for (kind, indexes) in [
        (ImportKind::Weak, &proto.weak_dependency),
        (ImportKind::Public, &proto.public_dependency),
    ] {
        for index in indexes.iter().filter_map(|it| usize::try_from(*it).ok()) {
            if let Some(import) = imports.get_mut(index) {
                import.kind = kind;
            }
        }
    }
    imports
}

/// The statements that the placeholders of one declaration stand for.
#[derive(Default)]
struct Statements {
    options: Options,
    reserved: Vec<Vec<Reserved>>,
    extensions: Vec<Extensions>,
}

struct Converter {
    lifted: Vec<Option<Lifted>>,
    origin: Origin,
    is_proto3: bool,
}

impl Converter {
    fn statements(&mut self, placeholders: Vec<UninterpretedOption>) -> Statements {
        let mut out = Statements::default();
        for placeholder in placeholders {
            let index = usize::try_from(placeholder.positive_int_value()).unwrap_or(usize::MAX);
            match self.lifted.get_mut(index).and_then(Option::take) {
                Some(Lifted::Settings(settings)) => out.options.settings.extend(settings),
                Some(Lifted::Encoded(bytes)) => out.options.encoded.extend(bytes),
                Some(Lifted::Reserved(items)) => out.reserved.push(items),
                Some(Lifted::Extensions(extensions)) => out.extensions.push(extensions),
                None => {}
            }
        }
        out
    }

    fn options(
        &mut self,
        placeholders: Vec<UninterpretedOption>,
    ) -> Result<Options, InvalidSchema> {
        let statements = self.statements(placeholders);
        if !statements.reserved.is_empty() || !statements.extensions.is_empty() {
            let reason = "reserved or extensions is used outside the body of a message or enum";
            return Err(InvalidSchema(reason.to_owned()));
        }
        Ok(statements.options)
    }

    fn declarations(
        &mut self,
        messages: Vec<DescriptorProto>,
        enums: Vec<EnumDescriptorProto>,
        extensions: Vec<FieldDescriptorProto>,
    ) -> Result<Declarations, InvalidSchema> {
        let mut out = Declarations::default();
        for message in messages {
            out.messages.push(self.message(message)?);
        }
        for proto in enums {
            out.enums.push(self.enumeration(proto)?);
        }
        let mut positions = BTreeMap::new();
        for field in extensions {
            let block = field.extendee();
            let position = *positions
                .entry(block.to_owned())
                .or_insert(out.extends.len());
            if position == out.extends.len() {
                let extendee = dotted_name(match self.origin {
                    Origin::Source => block.rsplit_once('.').map_or(block, |it| it.0),
                    Origin::Descriptor => block,
                })?;
                let fields = Vec::new();
                out.extends.push(Extend { extendee, fields });
            }
            out.extends[position].fields.push(self.field(field)?);
        }
        Ok(out)
    }

    fn message(&mut self, proto: DescriptorProto) -> Result<Message, InvalidSchema> {
        let name = identifier(proto.name())?;
        let (messages, enums) = (proto.nested_type, proto.enum_type);
        let mut declarations = self.declarations(messages, enums, proto.extension)?;

        // Every option that the input sets is a placeholder, so protox has set this one.
        let is_implied = proto.options.as_ref().is_some_and(|it| it.map_entry());
        let mut body = self.statements(placeholders!(proto.options));
        if is_implied {
            let setting = Setting::new("map_entry", Value::Word("true".to_owned()));
            body.options.settings.push(setting);
        }
        let ranges = proto.reserved_range.iter();
        let ranges = ranges.map(|it| Range::new(it.start(), it.end().saturating_sub(1)));
        body.reserved.extend(reserved(ranges, proto.reserved_name));
        for range in proto.extension_range {
            body.extensions.push(Extensions {
                ranges: vec![Range::new(range.start(), range.end().saturating_sub(1))],
                options: self.options(placeholders!(range.options))?,
            });
        }

        let (mut fields, mut oneofs) = (Vec::new(), Vec::new());
        for oneof in proto.oneof_decl {
            oneofs.push(Oneof {
                name: identifier(oneof.name())?,
                options: self.options(placeholders!(oneof.options))?,
                fields: Vec::new(),
            });
        }
        for field in proto.field {
            let members = match field.oneof_index.filter(|_| !field.proto3_optional()) {
                None => &mut fields,
                Some(index) => match usize::try_from(index)
                    .ok()
                    .and_then(|it| oneofs.get_mut(it))
                {
                    Some(oneof) => &mut oneof.fields,
                    None => return Err(field_error(field.name(), "its oneof does not exist")),
                },
            };
            members.push(self.field(field)?);
        }
        // These are the oneofs that a descriptor has for proto3's optional fields.
        oneofs.retain(|it| !it.fields.is_empty());

        let members = oneofs.iter().flat_map(|it| &it.fields);
        mark_groups(&mut declarations, fields.iter().chain(members))?;
        Ok(Message {
            name,
            is_implied,
            reserved: body.reserved,
            options: body.options,
            fields,
            oneofs,
            extensions: body.extensions,
            declarations,
        })
    }

    fn field(&mut self, mut proto: FieldDescriptorProto) -> Result<Field, InvalidSchema> {
        let name = identifier(proto.name())?;
        let label = match proto.label() {
            ProtoLabel::Repeated => Some(Label::Repeated),
            ProtoLabel::Required => Some(Label::Required),
            ProtoLabel::Optional if proto.proto3_optional() => Some(Label::Optional),
            ProtoLabel::Optional if self.is_proto3 || proto.oneof_index.is_some() => None,
            ProtoLabel::Optional => Some(Label::Optional),
        };
        // protox leaves the type unset for names that it would have to resolve.
        let form = match proto.r#type() {
            Type::Group => FieldForm::Group,
            Type::Message if self.origin == Origin::Source => FieldForm::Map,
            _ => FieldForm::Plain,
        };
        let scalar = proto.r#type.and_then(Kind::scalar_numbered);
        let type_name = match (scalar, proto.type_name()) {
            (Some(scalar), _) => scalar.name().to_owned(),
            (None, "") => return Err(field_error(&name, "it has no type")),
            (None, type_name) => dotted_name(type_name)?,
        };

        let mut options = self.options(placeholders!(proto.options.take()))?;
        let settings = &mut options.settings;
        settings.sort_by_key(|it| (it.is("json_name"), it.is("default")));
        if let Some(text) = proto.default_value.take().filter(|_| !self.is_proto3) {
            let value = default_value(scalar, text)
                .ok_or_else(|| field_error(&name, "its default value is invalid"))?;
            settings.push(Setting::new("default", value));
        }
        if let Some(text) = proto.json_name.take() {
            settings.push(Setting::new("json_name", Value::Text(text.into_bytes())));
        }
        Ok(Field {
            label,
            form,
            type_name,
            name,
            number: proto.number(),
            options,
        })
    }

    fn enumeration(&mut self, proto: EnumDescriptorProto) -> Result<Enum, InvalidSchema> {
        let name = identifier(proto.name())?;
        let mut body = self.statements(placeholders!(proto.options));
        if !body.extensions.is_empty() {
            return Err(InvalidSchema(format!("enum {name} has an extension range")));
        }
        let ranges = proto.reserved_range.iter();
        let ranges = ranges.map(|it| Range::new(it.start(), it.end()));
        body.reserved.extend(reserved(ranges, proto.reserved_name));

        let mut values = Vec::new();
        for value in proto.value {
            values.push(EnumValue {
                name: identifier(value.name())?,
                number: value.number(),
                options: self.options(placeholders!(value.options))?,
            });
        }
        Ok(Enum {
            name,
            reserved: body.reserved,
            options: body.options,
            values,
        })
    }

    fn service(&mut self, proto: ServiceDescriptorProto) -> Result<Service, InvalidSchema> {
        let name = identifier(proto.name())?;
        let mut methods = Vec::new();
        for method in proto.method {
            methods.push(Method {
                name: identifier(method.name())?,
                request: MethodType {
                    type_name: dotted_name(method.input_type())?,
                    is_stream: method.client_streaming(),
                },
                response: MethodType {
                    type_name: dotted_name(method.output_type())?,
                    is_stream: method.server_streaming(),
                },
                options: self.options(placeholders!(method.options))?,
            });
        }
        Ok(Service {
            name,
            options: self.options(placeholders!(proto.options))?,
            methods,
        })
    }
}

/// Marks the messages that are the bodies of groups, and moves all implied messages to the end.
fn mark_groups<'a>(
    declarations: &mut Declarations,
    fields: impl Iterator<Item = &'a Field>,
) -> Result<(), InvalidSchema> {
    let mut groups = BTreeSet::new();
    let mut add = |field: &Field| {
        let name = simple_name(&field.type_name);
        let is_valid = field.form != FieldForm::Group
            || (name.to_ascii_lowercase() == field.name && groups.insert(name.to_owned()));
        match is_valid {
            true => Ok(()),
            false => Err(field_error(&field.name, "it needs a group of its own name")),
        }
    };
    fields.into_iter().try_for_each(&mut add)?;
    let extensions = declarations.extends.iter().flat_map(|it| &it.fields);
    extensions.into_iter().try_for_each(&mut add)?;

    for message in &mut declarations.messages {
        message.is_implied |= groups.remove(&message.name);
    }
    declarations.messages.sort_by_key(|it| it.is_implied);
    match groups.first() {
        Some(name) => Err(InvalidSchema(format!("group {name} has no body"))),
        None => Ok(()),
    }
}

/// Returns one `reserved` statement for each range and name.
fn reserved(
    ranges: impl Iterator<Item = Range>,
    names: Vec<String>,
) -> impl Iterator<Item = Vec<Reserved>> {
    let names = names.into_iter().map(|it| Reserved::Name(it.into_bytes()));
    ranges.map(Reserved::Range).chain(names).map(|it| vec![it])
}

fn default_value(scalar: Option<Kind>, text: String) -> Option<Value> {
    let is_word_part = |it: char| it.is_ascii_alphanumeric() || "_+-.".contains(it);
    match scalar {
        Some(Kind::String) => Some(Value::Text(text.into_bytes())),
        Some(Kind::Bytes) => unescape(&text).map(Value::Text),
        _ => text.chars().all(is_word_part).then_some(Value::Word(text)),
    }
}

fn identifier(name: &str) -> Result<String, InvalidSchema> {
    match is_identifier(name) && name.len() <= NAME_BYTES_MAX {
        true => Ok(name.to_owned()),
        false => Err(invalid_name(name)),
    }
}

fn dotted_name(name: &str) -> Result<String, InvalidSchema> {
    let mut parts = name.strip_prefix('.').unwrap_or(name).split('.');
    match name.len() <= NAME_BYTES_MAX && parts.all(is_identifier) {
        true => Ok(name.to_owned()),
        false => Err(invalid_name(name)),
    }
}

fn invalid_name(name: &str) -> InvalidSchema {
    InvalidSchema(format!(
        "{:?} is not a valid name of at most {NAME_BYTES_MAX} bytes",
        excerpt(name)
    ))
}

fn field_error(name: &str, reason: &str) -> InvalidSchema {
    InvalidSchema(format!("field {}: {reason}", excerpt(name)))
}
