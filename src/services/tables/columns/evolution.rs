//! Finds or adds a column for each field of a schema. Columns are never removed, because records of
//! old and new schemas interleave.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use ottla_schema::typed::{Layout, Leaf, Member, NODES_MAX, Node, Shape};

use super::{Column, Columns, ENVELOPE_PREFIX, Kind, Origin};

/// The only field of a struct that would have none, which Parquet does not allow.
const PLACEHOLDER: &str = "_empty";
/// The column of a schema that is not a record.
const VALUE: &str = "value";
/// Spark refuses a table that has one of these, so such a field gets another underscore.
const METADATA_COLUMNS: [&str; 7] = [
    "_deleted",
    "_file",
    "_last_updated_sequence_number",
    "_partition",
    "_pos",
    "_row_id",
    "_spec_id",
];
/// The maximum size of a column's name.
const NAME_BYTES_MAX: usize = 255;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// The columns that every table has.
    Envelope,
    /// The values of a schema with this id. Only the order of versions matters.
    Schema { id: i32, version: i32 },
}

pub(crate) struct Evolved {
    pub(crate) columns: Columns,
    /// The id of each node's column. A root struct has none, nor has a field that is always null.
    pub(crate) ids: Vec<Option<i32>>,
}

impl Columns {
    /// Returns the columns that can also hold the records of `layout`, or why there are none.
    pub(crate) fn evolve(&self, layout: &Layout, source: Source) -> Result<Evolved, String> {
        let Self {
            mut fields,
            last_id,
            origins,
        } = self.clone();
        let (shapes, wrapped) = (layout.shapes(), [Member::new(VALUE, layout.root())]);
        let members = match &shapes[layout.root()] {
            Shape::Struct(members) => &members[..],
            _ => &wrapped,
        };
        let is_reserved = |it: &&Member| it.name.to_lowercase().starts_with(ENVELOPE_PREFIX);
        let (schema, version) = match (source, members.iter().find(is_reserved)) {
            (Source::Envelope, _) => (0, 0),
            (Source::Schema { id, version }, None) => (id, version),
            (_, Some(Member { name, .. })) => {
                return Err(format!(
                    "the field {name:?} starts with {ENVELOPE_PREFIX}, which is reserved"
                ));
            }
        };
        let ids = vec![None; shapes.len()];
        let mut evolver = Evolver {
            shapes,
            schema,
            version,
            last_id,
            origins,
            ids,
        };

        let (mut envelope, mut typed): (Vec<_>, Vec<_>) =
            fields.iter().cloned().partition(Column::is_envelope);
        let own = if source == Source::Envelope {
            &mut envelope
        } else {
            &mut typed
        };
        let before = own.clone();
        let mut members = members.to_vec();
        for member in &mut members {
            if METADATA_COLUMNS.contains(&member.name.to_lowercase().as_str()) {
                member.name.push('_');
            }
        }
        evolver.members(own, &members)?;
        if *own != before {
            fields = [typed, envelope].concat();
        }
        if count(&fields) > NODES_MAX {
            return Err(format!(
                "the table would have more than {NODES_MAX} fields, counting nested ones"
            ));
        }
        check_paths("", &fields, &mut BTreeSet::new())?;
        let Evolver {
            last_id,
            origins,
            ids,
            ..
        } = evolver;
        Ok(Evolved {
            columns: Self {
                fields,
                last_id,
                origins,
            },
            ids,
        })
    }
}

/// Iceberg's Java library refuses a table in which two fields have the same dotted name.
fn check_paths(
    parent: &str,
    columns: &[Column],
    seen: &mut BTreeSet<String>,
) -> Result<(), String> {
    for column in columns {
        let path = format!("{parent}{}.", column.name.to_lowercase());
        check_paths(&path, &column.children, seen)?;
        if let Some(path) = seen.replace(path) {
            return Err(format!(
                "two fields would have the name {:?}",
                &path[..path.len() - 1]
            ));
        }
    }
    Ok(())
}

fn count(columns: &[Column]) -> usize {
    columns.iter().map(|it| 1 + count(&it.children)).sum()
}

