//! Describes Protobuf records, and passes their values to a visitor.

use super::ProtobufSchema;
use super::decode::{decode_parts, map_entries};
use super::fields::{Present, items_of, last_item, present_fields};
use super::kind::{Kind, int32, low_bits};
use super::types::{FieldType, Types, WellKnown};
use super::wire::Item;
use crate::common::PayloadError;
use crate::typed::{Layout, Leaf, Member, Node, Scalar, Shape, Visited, Visitor, below};

impl ProtobufSchema {
    pub(crate) fn describe(&self, layout: &mut Layout) -> Result<Node, PayloadError> {
        let root = Kind::Message(self.message(&layout.message)?);
        let mut describer = Describer {
            types: &self.types,
            layout,
            open: Vec::new(),
        };
        describer.value(root, 0)
    }

    pub(crate) fn visit(
        &self,
        layout: &Layout,
        payload: &[u8],
        visitor: &mut impl Visitor,
    ) -> Visited {
        self.validate(&layout.message, payload)?;
        let root = Kind::Message(self.message(&layout.message)?);
        let mut walker = Walker {
            types: &self.types,
            shapes: layout.shapes(),
            visitor,
        };
        walker.value(root, &[Item::Bytes(payload)], layout.root())
    }
}

/// Returns the only field of a message such as `Int32Value`.
fn wrapped(types: &Types, message: usize) -> Option<&FieldType> {
    let message = &types.messages[message];
    let is_wrapper = message.well_known == Some(WellKnown::Wrapper);
    (message.fields.first()).filter(|it| is_wrapper && !it.is_repeated())
}

struct Describer<'a> {
    types: &'a Types,
    layout: &'a mut Layout,
    /// The messages that contain the current type.
    open: Vec<usize>,
}

impl Describer<'_> {
    fn value(&mut self, kind: Kind, level: usize) -> Result<Node, PayloadError> {
        let leaf = match kind {
            Kind::Message(index) | Kind::Group(index) => return self.message(index, level),
            Kind::Bool => Leaf::Boolean,
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Leaf::Int,
            Kind::Uint64 | Kind::Fixed64 => Leaf::Decimal(20, 0),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 | Kind::Uint32 | Kind::Fixed32 => {
                Leaf::Long
            }
            Kind::Float => Leaf::Float,
            Kind::Double => Leaf::Double,
            Kind::String | Kind::Enum(_) => Leaf::String,
            Kind::Bytes => Leaf::Binary,
        };
        self.layout.leaf(leaf)
    }

    fn message(&mut self, index: usize, level: usize) -> Result<Node, PayloadError> {
        let (types, message) = (self.types, &self.types.messages[index]);
        if let Some(field) = wrapped(types, index) {
            return self.value(field.kind, level);
        }
        match message.well_known {
            Some(WellKnown::Timestamp) => return self.layout.leaf(Leaf::Timestamp),
            Some(WellKnown::Value | WellKnown::Wrapper) => return self.layout.json(),
            _ if self.open.contains(&index) => return self.layout.json(),
            _ => self.open.push(index),
        }
        let (name, mut members) = (types.type_name(Kind::Message(index)), Vec::new());
        for field in &message.fields {
            let node = self.field(field, below(level)?)?;
            members.push(Member {
                // Other messages in the same topic use the same numbers for other fields.
                identity: Some(format!("#{name}.{}", field.number)),
                ..Member::new(&types.field_key(field), node)
            });
        }
        self.open.pop();
        self.layout.add(Shape::Struct(members))
    }

    fn field(&mut self, field: &FieldType, level: usize) -> Result<Node, PayloadError> {
        let shape = match self.types.map_fields(field) {
            Some((key, value)) => Shape::Map(
                self.value(key.kind, level)?,
                self.value(value.kind, below(level)?)?,
            ),
            None if field.is_repeated() => Shape::List(self.value(field.kind, below(level)?)?),
            None => return self.value(field.kind, level),
        };
        self.layout.add(shape)
    }
}

struct Walker<'a, V> {
    types: &'a Types,
    shapes: &'a [Shape],
    visitor: &'a mut V,
}

