//! Makes a cluster the owner of a prefix.

use std::sync::Arc;

use futures::StreamExt;
use ottla_base::ids::{PartitionId, PartitionIndex, TopicId};
use ottla_base::printable::shown;
use ottla_bucket::{Bucket, Owner, StoreError};
use ottla_state::archive::Revision;
use ottla_state::metadata::names::is_internal;
use ottla_state::metadata::storage::StorageChange;
use ottla_state::metadata::{ClusterMetadata, Record};

use crate::cluster_backup::{Backup, read_backup, sync_claim};
use crate::contested::{mark, spare_deleted_topics, stored_partitions, user_topics};
use crate::environment::Environment;
use crate::error::{ArchiveError, refused};
use crate::inspection::{
    CONCURRENT_CHECKS, find_losses, plan_of_deleted, plans, read_head, refuse_losses,
};
use crate::ownership::FENCING_DELAY;

const MARKS_PER_ENTRY: usize = 1000;

/// Reads the newest backup, unless the prefix has none that is readable.
async fn readable_backup(environment: &Environment) -> Result<Option<Backup>, ArchiveError> {
    match read_backup(environment, None).await {
        Err(ArchiveError::Other(_)) => Ok(None),
        backup => backup.map(Some),
    }
}

/// Checks that the backups of this cluster, which keeps its topics, may replace those in the prefix.
pub(crate) async fn check_may_own(
    environment: &Environment,
    bucket: &Bucket,
    owner: Option<&Owner>,
) -> Result<(), ArchiveError> {
    let known = environment.controller.read(|it| {
        let storage = it.storage();
        [storage.claim(), storage.restored_from()]
    });
    let other = match owner {
        Some(owner) if known.contains(&Some(owner.token)) => return Ok(()),
        Some(owner) if !["", bucket.cluster_id()].contains(&&*owner.cluster_id) => {
            owner.cluster_id.clone()
        }
        // An interrupted take-over leaves this cluster's id on the backup of another cluster.
        _ => match readable_backup(environment).await? {
            // A copy of this cluster has another token after its own take-over.
            Some(backup)
                if known[0].is_some()
                    && backup.metadata.cluster_id() == Some(bucket.cluster_id()) =>
            {
                return Ok(());
            }
            Some(backup) if !known.contains(&backup.metadata.storage().claim()) => {
                backup.metadata.cluster_id().unwrap_or_default().to_owned()
            }
            _ => return Ok(()),
        },
    };
    refused(format!(
        "{} has the data of cluster {}, and this cluster has topics that were not restored from \
         it, so a take-over would discard that cluster's backup: restore into a new cluster, or \
         set another storage.url",
        bucket.location(),
        shown(&other)
    ))
}

/// Checks that the store has no topics or records that this cluster has not restored, because its
/// own backups would discard them.
async fn check_drill_is_current(
    environment: &Environment,
    bucket: &Bucket,
) -> Result<(), ArchiveError> {
    if environment
        .controller
        .read(|it| it.storage().has_pending_except(TopicId::ZERO))
    {
        return refused(
            "the restore has not finished: run `ottla cluster restore` to wait for it, and then take over",
        );
    }
    let backup = read_backup(environment, None).await?;
    let live = plans(&backup, None)
        .into_iter()
        .filter(|it| !is_internal(&it.0.name));
    let deleted = backup.metadata.storage().history().deleted_topics();
    let deleted: Vec<_> = deleted
        .filter(|(id, _)| {
            !environment
                .controller
                .read(|it| it.storage().is_deleted(*id))
        })
        .map(|(id, it)| plan_of_deleted(id, it, None))
        .collect();
    let mut ends = Vec::new();
    for (topic, plan) in live.chain(deleted.iter().map(|(topic, plan)| (topic, plan.clone()))) {
        let source = Arc::new((topic.name.clone(), plan));
        for partition in (0..).map(PartitionIndex).take(topic.partitions.len()) {
            let id = PartitionId {
                topic: topic.id,
                partition,
            };
            let restored = environment.controller.read(|it| it.storage().restored(id));
            ends.push((id, Arc::clone(&source), restored.map(|it| it.end.0)));
        }
    }
    let mut checks = futures::stream::iter(ends)
        .map(|(id, source, end)| async move {
            let head = read_head(bucket, id, &source.1).await?.head;
            let is_current = end >= Some(head.map_or(0, |(_, head)| head.end()));
            Ok::<_, ArchiveError>((!is_current).then(|| source.0.clone()))
        })
        .buffer_unordered(CONCURRENT_CHECKS);
    while let Some(outdated) = checks.next().await {
        if let Some(topic) = outdated? {
            return refused(format!(
                "{} has more of topic {topic} than this cluster has restored, which a take-over \
                 would discard: run `ottla cluster restore --take-over` on a new cluster",
                bucket.location()
            ));
        }
    }
    Ok(())
}

