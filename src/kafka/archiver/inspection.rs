//! Finds the head that a partition is restored from, and what the store lacks of it.

use futures::{StreamExt, TryStreamExt};
use ottla_base::ids::{PartitionId, PartitionIndex, TopicId};
use ottla_bucket::names::{ObjectName, partition_directory};
use ottla_bucket::series::{Selection, Series, select_head};
use ottla_bucket::verifier::Verifier;
use ottla_bucket::{Bucket, StoreError};
use ottla_state::archive::{ArchiveKind, Head, Revision};
use ottla_state::metadata::names::is_internal;
use ottla_state::metadata::storage::{
    DeletedTopic, Loss, PartitionSet, RestoreOutcome, RestorePlan,
};
use ottla_state::metadata::{ClusterMetadata, Topic};
use ottla_state::topic_config::{TopicConfig, tiering};

use crate::cluster_backup::Backup;
use crate::environment::{has_archive, is_uploaded};

pub(crate) const CONCURRENT_CHECKS: usize = 64;
/// The number of partitions that a refusal names.
const NAMED_MAX: usize = 10;

/// Returns the plan for a topic of `metadata`, whose cluster owned `generation`.
pub(crate) fn plan_of(
    metadata: &ClusterMetadata,
    topic: &Topic,
    config: &TopicConfig,
    as_of: Option<i64>,
    generation: u32,
) -> RestorePlan {
    let (storage, history) = (metadata.storage(), metadata.storage().history());
    let mut archived = history.archived(topic.id).cloned();
    let ignores_others = archived.is_some() && !has_archive(config) && !is_internal(&topic.name);
    let mut inherited = PartitionSet::default();
    if let Some((restore, source)) = storage.restore_of(topic.id).zip(history.plan(topic.id)) {
        for partition in (0..restore.partitions).map(PartitionIndex) {
            let result = restore.finished.get(&partition);
            inherited.set(
                partition,
                result.is_none_or(|it| it.outcome != RestoreOutcome::NoBackup),
            );
            // A restored partition has records from before its first head.
            let has_records =
                result.map_or(source.archived.contains(partition), |it| it.start < it.end);
            if has_records && is_uploaded(config) && !is_internal(&topic.name) {
                archived.get_or_insert_default().set(partition, true);
            }
        }
    }
    let is_taken_over = history
        .ownership
        .as_ref()
        .is_some_and(|it| it.upgraded_from.is_none());
    RestorePlan {
        inherited,
        taken_over_in: if is_taken_over { generation } else { 0 },
        as_of,
        ignores_others,
        archived: archived.unwrap_or_default(),
        is_tiered: config.tiering.is_enabled,
        heads: history.heads(topic.id).cloned().unwrap_or_default(),
    }
}

/// Returns the definition of a deleted topic, and its plan.
pub(crate) fn plan_of_deleted(
    id: TopicId,
    deleted: &DeletedTopic,
    as_of: Option<i64>,
) -> (Topic, RestorePlan) {
    // Only the number of replicas matters.
    let replicas = vec![Default::default(); deleted.replicas as usize];
    let topic = Topic {
        id,
        name: deleted.name.clone(),
        partitions: vec![replicas; deleted.partitions as usize],
        configs: deleted.configs.clone(),
    };
    let plan = RestorePlan {
        as_of,
        ignores_others: deleted.is_contested,
        archived: deleted.archived.clone(),
        is_tiered: tiering::is_enabled(&deleted.configs),
        heads: deleted.heads.clone(),
        ..RestorePlan::default()
    };
    (topic, plan)
}

/// Returns the topics of a cluster restore, with their plans.
pub(crate) fn plans(backup: &Backup, as_of: Option<i64>) -> Vec<(&Topic, RestorePlan)> {
    let plan = |it: &Topic| {
        plan_of(
            &backup.metadata,
            it,
            &backup.topic_config(&it.configs),
            as_of,
            backup.name.generation,
        )
    };
    backup
        .metadata
        .restorable_topics()
        .map(|it| (it, plan(it)))
        .collect()
}

/// What the store has of a partition.
#[derive(Default)]
pub(crate) struct Inspection {
    pub(crate) head: Option<(Revision, Head)>,
    pub(crate) loss: Loss,
}

/// Selects a head by its time, unless the source had abandoned that head in a take-over.
async fn select(
    bucket: &Bucket,
    id: PartitionId,
    plan: &RestorePlan,
) -> Result<Selection<Head>, StoreError> {
    let selection = select_head(
        bucket,
        id,
        plan.as_of,
        plan.heads.get(&id.partition.0).copied(),
    )
    .await?;
    let generation = plan.taken_over_in;
    let selected = selection.found.as_ref().map(|it| it.0);
    let Some(selected) = selected.filter(|it| plan.as_of.is_some() && it.generation < generation)
    else {
        return Ok(selection);
    };
    let own = Series::heads(id)
        .list(
            bucket,
            Some(Revision {
                generation,
                ..Revision::default()
            }),
        )
        .await?;
    let Some(oldest) = own.first() else {
        return Ok(selection);
    };
    let later = select_head(bucket, id, plan.as_of, Some(oldest.revision)).await?;
    let earlier = later.found.as_ref().and_then(|it| it.1.obsolete.as_ref());
    Ok(
        match earlier.is_some_and(|it| it.heads.contains(selected)) {
            true => selection,
            false => Selection {
                is_too_new: true,
                ..later
            },
        },
    )
}