const fn kind_of(shape: &Shape) -> Kind {
    match shape {
        Shape::Null | Shape::Json => Kind::Leaf(Leaf::String),
        Shape::Leaf(leaf) => Kind::Leaf(*leaf),
        Shape::Struct(_) => Kind::Struct,
        Shape::List(_) => Kind::List,
        Shape::Map(..) => Kind::Map,
    }
}

/// Returns the type of a column that gets values of another type. Iceberg can only widen a few. A
/// value that does not convert exactly is refused when it is written.
fn widened(column: Leaf, value: Leaf) -> Option<Leaf> {
    use Leaf::{Binary, Decimal, Double, Float, Int, Long, String};
    match (column, value) {
        (Int, Long) | (Float, Double) => Some(value),
        (Decimal(ours, scale), Decimal(theirs, same)) if scale == same => {
            Some(Decimal(ours.max(theirs), scale))
        }
        (Long, Int)
        | (Double, Float)
        | (Float | Double, Int | Long)
        | (Binary, String)
        | (String, Binary) => Some(column),
        _ => Some(column).filter(|it| *it == value),
    }
}

struct Evolver<'a> {
    shapes: &'a [Shape],
    schema: i32,
    version: i32,
    last_id: i32,
    origins: BTreeMap<i32, Origin>,
    ids: Vec<Option<i32>>,
}