/// Makes this cluster the owner without changing its topics.
pub(crate) async fn change_owner(
    environment: &Environment,
    bucket: &Bucket,
    newest: Option<Revision>,
    accepts_loss: bool,
) -> Result<(), ArchiveError> {
    let is_drill = newest.is_some()
        && environment
            .controller
            .read(|it| it.storage().claim().is_none() && it.storage().restored_from().is_some());
    if is_drill {
        check_drill_is_current(environment, bucket).await?;
    }
    if is_drill && !accepts_loss {
        // Tiered records are read from the store, which may have changed since the drill.
        let backup = read_backup(environment, None).await?;
        let mut tiered = plans(&backup, None);
        tiered.retain(|it| it.1.is_tiered);
        let mut losses = find_losses(bucket, &tiered, false).await?;
        losses.extend(environment.controller.read(recorded_losses));
        losses.sort_unstable();
        losses.dedup();
        refuse_losses(losses).or_else(refused)?;
    }
    let token = fence(environment, bucket, newest).await?;
    // The previous owner may have written until its lease ended.
    if is_drill {
        check_drill_is_current(environment, bucket).await?;
    }
    let previous = readable_backup(environment).await?;
    let stored = stored_partitions(bucket, environment.controller.read(user_topics)).await?;
    for ids in stored.chunks(MARKS_PER_ENTRY) {
        environment
            .record(Vec::from_iter(ids.iter().copied().map(mark)))
            .await?;
    }
    environment
        .change(|controller| {
            if controller.storage().is_restoring_metadata() {
                return Err("a restore has started in the meantime".to_owned());
            }
            let changes = [StorageChange::Configured, StorageChange::Claimed(token)];
            let mut records = Vec::from(changes.map(Record::Storage));
            records.extend(
                previous
                    .iter()
                    .flat_map(|it| spare_deleted_topics(controller, &it.metadata)),
            );
            Ok((records, ()))
        })
        .await?;
    sync_claim(environment);
    // A copy of this cluster may have taken over at the same time.
    match bucket.generation().await {
        Err(StoreError::NotOwner(why)) => refused(why),
        _ => Ok(()),
    }
}

/// Describes what this cluster's restore has lacked for good.
fn recorded_losses(metadata: &ClusterMetadata) -> Vec<String> {
    let (storage, history) = (metadata.storage(), metadata.storage().history());
    let mut losses =
        Vec::from_iter(Some(history.metadata_damage.clone()).filter(|it| !it.is_empty()));
    for (topic, restore) in storage.restores().filter(|(id, it)| it.source.topic == *id) {
        let name = metadata.topic_by_id(topic).map_or("", |it| &it.name);
        for &partition in restore.finished.keys() {
            let loss = history
                .loss(PartitionId { topic, partition })
                .filter(|it| it.head.is_some() || !it.is_tiered)
                .and_then(|it| it.describe());
            let advice =
                "this cluster was restored without them, so only a new cluster can get them back";
            losses.extend(loss.map(|loss| format!("{name}-{}: {loss} ({advice})", partition.0)));
        }
    }
    losses
}

/// Creates the next owner generation, waits until the previous owner has stopped writing, and
/// returns the new token.
pub(crate) async fn fence(
    environment: &Environment,
    bucket: &Bucket,
    newest: Option<Revision>,
) -> Result<u64, ArchiveError> {
    let (owners, claim) = (
        bucket.read_owners().await?,
        environment.controller.read(|it| it.storage().claim()),
    );
    let is_unused = owners
        .as_ref()
        .is_some_and(|it| it.newest_lease() == 0 && Some(it.newest.token) != claim);
    let owner = owners.map(|it| it.newest);
    let recorded = environment
        .controller
        .read(|it| it.storage().history().backups.latest().max());
    let (mut used, had_owner) = (
        newest.max(recorded).map_or(0, |it| it.generation),
        owner.is_some(),
    );
    if !had_owner && claim.is_some() {
        // The generation must exceed those of the lost prefix, which only cluster version 11 records.
        used = used.max(u32::try_from(environment.clock.now().0 / 60_000).unwrap_or(0));
    }
    let owner = match owner {
        // Sharing the generation of an earlier or concurrent attempt keeps that attempt valid.
        Some(owner)
            if owner.cluster_id == bucket.cluster_id() && owner.generation > used && is_unused =>
        {
            owner
        }
        owner => {
            let last = owner.map_or(0, |it| it.generation).max(used);
            bucket
                .claim(last.saturating_add(1), environment.random_u64())
                .await?
        }
    };
    if owner.cluster_id == bucket.cluster_id() {
        if had_owner || newest.is_some() {
            tokio::time::sleep(FENCING_DELAY).await;
        }
        if bucket.read_owner().await?.as_ref() == Some(&owner) {
            return Ok(owner.token);
        }
    }
    refused(format!(
        "another cluster took over {} at the same time: stop that cluster, and try again",
        bucket.location()
    ))
}
