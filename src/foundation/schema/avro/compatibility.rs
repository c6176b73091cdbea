//! Decides whether a reader's schema can read a writer's records, with the verdicts of Java's
//! `SchemaCompatibility`.
//!
//! A pair of types counts as compatible while it is being compared, and Java keeps the results that
//! relied on this even if the pair then fails. The verdict on recursive schemas can therefore
//! depend on the order of the comparisons, so this module does not stop at a first difference.

use std::collections::BTreeMap;

use super::model::{Enum, Field, Id, Kind, Node, Record, Types, Union, text_steps};
use super::names::quoted;
use crate::common::{Budget, INCOMPATIBILITIES_MAX, Incompatibility, TooComplex};

/// The maximum number of nested records, arrays, maps and unions in a comparison.
const COMPARISON_DEPTH_MAX: usize = 500;
/// The cost of remembering a pair of types. It also bounds the memory of a comparison.
const PAIR_STEPS: usize = 8;
/// The maximum number of enum symbols that a message lists.
const LISTED_SYMBOLS_MAX: usize = 10;

type Verdict = Result<bool, TooComplex>;

pub(super) fn check(
    (readers, reader): (&Types, Id),
    (writers, writer): (&Types, Id),
    budget: &mut Budget,
) -> Result<Vec<Incompatibility>, TooComplex> {
    let are_recursive = readers.has_forward_references && writers.has_forward_references;
    let mut checker = Checker {
        readers,
        writers,
        budget,
        is_exhaustive: are_recursive || readers.has_field_aliases,
        pairs: BTreeMap::new(),
        depth: 0,
        trials: 0,
        path: Vec::new(),
        found: Vec::new(),
    };
    checker.compare(reader, writer)?;
    Ok(checker.found)
}

#[derive(Clone, Copy)]
enum Outcome {
    /// Compatible, or still being compared.
    Compatible,
    /// Incompatible in the trial of a union's branch, so the reasons have not been reported.
    Unreported,
    Reported,
}

/// A part of a path, which is a JSON pointer as in Java's messages.
enum Segment<'a> {
    Key(&'static str),
    Field(usize, &'a str),
    Branch(usize),
}

struct Checker<'a> {
    readers: &'a Types,
    writers: &'a Types,
    budget: &'a mut Budget,
    /// Whether comparing a union's branch with a type of another name can affect the verdict.
    is_exhaustive: bool,
    pairs: BTreeMap<(Id, Id), Outcome>,
    depth: usize,
    /// The number of enclosing trials of a reader's branch. A difference in one is not reported.
    trials: usize,
    path: Vec<Segment<'a>>,
    found: Vec<Incompatibility>,
}

impl<'a> Checker<'a> {
    /// Reports a difference outside of trials. Returns `false`, the verdict on the pair.
    fn reject(
        &mut self,
        error_type: &'static str,
        key: &str,
        reason: impl FnOnce() -> String,
    ) -> bool {
        if self.trials == 0 {
            self.report(error_type, key, reason());
        }
        false
    }

    fn report(&mut self, error_type: &'static str, key: &str, mut reason: String) {
        if self.found.len() >= INCOMPATIBILITIES_MAX {
            return;
        }
        let (mut path, mut innermost_field) = (String::new(), None);
        for segment in &self.path {
            path += &match segment {
                Segment::Key(key) => format!("/{key}"),
                Segment::Branch(index) => format!("/{index}"),
                Segment::Field(index, name) => {
                    innermost_field = Some(name);
                    format!("/fields/{index}/type")
                }
            };
        }
        if !key.is_empty() || path.is_empty() {
            path += &format!("/{key}");
        }
        if let Some(name) = innermost_field {
            reason += &format!(" (in the field {})", quoted(name));
        }
        self.found.push(Incompatibility {
            error_type,
            path,
            reason,
        });
    }

    fn compare_at(&mut self, segment: Segment<'a>, reader: Id, writer: Id) -> Verdict {
        self.path.push(segment);
        let verdict = self.compare(reader, writer);
        self.path.pop();
        verdict
    }

