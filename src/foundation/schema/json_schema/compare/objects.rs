//! Compares the keywords of objects.

use std::collections::BTreeSet;

use super::state::{Comparison, Goal, Mode, Outcome};
use crate::common::excerpt;
use crate::json_schema::graph::{ANYTHING, Graph, NOTHING, Node, NodeId, Scope};
use crate::json_schema::meter::Meter;
use crate::json_schema::pattern::Pattern;
use crate::json_schema::value::Types;

/// Compiling this many bytes of a regular expression counts as one step.
const COMPILED_BYTES_PER_STEP: usize = 64;

/// What one subschema says about the properties of an object.
struct Model<'a> {
    graph: &'a Graph,
    node: &'a Node,
    /// The schema of the properties that neither the node nor its scope has a schema for.
    rest: Option<NodeId>,
    /// Empty unless `rest` is `unevaluatedProperties`.
    scope: Scope,
}

/// What the writer says about one property.
#[derive(Default)]
struct Written {
    /// The property's value matches all of these.
    schemas: Vec<NodeId>,
    is_declared: bool,
    /// An `unevaluatedProperties` that applies unless the object matches one of the subschemas.
    unless: Option<(NodeId, Vec<NodeId>)>,
}

impl<'a> Model<'a> {
    fn nodes(&self) -> impl Iterator<Item = &'a Node> {
        let graph = self.graph;
        self.scope.all().map(|id| &graph[id]).chain([self.node])
    }
}

impl<'a> Comparison<'a> {
    pub(super) fn check_object(&mut self, goal: &Goal) -> Outcome {
        let reader = self.model(self.reader_graph(goal), goal.reader)?;
        let mut writers = Vec::new();
        for id in &goal.writer.parts {
            writers.push(self.model(self.writer_graph(goal), *id)?);
        }
        self.check_presence(goal, &writers)?;

        let mut names: BTreeSet<_> = reader.node.properties.keys().collect();
        if reader.rest.is_some() || !reader.node.pattern_properties.is_empty() {
            let nodes = writers.iter().flat_map(Model::nodes);
            names.extend(nodes.flat_map(|it| it.properties.keys()));
        }
        for name in names {
            let written = self.written_property(&writers, name)?;
            self.check_property(goal, &reader, &written, name)?;
        }
        self.check_pattern_properties(goal, &reader, &writers)?;
        self.check_other_properties(goal, &reader, &writers)?;
        self.check_property_names(goal)?;
        self.check_dependencies(goal)
    }

