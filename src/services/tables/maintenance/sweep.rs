//! Deletes the files that no snapshot can ever have: those of expired snapshots, and of failed rounds.
//!
//! The evidence is the table itself. Only the commit of a file's round can add it, so a file of a
//! committed round that no snapshot has is dead. Nothing is deleted unless every manifest was read.

use std::collections::BTreeSet;

use ottla_base::flaws::Flaw;
use ottla_bucket::LIST_PAGE;

use crate::environment::Environment;
use crate::error::Result;
use crate::iceberg::metadata::{Metadata, Snapshot};
use crate::progress::Progress;
use crate::warehouse::FileName;

/// Another engine may spell a URL differently, and Ottla's names are unique without it.
fn file_name(path: &str) -> String {
    path.rsplit('/').next().unwrap_or(path).to_owned()
}

async fn add_files(
    environment: &Environment,
    snapshot: &Snapshot,
    live: &mut BTreeSet<String>,
) -> Result<()> {
    live.insert(file_name(&snapshot.manifest_list));
    for manifest in environment.manifests(Some(snapshot)).await? {
        if live.insert(file_name(&manifest.manifest_path)) {
            let entries = environment.entries(&manifest).await?;
            live.extend(entries.iter().map(|it| file_name(&it.data_file.file_path)));
        }
    }
    Ok(())
}

/// Returns false if an earlier snapshot is unreadable. That is no failure, so that a rebuild ends one.
pub(super) async fn run(
    environment: &Environment,
    table: &str,
    metadata: &Metadata,
) -> Result<bool> {
    let (warehouse, round) = (&environment.warehouse, Progress::read(metadata)?.round);
    let mut live = BTreeSet::new();
    for snapshot in &metadata.snapshots {
        match add_files(environment, snapshot, &mut live).await {
            Err(_) if metadata.current() != Some(snapshot) => return Ok(false),
            outcome => outcome?,
        }
    }

    let is_committed =
        |it: FileName<'_>| it.round <= round || environment.has_flaw(Flaw::TableSweepUnfenced);
    for directory in warehouse.file_directories(table, &metadata.table_uuid) {
        let mut after = None;
        loop {
            let mut page = warehouse.bucket.list(&directory, after.as_deref()).await?;
            let unused = page
                .iter()
                .filter(|it| !live.contains(*it))
                .map(|it| format!("{directory}/{it}"));
            warehouse
                .delete(&Vec::from_iter(
                    unused.filter(|it| FileName::of(it).is_some_and(is_committed)),
                ))
                .await?;
            if page.len() < LIST_PAGE {
                break;
            }
            after = page.pop();
        }
    }
    Ok(true)
}
