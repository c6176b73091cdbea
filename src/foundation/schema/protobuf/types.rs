//! The resolved types of a schema and its dependencies. Types refer to each other by index, so
//! long chains and cycles need no recursion.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use super::kind::Kind;
use super::tree::{Label, Range, simple_name};
use super::wire::WireType;
use crate::text::Columns;

/// The index of the scope outside all packages.
pub(super) const ROOT_SCOPE: usize = 0;
/// The index of the schema's own file.
pub(super) const MAIN_FILE: usize = 0;

#[derive(Debug, Default)]
pub(super) struct Types {
    pub scopes: Vec<Scope>,
    pub messages: Vec<MessageType>,
    pub enums: Vec<EnumType>,
    /// For each file, whether the schema's own file can see its declarations.
    pub visible: Vec<bool>,
    /// The scope of the schema's package.
    pub package: usize,
    /// The top-level messages that records refer to by index.
    pub roots: Vec<usize>,
}

/// A part of a package name, or the inside of a message. Full names are built on demand, because
/// storing them would multiply a long prefix by the number of declarations.
#[derive(Debug, Default)]
pub(super) struct Scope {
    pub parent: usize,
    pub name: String,
    /// The length of the full name with a leading dot.
    pub full_length: usize,
    pub symbols: BTreeMap<String, Symbol>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Symbol {
    pub file: usize,
    pub target: Target,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Target {
    Package(usize),
    Type(Kind),
    Extension { extendee: usize, number: u32 },
}

#[derive(Debug, Default)]
pub(super) struct MessageType {
    /// The scope inside the message.
    pub scope: usize,
    /// The scope of its package.
    pub package: usize,
    /// The fields and extensions, sorted by number.
    pub fields: Vec<FieldType>,
    /// The field numbers by name and by JSON name.
    pub numbers: BTreeMap<String, u32>,
    pub columns: OnceLock<Columns<u32>>,
    pub oneofs: Vec<String>,
    /// The positions of the required fields in `fields`.
    pub required: Vec<usize>,
    /// The positions of the fields that are zero or empty if a record lacks them.
    pub always_printed: Vec<usize>,
    pub extension_ranges: Vec<Range>,
    pub nested: Vec<usize>,
    /// The nested messages without map entries and groups.
    pub nested_records: Vec<usize>,
    /// If set, the fields are exactly the key and the value.
    pub is_map_entry: bool,
    pub is_group: bool,
    pub well_known: Option<WellKnown>,
}

impl MessageType {
    #[inline]
    pub fn field(&self, number: u32) -> Option<&FieldType> {
        // Most messages number their fields from 1 without gaps.
        match self.fields.get((number as usize).wrapping_sub(1)) {
            Some(field) if field.number == number => Some(field),
            _ => {
                let position = self.fields.binary_search_by_key(&number, |it| it.number);
                position.ok().map(|it| &self.fields[it])
            }
        }
    }

    pub fn field_named(&self, name: &str) -> Option<&FieldType> {
        self.field(*self.numbers.get(name)?)
    }

    /// Finds the field for a column whose name differs in case or punctuation.
    pub fn field_of_column(&self, name: &str) -> Option<&FieldType> {
        let index = || Columns::new(self.numbers.iter().map(|it| (it.0.as_str(), *it.1)));
        self.field(self.columns.get_or_init(index).find(name)?)
    }

    /// Returns whether the message only holds the contents of a map or group field.
    pub const fn is_field_body(&self) -> bool {
        self.is_map_entry || self.is_group
    }
}

/// The types of `google.protobuf` that have a special JSON form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WellKnown {
    Any,
    Timestamp,
    Duration,
    FieldMask,
    /// A type whose JSON is that of its only field: `Struct`, `ListValue`, `Int32Value` and so on.
    Wrapper,
    Value,
}

#[derive(Debug)]
pub(super) struct FieldType {
    pub name: String,
    pub number: u32,
    pub kind: Kind,
    /// The label as it is written.
    pub label: Option<Label>,
    pub oneof: Option<usize>,
    pub is_proto3: bool,
    pub is_packed: bool,
    /// The position among the message's required fields.
    pub required_index: usize,
    /// For an extension, the scope that declares it.
    pub extension_scope: Option<usize>,
}

impl FieldType {
    pub fn is_repeated(&self) -> bool {
        self.label == Some(Label::Repeated)
    }

    pub fn is_required(&self) -> bool {
        self.label == Some(Label::Required)
    }

    /// Returns whether a zero or empty value means the same as no value.
    pub fn has_implicit_presence(&self) -> bool {
        self.label.is_none()
            && self.oneof.is_none()
            && self.extension_scope.is_none()
            && self.kind.message().is_none()
    }

