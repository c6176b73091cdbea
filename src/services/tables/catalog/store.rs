//! The store as a catalog: a commit creates the next metadata file with a conditional PUT.

use bytes::Bytes;
use ottla_bucket::{PutMode, StoreError};

use super::loaded::Loaded;
use crate::environment::Environment;
use crate::error::Result;
use crate::iceberg::metadata::Metadata;
use crate::warehouse::Warehouse;

/// The number of earlier metadata files that stay, for readers that were given their names.
const VERSIONS_KEPT: u64 = 100;

fn name_of(warehouse: &Warehouse, table: &str, version: u64) -> String {
    format!(
        "{}/metadata/v{version}.metadata.json",
        warehouse.directory(table)
    )
}

/// Returns the versions in ascending order.
async fn list(warehouse: &Warehouse, table: &str) -> Result<Vec<u64>> {
    let directory = format!("{}/metadata", warehouse.directory(table));
    let listed = warehouse.bucket.list_all(&directory, None).await?;
    let version = |name: &str| {
        name.strip_prefix('v')?
            .strip_suffix(".metadata.json")?
            .parse()
            .ok()
    };
    let mut versions = Vec::from_iter(listed.iter().filter_map(|it| version(&it.name)));
    versions.sort_unstable();
    Ok(versions)
}

pub(super) async fn load(warehouse: &Warehouse, table: &str) -> Result<Option<Loaded>> {
    let (mut version, mut found) = (list(warehouse, table).await?.pop(), None);
    // A listing may lack the newest files.
    loop {
        let next = version.unwrap_or(1);
        let name = name_of(warehouse, table, next);
        match warehouse.bucket.get(&name, None).await {
            Ok(json) => (version, found) = (Some(next + 1), Some((json, name, next))),
            Err(StoreError::NotFound(_)) if found.is_some() || version.is_none() => break,
            Err(error) => return Err(error.into()),
        }
    }
    (found.map(|(json, name, version)| Loaded::parse(json, warehouse.url_of(&name), version)))
        .transpose()
}

pub(super) async fn write(
    environment: &Environment,
    table: &str,
    mut metadata: Metadata,
    version: u64,
) -> Result<Option<Loaded>> {
    let warehouse = &environment.warehouse;
    metadata.last_updated_ms = metadata.last_updated_ms.max(environment.now());
    let json = Bytes::from(serde_json::to_vec(&metadata).expect("all keys are strings"));
    let name = name_of(warehouse, table, version);
    match warehouse.put(&name, json.clone(), PutMode::Create).await {
        Err(StoreError::Exists(_)) => return Ok(None),
        outcome => outcome?,
    }
    // After a long pause, the name may have been free only because that version was deleted.
    let versions = list(warehouse, table).await?;
    if versions.last() > Some(&version) {
        return Ok(None);
    }
    point_to(warehouse, table, version).await?;
    let oldest = version.saturating_sub(VERSIONS_KEPT);
    delete(
        warehouse,
        table,
        versions.into_iter().filter(|it| *it < oldest),
    )
    .await?;
    Ok(Some(Loaded {
        metadata,
        json,
        metadata_location: warehouse.url_of(&name),
        version,
    }))
}

fn hint_name(warehouse: &Warehouse, table: &str) -> String {
    format!("{}/metadata/version-hint.text", warehouse.directory(table))
}

/// Writes the hint. A delayed write could replace a later one, so it then looks again.
async fn point_to(warehouse: &Warehouse, table: &str, mut version: u64) -> Result<()> {
    loop {
        let hint = version.to_string().into();
        warehouse
            .put(&hint_name(warehouse, table), hint, PutMode::Overwrite)
            .await?;
        match list(warehouse, table).await?.pop() {
            Some(newest) if newest > version => version = newest,
            _ => return Ok(()),
        }
    }
}

/// Corrects the hint, which a committer may have failed to write.
pub(super) async fn repair_hint(warehouse: &Warehouse, table: &str, version: u64) -> Result<()> {
    let hint = StoreError::unless_bad(
        warehouse
            .bucket
            .get(&hint_name(warehouse, table), None)
            .await,
    )?;
    match hint.is_some_and(|it| it == version.to_string()) {
        true => Ok(()),
        false => point_to(warehouse, table, version).await,
    }
}

async fn delete(
    warehouse: &Warehouse,
    table: &str,
    versions: impl Iterator<Item = u64>,
) -> Result<()> {
    let names = Vec::from_iter(versions.map(|it| name_of(warehouse, table, it)));
    warehouse.delete(&names).await
}

pub(super) async fn delete_before(warehouse: &Warehouse, table: &str, version: u64) -> Result<()> {
    let versions = list(warehouse, table).await?;
    delete(
        warehouse,
        table,
        versions.into_iter().filter(|it| *it < version),
    )
    .await
}
