//! Turns records into the rows of a file. It blocks, so it runs on the tables' own threads.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use ottla_schema::Schema;
use ottla_schema::framing::{Framed, SchemaRef, VALUE_HEADER};
use ottla_schema::typed::Layout;

use super::records::{Chunk, Record};
use super::schemas::Registry;
use crate::columns::Columns;
use crate::envelope::{self, Envelope};
use crate::error::{Error, Result};
use crate::file::{EncodedFile, FileWriter, Plan, Rows};

/// The number of schemas and of plans that an encoder keeps.
const CACHED_MAX: usize = 64;
/// As a row, a value may take this many times its size, and [`ROW_BYTES_BASE`].
const ROW_FACTOR: usize = 16;
const ROW_BYTES_BASE: usize = 1 << 20;
const ERROR_BYTES_MAX: usize = 1_000;

/// How the values of one schema become rows.
struct Binding {
    id: i32,
    schema: Arc<Schema>,
    layout: Layout,
    plan: Plan,
}

enum Value<'a> {
    /// A tombstone, or a value of a topic without schemas.
    Untyped,
    Typed(Arc<Binding>, &'a [u8]),
    Bad(String),
    /// The table must get the proposed columns first.
    Early,
}

/// A binding, or the reason why there can be none. `None` if the table lacks columns for it.
type Bound = Result<Option<Arc<Binding>>, String>;

pub(super) struct Encoder {
    columns: Columns,
    registry: Registry,
    schemas: BTreeMap<SchemaRef, Result<(i32, Arc<Schema>), String>>,
    /// By schema id and message indexes.
    bindings: BTreeMap<(i32, Vec<i32>), Bound>,
    /// `None` if another engine has dropped one of its columns.
    envelope: Option<Plan>,
    rows: Rows,
    file: FileWriter,
    file_bytes: usize,
    pub(super) proposal: Option<Columns>,
    /// Set when a record cannot be written before the proposal is committed.
    pub(super) needs_columns: bool,
    pub(super) bad_records: i64,
    pub(super) last_error: Option<String>,
}

/// Inserts into a cache, which starts again when it is full.
fn remember<K: Ord, V: Clone>(cache: &mut BTreeMap<K, V>, key: K, value: V) -> V {
    if cache.len() == CACHED_MAX {
        cache.clear();
    }
    cache.entry(key).or_insert(value).clone()
}

impl Encoder {
    pub(super) fn new(
        columns: Columns,
        proposal: Option<Columns>,
        registry: Registry,
        file_bytes: usize,
    ) -> Result<Self> {
        let (rows, with_envelope) = (Rows::new(&columns), envelope::add_to(&columns)?);
        let has_envelope = with_envelope.columns == columns;
        Ok(Self {
            envelope: has_envelope
                .then(|| rows.plan(&envelope::LAYOUT, &with_envelope.ids, &columns, true)),
            proposal: proposal.or((!has_envelope).then_some(with_envelope.columns)),
            needs_columns: !has_envelope,
            file: FileWriter::new(&columns)?,
            columns,
            registry,
            schemas: BTreeMap::new(),
            bindings: BTreeMap::new(),
            rows,
            file_bytes,
            bad_records: 0,
            last_error: None,
        })
    }

    pub(super) const fn has_envelope(&self) -> bool {
        self.envelope.is_some()
    }

    /// The size of the largest record that is decompressed.
    pub(super) const fn record_bytes_max(&self) -> usize {
        self.file_bytes
    }

    pub(super) fn is_full(&self) -> bool {
        self.file.bytes() >= self.file_bytes / 4 * 3
    }

    pub(super) fn finish_file(&mut self) -> Result<Option<EncodedFile>> {
        self.file.write(&mut self.rows)?;
        std::mem::replace(&mut self.file, FileWriter::new(&self.columns)?).finish()
    }

    /// Writes the records until one needs other columns or another file. Returns the next offset.
    pub(super) fn write_all(&mut self, partition: i32, chunk: &Chunk) -> Result<i64> {
        chunk.visit(self.record_bytes_max(), |record| {
            self.write(partition, record)
        })
    }

    /// Proposes the columns that a record needs.
    pub(super) fn prepare(&mut self, record: &Record) {
        self.value_of(record);
    }