    fn model(&mut self, graph: &'a Graph, id: NodeId) -> Outcome<Model<'a>> {
        let node = &graph[id];
        let (mut rest, mut scope) = (node.other_properties(), Scope::default());
        if node.additional_properties.is_none() && rest.is_some() {
            scope = self.scope(graph, id)?;
            let evaluates_all = |id: &NodeId| graph[*id].other_properties().is_some();
            rest = rest.filter(|_| !scope.certain.iter().any(evaluates_all));
        }
        Ok(Model {
            graph,
            node,
            rest: rest.filter(|id| *id != ANYTHING),
            scope,
        })
    }

    /// Returns `None` if the expression cannot be evaluated.
    fn matches(&mut self, pattern: &Pattern, name: &str) -> Outcome<Option<bool>> {
        if (self.paid_patterns).insert(std::ptr::from_ref(pattern).addr()) {
            self.spend(pattern.memory_bytes / COMPILED_BYTES_PER_STEP)?;
        }
        let mut meter = Meter::for_record(name.len());
        let steps = meter.0;
        let matches = pattern.matches(name, &mut meter);
        self.spend(2 + steps - meter.0)?;
        Ok(matches.ok())
    }

    /// Returns whether a subschema has a schema for the property, or `if_unknown`.
    fn evaluates(&mut self, node: &Node, name: &str, if_unknown: bool) -> Outcome<bool> {
        self.spend(1)?;
        let mut evaluates = node.properties.contains_key(name) || node.other_properties().is_some();
        for pattern in node.patterns() {
            evaluates = evaluates || self.matches(pattern, name)?.unwrap_or(if_unknown);
        }
        Ok(evaluates)
    }

    fn written_property(&mut self, writers: &[Model<'_>], name: &str) -> Outcome<Written> {
        self.spend(writers.len())?;
        let mut written = Written::default();
        for writer in writers {
            let declared = writer.node.properties.get(name);
            written.schemas.extend(declared);
            written.is_declared |= declared.is_some();
            let mut is_matched = declared.is_some();
            for (pattern, id) in &writer.node.pattern_properties {
                let matches = self.matches(pattern, name)?;
                written
                    .schemas
                    .extend(matches.unwrap_or(false).then_some(id));
                is_matched |= matches.unwrap_or(true);
            }

            let Some(rest) = writer.rest.filter(|_| !is_matched) else {
                continue;
            };
            let mut evaluators = Vec::new();
            for id in writer.scope.all() {
                if self.evaluates(&writer.graph[id], name, true)? {
                    evaluators.push(id);
                }
            }
            match evaluators.first() {
                None => written.schemas.push(rest),
                Some(id) if writer.scope.certain.contains(id) => {}
                Some(_) => written.unless = Some((rest, evaluators)),
            }
        }
        Ok(written)
    }

    fn check_property(
        &mut self,
        goal: &Goal,
        reader: &Model<'_>,
        written: &Written,
        name: &str,
    ) -> Outcome {
        let declared = reader.node.properties.get(name);
        let mut accepted = Vec::from_iter(declared.map(|id| (*id, None)));
        let mut is_matched = declared.is_some();
        for (pattern, id) in &reader.node.pattern_properties {
            let matches = self.matches(pattern, name)?;
            accepted.extend(matches.unwrap_or(true).then_some((*id, Some(&**pattern))));
            is_matched |= matches.unwrap_or(false);
        }

        for (id, pattern) in accepted {
            let mut schemas = written.schemas.clone();
            // If the name matches the reader's expression, it matches the writer's copy of it.
            if let Some(pattern) = pattern {
                schemas.extend(self.pattern_schemas(goal, pattern)?);
            }
            let property = self.nested(goal, id, &schemas)?;
            if declared.is_some() && written.is_declared {
                self.require(&property, &["properties", name])?;
            } else if goal.mode != Mode::Lenient && !self.holds(&property)? {
                match declared {
                    Some(_) => self.report_added(reader.node, &property, name)?,
                    None => self.report_removed(false, name)?,
                }
            }
        }
        match reader.rest {
            Some(rest) if !is_matched && goal.mode != Mode::Lenient => {
                self.check_undeclared_property(goal, reader, rest, written, name)
            }
            _ => Ok(()),
        }
    }

    /// Checks a property that only the writer declares.
    fn check_undeclared_property(
        &mut self,
        goal: &Goal,
        reader: &Model<'_>,
        rest: NodeId,
        written: &Written,
        name: &str,
    ) -> Outcome {
        for id in &reader.scope.certain {
            if self.evaluates(&reader.graph[*id], name, false)? {
                return Ok(());
            }
        }
        if self.accepts(goal, rest, &written.schemas)? {
            return Ok(());
        }
        let Some((unevaluated, evaluators)) = &written.unless else {
            return self.report_removed(rest == NOTHING, name);
        };

        // Each of the writer's branches that has the property needs one in the reader.
        let mut is_covered = self.accepts(goal, rest, &[*unevaluated])?;
        for evaluator in evaluators {
            let mut has_counterpart = false;
            for id in &reader.scope.conditional {
                if !has_counterpart && self.evaluates(&reader.graph[*id], name, false)? {
                    let branch = self.nested(goal, *id, &[*evaluator])?;
                    has_counterpart = self.holds(&branch.restricted_to(Types::OBJECT))?;
                }
            }
            self.spend(reader.scope.conditional.len())?;
            is_covered &= has_counterpart;
        }
        match is_covered {
            true => Ok(()),
            false => self.report_removed(rest == NOTHING, name),
        }
    }

    fn report_added(&mut self, reader: &Node, property: &Goal, name: &str) -> Outcome {
        let keys = ["properties", name];
        let quoted = excerpt(name);
        if !property.writer.parts.is_empty() {
            let reason = format!(
                "The reader's schema for {quoted:?} does not accept all that the writer allows \
                 for properties that it does not declare"
            );
            let error_type = "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL";
            return self.report(error_type, &keys, &reason);
        }
        let is_required = reader.assertions.required.contains(name);
        let error_type = match (is_required, reader.defaults.contains(name)) {
            (true, true) => "REQUIRED_PROPERTY_WITH_DEFAULT_ADDED_TO_OPEN_CONTENT_MODEL",
            (true, false) => "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
            (false, _) => "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
        };
        let reason = format!(
            "The reader declares {quoted:?}, but the writer's object is open and allows any value \
             for it. Optional properties can be added to objects that have \
             \"additionalProperties\": false, or with the compatibility policy LENIENT"
        );
        self.report(error_type, &keys, &reason)
    }

    fn report_removed(&mut self, is_closed: bool, name: &str) -> Outcome {
        let (error_type, cause) = match is_closed {
            true => (
                "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                "the reader's object is closed and does not",
            ),
            false => (
                "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                "the reader's schema for undeclared properties does not accept all its values",
            ),
        };
        let reason = format!("The writer declares {:?}, but {cause}", excerpt(name));
        self.report(error_type, &["properties", name], &reason)
    }

    /// Returns the writer's schemas for a key of `patternProperties`.
    fn pattern_schemas(&mut self, goal: &Goal, pattern: &Pattern) -> Outcome<Vec<NodeId>> {
        self.spend(goal.writer.parts.len() * (1 + pattern.source.len() / 256))?;
        let writers = self.writers(goal).into_iter();
        Ok((writers.filter_map(|it| it.pattern_property(pattern))).collect())
    }

    fn check_pattern_properties(
        &mut self,
        goal: &Goal,
        reader: &Model<'_>,
        writers: &[Model<'_>],
    ) -> Outcome {
        for (pattern, id) in &reader.node.pattern_properties {
            let keys = ["patternProperties", pattern.source.as_str()];
            let schemas = self.pattern_schemas(goal, pattern)?;
            if !schemas.is_empty() {
                let property = self.nested(goal, *id, &schemas)?;
                self.require(&property, &keys)?;
            } else if goal.mode != Mode::Lenient
                && !self.accepts_undeclared(goal, *id, writers, &|it| it.excludes(pattern))?
            {
                let reason = "The reader restricts the properties that match this pattern more \
                              than the writer does";
                self.report("ADDITIONAL_PROPERTIES_NARROWED", &keys, reason)?;
            }
        }
        Ok(())
    }

    fn check_other_properties(
        &mut self,
        goal: &Goal,
        reader: &Model<'_>,
        writers: &[Model<'_>],
    ) -> Outcome {
        let Some(rest) = reader.rest else {
            return Ok(());
        };
        let certain = reader.scope.certain.iter().map(|id| &reader.graph[*id]);
        let patterns = certain.chain([reader.node]).flat_map(Node::patterns);
        let patterns: BTreeSet<_> = patterns.map(|it| &it.source).collect();
        if self.accepts_undeclared(goal, rest, writers, &|it| patterns.contains(&it.source))? {
            return Ok(());
        }

        let keys = match reader.node.additional_properties {
            Some(_) => ["additionalProperties"],
            None => ["unevaluatedProperties"],
        };
        // Both are maps, so their values are compared under any policy.
        if let Some(written) = writers.iter().find_map(|it| it.rest)
            && rest != NOTHING
            && !self.accepts(goal, rest, &[written])?
        {
            let values = self.nested(goal, rest, &[written])?;
            return self.require(&values, &keys);
        }
        if goal.mode == Mode::Lenient {
            Ok(())
        } else if rest == NOTHING {
            let reason = "The writer allows additional properties, but the reader does not";
            self.report("ADDITIONAL_PROPERTIES_REMOVED", &keys, reason)
        } else {
            let reason = "The reader restricts additional properties more than the writer does";
            self.report("ADDITIONAL_PROPERTIES_NARROWED", &keys, reason)
        }
    }

    /// Returns whether a schema accepts the values of the properties that the writer does not
    /// declare, except those whose names match an exempt pattern.
    fn accepts_undeclared(
        &mut self,
        goal: &Goal,
        reader: NodeId,
        writers: &[Model<'_>],
        is_exempt: &dyn Fn(&Pattern) -> bool,
    ) -> Outcome<bool> {
        for writer in writers.iter().filter(|it| it.rest.is_some()) {
            let mut accepts = true;
            for node in writer.nodes() {
                self.spend(node.weight)?;
                let patterns = node.pattern_properties.iter();
                let schemas = patterns.filter(|it| !is_exempt(&it.0)).map(|it| it.1);
                for id in schemas.chain(node.other_properties()) {
                    accepts = accepts && self.accepts(goal, reader, &[id])?;
                }
            }
            if accepts {
                return Ok(true);
            }
        }
        self.accepts(goal, reader, &[])
    }

    /// Checks `required` and the number of properties.
    fn check_presence(&mut self, goal: &Goal, models: &[Model<'_>]) -> Outcome {
        let (reader, writers) = (self.reader(goal), self.writers(goal));
        let limits = [
            (
                "minProperties",
                "MIN_PROPERTIES_ADDED",
                "MIN_PROPERTIES_INCREASED",
            ),
            (
                "maxProperties",
                "MAX_PROPERTIES_ADDED",
                "MAX_PROPERTIES_DECREASED",
            ),
        ];
        self.check_counts(reader, &writers, |it| it.property_count, limits)?;

        for name in &reader.assertions.required {
            if is_required(&writers, name)
                || (goal.mode != Mode::Exact && reader.defaults.contains(name))
            {
                continue;
            }
            let reason = format!(
                "The reader requires {:?} and has no default for it, but the writer may omit it",
                excerpt(name)
            );
            let written = self.written_property(models, name)?;
            if written.is_declared || !reader.properties.contains_key(name) {
                self.report("REQUIRED_ATTRIBUTE_ADDED", &["required", name], &reason)?;
                continue;
            }
            let error_type = match written.schemas.iter().all(|id| *id == ANYTHING) {
                true => "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
                false => "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL",
            };
            self.report(error_type, &["properties", name], &reason)?;
        }
        Ok(())
    }

    fn check_property_names(&mut self, goal: &Goal) -> Outcome {
        let Some(accepted) = self.reader(goal).property_names else {
            return Ok(());
        };
        let writers = self.writers(goal);
        let written: Vec<_> = writers.iter().filter_map(|it| it.property_names).collect();
        let names = self.nested(goal, accepted, &written)?;
        self.require(&names.restricted_to(Types::STRING), &["propertyNames"])
    }

    fn check_dependencies(&mut self, goal: &Goal) -> Outcome {
        let (reader, writers) = (self.reader(goal), self.writers(goal));
        for (name, needed) in &reader.assertions.dependent_required {
            let lists = writers.iter().map(|it| &it.assertions.dependent_required);
            let lists: Vec<_> = lists.filter_map(|it| it.get(name)).collect();
            let is_guaranteed = |other: &&String| {
                is_required(&writers, other) || lists.iter().any(|it| it.contains(*other))
            };
            let Some(missing) = needed.iter().find(|it| !is_guaranteed(it)) else {
                continue;
            };
            let error_type = match lists.first() {
                None => "DEPENDENCY_ARRAY_ADDED",
                Some(list) if list.is_subset(needed) => "DEPENDENCY_ARRAY_EXTENDED",
                Some(_) => "DEPENDENCY_ARRAY_CHANGED",
            };
            let reason = format!(
                "The reader requires {:?} when {:?} is present, but the writer does not",
                excerpt(missing),
                excerpt(name)
            );
            self.report(error_type, &["dependencies", name], &reason)?;
        }

        for (name, id) in &reader.dependent_schemas {
            let written = writers.iter().map(|it| it.dependent_schemas.get(name));
            let written: Vec<_> = written.flatten().copied().collect();
            let dependent = self.narrowed(goal, *id, &written)?;
            let dependent = dependent.restricted_to(Types::OBJECT);
            let keys = ["dependencies", name.as_str()];
            if !written.is_empty() {
                self.require(&dependent, &keys)?;
            } else if !self.holds(&dependent.exact())? {
                let reason = "The reader has a schema that depends on this property, but the \
                              writer does not";
                self.report("DEPENDENCY_SCHEMA_ADDED", &keys, reason)?;
            }
        }
        Ok(())
    }
}

fn is_required(writers: &[&Node], name: &str) -> bool {
    (writers.iter()).any(|it| it.assertions.required.contains(name))
}
