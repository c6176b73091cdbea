//! The types of a schema. They refer to each other by index, so that cycles need no special
//! treatment and dropping a long chain does not recurse.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Index;
use std::sync::OnceLock;

use super::logical::Logical;
use super::names::Name;
use crate::json::Json;
use crate::text::Columns;

/// An index into [`Types::nodes`].
pub(super) type Id = usize;

/// Custom properties, in the order of the text.
pub(super) type Properties = Vec<(String, Json)>;

/// The primitive types. Their positions are the ids of their nodes without properties.
pub(super) const PRIMITIVES: [Kind; 8] = [
    Kind::Null,
    Kind::Boolean,
    Kind::Int,
    Kind::Long,
    Kind::Float,
    Kind::Double,
    Kind::Bytes,
    Kind::String,
];

/// All types of a schema and of its dependencies.
pub(super) struct Types {
    pub nodes: Vec<Node>,
    /// The first definition of each name.
    pub names: BTreeMap<Name, Id>,
    /// Whether a type is used before its definition ends. Otherwise there is no cycle.
    pub has_forward_references: bool,
    pub has_field_aliases: bool,
    /// Whether a union has several branches for numbers and strings.
    pub has_overlapping_scalars: bool,
}

impl Types {
    pub fn new() -> Self {
        Self {
            nodes: PRIMITIVES.into_iter().map(Node::new).collect(),
            names: BTreeMap::new(),
            has_forward_references: false,
            has_field_aliases: false,
            has_overlapping_scalars: false,
        }
    }

    pub fn add(&mut self, node: Node) -> Id {
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    /// Returns the first definition of a named type, and any other type itself.
    pub fn first_definition(&self, id: Id) -> Id {
        let named = self[id].named.as_ref();
        *named.and_then(|it| self.names.get(&it.name)).unwrap_or(&id)
    }
}

impl Index<Id> for Types {
    type Output = Node;

    fn index(&self, id: Id) -> &Node {
        &self.nodes[id]
    }
}

/// One type.
pub(super) struct Node {
    pub kind: Kind,
    /// Present for records, enums and fixed types.
    pub named: Option<Box<Named>>,
    pub properties: Properties,
    pub logical: Option<Logical>,
}

impl Node {
    pub const fn new(kind: Kind) -> Self {
        Self {
            kind,
            named: None,
            properties: Vec::new(),
            logical: None,
        }
    }

    /// Returns the name that identifies the type among the branches of a union.
    pub fn label(&self) -> Name {
        match &self.named {
            Some(named) => named.name.clone(),
            None => Name::absolute(self.kind.name()),
        }
    }

    /// Returns the type for a message, such as `int` or `record "a.B"`.
    pub fn describe(&self) -> String {
        match &self.named {
            Some(named) => format!("{} {}", self.kind.name(), named.name.quoted()),
            None => self.kind.name().to_owned(),
        }
    }
}

/// What records, enums and fixed types have in common.
pub(super) struct Named {
    pub name: Name,
    pub doc: Option<String>,
    pub aliases: Vec<Name>,
}

#[derive(Clone)]
pub(super) enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(Id),
    Map(Id),
    Union(Union),
    Record(Record),
    Enum(Enum),
    Fixed(usize),
}

impl Kind {
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Union(_) => "union",
            Self::Record(_) => "record",
            Self::Enum(_) => "enum",
            Self::Fixed(_) => "fixed",
        }
    }

    /// Returns whether both are the same variant, whatever they contain.
    pub fn is_like(&self, other: &Self) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other)
    }
}

#[derive(Clone)]
pub(super) struct Union {
    pub branches: Vec<Id>,
    /// The position of each branch by its [`Node::label`].
    pub positions: BTreeMap<Name, usize>,
    /// `None` if the union has no record and at most one branch for numbers and strings.
    pub overlap: Option<Box<Overlap>>,
}

/// The branches of a union that the type of a JSON value does not tell apart.
#[derive(Clone, Default)]
pub(super) struct Overlap {
    /// The branches for numbers and strings, in order.
    pub scalars: Vec<Id>,
    /// A record for each hash of the fields' names.
    pub records: BTreeMap<u64, Id>,
    /// The records whose fields have the same names as another's.
    pub twins: BTreeSet<Id>,
    pub has_map: bool,
    /// Whether a record of an imported schema has a field `@type`, so that it cannot name a branch.
    pub has_type_field: bool,
}

impl Union {
    /// Returns the branch that `key` selects in Avro's JSON encoding, as in `{"string": "x"}`.
    pub fn position_of_wrapper(&self, key: &str) -> Option<usize> {
        let position = self.positions.get(&Name::absolute(key));
        position.copied().filter(|_| key != "null")
    }
}

#[derive(Clone)]
pub(super) struct Record {
    pub fields: Vec<Field>,
    pub positions: BTreeMap<String, usize>,
    /// Whether it was declared with the type `error`.
    pub is_error: bool,
    pub columns: OnceLock<Columns<usize>>,
}

impl Record {
    /// Returns the position of the field that `name` means in another case or spacing.
    pub fn similar_position(&self, name: &str) -> Option<usize> {
        let names = || Columns::new(self.fields.iter().map(|it| &*it.name).zip(0..));
        self.columns.get_or_init(names).find(name)
    }

    pub fn field(&self, name: &str) -> Option<&Field> {
        self.positions.get(name).map(|it| &self.fields[*it])
    }
}

#[derive(Clone)]
pub(super) struct Field {
    pub name: String,
    pub id: Id,
    pub doc: Option<String>,
    pub default: Option<Json>,
    /// `None` for ascending.
    pub order: Option<&'static str>,
    pub aliases: Vec<String>,
    pub properties: Properties,
}

#[derive(Clone)]
pub(super) struct Enum {
    pub symbols: Vec<String>,
    pub positions: BTreeMap<String, usize>,
    pub default: Option<String>,
}

/// Returns the cost of looking up or copying `text`, in steps of a budget.
pub(super) const fn text_steps(text: &str) -> usize {
    1 + text.len() / 32
}
