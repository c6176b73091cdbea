//! Describes Avro records, and passes their values to a visitor.

use std::collections::BTreeSet;

use super::AvroSchema;
use super::binary::Reader;
use super::decimal::Decimal;
use super::decoder::{self, empty_values_max};
use super::logical::Logical;
use super::model::{Id, Kind, Node as Type, Types, Union};
use crate::common::PayloadError;
use crate::text::TimeType;
use crate::typed::{
    Layout, Leaf, Member, Node, PRECISION_MAX, Scalar, Shape, Visited, Visitor, below,
    check_distinct,
};

impl AvroSchema {
    pub(crate) fn describe(&self, layout: &mut Layout) -> Result<Node, PayloadError> {
        let mut describer = Describer {
            types: &self.types,
            layout,
            open: Vec::new(),
        };
        describer.value(self.root, 0)
    }

    pub(crate) fn visit(
        &self,
        layout: &Layout,
        payload: &[u8],
        visitor: &mut impl Visitor,
    ) -> Visited {
        let mut walker = Walker {
            types: &self.types,
            shapes: layout.shapes(),
            reader: Reader(payload),
            items_left: empty_values_max(payload),
            visitor,
        };
        // Confluent's serializers omit the length if the whole schema is `bytes`.
        if matches!(self.types[self.root].kind, Kind::Bytes) {
            return walker.bytes(&self.types[self.root], layout.root(), payload);
        }
        walker.value(self.root, layout.root())?;
        decoder::check_end(walker.reader, payload)
    }
}

/// Returns the branches that are not null.
fn branches<'a>(types: &'a Types, union: &'a Union) -> impl Iterator<Item = Id> + Clone {
    let all = union.branches.iter().copied();
    all.filter(|it| !matches!(types[*it].kind, Kind::Null))
}

fn leaf_of(node: &Type) -> Leaf {
    match (&node.kind, node.logical) {
        (_, Some(Logical::Decimal { precision, scale })) if precision <= PRECISION_MAX => {
            Leaf::Decimal(precision, scale)
        }
        _ if Decimal::of(node).is_some() => Leaf::String,
        (_, Some(Logical::Time(TimeType::Date))) => Leaf::Date,
        // Nanoseconds stay integers, so that no digits are lost.
        (_, Some(Logical::Time(TimeType::Timestamp(..=6)))) => Leaf::Timestamp,
        (_, Some(Logical::Time(TimeType::LocalTimestamp(..=6)))) => Leaf::LocalTimestamp,
        (_, Some(Logical::Time(TimeType::TimeOfDay(_)))) => Leaf::Long,
        (Kind::Boolean, _) => Leaf::Boolean,
        (Kind::Int, _) => Leaf::Int,
        (Kind::Long, _) => Leaf::Long,
        (Kind::Float, _) => Leaf::Float,
        (Kind::Double, _) => Leaf::Double,
        (Kind::Bytes | Kind::Fixed(_), _) => Leaf::Binary,
        _ => Leaf::String,
    }
}

struct Describer<'a> {
    types: &'a Types,
    layout: &'a mut Layout,
    /// The records that contain the current type.
    open: Vec<Id>,
}

impl Describer<'_> {
    fn value(&mut self, id: Id, level: usize) -> Result<Node, PayloadError> {
        let types = self.types;
        let shape = match &types[id].kind {
            Kind::Null => Shape::Null,
            Kind::Array(item) => Shape::List(self.value(*item, below(level)?)?),
            Kind::Map(value) => Shape::Map(
                self.layout.leaf(Leaf::String)?,
                self.value(*value, below(level)?)?,
            ),
            Kind::Record(_) if self.open.contains(&id) => Shape::Json,
            Kind::Record(record) => {
                self.open.push(id);
                let mut members = Vec::new();
                for field in &record.fields {
                    members.push(Member {
                        aliases: field.aliases.clone(),
                        ..Member::new(&field.name, self.value(field.id, below(level)?)?)
                    });
                }
                self.open.pop();
                Shape::Struct(members)
            }
            Kind::Union(union) => match Vec::from_iter(branches(types, union))[..] {
                [] => Shape::Null,
                [only] => return self.value(only, level),
                ref several => Shape::Struct(self.union(several, below(level)?)?),
            },
            _ => Shape::Leaf(leaf_of(&types[id])),
        };
        self.layout.add(shape)
    }

    /// Names each branch after its type, with the namespace only if another has the same name.
    fn union(&mut self, ids: &[Id], level: usize) -> Result<Vec<Member>, PayloadError> {
        let (mut members, mut taken) = (Vec::new(), BTreeSet::new());
        for id in ids {
            let full_name = self.types[*id].label().to_string();
            let simple_name = full_name.rsplit('.').next().unwrap_or_default();
            let name = match taken.insert(simple_name.to_lowercase()) {
                true => simple_name.to_owned(),
                false => full_name.replace('.', "_"),
            };
            members.push(Member {
                identity: Some(format!("#{full_name}")),
                ..Member::new(&name, self.value(*id, level)?)
            });
        }
        Ok(members)
    }
}

struct Walker<'a, V> {
    types: &'a Types,
    shapes: &'a [Shape],
    reader: Reader<'a>,
    /// Items may occupy no bytes, so a short payload could declare billions.
    items_left: usize,
    visitor: &'a mut V,
}