    fn compare(&mut self, reader: Id, writer: Id) -> Verdict {
        if self.found.len() >= INCOMPATIBILITIES_MAX {
            return Ok(false);
        }
        self.budget.spend(1)?;
        let is_composite = match (&self.readers[reader].kind, &self.writers[writer].kind) {
            (Kind::Union(_), _) | (_, Kind::Union(_)) => true,
            (kind @ (Kind::Array(_) | Kind::Map(_) | Kind::Record(_) | Kind::Enum(_)), other) => {
                kind.is_like(other)
            }
            _ => false,
        };
        if !is_composite {
            return self.compare_kinds(reader, writer);
        }

        self.budget.spend(PAIR_STEPS)?;
        let pair = (reader, writer);
        let is_new = match self.pairs.get(&pair) {
            None => true,
            Some(Outcome::Compatible) => return Ok(true),
            Some(Outcome::Unreported) if self.trials == 0 => false,
            Some(Outcome::Unreported | Outcome::Reported) => return Ok(false),
        };
        if self.depth >= COMPARISON_DEPTH_MAX {
            return Err(TooComplex);
        }
        let meanwhile = match is_new {
            true => Outcome::Compatible,
            false => Outcome::Reported,
        };
        self.pairs.insert(pair, meanwhile);
        self.depth += 1;
        let is_compatible = self.compare_kinds(reader, writer)? && is_new;
        self.depth -= 1;

        if !is_compatible {
            let outcome = match self.trials {
                0 => Outcome::Reported,
                _ => Outcome::Unreported,
            };
            self.pairs.insert(pair, outcome);
        }
        Ok(is_compatible)
    }

    fn compare_kinds(&mut self, reader_id: Id, writer_id: Id) -> Verdict {
        let (reader, writer) = (&self.readers[reader_id], &self.writers[writer_id]);
        let has_same_name = !reader.kind.is_like(&writer.kind) || self.names(reader, writer)?;
        let has_same_content = match (&reader.kind, &writer.kind) {
            (_, Kind::Union(union)) => self.writer_union(reader_id, union),
            (Kind::Union(union), _) => self.reader_union(union, writer_id),
            (Kind::Array(a), Kind::Array(b)) => self.compare_at(Segment::Key("items"), *a, *b),
            (Kind::Map(a), Kind::Map(b)) => self.compare_at(Segment::Key("values"), *a, *b),
            (Kind::Record(a), Kind::Record(b)) => self.records(a, b),
            (Kind::Enum(a), Kind::Enum(b)) => self.enums(a, b),
            _ => Ok(self.leaves(reader, writer)),
        };
        Ok(has_same_content? && has_same_name)
    }

    fn leaves(&mut self, reader: &Node, writer: &Node) -> bool {
        match (&reader.kind, &writer.kind) {
            (Kind::Fixed(a), Kind::Fixed(b)) if a != b => {
                self.reject("FIXED_SIZE_MISMATCH", "size", || {
                    let name = reader.describe();
                    format!("The reader's {name} has {a} bytes, but the writer's has {b}")
                })
            }
            (Kind::Long, Kind::Int)
            | (Kind::Float, Kind::Int | Kind::Long)
            | (Kind::Double, Kind::Int | Kind::Long | Kind::Float)
            | (Kind::Bytes, Kind::String)
            | (Kind::String, Kind::Bytes) => true,
            (a, b) if a.is_like(b) => true,
            _ => self.reject("TYPE_MISMATCH", "", || {
                let (reader, writer) = (reader.describe(), writer.describe());
                format!("The reader's type {reader} cannot read the writer's type {writer}")
            }),
        }
    }

    fn names(&mut self, reader: &Node, writer: &Node) -> Verdict {
        Ok(self.names_match(reader, writer)?
            || self.reject("NAME_MISMATCH", "name", || {
                format!(
                    "The reader's {} has neither the name of the writer's {} nor an alias for it",
                    reader.describe(),
                    writer.describe()
                )
            }))
    }

    fn names_match(&mut self, reader: &Node, writer: &Node) -> Verdict {
        let (Some(reader), Some(writer)) = (&reader.named, &writer.named) else {
            return Ok(true);
        };
        self.budget.spend(1 + reader.aliases.len())?;
        // In Java, no alias of a type with a namespace matches a type without one.
        let can_use_alias = reader.name.space.is_empty() || !writer.name.space.is_empty();
        Ok(reader.name.simple == writer.name.simple
            || (can_use_alias && reader.aliases.contains(&writer.name)))
    }

