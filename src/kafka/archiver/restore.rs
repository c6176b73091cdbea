//! Fills a restoring partition from the object store (decision 30).
//!
//! A step keeps nothing in memory for the next one. It resumes at the committed log end offset, so
//! any leader can take it.

mod appender;
mod offsets;
mod replay;

use std::convert::Infallible;
use std::sync::Arc;

use ottla_base::ids::{Offset, PartitionId, Term, Timestamp};
use ottla_bucket::ArchiveView;
use ottla_bucket::series::Series;
use ottla_controller::handle::Unavailable;
use ottla_replica::{ReadFailure, Replica};
use ottla_state::archive::{
    ArchiveCommand, ArchiveKind, Head, LedgerChange, Restoration, RestoreTarget,
};
use ottla_state::metadata::storage::{
    HistoryChange, Loss, RestoreOutcome, RestorePlan, RestoreSource, RestoredPartition,
    StorageChange, TopicChange,
};
use ottla_state::metadata::{ClusterMetadata, CoordinatorKind, Record};
use ottla_state::partition::Command;

use self::appender::Appender;
use crate::environment::{self, Environment};
use crate::error::ArchiveError;
use crate::inspection::{Inspection, inspect, read_head};
use crate::leader::Leader;
use crate::rewrite;

/// What a step of a restore has achieved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RestoreProgress {
    /// The next step can follow at once.
    More,
    /// The restore waits for the controller, for other partitions, or for the source's uploads.
    Waiting,
    /// The controller knows that the partition is restored.
    Finished,
}

/// Takes the next step of a partition's restore, as its leader in `term`.
///
/// # Errors
/// [`ArchiveError::Other`] means that the restore cannot go on until an operator acts.
pub(crate) async fn step(
    environment: &Environment,
    replica: &Arc<Replica>,
    term: Term,
    source: RestoreSource,
) -> Result<RestoreProgress, ArchiveError> {
    let leader = Leader {
        environment,
        replica: Arc::clone(replica),
        term,
    };
    let (state, _) = leader.state();
    if let Some(restored) = &state.restored {
        return report(&leader, restored).await;
    }
    if must_wait(&leader) {
        return Ok(RestoreProgress::Waiting);
    }

    let (bucket, id, plan) = (
        &environment.bucket()?.retrying(),
        source_partition(&leader, source),
        plan(&leader),
    );
    if source.flushes && has_archive(environment, source) && state.restore_target.is_none() {
        let head = read_head(bucket, id, &plan).await?.head;
        if head.is_none_or(|it| it.1.flushed_for < source.requested.0) {
            return Ok(RestoreProgress::Waiting);
        }
    }
    let Inspection { head, loss } = match state.restore_target {
        None => inspect(bucket, id, &plan, None).await?,
        Some(_) => read_head(bucket, id, &plan).await?,
    };
    record_loss(&leader, loss).await?;
    let Some((revision, head)) = head else {
        if let Some(target) = state.restore_target {
            return Err(shrunk(target.end));
        }
        let empty = Restoration::of_offsets(0, log_end(&leader).0);
        return finish(&leader, empty, -1, RestoreOutcome::NoBackup).await;
    };

    // Only the first target counts. The entry also settles the appends of a step that has failed.
    let is_own = source.topic == replica.id().topic;
    let proposed = RestoreTarget {
        end: head.end(),
        is_tiered: is_own
            && head.kind() == ArchiveKind::Tiered
            && replica.config().tiering.is_enabled,
    };
    leader
        .commit(ArchiveCommand::RestoreStarted(proposed))
        .await?;
    let config = replica.config();
    let continues = is_own && (replica.coordinates() || environment::has_archive(&config));
    if continues && state.ledger.is_none() {
        // The heads up to the restored one are this history's now, and expire like its own.
        let mut inherited = head.obsolete.clone().unwrap_or_default().heads;
        let heads = Series::heads(id)
            .list(bucket, None)
            .await?
            .into_iter()
            .map(|it| it.revision);
        heads
            .filter(|it| it.generation == revision.generation && *it < revision)
            .for_each(|it| inherited.insert(it));
        for head in Vec::from_iter([revision].into_iter().chain(inherited.latest())) {
            leader.record(LedgerChange::BeginHead(head)).await?;
        }
    }
    let (state, log_start) = leader.state();
    let target = state.restore_target.unwrap_or(proposed);
    if state.restored.is_some() {
        Ok(RestoreProgress::More)
    } else if head.end() < target.end {
        Err(shrunk(target.end))
    } else if replica.coordinates() {
        offsets::append(&leader, head, log_end(&leader)).await?;
        let restoration = Restoration::of_offsets(log_start.0, log_end(&leader).0);
        finish(&leader, restoration, -1, RestoreOutcome::Restored).await
    } else if target.is_tiered {
        adopt(&leader, &head).await
    } else {
        copy(&leader, source, &head, Offset(target.end)).await
    }
}