impl Evolver<'_> {
    fn new_column(&mut self, name: &str, kind: Kind) -> Column {
        self.last_id += 1;
        Column {
            id: self.last_id,
            name: name.to_owned(),
            kind,
            children: Vec::new(),
            doc: None,
        }
    }

    fn merge(&mut self, column: &mut Column, node: Node, is_key: bool) -> Result<(), String> {
        let (shape, wanted) = (&self.shapes[node], kind_of(&self.shapes[node]));
        self.ids[node] = Some(column.id);
        let kind = match (column.kind, wanted) {
            _ if *shape == Shape::Null => Some(column.kind),
            (Kind::Leaf(ours), Kind::Leaf(theirs)) if !is_key => {
                widened(ours, theirs).map(Kind::Leaf)
            }
            (ours, theirs) => Some(ours).filter(|it| *it == theirs),
        };
        column.kind = kind.ok_or_else(|| {
            format!(
                "the column {:?} has the type {}, which cannot change",
                column.name,
                column.type_name()
            )
        })?;
        let children = match *shape {
            Shape::Struct(ref members) => {
                self.members(&mut column.children, members)?;
                if column.children.is_empty() {
                    (column.children).push(self.new_column(PLACEHOLDER, Kind::Leaf(Leaf::Boolean)));
                }
                return Ok(());
            }
            Shape::List(element) => vec![("element", element)],
            Shape::Map(key, value) => vec![("key", key), ("value", value)],
            _ => Vec::new(),
        };
        for (position, (name, node)) in children.into_iter().enumerate() {
            if column.children.len() == position {
                (column.children).push(self.new_column(name, kind_of(&self.shapes[node])));
            }
            let merged = self.merge(&mut column.children[position], node, name == "key");
            merged.map_err(|why| format!("in {:?}, {why}", column.name))?;
        }
        Ok(())
    }

    /// Returns the position of each member's column. Stronger evidence takes a column first.
    fn find(&self, columns: &[Column], members: &[&Member]) -> Vec<Option<usize>> {
        let names = BTreeSet::from_iter(members.iter().map(|it| &it.name));
        let (mut by_identity, mut by_name) = (BTreeMap::new(), BTreeMap::new());
        let names_by_identity = BTreeMap::from_iter(
            members
                .iter()
                .filter_map(|it| Some((it.identity.as_ref()?, &it.name))),
        );
        let mut by_former = BTreeMap::new();
        for (position, column) in columns.iter().enumerate() {
            by_name.insert(&column.name, position);
            let Some(origin) = self.origins.get(&column.id) else {
                continue;
            };
            // Another engine may have renamed the column.
            by_name.entry(&origin.name).or_insert(position);
            // A number proves no rename if other fields share the column, or if the versions have
            // started again, as after the deletion of the subject.
            let is_related = self.version > origin.version || self.schema <= origin.schema;
            for identity in &origin.identities {
                if names_by_identity.get(identity) == Some(&&origin.name) {
                    by_identity.insert(identity, position);
                } else if is_related && origin.identities.len() == 1 {
                    by_identity.entry(identity).or_insert(position);
                }
            }
            for (name, until) in origin
                .former
                .iter()
                .filter(|_| !names.contains(&origin.name))
            {
                let first = by_former.entry(name).or_insert((i32::MAX, None));
                if self.version < *until && *until < first.0 {
                    *first = (*until, Some(position));
                }
            }
        }
        let (mut found, mut is_taken) = (vec![None; members.len()], vec![false; columns.len()]);
        for rule in 0..4 {
            for (member, found) in members.iter().zip(&mut found).filter(|it| it.1.is_none()) {
                let candidates = match rule {
                    0 => {
                        Vec::from_iter(member.identity.as_ref().and_then(|it| by_identity.get(it)))
                    }
                    1 => Vec::from_iter(by_former.get(&member.name).and_then(|it| it.1.as_ref())),
                    2 => Vec::from_iter(by_name.get(&member.name)),
                    _ => Vec::from_iter(member.aliases.iter().filter_map(|it| by_name.get(it))),
                };
                *found = candidates.into_iter().copied().find(|it| !is_taken[*it]);
                found.iter().for_each(|it| is_taken[*it] = true);
            }
        }
        found
    }

    fn members(&mut self, columns: &mut Vec<Column>, members: &[Member]) -> Result<(), String> {
        let members = Vec::from_iter(
            members
                .iter()
                .filter(|it| self.shapes[it.node] != Shape::Null),
        );
        let names = columns
            .iter()
            .map(|it| &it.name)
            .chain(members.iter().map(|it| &it.name));
        let taken = BTreeSet::from_iter(names.cloned());
        for (member, position) in members.iter().zip(self.find(columns, &members)) {
            let Member { name, node, .. } = member;
            if name.is_empty() || name.len() > NAME_BYTES_MAX {
                return Err(format!(
                    "a field's name is empty or has more than {NAME_BYTES_MAX} bytes"
                ));
            }
            let position = position.unwrap_or_else(|| {
                columns.push(self.new_column(name, kind_of(&self.shapes[*node])));
                columns.len() - 1
            });
            self.bind(&mut columns[position], member, &taken);
            self.merge(&mut columns[position], *node, false)?;
        }
        self.make_distinct(columns)
    }

    /// Only a later version renames a column, so that old records do not rename it back.
    fn bind(&mut self, column: &mut Column, member: &Member, taken: &BTreeSet<String>) {
        let origin = self.origins.entry(column.id).or_insert_with(|| Origin {
            schema: self.schema,
            version: self.version,
            name: member.name.clone(),
            ..Origin::default()
        });
        if self.version > origin.version && origin.name != member.name {
            let former = std::mem::replace(&mut origin.name, member.name.clone());
            origin.former.insert(former, self.version);
            column.name.clone_from(&member.name);
        }
        if self.version > origin.version {
            (origin.schema, origin.version) = (self.schema, self.version);
        }
        origin.identities.extend(member.identity.clone());
        for alias in member.aliases.iter().filter(|it| !taken.contains(*it)) {
            origin.former.entry(alias.clone()).or_insert(self.version);
        }
    }

    /// If two numbered fields have had one name, the later version's keeps it.
    fn make_distinct(&self, columns: &mut [Column]) -> Result<(), String> {
        let mut order = Vec::from_iter(columns);
        order.sort_by_key(|it| Reverse(self.origins.get(&it.id).map(|it| it.version)));
        let mut names = BTreeMap::new();
        for column in order {
            let is_numbered = self
                .origins
                .get(&column.id)
                .is_some_and(|it| !it.identities.is_empty());
            if is_numbered && names.get(&column.name.to_lowercase()) == Some(&column.name) {
                column.name = format!("{}_{}", column.name, column.id);
            }
            if let Some(name) = names.insert(column.name.to_lowercase(), column.name.clone()) {
                return Err(format!(
                    "SQL cannot tell the field {name:?} from the column {:?}",
                    column.name
                ));
            }
        }
        Ok(())
    }
}