impl<V: Visitor> Walker<'_, V> {
    /// Visits the single value that `items` add up to.
    fn value(&mut self, kind: Kind, items: &[Item<'_>], node: Node) -> Visited {
        let (item, number) = (last_item(items), kind.integer(last_item(items).bits()));
        let unnamed;
        let value = match kind {
            Kind::Message(index) | Kind::Group(index) => return self.message(index, items, node),
            Kind::Bool => Scalar::Boolean(item.bits() != 0),
            Kind::Float => Scalar::Float(f32::from_bits(low_bits(item.bits()))),
            Kind::Double => Scalar::Double(f64::from_bits(item.bits())),
            Kind::String if str::from_utf8(item.bytes()).is_err() => {
                return Err(PayloadError::new("the string is not valid UTF-8"));
            }
            Kind::String | Kind::Bytes => Scalar::Bytes(item.bytes()),
            Kind::Enum(index) => match self.types.enums[index].names.get(&int32(item.bits())) {
                Some(name) => Scalar::Bytes(name.as_bytes()),
                None => {
                    unnamed = number.to_string();
                    Scalar::Bytes(unnamed.as_bytes())
                }
            },
            Kind::Uint64 | Kind::Fixed64 => Scalar::Decimal(number),
            _ => Scalar::Integer(number.try_into().expect("it has at most 64 bits")),
        };
        self.visitor.scalar(node, value)
    }

    fn message(&mut self, index: usize, parts: &[Item<'_>], node: Node) -> Visited {
        let (types, shapes) = (self.types, self.shapes);
        let message = &types.messages[index];
        let fields = present_fields(message, parts)?;
        if let Some(field) = wrapped(types, index) {
            return self.value(field.kind, items_of(&fields, 1), node);
        }
        match &shapes[node] {
            Shape::Struct(members) => {
                self.visitor.begin(node)?;
                for (field, member) in message.fields.iter().zip(members) {
                    let visited = match fields.get(&field.number) {
                        Some(present) => self.field(present, member.node),
                        None if field.is_repeated() || field.has_implicit_presence() => {
                            self.field(&Present::empty(field), member.node)
                        }
                        None => self.visitor.null(member.node),
                    };
                    visited.map_err(|it| it.in_field(&member.name))?;
                }
                self.visitor.end(node)
            }
            Shape::Leaf(Leaf::Timestamp) => {
                let [seconds, nanos] = [1, 2].map(|it| last_item(items_of(&fields, it)).bits());
                let micros = (seconds.cast_signed().checked_mul(1_000_000))
                    .and_then(|it| it.checked_add(int32(nanos).div_euclid(1_000).into()))
                    .ok_or_else(|| PayloadError::new("the timestamp is out of range"))?;
                self.visitor.scalar(node, Scalar::Integer(micros))
            }
            _ => {
                let text = decode_parts(types, index, parts)?;
                self.visitor.scalar(node, Scalar::Bytes(text.as_bytes()))
            }
        }
    }

    fn field(&mut self, present: &Present<'_>, node: Node) -> Visited {
        let (types, field) = (self.types, present.field);
        match (&self.shapes[node], types.map_fields(field), field.kind) {
            (&Shape::Map(key_node, value_node), Some((key, value)), Kind::Message(entry)) => {
                self.visitor.begin(node)?;
                let entry = &types.messages[entry];
                for item in map_entries(entry, present)?.into_values() {
                    let fields = present_fields(entry, &[item])?;
                    self.visitor.item(node);
                    self.value(key.kind, items_of(&fields, key.number), key_node)?;
                    self.value(value.kind, items_of(&fields, value.number), value_node)?;
                }
            }
            (&Shape::List(element), ..) => {
                self.visitor.begin(node)?;
                for (index, item) in present.elements().enumerate() {
                    self.visitor.item(node);
                    (self.value(field.kind, &[item?], element)).map_err(|it| it.in_item(index))?;
                }
            }
            _ => return self.value(field.kind, &present.items, node),
        }
        self.visitor.end(node)
    }
}
