//! Reads a table from a copy of its store, as a query engine would.

use std::collections::BTreeMap;

use bytes::Bytes;
use parquet::data_type::{ByteArrayType, Int32Type, Int64Type};

use crate::columns::PARTITION;
use crate::error::{Error, Result};
use crate::file::read_column;
use crate::iceberg::manifest;
use crate::iceberg::metadata::Metadata;

/// A row's partition, offset and undecoded value.
pub type Row = (i32, i64, Option<Vec<u8>>);

/// Returns the rows of the newest version of the table in `directory`, after checking that all its
/// snapshots have their files. `objects` are by name.
///
/// # Errors
/// Names a file that is missing or unreadable.
pub fn read(objects: &BTreeMap<String, Bytes>, directory: &str) -> Result<Vec<Row>, String> {
    read_rows(objects, directory).map_err(|it| it.message)
}

fn read_rows(objects: &BTreeMap<String, Bytes>, directory: &str) -> Result<Vec<Row>> {
    let prefix = format!("{directory}/metadata/v");
    let version = |name: &str| {
        name.strip_prefix(&prefix)?
            .strip_suffix(".metadata.json")?
            .parse::<u64>()
            .ok()
    };
    let Some((_, json)) = objects
        .iter()
        .filter_map(|it| Some((version(it.0)?, it.1)))
        .max()
    else {
        return Ok(Vec::new());
    };
    let metadata: Metadata = serde_json::from_slice(json).map_err(Error::failed)?;
    let get = |url: &str| {
        let name = url
            .strip_prefix(&metadata.location)
            .map(|it| format!("{directory}{it}"));
        name.and_then(|it| objects.get(&it))
            .ok_or_else(|| Error::failed(format!("{url} is missing")))
    };
    let mut rows = Vec::new();
    for snapshot in &metadata.snapshots {
        for manifest in manifest::read_list(snapshot, get(&snapshot.manifest_list)?)? {
            for entry in manifest.read(get(&manifest.manifest_path)?)? {
                let file = get(&entry.data_file.file_path)?;
                if Some(snapshot) == metadata.current() {
                    let partitions = read_column::<Int32Type>(file, PARTITION)?
                        .into_iter()
                        .flatten();
                    let offsets = read_column::<Int64Type>(file, "_kafka_offset")?
                        .into_iter()
                        .flatten();
                    let values = read_column::<ByteArrayType>(file, "_kafka_value")?.into_iter();
                    let row = |((partition, offset), value): (
                        _,
                        Option<parquet::data_type::ByteArray>,
                    )| {
                        (partition, offset, value.map(|it| it.data().to_vec()))
                    };
                    rows.extend(partitions.zip(offsets).zip(values).map(row));
                }
            }
        }
    }
    rows.sort();
    Ok(rows)
}
