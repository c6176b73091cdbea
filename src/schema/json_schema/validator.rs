//! Validates records with the `jsonschema` crate.

use std::sync::{Arc, OnceLock};
use std::thread;

use jsonschema::{Keyword, ValidationError};
use serde_json::Value;

use super::graph::{ANYTHING, Graph, Node, NodeId};
use super::lowering::{CHECK, FAIL, Layout, PAY};
use super::meter::{self, Cost, Halt};
use super::{messages, pattern, value};
use crate::common::{DEPTH_MAX, PayloadError, excerpt};

/// The maximum number of subschemas that are being applied at once, which bounds the stack. With
/// a recursive schema, this can limit the depth of records to less than [`DEPTH_MAX`].
const NESTING_MAX: usize = 400;
/// The crate recurses along references when it compiles a schema and when it drops one, further
/// than an ordinary stack allows. Both run on a thread with this much, mostly untouched, stack.
const LARGE_STACK_BYTES: usize = 128 << 20;
/// The validator of a schema with at most this many subschemas is dropped without a thread.
const SMALL_SCHEMA_NODES_MAX: usize = 100;

type Compiled<'a> = Result<Box<dyn for<'i> Keyword<'i>>, ValidationError<'a>>;

/// A validator that is compiled when it is first used.
pub(super) struct Validator {
    graph: Arc<Graph>,
    program: OnceLock<Result<Program, PayloadError>>,
}

impl Validator {
    pub(super) const fn new(graph: Arc<Graph>) -> Self {
        Self {
            graph,
            program: OnceLock::new(),
        }
    }

    pub(super) fn validate(&self, payload: &[u8]) -> Result<(), PayloadError> {
        if self.program.get().is_none() {
            on_large_stack(|| {
                self.program.get_or_init(|| Program::compile(&self.graph));
            });
        }
        match self.program.get() {
            Some(Ok(program)) => program.validate(&self.graph, payload),
            Some(Err(error)) => Err(error.clone()),
            None => Err(PayloadError::new(
                "the thread that compiles the schema failed",
            )),
        }
    }
}

impl Drop for Validator {
    fn drop(&mut self) {
        if self.graph.nodes.len() > SMALL_SCHEMA_NODES_MAX && self.program.get().is_some() {
            on_large_stack(|| drop(self.program.take()));
            // Without a thread, a leak is better than a stack overflow.
            std::mem::forget(self.program.take());
        }
    }
}

/// Runs `work` and waits for it, unless no thread can be started.
fn on_large_stack(work: impl FnOnce() + Send) {
    thread::scope(|scope| {
        let builder = thread::Builder::new().name("json-schema".to_owned());
        let spawned = builder
            .stack_size(LARGE_STACK_BYTES)
            .spawn_scoped(scope, work);
        // The callers see a failure in the work that is left undone.
        let _ = spawned.map(thread::ScopedJoinHandle::join);
    });
}

struct Program {
    compiled: jsonschema::Validator,
    depth_max: usize,
}

impl Program {
    fn compile(graph: &Arc<Graph>) -> Result<Self, PayloadError> {
        let layout = Layout::new(graph);
        let schema = layout.write()?;
        let costs = Cost::of_nodes(graph, &layout.is_reachable);
        let shared = Arc::clone(graph);
        let compiled = pattern::options(pattern::COMPILED_BYTES_MAX)
            .with_keyword(PAY, move |_, id, _| custom(Pay(costs[node_id(id)])))
            .with_keyword(CHECK, move |_, id, _| {
                custom(Check(Arc::clone(&shared), node_id(id)))
            })
            .with_keyword(FAIL, |_, message, _| {
                custom(Fail(message.as_str().unwrap_or_default().to_owned()))
            })
            .build(&schema)
            .map_err(|error| {
                let reason = excerpt(&error.to_string());
                PayloadError::new(format!("the schema cannot be compiled: {reason}"))
            })?;
        Ok(Self {
            compiled,
            depth_max: depth_max(graph),
        })
    }

    fn validate(&self, graph: &Graph, payload: &[u8]) -> Result<(), PayloadError> {
        let record: Value = serde_json::from_slice(payload)
            .map_err(|error| PayloadError::new(format!("invalid JSON: {error}")))?;
        if value::depth(&record) > self.depth_max {
            return Err(PayloadError::new(format!(
                "the record is nested more than {} levels deep",
                self.depth_max
            )));
        }

        match meter::run(payload.len(), || self.compiled.is_valid(&record)) {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(halt) => return Err(messages::halted(graph, halt, payload.len())),
        }
        match meter::run(payload.len(), || self.compiled.validate(&record).err()) {
            Ok(Some(error)) => Err(messages::mismatch(&error, &record)),
            _ => Err(PayloadError::new("the record does not match the schema")),
        }
    }
}