/// Reads the head that `plan` selects. Does not verify its objects.
pub(crate) async fn read_head(
    bucket: &Bucket,
    id: PartitionId,
    plan: &RestorePlan,
) -> Result<Inspection, StoreError> {
    let is_required = plan.is_tiered || plan.archived.contains(id.partition);
    if plan.ignores_others && !is_required {
        return Ok(Inspection::default());
    }
    let selection = select(bucket, id, plan).await?;
    let is_superseded =
        |generation| generation < plan.taken_over_in && !plan.inherited.contains(id.partition);
    let found = selection.found.as_ref();
    if !is_required
        && (selection.is_too_new || found.is_some_and(|it| is_superseded(it.0.generation)))
    {
        return Ok(Inspection::default());
    }
    let head = selection
        .found
        .filter(|it| it.1.kind() != ArchiveKind::None);
    let directory = partition_directory(id);
    let problem = match (selection.damage, &head) {
        (Some(damage), Some(_)) => Some(format!("{damage}, so an older backup is used")),
        (Some(damage), None) => Some(format!("{damage}, so no records can be restored")),
        (None, Some(_)) if selection.is_too_new => {
            Some("no backup of that time is kept, so a later one is used".to_owned())
        }
        (None, Some((_, head))) => head.is_partial.then(|| {
            format!(
                "it was itself restored from a backup, and only its offsets below {} had been uploaded again: restore its source",
                head.end()
            )
        }),
        (None, None) => {
            let has_objects = |names: Vec<String>| {
                names
                    .iter()
                    .any(|it| matches!(ObjectName::parse(it), Some(ObjectName::Row(author, _)) if !is_superseded(author.generation)))
            };
            let is_missing = is_required || has_objects(bucket.list(&directory, None).await?);
            is_missing.then(|| {
                format!("its head ({directory}/head-*) is missing, so no records can be restored")
            })
        }
    };
    Ok(Inspection {
        head,
        loss: Loss {
            head: problem,
            ..Loss::default()
        },
    })
}

/// Like [`read_head`], but also compares the manifest with the store. From `deep_from` on, it checks
/// the CRCs instead.
pub(crate) async fn inspect(
    bucket: &Bucket,
    id: PartitionId,
    plan: &RestorePlan,
    deep_from: Option<i64>,
) -> Result<Inspection, StoreError> {
    let mut inspection = read_head(bucket, id, plan).await?;
    while let Some((_, head)) = &inspection.head {
        let (verifier, rows, end) = (
            Verifier { bucket, id },
            &head.manifest.rows,
            head.manifest.end,
        );
        let mut lost = match deep_from {
            None => {
                let mut lost = verifier
                    .check_sizes(rows, head.log_start..end)
                    .await?
                    .missing;
                lost.insert_all(&verifier.probe(rows, head.log_start..end).await?);
                lost
            }
            Some(from) => {
                verifier
                    .check_crcs(rows, head.log_start.max(from)..end, usize::MAX)
                    .await?
                    .0
            }
        };
        if lost.is_empty() {
            break;
        }
        // Retention or a rebuild in a live source may have deleted the objects.
        let began_at = head.manifest.began_at;
        inspection = read_head(bucket, id, plan).await?;
        if let Some((_, newer)) = inspection
            .head
            .as_ref()
            .filter(|it| it.1.manifest.began_at == began_at)
        {
            lost.remove(0..newer.log_start);
            inspection.loss.offsets = lost;
            inspection.loss.is_tiered = plan.is_tiered && newer.kind() == ArchiveKind::Tiered;
            break;
        }
    }
    Ok(inspection)
}

/// Describes what the store lacks of each partition of `topics`.
pub(crate) async fn find_losses(
    bucket: &Bucket,
    topics: &[(&Topic, RestorePlan)],
    is_deep: bool,
) -> Result<Vec<String>, StoreError> {
    let mut partitions = Vec::new();
    for (at, (topic, _)) in topics.iter().enumerate() {
        partitions.extend(
            (0..)
                .take(topic.partitions.len())
                .map(|it| (at, PartitionIndex(it))),
        );
    }
    let check = |(at, partition): (usize, PartitionIndex)| async move {
        let (topic, plan) = &topics[at];
        let id = PartitionId {
            topic: topic.id,
            partition,
        };
        let loss = inspect(bucket, id, plan, is_deep.then_some(0))
            .await?
            .loss
            .describe();
        Ok::<_, StoreError>(loss.map(|loss| format!("{}-{}: {loss}", topic.name, partition.0)))
    };
    let checks = futures::stream::iter(partitions)
        .map(check)
        .buffered(CONCURRENT_CHECKS);
    let losses: Vec<_> = checks.try_collect().await?;
    Ok(losses.into_iter().flatten().collect())
}

/// Joins the first `losses`.
pub(crate) fn summarize(mut losses: Vec<String>) -> String {
    let more = losses.split_off(NAMED_MAX.min(losses.len())).len();
    losses.extend((more > 0).then(|| format!("and {more} more partitions")));
    losses.join("; ")
}

/// Fails with the first `losses`, and the way to go on, unless there are none.
pub(crate) fn refuse_losses(losses: Vec<String>) -> Result<(), String> {
    if losses.is_empty() {
        return Ok(());
    }
    Err(format!(
        "the backup is incomplete, so nothing was changed: {}. Put the objects back if you can, or \
         check their storage class and encryption key. To restore the rest, add --accept-loss",
        summarize(losses)
    ))
}
