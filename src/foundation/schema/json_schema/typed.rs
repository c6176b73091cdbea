//! Describes the records of a JSON Schema, and passes their values to a visitor.

use std::collections::{BTreeMap, BTreeSet};

use super::graph::{ANYTHING, Graph, NOTHING, NodeId};
use super::value::Types;
use super::{JsonSchema, as_text};
use crate::common::{PayloadError, excerpt};
use crate::json::Json;
use crate::text::{TimeType, exact_integer};
use crate::typed::{Layout, Leaf, Member, Node, Scalar, Shape, Visited, Visitor, below};
use crate::warnings::Warnings;

/// The last member of an open object, with the JSON of the properties that are not declared.
const OTHERS: &str = "_other_properties";

impl JsonSchema {
    pub(crate) fn describe(&self, layout: &mut Layout) -> Result<Node, PayloadError> {
        let mut describer = Describer {
            graph: &self.graph,
            layout,
            open: Vec::new(),
        };
        describer.value(&[self.graph.root], 0)
    }

    pub(crate) fn visit(
        &self,
        layout: &Layout,
        payload: &[u8],
        visitor: &mut impl Visitor,
    ) -> Visited {
        self.validate(&[], payload)?;
        let value = Json::parse(as_text(payload)?);
        let value = value.map_err(|it| PayloadError::new(it.to_string()))?;
        let shapes = layout.shapes();
        Walker { shapes, visitor }.value(value, layout.root())
    }
}

struct Describer<'a> {
    graph: &'a Graph,
    layout: &'a mut Layout,
    /// The subschemas that contain the current value.
    open: Vec<NodeId>,
}

impl Describer<'_> {
    /// Describes a value that matches at least one of `ids`.
    fn value(&mut self, ids: &[NodeId], level: usize) -> Result<Node, PayloadError> {
        let graph = self.graph;
        // A subschema that only adds a constraint says nothing about the type.
        let types = ids.iter().map(|it| graph[*it].possible_types);
        let types: Types = types.filter(|it| *it != Types::ALL).collect();
        let types: Types = types.each().filter(|it| *it != Types::NULL).collect();
        let mut scope = BTreeSet::from_iter(ids.iter().copied());
        ids.iter()
            .for_each(|it| scope.extend(graph.scope(*it).all()));
        let has_properties = scope.iter().any(|it| !graph[*it].properties.is_empty());
        let is_recursive = scope.iter().any(|it| self.open.contains(it));

        let leaf = match types {
            _ if is_recursive => None,
            Types::OBJECT | Types::ARRAY => return self.nested(&scope, types, level),
            Types::NONE if has_properties => return self.nested(&scope, Types::OBJECT, level),
            Types::BOOLEAN => Some(Leaf::Boolean),
            Types::INTEGER => Some(Leaf::Long),
            _ if types.widened() == Types::NUMBER => Some(Leaf::Double),
            Types::STRING => Some(match scope.iter().find_map(|it| graph[*it].time_type) {
                Some(TimeType::Date) => Leaf::Date,
                Some(_) => Leaf::Timestamp,
                None => Leaf::String,
            }),
            _ => None,
        };
        match leaf {
            Some(leaf) => self.layout.leaf(leaf),
            None => self.layout.json(),
        }
    }

    fn nested(
        &mut self,
        scope: &BTreeSet<NodeId>,
        types: Types,
        level: usize,
    ) -> Result<Node, PayloadError> {
        let (graph, outer) = (self.graph, self.open.len());
        let nodes = || scope.iter().map(|it| &graph[*it]);
        (self.open).extend(
            scope
                .iter()
                .filter(|it| graph[**it].nested().next().is_some()),
        );
        let mut properties: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
        for (name, id) in nodes().flat_map(|it| &it.properties) {
            properties.entry(name).or_default().push(*id);
        }
        let patterns = nodes().flat_map(|it| it.pattern_properties.iter().map(|it| it.1));
        let others = Vec::from_iter(
            nodes()
                .filter_map(|it| it.other_properties())
                .chain(patterns),
        );
        let items = Vec::from_iter(nodes().filter_map(|it| it.items));
        let is_typed =
            |ids: &[NodeId]| ids.iter().any(|it| *it != NOTHING) && !ids.contains(&ANYTHING);

        let shape = if types == Types::ARRAY {
            let is_list = is_typed(&items) && nodes().all(|it| it.prefix_items.is_empty());
            match is_list {
                true => Some(Shape::List(self.value(&items, below(level)?)?)),
                false => None,
            }
        } else if !properties.is_empty() {
            let mut members = Vec::new();
            for (name, ids) in properties {
                members.push(Member::new(name, self.value(&ids, below(level)?)?));
            }
            if others.is_empty() || others.iter().any(|it| *it != NOTHING) {
                members.push(Member {
                    identity: Some(format!("#{OTHERS}")),
                    ..Member::new(OTHERS, self.layout.json()?)
                });
            }
            Some(Shape::Struct(members))
        } else if is_typed(&others) && nodes().any(|it| it.other_properties().is_some()) {
            let key = self.layout.leaf(Leaf::String)?;
            Some(Shape::Map(key, self.value(&others, below(level)?)?))
        } else {
            None
        };
        self.open.truncate(outer);
        match shape {
            Some(shape) => self.layout.add(shape),
            None => self.layout.json(),
        }
    }
}