/// Returns the greatest depth of a record whose validation stays within [`NESTING_MAX`].
fn depth_max(graph: &Graph) -> usize {
    let mut shallower = vec![0; graph.nodes.len()];
    for depth in 0..=DEPTH_MAX {
        let mut nesting = vec![0; graph.nodes.len()];
        for &id in &graph.order {
            let in_place = graph[id].in_place().map(|it| nesting[it]);
            let nested = graph[id].nested().map(|it| shallower[it]);
            nesting[id] = 1 + in_place.chain(nested).max().unwrap_or(0);
        }
        if nesting[graph.root] > NESTING_MAX {
            return depth.saturating_sub(1);
        }
        if nesting == shallower {
            break;
        }
        shallower = nesting;
    }
    DEPTH_MAX
}

fn node_id(value: &Value) -> NodeId {
    let id = value.as_u64().and_then(|id| NodeId::try_from(id).ok());
    id.unwrap_or(ANYTHING)
}

fn custom<'a>(keyword: impl for<'i> Keyword<'i> + 'static) -> Compiled<'a> {
    Ok(Box::new(keyword))
}

struct Pay(Cost);

impl<'i> Keyword<'i> for Pay {
    fn validate(&self, value: &'i Value) -> Result<(), ValidationError<'i>> {
        match self.is_valid(value) {
            true => Ok(()),
            false => Err(ValidationError::custom("no steps are left")),
        }
    }

    fn is_valid(&self, value: &'i Value) -> bool {
        self.0.pay(value)
    }
}

struct Fail(String);

impl<'i> Keyword<'i> for Fail {
    fn validate(&self, _: &'i Value) -> Result<(), ValidationError<'i>> {
        Err(ValidationError::custom(&self.0))
    }

    fn is_valid(&self, _: &'i Value) -> bool {
        false
    }
}

struct Check(Arc<Graph>, NodeId);

impl Check {
    fn node(&self) -> &Node {
        &self.0[self.1]
    }
}

impl<'i> Keyword<'i> for Check {
    fn validate(&self, value: &'i Value) -> Result<(), ValidationError<'i>> {
        if self.is_valid(value) {
            return Ok(());
        }
        let message = match (value, &self.node().assertions.pattern) {
            (Value::String(_), Some(pattern)) => {
                let (value, source) = (messages::describe(value), excerpt(&pattern.source));
                format!("{value} does not match the pattern {source}")
            }
            (Value::Array(_), _) => "the items are not unique".to_owned(),
            _ => format!("expected integer, found {}", messages::describe(value)),
        };
        Err(ValidationError::custom(message))
    }

    fn is_valid(&self, value: &'i Value) -> bool {
        let assertions = &self.node().assertions;
        match (value, &assertions.pattern) {
            (Value::String(_), Some(pattern)) => pattern.matches(value).unwrap_or_else(|| {
                meter::halt(Halt::Pattern(self.1));
                false
            }),
            (Value::Array(items), _) if assertions.needs_unique_items => are_unique(items),
            (Value::Number(number), _) if assertions.needs_integer_literal => {
                // An integer beyond 64 bits is parsed as a float, however it was written.
                !number.is_f64() || value::float(number).abs() >= 2_f64.powi(63)
            }
            _ => true,
        }
    }
}

/// Sorts the items. The crate hashes them in a way that ignores how arrays are nested, so that a
/// record can make its check quadratic.
fn are_unique(items: &[Value]) -> bool {
    let mut text = String::new();
    let mut ranges = Vec::with_capacity(items.len());
    for item in items {
        let start = text.len();
        value::write_identity(&mut text, item);
        ranges.push(start..text.len());
    }
    let comparisons = items.len() * items.len().max(1).ilog2() as usize;
    if !meter::spend(text.len() + comparisons) {
        return false;
    }
    let mut identities: Vec<_> = ranges.into_iter().map(|range| &text[range]).collect();
    identities.sort_unstable();
    identities.windows(2).all(|pair| pair[0] != pair[1])
}