fn log_end(leader: &Leader<'_>) -> Offset {
    leader.replica.watermarks().high_watermark
}

fn shrunk(end: i64) -> ArchiveError {
    ArchiveError::Other(format!(
        "the archive that is being restored no longer reaches offset {end}: put its objects back, \
         or delete the topic that is being filled from it"
    ))
}

/// Group offsets go last, because they are limited to what their partitions have.
fn must_wait(leader: &Leader<'_>) -> bool {
    let (controller, topic) = (&leader.environment.controller, leader.replica.id().topic);
    let name = controller.topic_name(topic);
    let kind = name.as_deref().and_then(CoordinatorKind::of_topic);
    let has_offsets = matches!(kind, Some(CoordinatorKind::Group));
    controller.read(|metadata| {
        let storage = metadata.storage();
        storage.is_restoring_metadata() || (has_offsets && storage.has_pending_except(topic))
    })
}

/// Returns whether the source's configs give it an archive. Otherwise it never writes a head.
fn has_archive(environment: &Environment, source: RestoreSource) -> bool {
    let controller = &environment.controller;
    let config = controller.read(|metadata| {
        let topic = metadata.topic_by_id(source.topic)?;
        Some(controller.topic_config(metadata, &topic.configs))
    });
    config.is_some_and(|it| environment::has_archive(&it))
}

fn source_partition(leader: &Leader<'_>, source: RestoreSource) -> PartitionId {
    PartitionId {
        topic: source.topic,
        partition: leader.replica.id().partition,
    }
}

fn plan(leader: &Leader<'_>) -> RestorePlan {
    let (controller, topic) = (&leader.environment.controller, leader.replica.id().topic);
    controller.read(|it| {
        it.storage()
            .history()
            .plan(topic)
            .map(|it| it.of(leader.replica.id().partition))
            .unwrap_or_default()
    })
}

fn known_loss(leader: &Leader<'_>) -> Loss {
    let (controller, id) = (&leader.environment.controller, leader.replica.id());
    controller.read(|it| it.storage().history().loss(id).cloned().unwrap_or_default())
}

/// Adds to what the restore reports as lost, before it goes on without that. Returns whether this
/// broker did not know all of it.
async fn record_loss(leader: &Leader<'_>, loss: Loss) -> Result<bool, ArchiveError> {
    let (Some(_), id, known) = (loss.describe(), leader.replica.id(), known_loss(leader)) else {
        return Ok(false);
    };
    let change = leader.environment.change(|metadata| {
        let before = metadata.storage().history().loss(id);
        let mut all = before.cloned().unwrap_or_default();
        all.offsets.insert_all(&loss.offsets);
        all.is_tiered = loss.is_tiered;
        all.head = all.head.or_else(|| loss.head.clone());
        let is_news = all != known;
        let record = (Some(&all) != before)
            .then(|| HistoryChange::of_partition(id, TopicChange::Lost(all)).into());
        Ok((Vec::from_iter(record), is_news))
    });
    change.await
}

/// Spans a tiered archive's offsets with empty batches, and continues the archive.
async fn adopt(leader: &Leader<'_>, head: &Head) -> Result<RestoreProgress, ArchiveError> {
    let (from, end) = (log_end(leader).0, head.end());
    // With an older head, the empty batches beyond its end would replace archived records.
    if end < from || head.kind() != ArchiveKind::Tiered {
        return Err(shrunk(from));
    }
    let mut appender = Appender::new(leader);
    appender.append(rewrite::fillers(from..end)).await?;
    appender.settle().await?;

    let restoration = head.restoration(head.log_start, end, true);
    let newest = head.manifest.max_timestamp();
    finish(leader, restoration, newest, RestoreOutcome::Restored).await
}

