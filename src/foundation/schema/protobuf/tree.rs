//! The syntax tree of a file. Unlike a descriptor, it keeps everything that the canonical text
//! depends on, such as the spelling of type names and options.

use super::wire::{Item, Reader};

#[derive(Debug, Default)]
pub(super) struct File {
    /// `None` if the file does not state its syntax, which means proto2.
    pub syntax: Option<Syntax>,
    pub package: String,
    pub imports: Vec<Import>,
    pub options: Options,
    pub declarations: Declarations,
    pub services: Vec<Service>,
    /// The size of the input in tokens.
    pub tokens: usize,
}

impl File {
    pub fn is_proto3(&self) -> bool {
        self.syntax == Some(Syntax::Proto3)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syntax {
    Proto2,
    Proto3,
}

impl Syntax {
    pub const EDITIONS_ERROR: &str = "Protobuf editions are not supported; use proto2 or proto3";

    pub fn parse(name: &[u8]) -> Result<Self, &'static str> {
        match name {
            b"proto2" => Ok(Self::Proto2),
            b"proto3" => Ok(Self::Proto3),
            b"editions" => Err(Self::EDITIONS_ERROR),
            _ => Err("the syntax must be \"proto2\" or \"proto3\""),
        }
    }

    pub const fn name(self) -> &'static str {
        match self {
            Self::Proto2 => "proto2",
            Self::Proto3 => "proto3",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Import {
    pub kind: ImportKind,
    pub path: String,
}

/// The kinds of import, in the order in which they are printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ImportKind {
    Plain,
    Public,
    Weak,
}

/// What both a file and a message can declare.
#[derive(Debug, Default)]
pub(super) struct Declarations {
    /// Implied messages come last.
    pub messages: Vec<Message>,
    pub enums: Vec<Enum>,
    pub extends: Vec<Extend>,
}

#[derive(Debug)]
pub(super) struct Message {
    pub name: String,
    /// Whether a map or group field declares the message, so that it is printed with that field.
    pub is_implied: bool,
    /// One list for each `reserved` statement.
    pub reserved: Vec<Vec<Reserved>>,
    pub options: Options,
    /// The fields outside oneofs.
    pub fields: Vec<Field>,
    pub oneofs: Vec<Oneof>,
    pub extensions: Vec<Extensions>,
    pub declarations: Declarations,
}

impl Message {
    /// Returns every field with the index of its oneof.
    pub fn all_fields(&self) -> impl Iterator<Item = (Option<usize>, &Field)> {
        let oneofs = self.oneofs.iter().enumerate();
        let members = oneofs.flat_map(|(at, it)| it.fields.iter().map(move |it| (Some(at), it)));
        self.fields.iter().map(|it| (None, it)).chain(members)
    }

    pub fn is_map_entry(&self) -> bool {
        self.options.flag("map_entry", 7) == Some(true)
    }
}

#[derive(Debug)]
pub(super) struct Field {
    /// The label as it is written.
    pub label: Option<Label>,
    pub form: FieldForm,
    /// The name of a scalar type, an enum or a message. For a map, it names the entry message.
    pub type_name: String,
    pub name: String,
    pub number: i32,
    /// The options, followed by `default` and `json_name`.
    pub options: Options,
}

impl Field {
    /// Returns the name of the field in the JSON mapping.
    pub fn json_name(&self) -> String {
        match self.options.get("json_name") {
            Some(Value::Text(name)) => String::from_utf8_lossy(name).into_owned(),
            _ => camel_case(&self.name),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FieldForm {
    Plain,
    Map,
    Group,
}

/// A field's label. The numbers are those of a descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Label {
    Optional = 1,
    Required = 2,
    Repeated = 3,
}

impl Label {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Optional => "optional",
            Self::Required => "required",
            Self::Repeated => "repeated",
        }
    }
}

#[derive(Debug)]
pub(super) struct Oneof {
    pub name: String,
    pub options: Options,
    pub fields: Vec<Field>,
}

#[derive(Debug)]
pub(super) struct Extend {
    pub extendee: String,
    pub fields: Vec<Field>,
}

#[derive(Debug)]
pub(super) struct Extensions {
    pub ranges: Vec<Range>,
    pub options: Options,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reserved {
    Range(Range),
    Name(Vec<u8>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Range {
    pub start: i32,
    /// Inclusive. `None` for a single number, and `i32::MAX` for `max`.
    pub end: Option<i32>,
}

impl Range {
    /// Creates the range in its shortest form.
    pub fn new(start: i32, last: i32) -> Self {
        let end = (last != start).then_some(last);
        Self { start, end }
    }

    pub fn last(self) -> i32 {
        self.end.unwrap_or(self.start)
    }
}

/// Returns whether one of the sorted and disjoint `ranges` contains `number`.
pub(super) fn ranges_contain(ranges: &[Range], number: i32) -> bool {
    let before = &ranges[..ranges.partition_point(|it| it.start <= number)];
    before.last().is_some_and(|it| number <= it.last())
}

#[derive(Debug)]
pub(super) struct Enum {
    pub name: String,
    pub reserved: Vec<Vec<Reserved>>,
    pub options: Options,
    pub values: Vec<EnumValue>,
}

#[derive(Debug)]
pub(super) struct EnumValue {
    pub name: String,
    pub number: i32,
    pub options: Options,
}

#[derive(Debug)]
pub(super) struct Service {
    pub name: String,
    pub options: Options,
    pub methods: Vec<Method>,
}

#[derive(Debug)]
pub(super) struct Method {
    pub name: String,
    pub request: MethodType,
    pub response: MethodType,
    pub options: Options,
}

#[derive(Debug)]
pub(super) struct MethodType {
    pub type_name: String,
    pub is_stream: bool,
}

/// The options of one declaration. Each is in one of the two forms.
#[derive(Clone, Debug, Default)]
pub(super) struct Options {
    pub settings: Vec<Setting>,
    /// An encoded options message, such as `FieldOptions`.
    pub encoded: Vec<u8>,
}

impl Options {
    /// Returns the value of a standard option that is in text form.
    pub fn get(&self, name: &str) -> Option<&Value> {
        let setting = self.settings.iter().find(|it| it.is(name))?;
        Some(&setting.value)
    }

    /// Returns the standard boolean option with this name and field number.
    pub fn flag(&self, name: &str, number: u32) -> Option<bool> {
        if let Some(Value::Word(word)) = self.get(name) {
            return word.parse().ok();
        }
        let mut reader = Reader::new(&self.encoded);
        let mut flag = None;
        while let Ok(Some((tag, item))) = reader.next_field() {
            if let (true, Item::Number(value)) = (tag.number == number, item) {
                flag = Some(value != 0);
            }
        }
        flag
    }
}

/// An option in text form.
#[derive(Clone, Debug)]
pub(super) struct Setting {
    /// The parts of the name, of which there is at least one. Extensions are in parentheses.
    pub name: Vec<String>,
    pub value: Value,
}

impl Setting {
    pub fn new(name: &str, value: Value) -> Self {
        let name = vec![name.to_owned()];
        Self { name, value }
    }

    pub fn is(&self, name: &str) -> bool {
        matches!(&self.name[..], [only] if only == name)
    }
}

/// The value of an option.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Value {
    /// A number or an identifier, as it is written.
    Word(String),
    /// A string, which need not be UTF-8.
    Text(Vec<u8>),
    /// A message with unique keys. Extensions are in square brackets.
    Message(Vec<(String, Value)>),
    /// A list of values that are not lists.
    List(Vec<Value>),
}

/// Returns the part of a name after its last dot.
pub(super) fn simple_name(name: &str) -> &str {
    name.rsplit_once('.').map_or(name, |it| it.1)
}

/// Converts `first_name` to `firstName`.
pub(super) fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut out = words.next().unwrap_or_default().to_owned();
    for word in words {
        let mut characters = word.chars();
        out.extend(characters.next().map(|it| it.to_ascii_uppercase()));
        out.extend(characters);
    }
    out
}
