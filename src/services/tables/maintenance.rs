//! Merges small files, expires snapshots and rows, and drops tables.

pub(crate) mod merge;
pub(crate) mod rows;
pub(crate) mod snapshots;
mod sweep;

use std::sync::Arc;

use futures::future::try_join_all;
use ottla_admin_client::tables::TableState;
use ottla_state::metadata::Record;
use ottla_state::tables::TableChange;

use crate::catalog::Loaded;
use crate::commit::{Change, Removed};
use crate::envelope;
use crate::environment::{Environment, View};
use crate::error::{Error, Result};
use crate::iceberg::metadata::Update;
use crate::messages::Request;
use crate::progress::{Identity, Progress};
use crate::{peers, standing};

/// Returns the change that gives a table to `identity`, without rows. Its earlier snapshots expire
/// as usual, and its rounds go on, so that a paused committer's work stays obsolete.
pub(crate) fn emptying(identity: Identity, earlier: Progress) -> Result<Change> {
    let columns = envelope::add_to(&earlier.columns.untyped())?.columns;
    let progress = Progress {
        identity,
        round: earlier.round,
        positions: Default::default(),
        columns,
    };
    Ok(Change {
        operation: "overwrite",
        added: Vec::new(),
        removed: Removed::Everything,
        progress,
    })
}

/// Deletes a table that the operator has dropped. Another owner's table is only forgotten.
pub(crate) async fn drop_table(environment: &Arc<Environment>, view: &View) -> Result<()> {
    // The last committer may still upload a merged file.
    let context = &environment.context;
    let brokers = context.controller.read(|metadata| {
        let all = metadata.brokers().map(|it| it.0);
        Vec::from_iter(all.filter(|it| *it != context.broker && metadata.tables().has_feature(*it)))
    });
    let alive = brokers
        .into_iter()
        .filter(|it| context.node.is_reported_alive(*it));
    try_join_all(Vec::from_iter(
        alive.map(|it| peers::call::<()>(environment, it, view, Request::Finish)),
    ))
    .await?;

    let (name, identity) = (&view.name, environment.identity(view));
    let loaded = environment.load(name).await?;
    // The table may be newer than this broker's metadata.
    environment.catch_up().await?;
    if environment
        .view(name)
        .is_none_or(|it| it.table != view.table)
    {
        return Ok(());
    }
    if let Some(loaded) = loaded {
        match standing::owned(
            &loaded.metadata,
            &identity,
            &environment.warehouse.location(name),
        ) {
            Ok(progress) => {
                erase(
                    environment,
                    name,
                    loaded,
                    emptying(
                        Identity {
                            since: 0,
                            ..identity
                        },
                        progress,
                    )?,
                )
                .await?
            }
            Err(error) if error.state == TableState::Foreign => {}
            Err(error) => return Err(error),
        }
    }
    let dropped = Record::Table(TableChange::Dropped(name.clone(), view.table.since));
    environment.change(&|_| vec![dropped.clone()]).await
}

async fn erase(
    environment: &Environment,
    name: &str,
    loaded: Loaded,
    emptying: Change,
) -> Result<()> {
    let interrupted = || Error::failed("another commit has interrupted the drop");
    let empty = environment
        .commit(name, loaded, &emptying)
        .await?
        .ok_or_else(interrupted)?
        .loaded;
    let current = empty.metadata.current().map(|it| it.snapshot_id);
    let earlier = empty
        .metadata
        .snapshots
        .iter()
        .map(|it| it.snapshot_id)
        .filter(|it| Some(*it) != current);
    let updates = vec![Update::RemoveSnapshots {
        snapshot_ids: earlier.collect(),
    }];
    let last = environment
        .update(name, &empty, updates)
        .await?
        .ok_or_else(interrupted)?;
    sweep::run(environment, name, &last.metadata).await?;
    environment.remove(name, &last).await
}
