//! Checks that the last backup before a requested time is the one that was current then. The backups
//! after it are the evidence.

use ottla_bucket::series::{Series, StoredRevision};
use ottla_bucket::{Bucket, StoreError};
use ottla_flush::blocking::on_bulk_lane;
use ottla_log::disk::BulkLane;
use ottla_state::metadata::ClusterMetadata;

use crate::cluster_backup::{Backup, decode, read_backup};
use crate::environment::Environment;
use crate::error::{ArchiveError, refused};

/// Reads the backup that was the newest at the time `as_of`, or is now.
pub(crate) async fn read_restore_point(
    environment: &Environment,
    as_of: Option<i64>,
) -> Result<Backup, ArchiveError> {
    let mut backup = read_backup(environment, as_of).await?;
    if let Some(as_of) = as_of {
        let bucket = &environment.bucket()?.retrying();
        let gap = check_restore_point(environment, bucket, &backup, as_of).await?;
        backup.damage = backup.damage.or(gap);
    }
    Ok(backup)
}

/// Returns the restore point that a cluster was restored from, unless that was the newest backup.
pub(crate) fn restored_as_of(metadata: &ClusterMetadata) -> Option<i64> {
    let storage = metadata.storage();
    let mut restored = storage.restores().filter(|(id, it)| it.source.topic == *id);
    restored.find_map(|(id, _)| storage.history().plan(id)?.as_of)
}

async fn first_readable(
    environment: &Environment,
    bucket: &Bucket,
    backups: Vec<&StoredRevision>,
) -> Result<Option<Backup>, ArchiveError> {
    for stored in backups {
        if let Some(body) = StoreError::unless_bad(stored.read(bucket).await)? {
            let name = stored.revision;
            let read = move || decode(name, &body).ok();
            return Ok(on_bulk_lane(&environment.disk, BulkLane::Archive, read).await?);
        }
    }
    Ok(None)
}

/// Fails if the store has nothing of the time `as_of`. Returns the reason if `selected` may be older
/// than the backup of that time.
async fn check_restore_point(
    environment: &Environment,
    bucket: &Bucket,
    selected: &Backup,
    as_of: i64,
) -> Result<Option<String>, ArchiveError> {
    let (series, generation) = (Series::backups(), selected.name.generation);
    let mut later = series.list(bucket, Some(selected.name)).await?;
    later.retain(|it| it.revision > selected.name);
    let (own, others): (Vec<_>, Vec<_>) = later
        .iter()
        .partition(|it| it.revision.generation == generation);
    let successor = first_readable(environment, bucket, others).await?;

    // A later generation's backups may have expired, while `selected` stays as an unknown object.
    let succeeded_at = successor
        .as_ref()
        .and_then(|it| it.metadata.storage().history().first_backup_at);
    if selected.time.0 > as_of
        || !selected.metadata.has_restore_points()
        || succeeded_at.is_some_and(|at| at <= as_of)
    {
        return refused(format!(
            "{} keeps no backup of that time: see `ottla cluster backup --list`",
            bucket.location()
        ));
    }
    let next = first_readable(environment, bucket, own).await?;
    let Some(next) = next.or(successor) else {
        return Ok(None);
    };

    let (storage, history) = (next.metadata.storage(), next.metadata.storage().history());
    let is_restored = storage.restored_from() == selected.metadata.storage().claim();
    let previous = match is_restored {
        true => history
            .backups
            .latest()
            .filter(|it| it.generation == generation)
            .max(),
        false => history.written.map(|it| it.revision),
    };
    let missing = previous.filter(|previous| {
        (previous.generation == generation && *previous > selected.name)
            && later.iter().all(|it| it.revision != *previous)
    });
    let is_inherited = history.backups.contains(selected.name);
    let why = if let Some(missing) = missing {
        StoreError::NotFound(series.path(missing)).to_string()
    } else if !is_inherited && next.name.generation > generation.saturating_add(1) {
        "the backups of the prefix's next owner have been erased".to_owned()
    } else if is_inherited
        && is_restored
        && restored_as_of(&next.metadata).is_some_and(|point| point < as_of)
        && !has_abandoned_heads(environment, bucket, &later).await?
    {
        "a take-over went back to an earlier restore point, and nothing that it abandoned is kept"
            .to_owned()
    } else if is_inherited && !is_restored && next.name.generation > generation {
        // After a recovery from older data, nothing records which backups the cluster had lost.
        "the prefix was taken over after that backup, and later ones may have been erased"
            .to_owned()
    } else {
        return Ok(None);
    };
    Ok(Some(format!(
        "{why}, so the backup that is used may be older than the requested one"
    )))
}

/// Returns whether the newest of `backups` knows of heads that belong to another history.
async fn has_abandoned_heads(
    environment: &Environment,
    bucket: &Bucket,
    backups: &[StoredRevision],
) -> Result<bool, ArchiveError> {
    let newest = first_readable(environment, bucket, backups.iter().rev().collect()).await?;
    Ok(newest.is_some_and(|it| it.metadata.storage().history().contested().next().is_some()))
}
