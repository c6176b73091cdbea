//! The graph of a schema's subschemas, with the keywords of all drafts in one form.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Index;
use std::sync::Arc;

use serde_json::{Number, Value};

use super::pattern::Pattern;
use super::record::ValueSet;
use super::value::Types;
use crate::common::InvalidSchema;
use crate::text::TimeType;

/// The index of a [`Node`] in its [`Graph`].
pub(super) type NodeId = usize;

/// The schema `true`.
pub(super) const ANYTHING: NodeId = 0;
/// The schema `false`.
pub(super) const NOTHING: NodeId = 1;
/// The top-level schema, before references are collapsed.
pub(super) const DOCUMENT: NodeId = 2;

/// The keywords that bound a number, in the order of [`Assertions::bounds`].
pub(super) const BOUNDS: [&str; 4] = ["minimum", "exclusiveMinimum", "maximum", "exclusiveMaximum"];

/// A schema with its dependencies. It can have cycles, but each passes through a property or item.
pub(super) struct Graph {
    pub(super) nodes: Vec<Node>,
    pub(super) root: NodeId,
    /// The greatest depth of a record whose validation fits the stack.
    pub(super) record_depth_max: usize,
}

/// One subschema.
#[derive(Default)]
pub(super) struct Node {
    /// The place in the text, for messages.
    pub(super) location: String,
    pub(super) assertions: Assertions,
    /// The assertions' values, in the form in which records are compared with them.
    pub(super) allowed_values: Option<Box<ValueSet>>,
    pub(super) has_default: bool,
    /// The `format` of a date or timestamp. It is not asserted, but tables are converted to it.
    pub(super) time_type: Option<TimeType>,

    pub(super) reference: Option<NodeId>,
    pub(super) all_of: Vec<NodeId>,
    pub(super) any_of: Vec<NodeId>,
    pub(super) one_of: Vec<NodeId>,
    pub(super) not: Option<NodeId>,
    /// `if`, `then` and `else`.
    pub(super) conditional: Option<[NodeId; 3]>,
    pub(super) dependent_schemas: BTreeMap<String, NodeId>,

    pub(super) properties: BTreeMap<String, NodeId>,
    /// Sorted by the expression.
    pub(super) pattern_properties: Vec<(Arc<Pattern>, NodeId)>,
    pub(super) additional_properties: Option<NodeId>,
    pub(super) unevaluated_properties: Option<NodeId>,
    pub(super) property_names: Option<NodeId>,
    pub(super) prefix_items: Vec<NodeId>,
    /// The schema of the items after `prefix_items`.
    pub(super) items: Option<NodeId>,
    pub(super) unevaluated_items: Option<NodeId>,
    pub(super) contains: Option<NodeId>,

    /// The types that a valid value can have, considering all keywords.
    pub(super) possible_types: Types,
    /// The properties that have a default.
    pub(super) defaults: BTreeSet<String>,
    /// The steps that it takes to read this node's own keywords.
    pub(super) weight: usize,
    /// A property with a constant value, which quickly rules out most branches of a union.
    pub(super) discriminator: Option<(String, NodeId)>,
    pub(super) has_children: bool,
    /// Whether validation can apply it to the same value more than once.
    pub(super) is_shared: bool,
}

/// The keywords that have no subschema.
#[derive(Default, PartialEq)]
pub(super) struct Assertions {
    pub(super) types: Types,
    /// In draft 4, `1.0` is not an integer.
    pub(super) needs_integer_literal: bool,
    /// `enum` and `const`, by the identity of each value.
    pub(super) values: Option<BTreeMap<String, Value>>,
    pub(super) bounds: [Option<Number>; 4],
    pub(super) multiple_of: Option<Number>,
    pub(super) length: CountRange,
    pub(super) pattern: Option<Arc<Pattern>>,
    pub(super) item_count: CountRange,
    pub(super) contains_count: CountRange,
    pub(super) needs_unique_items: bool,
    pub(super) property_count: CountRange,
    pub(super) required: BTreeSet<String>,
    pub(super) dependent_required: BTreeMap<String, BTreeSet<String>>,
}

/// A pair of keywords such as `minLength` and `maxLength`.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct CountRange {
    pub(super) min: Option<u64>,
    pub(super) max: Option<u64>,
}

/// The subschemas whose properties and items count as evaluated for a node.
#[derive(Default)]
pub(super) struct Scope {
    /// Those that every valid value matches.
    pub(super) certain: Vec<NodeId>,
    /// Those that apply to some values, such as the branches of `oneOf`.
    pub(super) conditional: Vec<NodeId>,
}

impl Scope {
    pub(super) fn all(&self) -> impl Iterator<Item = NodeId> {
        self.certain.iter().chain(&self.conditional).copied()
    }
}

impl Node {
    /// Returns the subschemas that every valid value matches.
    pub(super) fn conjuncts(&self) -> impl Iterator<Item = NodeId> {
        self.reference.iter().chain(&self.all_of).copied()
    }