    pub(super) fn write(&mut self, partition: i32, record: &Record) -> Result<ControlFlow<()>> {
        // One compressed batch can fill many files.
        if self.is_full() {
            return Ok(ControlFlow::Break(()));
        }
        let decoded = match self.value_of(record) {
            Value::Early => return Ok(ControlFlow::Break(())),
            Value::Untyped => Ok(None),
            Value::Bad(why) => Err(why),
            Value::Typed(binding, payload) => {
                self.decode(&binding, payload).map(|()| Some(binding.id))
            }
        };
        let schema_id = decoded.as_ref().ok().copied().flatten();
        if schema_id.is_none() {
            self.rows.fill_with_nulls();
        }
        let error = decoded
            .as_ref()
            .err()
            .map(|it| &it[..it.floor_char_boundary(ERROR_BYTES_MAX)]);
        if let Some(error) = error {
            self.bad_records += 1;
            self.last_error = Some(format!(
                "partition {partition}, offset {}: {error}",
                record.offset
            ));
        }
        let envelope = Envelope {
            partition,
            record,
            schema_id,
            error,
        };
        let plan = self
            .envelope
            .as_ref()
            .expect("nothing is written without it");
        (self.rows.fill(plan, usize::MAX, |it| envelope.visit(it))).map_err(Error::failed)?;
        self.rows.end_row();
        if self.rows.bytes() >= self.file_bytes / 2 {
            self.file.write(&mut self.rows)?;
        }
        Ok(ControlFlow::Continue(()))
    }

    fn decode(
        &mut self,
        Binding {
            id,
            schema,
            layout,
            plan,
        }: &Binding,
        payload: &[u8],
    ) -> Result<(), String> {
        if schema.visiting_bytes(payload) > self.file_bytes {
            return Err(
                "decoding the value needs more memory than tables.memory_bytes allows".to_owned(),
            );
        }
        let bytes_max = (ROW_BYTES_BASE + ROW_FACTOR * payload.len()).min(2 * self.file_bytes);
        let filled = self
            .rows
            .fill(plan, bytes_max, |it| schema.visit(layout, payload, it));
        filled.map_err(|why| format!("the value does not match schema {id}: {why}"))
    }

    fn value_of<'a>(&mut self, record: &'a Record) -> Value<'a> {
        let value = match (&record.damage, record.value.as_deref()) {
            (Some(why), _) => return Value::Bad(why.clone()),
            (_, Some(value)) if self.registry.is_typed => value,
            _ => return Value::Untyped,
        };
        let header = record.headers.iter().rfind(|it| it.key == VALUE_HEADER);
        let Some(framed) = Framed::parse(header.and_then(|it| it.value.as_deref()), value) else {
            return Value::Bad("the value names no schema".to_owned());
        };
        self.typed(framed).unwrap_or_else(Value::Bad)
    }

    fn typed<'a>(&mut self, framed: Framed<'a>) -> Result<Value<'a>, String> {
        let (id, schema) = match self.schemas.get(&framed.schema) {
            Some(known) => known.clone(),
            None => remember(
                &mut self.schemas,
                framed.schema,
                self.registry.find(framed.schema),
            ),
        }?;
        let (message, payload) =
            (framed.split(schema.schema_type() == "PROTOBUF")).map_err(|it| it.to_string())?;
        let key = (id, message);
        let bound = match self.bindings.get(&key) {
            Some(known) => known.clone(),
            None => {
                let bound = self.bind(id, schema, &key.1);
                remember(&mut self.bindings, key, bound)
            }
        };
        let binding = bound.map_err(|why| format!("schema {id} does not fit the table: {why}"))?;
        self.needs_columns |= binding.is_none();
        Ok(binding.map_or(Value::Early, |it| Value::Typed(it, payload)))
    }

    fn bind(&mut self, id: i32, schema: Arc<Schema>, message: &[i32]) -> Bound {
        let layout = schema.layout(message).map_err(|it| it.to_string())?;
        let evolved = self.columns.evolve(&layout, self.registry.source(id))?;
        if evolved.columns == self.columns {
            let plan = self.rows.plan(&layout, &evolved.ids, &self.columns, false);
            return Ok(Some(Arc::new(Binding {
                id,
                schema,
                layout,
                plan,
            })));
        }
        let proposal = self
            .proposal
            .take()
            .or_else(|| self.first_columns(&schema, message));
        // If the proposal conflicts with this schema, the next round finds these records bad.
        let extended = proposal
            .as_ref()
            .and_then(|it| it.evolve(&layout, self.registry.source(id)).ok());
        self.proposal = extended
            .map(|it| it.columns)
            .or(proposal)
            .or(Some(evolved.columns));
        Ok(None)
    }

    /// A table starts with the subject's versions in order, so that it sees each rename. If their
    /// types conflict, the later ones win.
    fn first_columns(&self, met: &Schema, message: &[i32]) -> Option<Columns> {
        if self.columns.is_typed() {
            return None;
        }
        let mut columns = self.columns.clone();
        for id in self.registry.history() {
            let schema = self.registry.find(SchemaRef::Id(id)).ok().map(|it| it.1);
            let same = schema.filter(|it| {
                it.schema_type() == met.schema_type()
                    && it.record_name(message) == met.record_name(message)
            });
            if let Some(layout) = same.and_then(|it| it.layout(message).ok()) {
                let evolve = |it: &Columns| it.evolve(&layout, self.registry.source(id)).ok();
                columns = evolve(&columns)
                    .or_else(|| evolve(&self.columns))
                    .map_or(columns, |it| it.columns);
            }
        }
        Some(columns).filter(|it| *it != self.columns)
    }
}
