//! A table's metadata file, and the updates of the REST catalog API.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::columns::PARTITION;

pub(crate) const MAIN: &str = "main";
/// In an update, the schema or the partition spec that was added last.
const LAST_ADDED: i32 = -1;
const FIRST_PARTITION_FIELD: i32 = 1000;

pub(crate) type Properties = BTreeMap<String, String>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case", default)]
pub(crate) struct Metadata {
    pub(crate) format_version: i32,
    pub(crate) table_uuid: String,
    pub(crate) location: String,
    pub(crate) last_sequence_number: i64,
    pub(crate) last_updated_ms: i64,
    pub(crate) last_column_id: i32,
    pub(crate) current_schema_id: i32,
    schemas: Vec<Value>,
    default_spec_id: i32,
    partition_specs: Vec<Spec>,
    last_partition_id: i32,
    pub(crate) properties: Properties,
    #[serde(skip_serializing_if = "Option::is_none")]
    current_snapshot_id: Option<i64>,
    pub(crate) refs: BTreeMap<String, Value>,
    pub(crate) snapshots: Vec<Snapshot>,
    snapshot_log: Vec<Value>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Spec {
    pub(crate) spec_id: i32,
    pub(crate) fields: Vec<PartitionField>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct PartitionField {
    name: String,
    transform: String,
    source_id: i32,
    pub(crate) field_id: i32,
}

impl Spec {
    /// `column` has the Kafka partition, if the table is partitioned by it.
    pub(crate) fn new(spec_id: i32, column: Option<i32>, field_id: i32) -> Self {
        let field = column.map(|source_id| PartitionField {
            name: PARTITION.to_owned(),
            transform: "identity".to_owned(),
            source_id,
            field_id,
        });
        Self {
            spec_id,
            fields: Vec::from_iter(field),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case", default)]
pub(crate) struct Snapshot {
    pub(crate) snapshot_id: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) parent_snapshot_id: Option<i64>,
    pub(crate) sequence_number: i64,
    pub(crate) timestamp_ms: i64,
    pub(crate) manifest_list: String,
    pub(crate) summary: Properties,
    pub(crate) schema_id: Option<i32>,
}

impl Snapshot {
    pub(crate) fn total(&self, key: &str) -> Option<i64> {
        self.summary.get(key)?.parse().ok()
    }
}

#[derive(Clone, Debug, Serialize)]
#[serde(
    tag = "action",
    rename_all = "kebab-case",
    rename_all_fields = "kebab-case"
)]
pub(crate) enum Update {
    AddSchema {
        schema: Value,
        last_column_id: i32,
    },
    SetCurrentSchema {
        schema_id: i32,
    },
    AddSpec {
        spec: Spec,
    },
    SetDefaultSpec {
        spec_id: i32,
    },
    AddSnapshot {
        snapshot: Snapshot,
    },
    SetSnapshotRef {
        ref_name: &'static str,
        /// The reference, so that a retention that another engine has set on it stays.
        #[serde(flatten)]
        to: Value,
    },
    RemoveSnapshots {
        snapshot_ids: Vec<i64>,
    },
    SetProperties {
        updates: Properties,
    },
    RemoveProperties {
        removals: Vec<String>,
    },
}

fn id_of(schema: &Value) -> i32 {
    schema["schema-id"]
        .as_i64()
        .and_then(|it| it.try_into().ok())
        .unwrap_or(0)
}

impl Metadata {
    /// Returns a table without snapshots.
    pub(crate) fn new(
        table_uuid: String,
        location: String,
        schema: Value,
        last_column_id: i32,
        partition: Option<i32>,
    ) -> Self {
        let unsorted = [
            ("default-sort-order-id", json!(0)),
            ("sort-orders", json!([{"order-id": 0, "fields": []}])),
        ];
        Self {
            format_version: 2,
            table_uuid,
            location,
            last_column_id,
            schemas: vec![schema],
            partition_specs: vec![Spec::new(0, partition, FIRST_PARTITION_FIELD)],
            last_partition_id: FIRST_PARTITION_FIELD - i32::from(partition.is_none()),
            others: unsorted
                .into_iter()
                .map(|(key, value)| (key.to_owned(), value))
                .collect(),
            ..Self::default()
        }
    }

    pub(crate) fn schema(&self) -> &Value {
        let current = self
            .schemas
            .iter()
            .find(|it| id_of(it) == self.current_schema_id);
        current.unwrap_or(&Value::Null)
    }

    /// Returns the spec of [`Spec::new`], even if another engine has made another one the default.
    pub(crate) fn spec(&self, column: Option<i32>) -> Option<&Spec> {
        let field_id = |it: &Spec| it.fields.first().map_or(0, |it| it.field_id);
        (self.partition_specs.iter()).find(|it| **it == Spec::new(it.spec_id, column, field_id(it)))
    }

    pub(crate) fn current(&self) -> Option<&Snapshot> {
        self.snapshots
            .iter()
            .rfind(|it| Some(it.snapshot_id) == self.current_snapshot_id)
    }

    /// Iterates over the current snapshot and those of its ancestors that have not expired.
    pub(crate) fn history(&self) -> impl Iterator<Item = &Snapshot> {
        let by_id = BTreeMap::from_iter(self.snapshots.iter().map(|it| (it.snapshot_id, it)));
        let parent = move |it: &&Snapshot| by_id.get(&it.parent_snapshot_id?).copied();
        std::iter::successors(self.current(), parent).take(self.snapshots.len())
    }

    /// Adds the updates that make `schema` current, and returns the id that it gets.
    pub(crate) fn set_schema(
        &self,
        mut schema: Value,
        last_column_id: i32,
        updates: &mut Vec<Update>,
    ) -> i32 {
        if let Some(schema_id) = self
            .schemas
            .iter()
            .find(|it| it["fields"] == schema["fields"])
            .map(id_of)
        {
            updates.extend(
                (schema_id != self.current_schema_id)
                    .then_some(Update::SetCurrentSchema { schema_id }),
            );
            return schema_id;
        }
        let id = self.schemas.iter().map(id_of).max().unwrap_or(0) + 1;
        schema["schema-id"] = id.into();
        updates.push(Update::AddSchema {
            schema,
            last_column_id,
        });
        updates.push(Update::SetCurrentSchema {
            schema_id: LAST_ADDED,
        });
        id
    }

    /// Adds the updates that make the spec of [`Spec::new`] the default.
    pub(crate) fn set_spec(&self, column: Option<i32>, updates: &mut Vec<Update>) {
        let spec_id = self.spec(column).map_or(LAST_ADDED, |it| it.spec_id);
        if spec_id == LAST_ADDED {
            let id = self
                .partition_specs
                .iter()
                .map(|it| it.spec_id)
                .max()
                .unwrap_or(0)
                + 1;
            let spec = Spec::new(id, column, self.last_partition_id + 1);
            updates.push(Update::AddSpec { spec });
        }
        updates.push(Update::SetDefaultSpec { spec_id });
    }

    /// Adds the updates that make `snapshot` current.
    pub(crate) fn set_snapshot(&self, snapshot: Snapshot, updates: &mut Vec<Update>) {
        let mut to = self
            .refs
            .get(MAIN)
            .cloned()
            .unwrap_or_else(|| json!({"type": "branch"}));
        to["snapshot-id"] = snapshot.snapshot_id.into();
        updates.push(Update::AddSnapshot { snapshot });
        updates.push(Update::SetSnapshotRef { ref_name: MAIN, to });
    }

    /// Does what a REST catalog would do.
    pub(crate) fn apply(&mut self, update: Update) {
        match update {
            Update::AddSchema {
                schema,
                last_column_id,
            } => {
                self.schemas.push(schema);
                self.last_column_id = self.last_column_id.max(last_column_id);
            }
            Update::SetCurrentSchema {
                schema_id: LAST_ADDED,
            } => {
                self.current_schema_id = self.schemas.last().map_or(0, id_of);
            }
            Update::SetCurrentSchema { schema_id } => self.current_schema_id = schema_id,
            Update::AddSpec { spec } => {
                self.last_partition_id = spec
                    .fields
                    .last()
                    .map_or(self.last_partition_id, |it| it.field_id);
                self.partition_specs.push(spec);
            }
            Update::SetDefaultSpec {
                spec_id: LAST_ADDED,
            } => {
                self.default_spec_id = self.partition_specs.last().map_or(0, |it| it.spec_id);
            }
            Update::SetDefaultSpec { spec_id } => self.default_spec_id = spec_id,
            Update::AddSnapshot { snapshot } => {
                self.last_sequence_number = snapshot.sequence_number;
                self.last_updated_ms = self.last_updated_ms.max(snapshot.timestamp_ms);
                self.snapshots.push(snapshot);
            }
            Update::SetSnapshotRef { ref_name, to } => {
                self.current_snapshot_id = to["snapshot-id"].as_i64();
                let time = self.current().map(|it| it.timestamp_ms);
                (self.snapshot_log)
                    .push(json!({"snapshot-id": self.current_snapshot_id, "timestamp-ms": time}));
                self.refs.insert(ref_name.to_owned(), to);
            }
            Update::RemoveSnapshots { snapshot_ids } => {
                self.snapshots
                    .retain(|it| !snapshot_ids.contains(&it.snapshot_id));
                (self.snapshot_log)
                    .retain(|entry| !snapshot_ids.iter().any(|it| entry["snapshot-id"] == *it));
            }
            Update::SetProperties { updates } => self.properties.extend(updates),
            Update::RemoveProperties { removals } => {
                self.properties.retain(|key, _| !removals.contains(key))
            }
        }
    }
}