    /// Returns the subschemas that apply to the value itself.
    pub(super) fn in_place(&self) -> impl Iterator<Item = NodeId> {
        self.conjuncts().chain(self.branches()).chain(self.not)
    }

    fn branches(&self) -> impl Iterator<Item = NodeId> {
        (self.any_of.iter().chain(&self.one_of))
            .chain(self.conditional.iter().flatten())
            .chain(self.dependent_schemas.values())
            .copied()
    }

    /// Returns the subschemas that apply to the value's properties and items.
    pub(super) fn nested(&self) -> impl Iterator<Item = NodeId> {
        (self.properties.values().chain(&self.prefix_items))
            .chain(self.pattern_properties.iter().map(|it| &it.1))
            .copied()
            .chain(self.single_nested().into_iter().flatten())
    }

    fn single_nested(&self) -> [Option<NodeId>; 6] {
        [
            self.additional_properties,
            self.unevaluated_properties,
            self.property_names,
            self.items,
            self.unevaluated_items,
            self.contains,
        ]
    }

    pub(super) fn children(&self) -> impl Iterator<Item = NodeId> {
        self.in_place().chain(self.nested())
    }

    pub(super) fn replace_children(&mut self, replacements: &[NodeId]) {
        let singles = [
            &mut self.reference,
            &mut self.not,
            &mut self.additional_properties,
            &mut self.unevaluated_properties,
            &mut self.property_names,
            &mut self.items,
            &mut self.unevaluated_items,
            &mut self.contains,
        ];
        let lists = [
            &mut self.all_of,
            &mut self.any_of,
            &mut self.one_of,
            &mut self.prefix_items,
        ];
        (singles.into_iter().flatten())
            .chain(lists.into_iter().flatten())
            .chain(self.conditional.iter_mut().flatten())
            .chain(self.dependent_schemas.values_mut())
            .chain(self.properties.values_mut())
            .chain(self.pattern_properties.iter_mut().map(|it| &mut it.1))
            .for_each(|id| *id = replacements[*id]);
    }

    /// Returns whether the nodes are equal apart from their children, which then correspond.
    pub(super) fn has_same_keywords(&self, other: &Self) -> bool {
        let shape = |it: &Self| {
            let lists = [&it.all_of, &it.any_of, &it.one_of, &it.prefix_items];
            (
                lists.map(Vec::len),
                [it.reference, it.not].map(|id| id.is_some()),
                it.single_nested().map(|id| id.is_some()),
                it.conditional.is_some(),
            )
        };
        shape(self) == shape(other)
            && self.assertions == other.assertions
            && self.properties.keys().eq(other.properties.keys())
            && (self.dependent_schemas.keys()).eq(other.dependent_schemas.keys())
            && self.patterns().eq(other.patterns())
    }

    /// Returns the keys of `patternProperties`.
    pub(super) fn patterns(&self) -> impl Iterator<Item = &Pattern> {
        self.pattern_properties.iter().map(|it| &*it.0)
    }

    /// Returns the schema of a key of `patternProperties`.
    pub(super) fn pattern_property(&self, pattern: &Pattern) -> Option<NodeId> {
        let patterns = &self.pattern_properties;
        let index = patterns.binary_search_by_key(&&pattern.source, |it| &it.0.source);
        index.ok().map(|index| patterns[index].1)
    }

    /// Returns the schema of the properties that are not declared.
    pub(super) fn other_properties(&self) -> Option<NodeId> {
        self.additional_properties.or(self.unevaluated_properties)
    }

    pub(super) fn has_unevaluated(&self) -> bool {
        self.unevaluated_properties.is_some() || self.unevaluated_items.is_some()
    }

    pub(super) fn invalid(&self, reason: &str) -> InvalidSchema {
        InvalidSchema(format!("at {}: {reason}", self.location))
    }
}

impl Graph {
    pub(super) fn scope(&self, id: NodeId) -> Scope {
        let mut seen = BTreeSet::from([id, ANYTHING]);
        let mut certain = Vec::new();
        let mut pending: Vec<_> = self[id].conjuncts().collect();
        while let Some(next) = pending.pop() {
            if seen.insert(next) {
                certain.push(next);
                pending.extend(self[next].conjuncts());
            }
        }

        let mut conditional = Vec::new();
        let owners = certain.iter().chain([&id]);
        pending.extend(owners.flat_map(|it| self[*it].branches()));
        while let Some(next) = pending.pop() {
            if seen.insert(next) {
                conditional.push(next);
                pending.extend(self[next].conjuncts().chain(self[next].branches()));
            }
        }
        Scope {
            certain,
            conditional,
        }
    }

    /// Returns whether a value's type alone decides which of the branches it can match.
    pub(super) fn have_distinct_types(&self, branches: &[NodeId]) -> bool {
        let mut seen = Types::NONE;
        branches.iter().all(|branch| {
            let types = self[*branch].possible_types.widened();
            let is_distinct = !seen.overlaps(types);
            seen = seen | types;
            is_distinct
        })
    }
}

impl Index<NodeId> for Graph {
    type Output = Node;

    fn index(&self, id: NodeId) -> &Node {
        &self.nodes[id]
    }
}
