//! Decodes records to typed values, for columnar formats.
//!
//! A [`Layout`] describes the records of one schema as a tree, in the same terms for all formats. A
//! [`Visitor`] receives a record's values, each with its node of that tree.

use crate::common::{PayloadError, excerpt};
use crate::json::Json;
use crate::{Format, Schema};

/// The maximum number of nodes in a layout.
pub const NODES_MAX: usize = 2_000;
/// The maximum depth of a layout.
pub const LEVELS_MAX: usize = 32;
/// The highest precision of a [`Leaf::Decimal`]. A wider decimal is text.
pub const PRECISION_MAX: u32 = 38;

/// The index of a node in [`Layout::shapes`].
pub type Node = usize;
/// The outcome of visiting a value.
pub type Visited = Result<(), PayloadError>;

/// The type of a scalar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leaf {
    /// A [`Scalar::Boolean`].
    Boolean,
    /// A [`Scalar::Integer`] of 32 bits.
    Int,
    /// A [`Scalar::Integer`].
    Long,
    /// A [`Scalar::Float`].
    Float,
    /// A [`Scalar::Double`].
    Double,
    /// A [`Scalar::Decimal`] with this precision and scale.
    Decimal(u32, u32),
    /// A [`Scalar::Integer`] with the days since 1970.
    Date,
    /// A [`Scalar::Integer`] with the microseconds since 1970 in UTC.
    Timestamp,
    /// Like a timestamp, but without a time zone.
    LocalTimestamp,
    /// [`Scalar::Bytes`] in UTF-8.
    String,
    /// Any [`Scalar::Bytes`].
    Binary,
}

/// A value that has no parts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Scalar<'a> {
    /// A boolean.
    Boolean(bool),
    /// An integer, a date or a timestamp.
    Integer(i64),
    /// A 32-bit floating-point number.
    Float(f32),
    /// A 64-bit floating-point number.
    Double(f64),
    /// An unscaled decimal. It may have more digits than its type.
    Decimal(i128),
    /// A string or bytes.
    Bytes(&'a [u8]),
}

/// A node of a layout. The value of any node but a map's key may be null.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shape {
    /// Always null.
    Null,
    /// A scalar.
    Leaf(Leaf),
    /// A recursive value, or one of no fixed type, as [`Scalar::Bytes`] of JSON.
    Json,
    /// A record, a message, an object or a union.
    Struct(Vec<Member>),
    /// A list, with the node of its elements.
    List(Node),
    /// A map, with the nodes of its keys and values. No key is repeated.
    Map(Node, Node),
}

/// A field of a struct.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The field's name.
    pub name: String,
    /// What identifies the field even if it is renamed: a Protobuf message's name and field number.
    pub identity: Option<String>,
    /// The field's earlier names.
    pub aliases: Vec<String>,
    /// The field's node.
    pub node: Node,
}

impl Member {
    /// Creates a field that only its name identifies.
    #[must_use]
    pub fn new(name: &str, node: Node) -> Self {
        Self {
            name: name.to_owned(),
            identity: None,
            aliases: Vec::new(),
            node,
        }
    }
}

/// Receives the values of a record. An error ends the visit.
///
/// A value is one call of `scalar` or `null`, or the calls from `begin` to `end`. A struct has one
/// value for each member.
pub trait Visitor {
    /// Receives the value of a leaf.
    fn scalar(&mut self, node: Node, value: Scalar<'_>) -> Visited;
    /// Receives a null.
    fn null(&mut self, node: Node) -> Visited;
    /// Starts a struct, a list or a map.
    fn begin(&mut self, node: Node) -> Visited;
    /// Precedes each element of a list, and each key of a map.
    fn item(&mut self, node: Node);
    /// Ends a struct, a list or a map.
    fn end(&mut self, node: Node) -> Visited;
}

/// The structure of a schema's records.
#[derive(Clone, Debug, Default)]
pub struct Layout {
    shapes: Vec<Shape>,
    /// The message indexes of a Protobuf record.
    pub(crate) message: Vec<i32>,
}

impl Layout {
    /// Returns the nodes. Each follows its children, so the last one is the root.
    #[must_use]
    pub fn shapes(&self) -> &[Shape] {
        &self.shapes
    }

    /// Returns the node of a whole record.
    #[must_use]
    pub const fn root(&self) -> Node {
        self.shapes.len() - 1
    }

    /// Adds a node whose children have been added.
    ///
    /// # Errors
    /// Fails if there are too many nodes.
    pub fn add(&mut self, shape: Shape) -> Result<Node, PayloadError> {
        if self.shapes.len() == NODES_MAX {
            let why = format!("the schema has more than {NODES_MAX} fields, counting nested ones");
            return Err(PayloadError::new(why));
        }
        self.shapes.push(shape);
        Ok(self.root())
    }

    pub(crate) fn leaf(&mut self, leaf: Leaf) -> Result<Node, PayloadError> {
        self.add(Shape::Leaf(leaf))
    }

    pub(crate) fn json(&mut self) -> Result<Node, PayloadError> {
        self.add(Shape::Json)
    }
}

impl Schema {
    /// Describes the records of this schema.
    ///
    /// # Errors
    /// Fails if the schema exceeds [`NODES_MAX`] or [`LEVELS_MAX`], or has no such message.
    pub fn layout(&self, message: &[i32]) -> Result<Layout, PayloadError> {
        let mut layout = Layout {
            message: message.to_vec(),
            ..Layout::default()
        };
        each_format!(self, it => it.describe(&mut layout))?;
        Ok(layout)
    }

    /// Returns an upper bound of the memory that visiting a payload needs, without any JSON.
    #[must_use]
    pub fn visiting_bytes(&self, payload: &[u8]) -> usize {
        match &self.0 {
            Format::Json(it) => it.validation_bytes(payload).max(Json::tree_bytes(payload)),
            _ => self.decoding_bytes(payload),
        }
    }

    /// Passes a payload's values to `visitor`. `layout` must be one of this schema.
    ///
    /// # Errors
    /// Names the first field that does not decode, or that the visitor refuses.
    pub fn visit(&self, layout: &Layout, payload: &[u8], visitor: &mut impl Visitor) -> Visited {
        each_format!(self, it => it.visit(layout, payload, visitor))
    }
}

/// Returns the level of the children of a node at `level`.
pub(crate) fn below(level: usize) -> Result<usize, PayloadError> {
    let why = || PayloadError::new(format!("the schema is more than {LEVELS_MAX} levels deep"));
    Some(level + 1)
        .filter(|it| *it <= LEVELS_MAX)
        .ok_or_else(why)
}

/// Refuses a map that has a key twice, because readers would refuse the whole file.
pub(crate) fn check_distinct(keys: &mut [&str]) -> Visited {
    keys.sort_unstable();
    match keys.windows(2).find(|it| it[0] == it[1]) {
        None => Ok(()),
        Some(pair) => Err(PayloadError::new(format!(
            "the map has the key {:?} twice",
            excerpt(pair[0])
        ))),
    }
}

#[cfg(test)]
mod tests;
