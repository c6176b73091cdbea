//! The goals of a comparison and what is known about them.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use crate::common::{Budget, INCOMPATIBILITIES_MAX, Incompatibility, excerpt};
use crate::json_schema::graph::{ANYTHING, Graph, Node, NodeId, Scope};
use crate::json_schema::value::Types;

/// The steps of creating or looking up a goal, besides those for its size.
const GOAL_STEPS: usize = 8;

/// Why a check returns early.
pub(super) enum Stop {
    /// The goal fails, and no more reasons are wanted.
    Decided,
    TooComplex,
}

pub(super) type Outcome<T = ()> = Result<T, Stop>;

/// The claim that one of the reader's subschemas accepts all of the writer's values.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Goal {
    pub(super) reader: NodeId,
    pub(super) aspect: Aspect,
    pub(super) writer: Writer,
    pub(super) mode: Mode,
    /// Whether the two schemas have swapped roles, as they do under `not`.
    pub(super) is_reversed: bool,
}

/// The keywords of the reader's subschema that a goal is about.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Aspect {
    Whole,
    /// All except `$ref`, `allOf`, `anyOf` and `oneOf`.
    Keywords,
    Union(Union),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Union {
    AnyOf,
    OneOf,
}

/// The changes that are accepted although they can make a value invalid.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mode {
    /// None.
    Exact,
    /// A property with a default becomes required, or the branches of `oneOf` come to overlap.
    Strict,
    /// Also, optional properties are added and removed, and objects are closed.
    Lenient,
}

/// The values that match all of some of the writer's subschemas.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Writer {
    /// Includes the targets of each part's `$ref` and `allOf`.
    pub(super) parts: BTreeSet<NodeId>,
    /// The unions of the parts that need no more attention, usually because a branch is a part.
    pub(super) settled: BTreeSet<(NodeId, Union)>,
    pub(super) types: Types,
}

pub(super) enum Verdict {
    /// Being checked. A recursive schema can meet the goal again, and then assumes it.
    Pending {
        is_assumed: bool,
    },
    Known(bool),
}

pub(super) struct Comparison<'a> {
    /// The reader's and the writer's.
    pub(super) graphs: [&'a Graph; 2],
    budget: &'a mut Budget,
    pub(super) verdicts: BTreeMap<Rc<Goal>, Verdict>,
    /// The goals that hold, in the order in which they were proven.
    pub(super) proven: Vec<Rc<Goal>>,
    /// The goals that were nested too deeply, and are assumed until they are checked.
    pub(super) deferred: Vec<Rc<Goal>>,
    pub(super) explained: BTreeSet<Goal>,
    /// Whether a reader's and a writer's subschema are identical.
    pub(super) equalities: BTreeMap<(NodeId, NodeId), bool>,
    /// The addresses of the regular expressions whose compilation is paid for.
    pub(super) paid_patterns: BTreeSet<usize>,
    pub(super) depth: usize,
    /// Whether only a verdict is wanted, and no reasons.
    pub(super) is_quiet: bool,
    pub(super) path: String,
    pub(super) findings: Vec<Incompatibility>,
}

impl Union {
    pub(super) const BOTH: [Self; 2] = [Self::AnyOf, Self::OneOf];

    pub(super) const fn keyword(self) -> &'static str {
        match self {
            Self::AnyOf => "anyOf",
            Self::OneOf => "oneOf",
        }
    }

    pub(super) fn branches(self, node: &Node) -> &[NodeId] {
        match self {
            Self::AnyOf => &node.any_of,
            Self::OneOf => &node.one_of,
        }
    }
}

impl Goal {
    pub(super) fn steps(&self) -> usize {
        GOAL_STEPS + self.writer.parts.len() + self.writer.settled.len()
    }

    pub(super) fn exact(mut self) -> Self {
        self.mode = Mode::Exact;
        self
    }

    pub(super) fn restricted_to(mut self, types: Types) -> Self {
        self.writer.types = self.writer.types & types;
        self
    }
}

