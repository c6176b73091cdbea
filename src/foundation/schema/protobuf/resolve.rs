//! Rewrites the syntax tree of a linked file: names become full names, and options change between
//! their text form and their encoded form.

use super::descriptor::Element;
use super::kind::Kind;
use super::literal::normalize_default;
use super::options::{Decoder, Expansion, decode_options, encode_options, simplify};
use super::tree::{Declarations, Field, File, Options};
use super::types::Types;
use crate::common::{InvalidSchema, Strictness};

/// A part of the tree that can be rewritten.
enum Part<'a> {
    Options(Element, &'a mut Options),
    /// A field, before its options.
    Field(&'a mut Field),
    /// The message that is extended, or that a method takes or returns.
    MessageName(&'a mut String),
}

/// A callback that takes a part and its scope.
type Visitor<'a> = dyn FnMut(usize, Part<'_>) -> Result<(), InvalidSchema> + 'a;

/// Makes every type name a full name with a leading dot, and encodes the options.
pub(super) fn resolve_file(
    file: &mut File,
    types: &Types,
    strictness: Strictness,
) -> Result<(), InvalidSchema> {
    let mut expansion = Expansion::default();
    let mut qualify = |scope: usize, name: &mut String| {
        let resolved = types.resolve_type(scope, name, &types.visible);
        if let Some((kind, Some(_))) = resolved {
            *name = format!(".{}", types.type_name(kind));
            expansion.add(name.len())?;
        }
        Ok::<Option<Kind>, InvalidSchema>(resolved.map(|it| it.0))
    };
    visit_file(file, types, &mut |scope, part| match part {
        Part::Options(element, options) => {
            encode_options(types, scope, element, options, strictness)
        }
        Part::MessageName(name) => qualify(scope, name).map(drop),
        Part::Field(field) => {
            let kind = qualify(scope, &mut field.type_name)?;
            for setting in field
                .options
                .settings
                .iter_mut()
                .filter(|it| it.is("default"))
            {
                simplify(&mut setting.value);
                if let Some(value) =
                    kind.and_then(|it| normalize_default(types, it, &setting.value))
                {
                    setting.value = value;
                }
            }
            Ok(())
        }
    })
}

/// Turns all encoded options into text.
pub(super) fn decode_file_options(
    file: &mut File,
    types: &Types,
    sorts_maps: bool,
) -> Result<(), InvalidSchema> {
    let mut decoder = Decoder {
        sorts_maps,
        ..Decoder::default()
    };
    visit_file(file, types, &mut |_, part| match part {
        Part::Options(element, options) => decode_options(types, element, options, &mut decoder),
        _ => Ok(()),
    })
}

/// Adds the name of a declaration to the error of one of its parts.
fn named(name: &str, result: Result<(), InvalidSchema>) -> Result<(), InvalidSchema> {
    result.map_err(|error| InvalidSchema(format!("{name}: {error}")))
}

fn visit_file(
    file: &mut File,
    types: &Types,
    visit: &mut Visitor<'_>,
) -> Result<(), InvalidSchema> {
    let scope = types.package;
    visit(scope, Part::Options(Element::File, &mut file.options))?;
    for service in &mut file.services {
        let options = Part::Options(Element::Service, &mut service.options);
        named(&service.name, visit(scope, options))?;
        for method in &mut service.methods {
            visit(scope, Part::MessageName(&mut method.request.type_name))?;
            visit(scope, Part::MessageName(&mut method.response.type_name))?;
            let options = Part::Options(Element::Method, &mut method.options);
            named(&method.name, visit(scope, options))?;
        }
    }
    visit_declarations(&mut file.declarations, types, scope, visit)
}

fn visit_declarations(
    declarations: &mut Declarations,
    types: &Types,
    scope: usize,
    visit: &mut Visitor<'_>,
) -> Result<(), InvalidSchema> {
    for declaration in &mut declarations.enums {
        let options = Part::Options(Element::Enum, &mut declaration.options);
        named(&declaration.name, visit(scope, options))?;
        for value in &mut declaration.values {
            let options = Part::Options(Element::EnumValue, &mut value.options);
            named(&value.name, visit(scope, options))?;
        }
    }
    for extend in &mut declarations.extends {
        visit(scope, Part::MessageName(&mut extend.extendee))?;
        visit_fields(&mut extend.fields, scope, visit)?;
    }
    for message in &mut declarations.messages {
        let (name, scope) = (&message.name, types.inner_scope(scope, &message.name));
        let options = Part::Options(Element::Message, &mut message.options);
        named(name, visit(scope, options))?;
        named(name, visit_fields(&mut message.fields, scope, visit))?;
        for oneof in &mut message.oneofs {
            let options = Part::Options(Element::Oneof, &mut oneof.options);
            named(name, visit(scope, options))?;
            named(name, visit_fields(&mut oneof.fields, scope, visit))?;
        }
        for extensions in &mut message.extensions {
            let options = Part::Options(Element::ExtensionRange, &mut extensions.options);
            named(name, visit(scope, options))?;
        }
        visit_declarations(&mut message.declarations, types, scope, visit)?;
    }
    Ok(())
}

fn visit_fields(
    fields: &mut [Field],
    scope: usize,
    visit: &mut Visitor<'_>,
) -> Result<(), InvalidSchema> {
    for field in fields {
        visit(scope, Part::Field(field))?;
        let options = Part::Options(Element::Field, &mut field.options);
        named(&field.name, visit(scope, options))?;
    }
    Ok(())
}
