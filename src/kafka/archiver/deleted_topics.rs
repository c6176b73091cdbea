//! Deletes the objects of deleted topics, and finds the directories of unknown topics.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_base::ids::{PartitionId, RaftIndex, Term, TopicId};
use ottla_bucket::names::{HEAD, TOPICS, topic_directory};
use ottla_bucket::{Bucket, LIST_PAGE, StoreError};
use ottla_state::metadata::storage::{HistoryChange, StorageChange, TopicChange};
use ottla_state::metadata::{ClusterMetadata, Record};
use tokio::time::{Instant, timeout_at};

use crate::cluster_backup::{leader_term, leads_in, newest_name, retry_pause};
use crate::environment::Environment;
use crate::error::ArchiveError;
use crate::requests::Outcome;
use crate::settings::time_left;

const TASK: &str = "deleted topics";
/// The maximum number of topics that one round empties and one entry forgets.
const TOPICS_PER_ROUND: usize = 1000;
/// The longest time between two checks for a backup without the deleted topics.
const BACKUP_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// A deleted topic, and the index of the entry that added its tombstone.
type Tombstone = (TopicId, RaftIndex);

/// Returns the tombstones whose objects may be deleted. A copy in progress still reads its source.
fn tombstones(controller: &ClusterMetadata) -> Vec<Tombstone> {
    let storage = controller.storage();
    let is_free = |it: &Tombstone| {
        storage.claim().is_some()
            && !storage.is_being_copied(it.0)
            && !storage.history().keeps(it.0)
    };
    storage.deleted_topics().filter(is_free).collect()
}

/// Commits the expiry of the deleted topics that have been kept for long enough. Returns when the
/// next one is due.
async fn expire_topics(environment: &Environment) -> Result<Option<Instant>, ArchiveError> {
    let (now, expiry_time) = (environment.clock.now().0, environment.clock.expiry_time().0);
    let decide = |metadata: &ClusterMetadata| {
        let (storage, mut records, mut next) = (metadata.storage(), Vec::new(), None::<Duration>);
        for (id, topic) in storage
            .history()
            .deleted_topics()
            .filter(|_| storage.claim().is_some())
        {
            let Some(deleted_at) = topic.deleted_at else {
                return (vec![HistoryChange::DeletionsNoticed(now).into()], None);
            };
            let config = environment
                .controller
                .topic_config(metadata, &topic.configs);
            let left = time_left(
                deleted_at,
                environment.keep_deleted(metadata, Some(&config)),
                expiry_time,
            );
            if !left.is_zero() {
                next = Some(next.map_or(left, |next| next.min(left)));
            } else if !storage.is_being_copied(id) && records.len() < TOPICS_PER_ROUND {
                records.push(HistoryChange::of_topic(id, TopicChange::Expired(())).into());
                // The directory becomes unknown, because another history has objects in it.
                let removed = Record::Storage(StorageChange::TombstoneRemoved(id));
                records.extend(topic.is_contested.then_some(removed));
            }
        }
        (records, next)
    };
    let (records, next) = environment.controller.read(decide);
    if !records.is_empty() {
        // A copy that let a topic expire would disagree with the backup that it later takes over.
        if !records.contains(&HistoryChange::DeletionsNoticed(now).into()) {
            environment.bucket()?.generation().await?;
        }
        environment.change(|it| Ok(decide(it))).await?;
    }
    Ok(next.map(|left| Instant::now() + left))
}

/// Counts the objects of a topic's directory, and with a `generation` deletes them. Heads go first,
/// so that none ever names a missing object.
pub(crate) async fn empty_directory(
    bucket: &Bucket,
    generation: Option<u32>,
    directory: &str,
    outcome: &mut Outcome,
) -> Result<(), StoreError> {
    for only_heads in [true, false] {
        let mut after: Option<String> = None;
        loop {
            let mut page = bucket.list(directory, after.as_deref()).await?;
            if page.is_empty() && after.is_none() {
                return Ok(());
            }
            let names = page.iter().filter(|name| name.contains(HEAD) == only_heads);
            let names: Vec<_> = names.map(|name| format!("{directory}/{name}")).collect();
            if let Some(generation) = generation {
                bucket.delete(generation, &names).await?;
            }
            outcome.add_objects(&names);
            if page.len() < LIST_PAGE {
                break;
            }
            after = page.pop();
        }
    }
    Ok(())
}

/// The progress of the controller leader. A new leader starts again with the first pass.
#[derive(Default)]
struct TopicCleaner {
    /// When the second pass is due, for each topic that has had its first.
    second_passes: BTreeMap<Tombstone, Instant>,
}

