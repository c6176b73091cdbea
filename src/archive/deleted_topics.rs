//! Deletes the objects of deleted topics, and finds the directories of unknown topics.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_base::ids::{RaftIndex, Term, TopicId};
use ottla_controller::handle::ChangeError;
use ottla_state::metadata::storage::StorageChange;
use ottla_state::metadata::{ClusterMetadata, Record};
use ottla_store::names::{HEAD, TOPICS, topic_directory};
use ottla_store::{Bucket, LIST_PAGE, StoreError};
use tokio::time::{Instant, timeout_at};

use crate::cluster_backup::{leader_term, leads_in, newest_name, retry_pause};
use crate::environment::Environment;
use crate::error::ArchiveError;

const TASK: &str = "deleted topics";
/// The maximum number of topics that one round empties and one entry forgets.
const TOPICS_PER_ROUND: usize = 1000;
/// The longest time between two checks for a backup without the deleted topics.
const BACKUP_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of requests of one search for unknown directories.
const SEARCH_REQUESTS_MAX: usize = 100;

/// A deleted topic, and the index of the entry that added its tombstone.
type Tombstone = (TopicId, RaftIndex);

/// Returns the tombstones whose objects may be deleted. A copy in progress still reads its source.
fn tombstones(controller: &ClusterMetadata) -> Vec<Tombstone> {
    let storage = controller.storage();
    let is_free = |it: &Tombstone| storage.claim().is_some() && !storage.is_being_copied(it.0);
    storage.deleted_topics().filter(is_free).collect()
}

/// Deletes all objects of a topic. Heads go first, so that none ever names a missing object.
async fn empty_directory(bucket: &Bucket, generation: u32, id: TopicId) -> Result<(), StoreError> {
    let directory = topic_directory(id);
    for only_heads in [true, false] {
        let mut after: Option<String> = None;
        loop {
            let mut page = bucket.list(&directory, after.as_deref()).await?;
            if page.is_empty() && after.is_none() {
                return Ok(());
            }
            let names = page
                .iter()
                .filter(|name| !only_heads || name.contains(HEAD));
            let names: Vec<_> = names.map(|name| format!("{directory}/{name}")).collect();
            bucket.delete(generation, &names).await?;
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
        let backup = backup.filter(|it| (it.generation, it.term) == (generation, term));
        due.retain(|(_, deleted)| backup.is_some_and(|it| it.version >= *deleted));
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
            empty_directory(bucket, generation, tombstone.0).await?;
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
    environment
        .controller
        .change(decide)
        .await
        .map_err(|error| match error {
            ChangeError::Refused(why) => ArchiveError::Other(why),
            ChangeError::Unavailable(error) => error.into(),
        })
}

/// Empties the directories of deleted topics while this broker is the controller leader.
pub async fn run(environment: &Environment) {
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
            Some(term) => cleaner.round(environment, term).await,
            None => Ok(None),
        };
        let next = outcome.map_err(|error| error.to_string());
        environment.report(TASK, next.clone().map(drop));
        let Ok(next) = next else {
            tokio::time::sleep(retry_pause(failures)).await;
            failures = failures.saturating_add(1);
            continue;
        };
        failures = 0;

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

/// The directories under `topics/` that belong to no topic and no tombstone. They are never deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnknownDirectories {
    /// The names, which anyone with access to the bucket may have chosen.
    pub names: Vec<String>,
    /// Whether the search reached the last directory.
    pub is_complete: bool,
}

/// Lists the directories of unknown topics, with at most one request for each directory.
///
/// # Errors
/// Fails if the store does.
pub async fn unknown_directories(
    environment: &Environment,
) -> Result<UnknownDirectories, ArchiveError> {
    let (bucket, mut found) = (environment.bucket()?, UnknownDirectories::default());
    let mut after: Option<String> = None;
    for _ in 0..SEARCH_REQUESTS_MAX {
        let page = bucket.list(TOPICS, after.as_deref()).await?;
        let directories = page.iter().filter_map(|name| name.split_once('/'));
        let mut directories: Vec<&str> = directories.map(|it| it.0).collect();
        directories.dedup();
        environment.controller.read(|controller| {
            let is_known =
                |id| controller.topic_by_id(id).is_some() || controller.storage().is_deleted(id);
            directories.retain(|name| !TopicId::parse(name).is_some_and(is_known));
        });
        found
            .names
            .extend(directories.into_iter().map(str::to_owned));

        let Some(last) = page.last().filter(|_| page.len() >= LIST_PAGE) else {
            found.is_complete = true;
            break;
        };
        // `0` is the character after `/`, so this skips the rest of the last directory.
        after = Some(
            last.split_once('/')
                .map_or_else(|| last.clone(), |it| format!("{}0", it.0)),
        );
    }
    Ok(found)
}