    fn writer_union(&mut self, reader: Id, writer: &Union) -> Verdict {
        let mut is_compatible = true;
        for (index, branch) in writer.branches.iter().enumerate() {
            is_compatible &= self.compare_at(Segment::Branch(index), reader, *branch)?;
        }
        Ok(is_compatible)
    }

    fn reader_union(&mut self, reader: &Union, writer_id: Id) -> Verdict {
        let writer = &self.writers[writer_id];
        let mut counterpart = None;
        for branch in &reader.branches {
            let node = &self.readers[*branch];
            if !self.names_match(node, writer)? {
                if !self.is_exhaustive {
                    continue;
                }
            } else if node.kind.is_like(&writer.kind) {
                counterpart = counterpart.or(Some(*branch));
            }
            self.trials += 1;
            let is_compatible = self.compare(*branch, writer_id)?;
            self.trials -= 1;
            if is_compatible {
                return Ok(true);
            }
        }

        self.reject("MISSING_UNION_BRANCH", "", || {
            let writer = writer.describe();
            format!("No branch of the reader's union can read the writer's {writer}")
        });
        // Java stops here, but the user needs to know what is wrong with the likely branch.
        if let (Some(branch), 0) = (counterpart, self.trials) {
            self.compare(branch, writer_id)?;
        }
        Ok(false)
    }

    fn records(&mut self, reader: &'a Record, writer: &'a Record) -> Verdict {
        let mut is_compatible = true;
        for (index, field) in reader.fields.iter().enumerate() {
            is_compatible &= match self.writer_field(index, field, writer)? {
                Some(source) => {
                    self.compare_at(Segment::Field(index, &field.name), field.id, source.id)?
                }
                None => field.default.is_some() || self.reject_missing_field(index, field),
            };
        }
        Ok(is_compatible)
    }

    fn reject_missing_field(&mut self, index: usize, field: &Field) -> bool {
        if self.trials == 0 {
            let reason = format!(
                "The reader's field {} has no default, and the writer has no such field",
                quoted(&field.name)
            );
            let key = format!("fields/{index}");
            self.report("READER_FIELD_MISSING_DEFAULT_VALUE", &key, reason);
        }
        false
    }

    /// Finds the writer's field by the name or an alias of the reader's.
    fn writer_field(
        &mut self,
        index: usize,
        field: &Field,
        writer: &'a Record,
    ) -> Result<Option<&'a Field>, TooComplex> {
        let mut source: Option<&Field> = None;
        for name in std::iter::once(&field.name).chain(&field.aliases) {
            self.budget.spend(2 * text_steps(name))?;
            match (source, writer.field(name)) {
                (None, found) => source = found,
                (Some(_), None) => {}
                // Java throws an exception, even in a trial, and Confluent then rejects the schema.
                (Some(first), Some(second)) => {
                    let reason = format!(
                        "The reader's field {} matches the writer's field {}, and its alias {} \
                         matches a field too",
                        quoted(&field.name),
                        quoted(&first.name),
                        quoted(&second.name)
                    );
                    let key = format!("fields/{index}/aliases");
                    self.report("AMBIGUOUS_FIELD_ALIAS", &key, reason);
                    break;
                }
            }
        }
        Ok(source)
    }

    fn enums(&mut self, reader: &Enum, writer: &Enum) -> Verdict {
        if reader.default.is_some() {
            return Ok(true);
        }
        let steps = writer.symbols.iter().map(|it| 2 * text_steps(it));
        self.budget.spend(steps.sum())?;
        let is_missing = |symbol: &&String| !reader.positions.contains_key(*symbol);
        let missing: Vec<&String> = writer.symbols.iter().filter(is_missing).collect();
        Ok(missing.is_empty()
            || self.reject("MISSING_ENUM_SYMBOLS", "symbols", || {
                let listed = missing.iter().take(LISTED_SYMBOLS_MAX);
                let mut list = listed.map(|it| quoted(it)).collect::<Vec<_>>().join(", ");
                if missing.len() > LISTED_SYMBOLS_MAX {
                    list += &format!(" and {} more", missing.len() - LISTED_SYMBOLS_MAX);
                }
                format!("The reader's enum has no default and lacks the writer's symbols {list}")
            }))
    }
}
