//! Finds the directories in which the store is ahead of the metadata that a cluster continues from.

use futures::{StreamExt, TryStreamExt};
use ottla_base::ids::{PartitionId, PartitionIndex, TopicId};
use ottla_bucket::names::{TOPICS, topic_directory};
use ottla_bucket::series::{Series, newest_head};
use ottla_bucket::{Bucket, StoreError};
use ottla_state::metadata::names::is_internal;
use ottla_state::metadata::storage::{HistoryChange, StorageChange, TopicChange};
use ottla_state::metadata::{ClusterMetadata, Record};

use crate::cluster_backup::{Backup, newest_name};
use crate::deleted_topics::is_known;
use crate::environment::has_archive;
use crate::inspection::CONCURRENT_CHECKS;

pub(crate) fn user_topics(metadata: &ClusterMetadata) -> Vec<TopicId> {
    metadata
        .topics()
        .filter(|it| !is_internal(&it.name))
        .map(|it| it.id)
        .collect()
}

/// Lists the partitions of `topics` that have a directory.
pub(crate) async fn stored_partitions(
    bucket: &Bucket,
    topics: Vec<TopicId>,
) -> Result<Vec<PartitionId>, StoreError> {
    let list = |topic: TopicId| async move {
        let names = bucket.subdirectories(&topic_directory(topic)).await?;
        let indexes = names
            .iter()
            .filter_map(|it| it.parse().ok())
            .filter(|it| *it >= 0)
            .map(PartitionIndex);
        Ok(Vec::from_iter(
            indexes.map(|partition| PartitionId { topic, partition }),
        ))
    };
    futures::stream::iter(topics)
        .map(list)
        .buffered(CONCURRENT_CHECKS)
        .try_concat()
        .await
}

/// Returns the change that keeps a directory from being emptied with its topic. The partition's
/// leader reverts it if it finds only its own heads.
pub(crate) fn mark(id: PartitionId) -> HistoryChange {
    HistoryChange::of_partition(id, TopicChange::Contested(true))
}

/// Lists the directories that may have heads which a restore from `backup` does not continue.
pub(crate) async fn left_by_restore(
    bucket: &Bucket,
    backup: &Backup,
    as_of: Option<i64>,
) -> Result<Vec<PartitionId>, StoreError> {
    let metadata = &backup.metadata;
    let mut ids = stored_partitions(bucket, user_topics(metadata)).await?;
    ids.retain(|id| {
        let topic = metadata.replicas(*id).and(metadata.topic_by_id(id.topic));
        as_of.is_some()
            || metadata.storage().history().is_contested(*id)
            || !topic.is_some_and(|it| has_archive(&backup.topic_config(&it.configs)))
    });
    Ok(ids)
}

/// Returns the records that spare the directories of deleted topics, if the previous owner still
/// had the topic, or deleted it separately.
pub(crate) fn spare_deleted_topics(
    metadata: &ClusterMetadata,
    previous: &ClusterMetadata,
) -> Vec<Record> {
    let deleted_at =
        |it: &ClusterMetadata, id| Some(it.storage().history().deleted_topic(id)?.deleted_at);
    let spare = |(id, _)| {
        let (own, other) = (deleted_at(metadata, id), deleted_at(previous, id));
        let differs = previous.topic_by_id(id).is_some() || (other.is_some() && other != own);
        differs.then(|| match own {
            Some(_) => HistoryChange::of_topic(id, TopicChange::Contested(true)).into(),
            None => Record::Storage(StorageChange::TombstoneRemoved(id)),
        })
    };
    metadata
        .storage()
        .deleted_topics()
        .filter_map(spare)
        .collect()
}

/// Describes a topic whose records were backed up by the time `as_of` and after `backup`, the newest,
/// which lacks the topic.
pub(crate) async fn find_later_topic(
    bucket: &Bucket,
    backup: &Backup,
    as_of: Option<i64>,
) -> Result<Option<String>, StoreError> {
    let names = bucket.subdirectories(TOPICS).await?;
    let mut topics: Vec<_> = names.iter().filter_map(|it| TopicId::parse(it)).collect();
    topics.retain(|id| !is_known(&backup.metadata, *id));
    for id in stored_partitions(bucket, topics).await? {
        let mut heads = Series::heads(id).list(bucket, None).await?.into_iter();
        let newest = heads.rfind(|it| as_of.is_none() || it.time <= as_of);
        if newest.is_some_and(|it| {
            it.revision.generation >= backup.name.generation && it.time > Some(backup.time.0)
        }) && newest_head(bucket, id)
            .await?
            .is_some_and(|it| it.end() > it.log_start)
        {
            // A live owner may have backed up its metadata in the meantime.
            let is_newest = newest_name(bucket).await? == Some(backup.name);
            let directory = topic_directory(id.topic);
            return Ok(is_newest.then(|| format!("{directory} has records, but the backup of the metadata that defines their topic is missing")));
        }
    }
    Ok(None)
}