struct Walker<'a, V> {
    shapes: &'a [Shape],
    visitor: &'a mut V,
}

impl<V: Visitor> Walker<'_, V> {
    fn value(&mut self, value: Json, node: Node) -> Visited {
        let shapes = self.shapes;
        match (value, &shapes[node]) {
            (Json::Null, _) => return self.visitor.null(node),
            (value, Shape::Json) => {
                return (self.visitor).scalar(node, Scalar::Bytes(value.to_string().as_bytes()));
            }
            (value, Shape::Leaf(leaf)) => return self.visitor.scalar(node, scalar(&value, *leaf)?),
            (Json::Object(properties), Shape::Struct(members)) => {
                self.visitor.begin(node)?;
                self.object(properties, members)?;
            }
            (Json::Object(properties), Shape::Map(key_node, value_node)) => {
                self.visitor.begin(node)?;
                for (key, value) in properties {
                    self.visitor.item(node);
                    (self.visitor).scalar(*key_node, Scalar::Bytes(key.as_bytes()))?;
                    self.value(value, *value_node)
                        .map_err(|it| it.in_field(&key))?;
                }
            }
            (Json::Array(items), Shape::List(element)) => {
                self.visitor.begin(node)?;
                for (index, item) in items.into_iter().enumerate() {
                    self.visitor.item(node);
                    self.value(item, *element).map_err(|it| it.in_item(index))?;
                }
            }
            (value, _) => return Err(mismatch(&value)),
        }
        self.visitor.end(node)
    }

    fn object(&mut self, properties: Vec<(String, Json)>, members: &[Member]) -> Visited {
        let declared = members
            .iter()
            .take_while(|it| it.identity.is_none())
            .count();
        let (mut values, mut others) = (vec![Json::Null; members.len()], Vec::new());
        for (name, value) in properties {
            match members[..declared].binary_search_by(|it| it.name.cmp(&name)) {
                Ok(position) => values[position] = value,
                Err(_) if declared < members.len() => others.push((name, value)),
                Err(_) => return Err(mismatch(&value).in_field(&name)),
            }
        }
        if !others.is_empty() {
            values[declared] = Json::Object(others);
        }
        for (value, member) in values.into_iter().zip(members) {
            (self.value(value, member.node)).map_err(|it| it.in_field(&member.name))?;
        }
        Ok(())
    }
}

fn mismatch(value: &Json) -> PayloadError {
    PayloadError::new(format!("the schema declares no type for {}", value.kind()))
}

fn scalar(value: &Json, leaf: Leaf) -> Result<Scalar<'_>, PayloadError> {
    let out_of_range = |text| PayloadError::new(format!("{} is out of range", excerpt(text)));
    let integer = |text, number: Option<i128>| {
        let number = number.and_then(|it| it.try_into().ok());
        number
            .map(Scalar::Integer)
            .ok_or_else(|| out_of_range(text))
    };
    let time = |text, kind: TimeType| {
        let parsed = kind.parse(text, &mut Warnings::default());
        parsed.map_err(|why| PayloadError::new(format!("{:?} {why}", excerpt(text))))
    };
    match (value, leaf) {
        (Json::Bool(value), Leaf::Boolean) => Ok(Scalar::Boolean(*value)),
        (Json::Number(text), Leaf::Long) => integer(text, exact_integer(text)),
        (Json::Number(text), Leaf::Double) => {
            let number = text.parse().ok().filter(|it: &f64| it.is_finite());
            number.map(Scalar::Double).ok_or_else(|| out_of_range(text))
        }
        (Json::String(text), Leaf::String) => Ok(Scalar::Bytes(text.as_bytes())),
        (Json::String(text), Leaf::Date) => integer(text, Some(time(text, TimeType::Date)?)),
        (Json::String(text), Leaf::Timestamp) => {
            let nanos = time(text, TimeType::Timestamp(9))?;
            integer(text, Some(nanos.div_euclid(1_000)))
        }
        _ => Err(mismatch(value)),
    }
}