impl TopicCleaner {
    /// Makes the passes that are due. Returns when to call it again, if there is work left.
    async fn round(
        &mut self,
        environment: &Environment,
        term: Term,
    ) -> Result<Option<Instant>, ArchiveError> {
        let (mut due, now) = (environment.controller.read(tombstones), Instant::now());
        self.second_passes
            .retain(|it, _| due.binary_search(it).is_ok());
        due.retain(|it| self.second_passes.get(it).is_none_or(|at| *at <= now));
        if due.is_empty() {
            return Ok(self.second_passes.values().min().copied());
        }

        // A restore must not find a topic whose objects are gone. Only a backup of this term is
        // certain not to be followed by one of an earlier state.
        let bucket = environment.bucket()?;
        let generation = bucket.generation().await?;
        let backup = newest_name(bucket).await?;
        let backup = backup.filter(|it| (it.generation, it.term) == (generation, term.0));
        due.retain(|(_, deleted)| backup.is_some_and(|it| it.number >= deleted.0));
        due.truncate(TOPICS_PER_ROUND);
        if due.is_empty() {
            let pause = environment
                .settings
                .backup_interval
                .min(BACKUP_POLL_INTERVAL);
            return Ok(Some(Instant::now() + pause));
        }

        let mut finished = Vec::new();
        for tombstone in due {
            let is_deleted = environment
                .controller
                .read(|it| it.storage().is_deleted(tombstone.0));
            if !is_deleted || !leads_in(environment, term) {
                break;
            }
            if environment.flaws.has(Flaw::TombstoneRemovedEarly) {
                finished.push(tombstone.0);
                continue;
            }
            let directory = topic_directory(tombstone.0);
            empty_directory(
                bucket,
                Some(generation),
                &directory,
                &mut Outcome::default(),
            )
            .await?;
            // A PUT that was in flight when the topic was deleted may still arrive.
            let second_pass = Instant::now() + environment.settings.cleanup_interval;
            if *self.second_passes.entry(tombstone).or_insert(second_pass) <= now {
                finished.push(tombstone.0);
            }
        }
        if !finished.is_empty() {
            remove_tombstones(environment, &finished).await?;
        }
        Ok(Some(now))
    }
}

async fn remove_tombstones(environment: &Environment, ids: &[TopicId]) -> Result<(), ArchiveError> {
    let decide = |_: &ClusterMetadata| {
        let changes = ids.iter().copied().map(StorageChange::TombstoneRemoved);
        Ok::<_, String>((changes.map(Record::Storage).collect(), ()))
    };
    environment.change(decide).await
}

/// Empties the directories of deleted topics while this broker is the controller leader.
pub(crate) async fn run(environment: &Environment) {
    let controller = &environment.controller;
    let (mut decided, mut cleaner) = (controller.decided(), TopicCleaner::default());
    let mut failures = 0_u32;
    // Until the next round is due, only a new term or a change to the tombstones matters.
    let relevant = || {
        let storage = controller.read(|it| it.storage().revision());
        (controller.group().term(), storage)
    };
    loop {
        let seen = relevant();
        let outcome = match leader_term(environment).await {
            Some(term) => {
                async {
                    let expiry = expire_topics(environment).await?;
                    Ok::<_, ArchiveError>(
                        cleaner
                            .round(environment, term)
                            .await?
                            .into_iter()
                            .chain(expiry)
                            .min(),
                    )
                }
                .await
            }
            None => Ok(None),
        };
        let next = outcome.map_err(|error| error.to_string());
        environment.report(TASK, next.clone().map(drop));
        failures = if next.is_ok() {
            0
        } else {
            failures.saturating_add(1)
        };
        let next = next.unwrap_or_else(|_| Some(Instant::now() + retry_pause(failures - 1)));

        let changed = async {
            while relevant() == seen {
                if decided.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        };
        match next {
            Some(next) => drop(timeout_at(next, changed).await),
            None => changed.await,
        }
    }
}

/// Returns the directories of partitions that only another history has added to a topic.
pub(crate) fn unknown_partitions(metadata: &ClusterMetadata) -> Vec<PartitionId> {
    let contested = metadata.storage().history().contested();
    contested
        .filter(|id| {
            metadata.replicas(*id).is_none() && !metadata.storage().is_being_copied(id.topic)
        })
        .collect()
}

/// Returns whether a directory under `topics/` belongs to a topic or a tombstone.
pub(crate) fn is_known(metadata: &ClusterMetadata, id: TopicId) -> bool {
    let storage = metadata.storage();
    metadata.topic_by_id(id).is_some() || storage.is_deleted(id) || storage.is_being_copied(id)
}

/// Lists the unknown directories under `topics/`. Anyone with access to the bucket may have chosen
/// the names.
pub(crate) async fn unknown_directories(
    environment: &Environment,
) -> Result<Vec<String>, ArchiveError> {
    let mut found = environment.bucket()?.subdirectories(TOPICS).await?;
    let controller = &environment.controller;
    found.retain(|name| {
        !TopicId::parse(name).is_some_and(|id| controller.read(|it| is_known(it, id)))
    });
    Ok(found)
}
