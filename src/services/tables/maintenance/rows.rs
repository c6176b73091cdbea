//! Removes the rows that are older than a time, one commit for each request.

use ottla_admin_client::tables::{Expired, TableState};

use super::merge;
use crate::columns::TIMESTAMP;
use crate::commit::{Change, Removed};
use crate::environment::{Environment, View};
use crate::error::{Error, Result};
use crate::runtime::Runtime;
use crate::standing;

/// The number of files that one request rewrites.
const REWRITES_MAX: usize = 4;

pub(crate) async fn expire(
    environment: &Environment,
    view: &View,
    runtime: &Runtime,
    before_ms: i64,
    validate_only: bool,
) -> Result<Expired> {
    let (name, before) = (&view.name, before_ms.saturating_mul(1_000));
    let refused = |why: &str| Err(Error::stopped(TableState::Changed, why));
    if environment.catalog.is_some() {
        return refused(
            "other engines may have rewritten the files of a table in an external catalog: use DELETE in one of them",
        );
    }
    let _turn = runtime.turn.lock().await;
    let loaded = environment.reload(name).await?;
    let progress = standing::owned(
        &loaded.metadata,
        &environment.identity(view),
        &environment.warehouse.location(name),
    )?;
    let (Some(column), true) = (
        progress.columns.id_of(TIMESTAMP),
        progress.identity.is_append,
    ) else {
        return refused(
            "the table has its topic's latest values: write tombstones, or trim the topic",
        );
    };

    let mut outcome = Expired {
        rows: 0,
        is_done: true,
    };
    for manifest in environment.manifests(loaded.metadata.current()).await? {
        let (mut removed, mut partial) = (Vec::new(), Vec::new());
        for file in environment
            .entries(&manifest)
            .await?
            .into_iter()
            .map(|it| it.data_file)
        {
            match file.statistics.range(column) {
                Some((_, newest, false)) if newest < before => removed.push(file),
                Some((oldest, ..)) if oldest < before => partial.push(file),
                _ => {}
            }
        }
        if validate_only || removed.len() + partial.len() == 0 {
            outcome.rows += removed
                .iter()
                .chain(&partial)
                .map(|it| it.record_count)
                .sum::<i64>();
            continue;
        }
        let (table, mut added) = ((&**name, &*loaded.metadata.table_uuid), Vec::new());
        for file in partial.into_iter().take(REWRITES_MAX) {
            added.extend(
                merge::rewrite(
                    environment,
                    table,
                    progress.round + 1,
                    std::slice::from_ref(&file),
                    Some(before),
                )
                .await?,
            );
            removed.push(file);
        }
        let rows = removed
            .iter()
            .map(|it| it.record_count)
            .chain(added.iter().map(|it| -it.record_count))
            .sum();
        let removed = Removed::Files(
            removed.into_iter().map(|it| it.file_path).collect(),
            Some(manifest.manifest_path),
        );
        let change = Change {
            operation: "overwrite",
            added,
            removed,
            progress,
        };
        let committed = environment.commit(name, loaded, &change).await?;
        // The replaced snapshot has to expire, even if the topic is idle.
        runtime.request_round();
        return Ok(Expired {
            rows: committed.map_or(0, |_| rows),
            is_done: false,
        });
    }
    Ok(outcome)
}
