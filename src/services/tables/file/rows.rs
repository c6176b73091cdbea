//! Splits typed values into leaf columns, with Parquet's definition and repetition levels.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_schema::PayloadError;
use ottla_schema::typed::{Layout, Leaf, Node, Scalar, Shape, Visited, Visitor};

use super::buffer::{Buffer, LEVEL_BYTES};
use crate::columns::{Column, Columns, Kind};

/// Where a column is among the leaves and the levels.
struct Place {
    kind: Kind,
    leaves: Range<usize>,
    children: Vec<i32>,
    null_level: i16,
    /// The repetition level of a list's or a map's later items.
    repetition: i16,
}

/// What to do for one node of a layout.
#[derive(Default)]
struct Step {
    leaves: Vec<usize>,
    /// The leaves of the struct's columns that the layout lacks.
    missing: Vec<usize>,
    null_level: i16,
    /// The level of a struct without values, or of a list or a map without items.
    empty_level: i16,
    /// `None` for a struct.
    repetition: Option<i16>,
    /// Whether bytes go into a column of strings.
    must_be_text: bool,
}

/// How the values of one layout go into the columns.
pub(crate) struct Plan {
    steps: Vec<Step>,
    /// The leaves of the other schemas' top-level columns.
    unused: Vec<usize>,
}

/// A list or a map that has begun.
struct Collection {
    outer_repetition: i16,
    is_empty: bool,
}

/// The rows of the next row group.
pub(crate) struct Rows {
    pub(super) buffers: Vec<Buffer>,
    pub(super) count: usize,
    /// The memory of the buffers' contents.
    pub(super) bytes: usize,
    places: BTreeMap<i32, Place>,
    /// The leaves that are not part of the envelope.
    typed: Vec<usize>,
    open: Vec<Collection>,
}

impl Rows {
    pub(crate) fn new(columns: &Columns) -> Self {
        let mut rows = Self {
            buffers: Vec::new(),
            count: 0,
            bytes: 0,
            places: BTreeMap::new(),
            typed: Default::default(),
            open: Vec::new(),
        };
        for column in &columns.fields {
            rows.place(column, 0, 0, false);
        }
        let typed = columns.fields.iter().filter(|it| !it.is_envelope());
        rows.typed = rows.leaves(typed.map(|it| it.id));
        rows
    }

    fn place(&mut self, column: &Column, null_level: i16, repetition: i16, is_key: bool) {
        let (first, level) = (self.buffers.len(), null_level + i16::from(!is_key));
        let repeats = i16::from(matches!(column.kind, Kind::List | Kind::Map));
        if let Kind::Leaf(leaf) = column.kind {
            self.buffers.push(Buffer::new(leaf, level, repetition > 0));
        }
        for (position, child) in column.children.iter().enumerate() {
            let is_key = column.kind == Kind::Map && position == 0;
            self.place(child, level + repeats, repetition + repeats, is_key);
        }
        let place = Place {
            kind: column.kind,
            leaves: first..self.buffers.len(),
            children: column.children.iter().map(|it| it.id).collect(),
            null_level,
            repetition: repetition + repeats,
        };
        self.places.insert(column.id, place);
    }

    fn leaves(&self, ids: impl IntoIterator<Item = i32>) -> Vec<usize> {
        ids.into_iter()
            .flat_map(|it| self.places[&it].leaves.clone())
            .collect()
    }

    /// Plans a layout whose nodes have the columns `ids`. Of the top-level columns that it lacks,
    /// it fills the envelope's or all others.
    pub(crate) fn plan(
        &self,
        layout: &Layout,
        ids: &[Option<i32>],
        columns: &Columns,
        is_envelope: bool,
    ) -> Plan {
        let used = BTreeSet::from_iter(ids.iter().flatten().copied());
        let unused = |ids: &[i32]| self.leaves(ids.iter().copied().filter(|it| !used.contains(it)));
        let step =
            |(shape, id): (&Shape, &Option<i32>)| match (shape, id.map(|it| &self.places[&it])) {
                (_, Some(place)) => Step {
                    leaves: place.leaves.clone().collect(),
                    missing: unused(&place.children),
                    null_level: place.null_level,
                    empty_level: place.null_level + 1,
                    repetition: (place.kind != Kind::Struct).then_some(place.repetition),
                    must_be_text: *shape == Shape::Leaf(Leaf::Binary)
                        && place.kind == Kind::Leaf(Leaf::String),
                },
                (Shape::Struct(members), None) => Step {
                    leaves: self.leaves(members.iter().filter_map(|it| ids[it.node])),
                    ..Step::default()
                },
                _ => Step::default(),
            };
        let own = columns
            .fields
            .iter()
            .filter(|it| it.is_envelope() == is_envelope);
        Plan {
            steps: layout.shapes().iter().zip(ids).map(step).collect(),
            unused: unused(&Vec::from_iter(own.map(|it| it.id))),
        }
    }