impl<'a> Comparison<'a> {
    pub(super) fn new(reader: &'a Graph, writer: &'a Graph, budget: &'a mut Budget) -> Self {
        Self {
            graphs: [reader, writer],
            budget,
            verdicts: BTreeMap::new(),
            proven: Vec::new(),
            deferred: Vec::new(),
            explained: BTreeSet::new(),
            equalities: BTreeMap::new(),
            paid_patterns: BTreeSet::new(),
            depth: 0,
            is_quiet: false,
            path: "#".to_owned(),
            findings: Vec::new(),
        }
    }

    pub(super) fn spend(&mut self, steps: usize) -> Outcome {
        self.budget.spend(steps).map_err(|_| Stop::TooComplex)
    }

    pub(super) fn reader_graph(&self, goal: &Goal) -> &'a Graph {
        self.graphs[usize::from(goal.is_reversed)]
    }

    pub(super) fn writer_graph(&self, goal: &Goal) -> &'a Graph {
        self.graphs[usize::from(!goal.is_reversed)]
    }

    pub(super) fn reader(&self, goal: &Goal) -> &'a Node {
        &self.reader_graph(goal)[goal.reader]
    }

    pub(super) fn writers(&self, goal: &Goal) -> Vec<&'a Node> {
        let graph = self.writer_graph(goal);
        goal.writer.parts.iter().map(|id| &graph[*id]).collect()
    }

    pub(super) fn scope(&mut self, graph: &Graph, id: NodeId) -> Outcome<Scope> {
        let scope = graph.scope(id);
        self.spend(scope.all().map(|id| 2 + graph[id].weight).sum())?;
        Ok(scope)
    }

    /// Returns a goal about other values, such as those of a property.
    pub(super) fn nested(
        &mut self,
        goal: &Goal,
        reader: NodeId,
        writers: &[NodeId],
    ) -> Outcome<Goal> {
        let unconstrained = Goal {
            writer: Writer::default(),
            ..*goal
        };
        self.narrowed(&unconstrained, reader, writers)
    }

    /// Returns a goal about those of the goal's values that also match `writers`.
    pub(super) fn narrowed(
        &mut self,
        goal: &Goal,
        reader: NodeId,
        writers: &[NodeId],
    ) -> Outcome<Goal> {
        self.spend(goal.steps())?;
        let graph = self.writer_graph(goal);
        let mut writer = goal.writer.clone();
        let mut pending = writers.to_vec();
        while let Some(id) = pending.pop() {
            self.spend(1)?;
            if id != ANYTHING && writer.parts.insert(id) {
                writer.types = writer.types & graph[id].possible_types;
                pending.extend(graph[id].conjuncts());
            }
        }
        Ok(Goal {
            reader,
            aspect: Aspect::Whole,
            writer,
            ..*goal
        })
    }

    /// Returns the goal that a subschema of the writer accepts all values of one of the reader.
    pub(super) fn reversed(
        &mut self,
        goal: &Goal,
        reader: NodeId,
        writer: NodeId,
    ) -> Outcome<Goal> {
        let reversed = Goal {
            writer: Writer::default(),
            mode: Mode::Exact,
            is_reversed: !goal.is_reversed,
            ..*goal
        };
        self.narrowed(&reversed, writer, &[reader])
    }

    /// Fails the current goal. `keys` lead from its subschema to the cause.
    pub(super) fn report(
        &mut self,
        error_type: &'static str,
        keys: &[&str],
        reason: &str,
    ) -> Outcome {
        if self.is_quiet {
            return Err(Stop::Decided);
        }
        // The search for a duplicate.
        self.spend(self.findings.len())?;
        let mut path = self.path.clone();
        push_keys(&mut path, keys);
        let is_same = |it: &Incompatibility| it.error_type == error_type && it.path == path;
        if !self.findings.iter().any(is_same) {
            self.findings.push(Incompatibility {
                error_type,
                path,
                reason: reason.to_owned(),
            });
        }
        match self.findings.len() < INCOMPATIBILITIES_MAX {
            true => Ok(()),
            false => Err(Stop::Decided),
        }
    }
}

/// Extends a JSON Pointer.
pub(super) fn push_keys(path: &mut String, keys: &[&str]) {
    for key in keys {
        path.push('/');
        path.push_str(&excerpt(key).replace('~', "~0").replace('/', "~1"));
    }
}