impl<V: Visitor> Walker<'_, V> {
    fn value(&mut self, id: Id, node: Node) -> Visited {
        let (types, shapes) = (self.types, self.shapes);
        match (&types[id].kind, &shapes[node]) {
            (Kind::Null, _) => self.visitor.null(node),
            (Kind::Union(union), _) => self.union(union, node),
            (Kind::Array(item), Shape::List(element)) => self.items(node, None, *item, *element),
            (Kind::Map(item), Shape::Map(key, value)) => {
                self.items(node, Some(*key), *item, *value)
            }
            (Kind::Record(record), Shape::Struct(members)) => {
                self.visitor.begin(node)?;
                for (field, member) in record.fields.iter().zip(members) {
                    (self.value(field.id, member.node)).map_err(|it| it.in_field(&field.name))?;
                }
                self.visitor.end(node)
            }
            (Kind::Record(_), _) => {
                let text = decoder::decode_next(types, id, &mut self.reader, &mut self.items_left)?;
                self.visitor.scalar(node, Scalar::Bytes(text.as_bytes()))
            }
            _ => self.scalar(&types[id], node),
        }
    }

    fn union(&mut self, union: &Union, node: Node) -> Visited {
        let chosen = *self.reader.choice(&union.branches, "union branches")?;
        let others = branches(self.types, union);
        match &self.shapes[node] {
            _ if matches!(self.types[chosen].kind, Kind::Null) => self.visitor.null(node),
            Shape::Struct(members) if others.clone().nth(1).is_some() => {
                self.visitor.begin(node)?;
                for (id, member) in others.zip(members) {
                    match id == chosen {
                        true => self.value(id, member.node)?,
                        false => self.visitor.null(member.node)?,
                    }
                }
                self.visitor.end(node)
            }
            _ => self.value(chosen, node),
        }
    }

    fn items(&mut self, node: Node, key_node: Option<Node>, id: Id, element: Node) -> Visited {
        self.visitor.begin(node)?;
        let (mut index, mut keys) = (0, Vec::new());
        while let count @ 1.. = self.reader.block()?.count {
            for _ in 0..count {
                self.items_left =
                    (self.items_left.checked_sub(1)).ok_or_else(decoder::too_empty)?;
                self.visitor.item(node);
                if let Some(key_node) = key_node {
                    let key = self.reader.string().map_err(|it| it.in_item(index))?;
                    keys.push(key);
                    (self.visitor).scalar(key_node, Scalar::Bytes(key.as_bytes()))?;
                }
                self.value(id, element).map_err(|it| it.in_item(index))?;
                index += 1;
            }
        }
        check_distinct(&mut keys)?;
        self.visitor.end(node)
    }

    fn scalar(&mut self, kind: &Type, node: Node) -> Visited {
        let reader = &mut self.reader;
        let value = match &kind.kind {
            Kind::Boolean => Scalar::Boolean(reader.boolean()?),
            // A later schema may change the unit.
            Kind::Int if matches!(kind.logical, Some(Logical::Time(TimeType::TimeOfDay(_)))) => {
                Scalar::Integer(i64::from(reader.int()?) * 1_000)
            }
            Kind::Int => Scalar::Integer(reader.int()?.into()),
            Kind::Long => Scalar::Integer(match (reader.long()?, kind.logical) {
                (ms, Some(Logical::Time(TimeType::Timestamp(3) | TimeType::LocalTimestamp(3)))) => {
                    let why = || PayloadError::new(format!("the timestamp {ms} is out of range"));
                    ms.checked_mul(1_000).ok_or_else(why)?
                }
                (number, _) => number,
            }),
            Kind::Float => Scalar::Float(f32::from_le_bytes(reader.array()?)),
            Kind::Double => Scalar::Double(f64::from_le_bytes(reader.array()?)),
            Kind::String => Scalar::Bytes(reader.string()?.as_bytes()),
            Kind::Enum(it) => Scalar::Bytes(reader.choice(&it.symbols, "enum symbols")?.as_bytes()),
            Kind::Fixed(size) => {
                let bytes = reader.take(*size)?;
                return self.bytes(kind, node, bytes);
            }
            _ => {
                let bytes = reader.bytes()?;
                return self.bytes(kind, node, bytes);
            }
        };
        self.visitor.scalar(node, value)
    }

    fn bytes(&mut self, kind: &Type, node: Node, bytes: &[u8]) -> Visited {
        let invalid = || PayloadError::new("the decimal is empty or too long");
        match self.shapes[node] {
            Shape::Leaf(Leaf::Decimal(..)) => {
                let sign = i128::from(bytes.first().ok_or_else(invalid)?.cast_signed() >> 7);
                let shift_in =
                    |sum: i128, byte: &u8| Some(sum.checked_mul(256)? | i128::from(*byte));
                let unscaled = bytes.iter().try_fold(sign, shift_in).ok_or_else(invalid)?;
                self.visitor.scalar(node, Scalar::Decimal(unscaled))
            }
            Shape::Leaf(Leaf::String) => {
                let text = Decimal::of(kind).and_then(|it| it.format(bytes));
                let text = text.ok_or_else(invalid)?;
                self.visitor.scalar(node, Scalar::Bytes(text.as_bytes()))
            }
            _ => self.visitor.scalar(node, Scalar::Bytes(bytes)),
        }
    }
}