/// Replays the next records below `target`, and ends the restore after the last one.
async fn copy(
    leader: &Leader<'_>,
    source: RestoreSource,
    head: &Head,
    target: Offset,
) -> Result<RestoreProgress, ArchiveError> {
    let replay = replay::Replay {
        leader,
        view: ArchiveView {
            id: source_partition(leader, source),
            manifest: head.manifest.clone(),
        },
        source_start: Offset(head.log_start),
        until: source.until,
        lost: known_loss(leader).offsets,
    };
    let is_complete = match replay.append(log_end(leader)..target).await {
        // Retention or a rebuild in a live source may have deleted the object.
        Err(ArchiveError::Store(error)) if error.is_bad_object() => {
            let (bucket, from) = (&leader.environment.bucket()?.retrying(), log_end(leader).0);
            let newest = read_head(bucket, replay.view.id, &plan(leader)).await?.head;
            let has_moved = newest.is_some_and(|(_, it)| {
                it.log_start > head.log_start || it.manifest.began_at != head.manifest.began_at
            });
            if !has_moved {
                let loss = inspect(bucket, replay.view.id, &plan(leader), Some(from))
                    .await?
                    .loss;
                record_loss(leader, loss)
                    .await?
                    .then_some(())
                    .ok_or(error)?;
            }
            return Ok(RestoreProgress::More);
        }
        outcome => outcome?,
    };

    let (log_start, end) = (leader.state().1, log_end(leader));
    let start = log_start.max(replay.source_start).min(end);
    if !is_complete {
        // Not left to the last step, because a tiered copy cannot upload a range without records.
        if start > log_start {
            leader.commit_command(&Command::LogStart(start)).await?;
        }
        return Ok(RestoreProgress::More);
    }

    let newest = leader.replica.max_timestamp(start, end).await;
    let newest = newest.map_err(|failure| match failure {
        ReadFailure::Log(error) => ArchiveError::from(error),
        ReadFailure::Stopped(error) => error.into(),
        ReadFailure::Store(error) => error.into(),
    })?;
    let newest = newest.map_or(-1, |record| record.timestamp.0);
    let (restoration, outcome) = if source.topic == leader.replica.id().topic {
        let config = leader.replica.config();
        let adopts = head.kind() == ArchiveKind::Compacted
            && (config.compact && config.is_backed_up)
            && replay.lost.is_empty()
            && end.0 == head.end();
        (
            head.restoration(start.0, end.0, adopts),
            RestoreOutcome::Restored,
        )
    } else {
        let outcome = match head.manifest.compaction {
            Some(compaction) if end.0 < compaction.most_cleaned => RestoreOutcome::Compacted,
            _ => RestoreOutcome::Restored,
        };
        (Restoration::of_offsets(start.0, end.0), outcome)
    };
    finish(leader, restoration, newest, outcome).await
}

/// Commits the end of the restore. The next step reports it, so that clients need not wait for that.
async fn finish(
    leader: &Leader<'_>,
    mut restoration: Restoration,
    newest: i64,
    outcome: RestoreOutcome,
) -> Result<RestoreProgress, ArchiveError> {
    (restoration.newest, restoration.outcome) = (newest, outcome as u32);
    leader.commit(ArchiveCommand::Restored(restoration)).await?;
    Ok(RestoreProgress::More)
}

async fn report(
    leader: &Leader<'_>,
    restored: &Restoration,
) -> Result<RestoreProgress, ArchiveError> {
    let others = [RestoreOutcome::NoBackup, RestoreOutcome::Compacted];
    let outcome = others.into_iter().find(|it| *it as u32 == restored.outcome);
    let result = RestoredPartition {
        start: Offset(restored.log_start),
        end: Offset(restored.end),
        newest: Timestamp(restored.newest),
        outcome: outcome.unwrap_or(RestoreOutcome::Restored),
    };
    let id = leader.replica.id();
    let decide = |metadata: &ClusterMetadata| {
        let storage = metadata.storage();
        let is_pending = storage.pending_restore(id).is_some();
        if is_pending && storage.is_restoring_metadata() {
            return Ok::<_, Infallible>((Vec::new(), RestoreProgress::Waiting));
        }
        let record = Record::Storage(StorageChange::PartitionRestored(id, result));
        let records = Vec::from_iter(is_pending.then_some(record));
        Ok((records, RestoreProgress::Finished))
    };
    let progress = leader.environment.controller.change(decide).await;
    progress.map_err(|_| Unavailable.into())
}