    /// Returns whether a value of this wire type is a packed list of the field's values.
    pub fn is_packed_as(&self, wire_type: WireType) -> bool {
        wire_type == WireType::Delimited && self.is_repeated() && self.kind.wire_type().is_number()
    }
}

#[derive(Debug)]
pub(super) struct EnumType {
    /// The scope that declares the enum.
    pub scope: usize,
    pub name: String,
    /// The first name of each number.
    pub names: BTreeMap<i32, String>,
    pub numbers: BTreeMap<String, i32>,
    /// Whether parsers treat other numbers as unknown fields, as they do in proto2.
    pub is_closed: bool,
    /// Whether this is `google.protobuf.NullValue`.
    pub is_null: bool,
}

impl Types {
    /// Returns the name of `scope` relative to its ancestor `outer`.
    pub fn relative_name(&self, mut scope: usize, outer: usize) -> String {
        let mut parts = Vec::new();
        while scope != outer && scope != ROOT_SCOPE {
            parts.push(self.scopes[scope].name.as_str());
            scope = self.scopes[scope].parent;
        }
        parts.reverse();
        parts.join(".")
    }

    /// Returns the full name of something that `scope` declares.
    pub fn full_name(&self, scope: usize, name: &str) -> String {
        match scope {
            ROOT_SCOPE => name.to_owned(),
            _ => format!("{}.{name}", self.relative_name(scope, ROOT_SCOPE)),
        }
    }

    /// Returns the name of a scalar type, or the full name of a message or enum.
    pub fn type_name(&self, kind: Kind) -> String {
        match kind {
            Kind::Message(it) | Kind::Group(it) => {
                self.relative_name(self.messages[it].scope, ROOT_SCOPE)
            }
            Kind::Enum(it) => self.full_name(self.enums[it].scope, &self.enums[it].name),
            scalar => scalar.name().to_owned(),
        }
    }

    pub fn well_known(&self, kind: Kind) -> Option<WellKnown> {
        self.messages[kind.message()?].well_known
    }

    pub fn simple_name(&self, message: usize) -> &str {
        &self.scopes[self.messages[message].scope].name
    }

    /// Returns the name of a field, or the full name of an extension in square brackets.
    pub fn field_key(&self, field: &FieldType) -> String {
        match field.extension_scope {
            Some(scope) => format!("[{}]", self.full_name(scope, &field.name)),
            None => field.name.clone(),
        }
    }

    /// Returns the key and the value of a map field.
    pub fn map_fields(&self, field: &FieldType) -> Option<(&FieldType, &FieldType)> {
        let entry = &self.messages[field.kind.message()?];
        match &entry.fields[..] {
            [key, value] if entry.is_map_entry && field.is_repeated() => Some((key, value)),
            _ => None,
        }
    }

    /// Looks a dotted name up inside one scope.
    pub fn lookup(&self, mut scope: usize, name: &str) -> Option<Symbol> {
        let mut parts = name.split('.');
        let mut symbol = *self.scopes.get(scope)?.symbols.get(parts.next()?)?;
        for part in parts {
            scope = match symbol.target {
                Target::Package(inner) => inner,
                Target::Type(kind) => self.messages[kind.message()?].scope,
                Target::Extension { .. } => return None,
            };
            symbol = *self.scopes[scope].symbols.get(part)?;
        }
        Some(symbol)
    }

    pub fn message_in(&self, scope: usize, name: &str) -> Option<usize> {
        match self.lookup(scope, name)?.target {
            Target::Type(kind) => kind.message(),
            _ => None,
        }
    }

    /// Returns the scope inside a message that `scope` declares.
    pub fn inner_scope(&self, scope: usize, name: &str) -> usize {
        let message = self.message_in(scope, name);
        message.map_or(scope, |it| self.messages[it].scope)
    }

    /// Returns what a name that is used in `scope` can refer to, from the innermost scope outward.
    fn candidates(&self, scope: usize, name: &str) -> impl Iterator<Item = Symbol> {
        let (scope, name) = match name.strip_prefix('.') {
            Some(full_name) => (ROOT_SCOPE, full_name),
            None => (scope, name),
        };
        let parent = |it: &usize| (*it != ROOT_SCOPE).then(|| self.scopes[*it].parent);
        std::iter::successors(Some(scope), parent).filter_map(move |it| self.lookup(it, name))
    }

    /// Resolves a type name and returns the file that declares it, if it is not a scalar. Types in
    /// `visible` files take precedence.
    pub fn resolve_type(
        &self,
        scope: usize,
        name: &str,
        visible: &[bool],
    ) -> Option<(Kind, Option<usize>)> {
        if let Some(scalar) = Kind::scalar_named(name) {
            return Some((scalar, None));
        }
        let mut hidden = None;
        for symbol in self.candidates(scope, name) {
            match symbol.target {
                Target::Type(kind) if visible[symbol.file] => {
                    return Some((kind, Some(symbol.file)));
                }
                Target::Type(kind) => hidden = hidden.or(Some((kind, Some(symbol.file)))),
                _ => {}
            }
        }
        hidden
    }

    /// Resolves the name of an extension of `message`.
    pub fn resolve_extension(
        &self,
        scope: usize,
        name: &str,
        message: usize,
    ) -> Option<&FieldType> {
        self.candidates(scope, name)
            .find_map(|symbol| match symbol.target {
                Target::Extension { extendee, number } if extendee == message => {
                    self.messages[message].field(number)
                }
                _ => None,
            })
            // Another file can have taken the number first.
            .filter(|it| it.name == simple_name(name))
    }
}