    /// Adds the values that `visit` gives to the next row. After an error, it has none of them.
    pub(crate) fn fill(
        &mut self,
        plan: &Plan,
        bytes_max: usize,
        visit: impl FnOnce(&mut Filler<'_>) -> Visited,
    ) -> Visited {
        let before = self.bytes;
        let mut filler = Filler {
            limit: before.saturating_add(bytes_max),
            rows: self,
            plan,
            repetition: 0,
        };
        let filled = visit(&mut filler).and_then(|()| filler.nulls(&plan.unused, 0));
        if filled.is_err() {
            self.buffers
                .iter_mut()
                .for_each(|it| it.truncate(self.count));
            self.open.clear();
            self.bytes = before;
        }
        filled
    }

    /// Makes all columns of the next row null, apart from the envelope.
    pub(crate) fn fill_with_nulls(&mut self) {
        self.typed
            .iter()
            .for_each(|it| self.buffers[*it].push_levels(0, 0));
        self.bytes += self.typed.len() * LEVEL_BYTES;
    }

    pub(crate) const fn end_row(&mut self) {
        self.count += 1;
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }
}

pub(crate) struct Filler<'a> {
    rows: &'a mut Rows,
    plan: &'a Plan,
    /// The repetition level of the next values.
    repetition: i16,
    /// A short list of nulls could otherwise fill the memory, with a level in each column below it.
    limit: usize,
}

impl Filler<'_> {
    #[inline]
    fn charge(&mut self, bytes: usize) -> Visited {
        self.rows.bytes += bytes;
        match self.rows.bytes <= self.limit {
            true => Ok(()),
            false => Err(PayloadError::new(
                "the record takes too much memory as a row",
            )),
        }
    }

    #[inline]
    fn nulls(&mut self, leaves: &[usize], level: i16) -> Visited {
        for leaf in leaves {
            self.rows.buffers[*leaf].push_levels(level, self.repetition);
        }
        self.charge(leaves.len() * LEVEL_BYTES)
    }
}

impl Visitor for Filler<'_> {
    #[inline]
    fn scalar(&mut self, node: Node, value: Scalar<'_>) -> Visited {
        let step = &self.plan.steps[node];
        if step.must_be_text && matches!(value, Scalar::Bytes(it) if str::from_utf8(it).is_err()) {
            return Err(PayloadError::new(
                "the column has strings, but the bytes are not UTF-8",
            ));
        }
        let bytes = self.rows.buffers[step.leaves[0]].push(value, self.repetition)?;
        self.charge(bytes)
    }

    fn null(&mut self, node: Node) -> Visited {
        let step = &self.plan.steps[node];
        self.nulls(&step.leaves, step.null_level)
    }

    fn begin(&mut self, node: Node) -> Visited {
        let step = &self.plan.steps[node];
        if step.repetition.is_some() {
            self.rows.open.push(Collection {
                outer_repetition: self.repetition,
                is_empty: true,
            });
        }
        self.nulls(&step.missing, step.empty_level)
    }

    fn item(&mut self, node: Node) {
        let collection = self.rows.open.last_mut().expect("it has begun");
        if !std::mem::take(&mut collection.is_empty) {
            self.repetition = self.plan.steps[node]
                .repetition
                .expect("it is a collection");
        }
    }

    fn end(&mut self, node: Node) -> Visited {
        let step = &self.plan.steps[node];
        let Some(collection) = step.repetition.and_then(|_| self.rows.open.pop()) else {
            return Ok(());
        };
        self.repetition = collection.outer_repetition;
        match collection.is_empty {
            true => self.nulls(&step.leaves, step.empty_level),
            false => Ok(()),
        }
    }
}
