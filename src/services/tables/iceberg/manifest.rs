//! Manifests, which list data files, and manifest lists. Bytes are strings of the characters 0 to 255.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::avro;
use super::metadata::{Snapshot, Spec};
use crate::error::{Error, Result};

pub(crate) const EXISTING: i32 = 0;
pub(crate) const ADDED: i32 = 1;
pub(crate) const DELETED: i32 = 2;
/// The name of the only partition field in the manifests that Ottla writes.
const PARTITION: &str = crate::columns::PARTITION;

pub(crate) fn to_text(bytes: &[u8]) -> String {
    bytes.iter().map(|it| char::from(*it)).collect()
}

/// A column's id with a statistic.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Pair<T> {
    pub(crate) key: i32,
    pub(crate) value: T,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Statistics {
    pub(crate) value_counts: Option<Vec<Pair<i64>>>,
    pub(crate) null_value_counts: Option<Vec<Pair<i64>>>,
    pub(crate) lower_bounds: Option<Vec<Pair<String>>>,
    pub(crate) upper_bounds: Option<Vec<Pair<String>>>,
}

impl Statistics {
    /// Returns the bounds of a column of 64-bit integers, and whether it may have nulls.
    pub(crate) fn range(&self, column: i32) -> Option<(i64, i64, bool)> {
        let bound = |bounds: &Option<Vec<Pair<String>>>| {
            let text = &bounds.iter().flatten().find(|it| it.key == column)?.value;
            let bytes: Option<Vec<u8>> = text.chars().map(|it| it.try_into().ok()).collect();
            Some(i64::from_le_bytes(bytes?.try_into().ok()?))
        };
        let mut nulls = self.null_value_counts.iter().flatten();
        let has_no_nulls = nulls.any(|it| (it.key, it.value) == (column, 0));
        Some((
            bound(&self.lower_bounds)?,
            bound(&self.upper_bounds)?,
            !has_no_nulls,
        ))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct DataFile {
    #[serde(default)]
    content: i32,
    pub(crate) file_path: String,
    file_format: String,
    partition: Map<String, Value>,
    pub(crate) record_count: i64,
    pub(crate) file_size_in_bytes: u64,
    #[serde(flatten)]
    pub(crate) statistics: Statistics,
}

impl DataFile {
    /// `partition` is the Kafka partition, if the table is partitioned by it.
    pub(crate) fn new(
        file_path: String,
        partition: Option<i32>,
        rows: i64,
        bytes: u64,
        statistics: Statistics,
    ) -> Self {
        Self {
            content: 0,
            file_path,
            file_format: "PARQUET".to_owned(),
            partition: Map::from_iter(partition.map(|it| (PARTITION.to_owned(), it.into()))),
            record_count: rows,
            file_size_in_bytes: bytes,
            statistics,
        }
    }

    pub(crate) fn partition(&self) -> Option<i32> {
        self.partition.get(PARTITION)?.as_i64()?.try_into().ok()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Entry {
    pub(crate) status: i32,
    pub(crate) snapshot_id: Option<i64>,
    pub(crate) sequence_number: Option<i64>,
    pub(crate) file_sequence_number: Option<i64>,
    pub(crate) data_file: DataFile,
}

/// An entry of a manifest list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Manifest {
    pub(crate) manifest_path: String,
    manifest_length: u64,
    pub(crate) partition_spec_id: i32,
    content: i32,
    sequence_number: i64,
    min_sequence_number: i64,
    added_snapshot_id: i64,
    #[serde(alias = "added_data_files_count")]
    added_files_count: i64,
    #[serde(alias = "existing_data_files_count")]
    existing_files_count: i64,
    #[serde(alias = "deleted_data_files_count")]
    deleted_files_count: i64,
    added_rows_count: i64,
    existing_rows_count: i64,
    deleted_rows_count: i64,
    partitions: Option<Vec<PartitionSummary>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
struct PartitionSummary {
    contains_null: bool,
    contains_nan: Option<bool>,
    lower_bound: Option<String>,
    upper_bound: Option<String>,
}

impl Manifest {
    /// Describes a manifest that `snapshot` adds.
    pub(crate) fn new(
        path: String,
        bytes: usize,
        entries: &[Entry],
        spec: &Spec,
        snapshot: &Snapshot,
    ) -> Self {
        let sum = |status, of: fn(&Entry) -> i64| {
            entries
                .iter()
                .filter(|it| it.status == status)
                .map(of)
                .sum()
        };
        let rows = |status| sum(status, |it| it.data_file.record_count);
        let live = entries.iter().filter(|it| it.status != DELETED);
        let partitions = || entries.iter().filter_map(|it| it.data_file.partition());
        let summary = |_| PartitionSummary {
            contains_null: partitions().count() < entries.len(),
            contains_nan: Some(false),
            lower_bound: partitions().min().map(|it| to_text(&it.to_le_bytes())),
            upper_bound: partitions().max().map(|it| to_text(&it.to_le_bytes())),
        };
        Self {
            manifest_path: path,
            manifest_length: bytes as u64,
            partition_spec_id: spec.spec_id,
            content: 0,
            sequence_number: snapshot.sequence_number,
            min_sequence_number: live
                .filter_map(|it| it.sequence_number)
                .min()
                .unwrap_or(snapshot.sequence_number),
            added_snapshot_id: snapshot.snapshot_id,
            added_files_count: sum(ADDED, |_| 1),
            existing_files_count: sum(EXISTING, |_| 1),
            deleted_files_count: sum(DELETED, |_| 1),
            added_rows_count: rows(ADDED),
            existing_rows_count: rows(EXISTING),
            deleted_rows_count: rows(DELETED),
            partitions: Some(spec.fields.iter().map(summary).collect()),
        }
    }

    /// Returns whether it lists data files, and not another engine's delete files.
    pub(crate) const fn has_data(&self) -> bool {
        self.content == 0
    }

    pub(crate) const fn live_files(&self) -> i64 {
        self.added_files_count + self.existing_files_count
    }

    pub(crate) const fn live_rows(&self) -> i64 {
        self.added_rows_count + self.existing_rows_count
    }

    /// Returns the live entries of the manifest's `file`, as a later manifest would have them.
    pub(crate) fn read(&self, file: &[u8]) -> Result<Vec<Entry>> {
        let mut entries: Vec<Entry> =
            avro::read(file).map_err(|why| unreadable(&self.manifest_path, why))?;
        entries.retain(|it| it.status != DELETED);
        if (file.len() as u64, Ok(entries.len()))
            != (self.manifest_length, self.live_files().try_into())
        {
            return Err(unreadable(
                &self.manifest_path,
                "it differs from its manifest list",
            ));
        }
        for entry in &mut entries {
            entry.status = EXISTING;
            entry.snapshot_id.get_or_insert(self.added_snapshot_id);
            entry.sequence_number.get_or_insert(self.sequence_number);
            entry
                .file_sequence_number
                .get_or_insert(self.sequence_number);
        }
        Ok(entries)
    }
}

fn unreadable(path: &str, why: impl std::fmt::Display) -> Error {
    Error::failed(format!("cannot read {path}: {why}"))
}

pub(crate) fn read_list(snapshot: &Snapshot, file: &[u8]) -> Result<Vec<Manifest>> {
    let list: Vec<Manifest> =
        avro::read(file).map_err(|why| unreadable(&snapshot.manifest_list, why))?;
    let files: i64 = list
        .iter()
        .filter(|it| it.has_data())
        .map(Manifest::live_files)
        .sum();
    match snapshot
        .total("total-data-files")
        .is_none_or(|it| it == files)
    {
        true => Ok(list),
        false => Err(unreadable(
            &snapshot.manifest_list,
            "it differs from its snapshot",
        )),
    }
}

fn required(id: i32, name: &str, kind: impl Into<Value>) -> Value {
    json!({"name": name, "type": kind.into(), "field-id": id})
}

fn optional(id: i32, name: &str, kind: impl Into<Value>) -> Value {
    json!({"name": name, "type": ["null", kind.into()], "default": null, "field-id": id})
}

fn record(name: &str, fields: &[Value]) -> Value {
    json!({"type": "record", "name": name, "fields": fields})
}

fn by_column(id: i32, name: &str, key_id: i32, kind: &str) -> Value {
    let pair = [
        required(key_id, "key", "int"),
        required(key_id + 1, "value", kind),
    ];
    let items = record(&format!("k{key_id}_v{}", key_id + 1), &pair);
    optional(
        id,
        name,
        json!({"type": "array", "logicalType": "map", "items": items}),
    )
}

/// Encodes a manifest. `schema` is the table's.
pub(crate) fn write(entries: &[Entry], schema: &Value, spec: &Spec) -> Result<Bytes> {
    let partition = Vec::from_iter(
        spec.fields
            .iter()
            .map(|it| optional(it.field_id, PARTITION, "int")),
    );
    let data_file = [
        required(134, "content", "int"),
        required(100, "file_path", "string"),
        required(101, "file_format", "string"),
        required(102, "partition", record("r102", &partition)),
        required(103, "record_count", "long"),
        required(104, "file_size_in_bytes", "long"),
        by_column(109, "value_counts", 119, "long"),
        by_column(110, "null_value_counts", 121, "long"),
        by_column(125, "lower_bounds", 126, "bytes"),
        by_column(128, "upper_bounds", 129, "bytes"),
    ];
    let entry = [
        required(0, "status", "int"),
        optional(1, "snapshot_id", "long"),
        optional(3, "sequence_number", "long"),
        optional(4, "file_sequence_number", "long"),
        required(2, "data_file", record("r2", &data_file)),
    ];
    let metadata = [
        ("schema", schema.to_string()),
        ("schema-id", schema["schema-id"].to_string()),
        ("partition-spec", json!(spec.fields).to_string()),
        ("partition-spec-id", spec.spec_id.to_string()),
        ("format-version", "2".to_owned()),
        ("content", "data".to_owned()),
    ];
    avro::write(
        &record("manifest_entry", &entry).to_string(),
        &metadata,
        entries,
    )
    .map_err(Error::failed)
}

pub(crate) fn write_list(manifests: &[Manifest], snapshot: &Snapshot) -> Result<Bytes> {
    let summary = [
        required(509, "contains_null", "boolean"),
        optional(518, "contains_nan", "boolean"),
        optional(510, "lower_bound", "bytes"),
        optional(511, "upper_bound", "bytes"),
    ];
    let summaries = json!({"type": "array", "items": record("r508", &summary), "element-id": 508});
    let manifest = [
        required(500, "manifest_path", "string"),
        required(501, "manifest_length", "long"),
        required(502, "partition_spec_id", "int"),
        required(517, "content", "int"),
        required(515, "sequence_number", "long"),
        required(516, "min_sequence_number", "long"),
        required(503, "added_snapshot_id", "long"),
        required(504, "added_files_count", "int"),
        required(505, "existing_files_count", "int"),
        required(506, "deleted_files_count", "int"),
        required(512, "added_rows_count", "long"),
        required(513, "existing_rows_count", "long"),
        required(514, "deleted_rows_count", "long"),
        optional(507, "partitions", summaries),
    ];
    let metadata = [
        ("snapshot-id", snapshot.snapshot_id.to_string()),
        (
            "parent-snapshot-id",
            json!(snapshot.parent_snapshot_id).to_string(),
        ),
        ("sequence-number", snapshot.sequence_number.to_string()),
        ("format-version", "2".to_owned()),
    ];
    avro::write(
        &record("manifest_file", &manifest).to_string(),
        &metadata,
        manifests,
    )
    .map_err(Error::failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_is_read_back_only_if_it_is_whole() {
        let bound = |number: i64| {
            Some(vec![Pair {
                key: 3,
                value: to_text(&number.to_le_bytes()),
            }])
        };
        let statistics = Statistics {
            lower_bounds: bound(-200),
            upper_bounds: bound(i64::MAX),
            ..Default::default()
        };
        let entry = |status| Entry {
            status,
            snapshot_id: Some(i64::MAX),
            sequence_number: Some(1),
            file_sequence_number: Some(1),
            data_file: DataFile::new("s3://b/é".to_owned(), Some(7), 2, 3, statistics.clone()),
        };
        let (spec, mut snapshot) = (Spec::new(0, Some(1), 1000), Snapshot::default());
        let entries = [vec![entry(ADDED); 99], vec![entry(DELETED)]].concat();
        let file = write(&entries, &json!({}), &spec).unwrap();
        let manifest = Manifest::new("m".to_owned(), file.len(), &entries, &spec, &snapshot);
        assert_eq!(manifest.read(&file), Ok(vec![entry(EXISTING); 99]));
        assert_eq!(statistics.range(3), Some((-200, i64::MAX, true)));
        assert!((0..file.len()).all(|length| manifest.read(&file[..length]).is_err()));

        let list = write_list(std::slice::from_ref(&manifest), &snapshot).unwrap();
        assert_eq!(read_list(&snapshot, &list), Ok(vec![manifest]));
        (snapshot.summary).insert("total-data-files".to_owned(), "100".to_owned());
        assert!(read_list(&snapshot, &list).is_err());
    }
}
