//! Carries out an operator's backup, verification or erasure for the metadata and deleted topics.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ottla_base::ids::{PartitionId, Term, TopicId};
use ottla_base::printable::shown;
use ottla_bucket::StoreError;
use ottla_bucket::names::{TOPICS, partition_directory, topic_directory};
use ottla_bucket::series::Series;
use ottla_controller::handle::Unavailable;
use ottla_state::metadata::Record;
use ottla_state::metadata::storage::{HistoryChange, RestorePlan, StorageChange, TopicChange};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::backup_writer::BackupWriter;
use crate::cluster_backup::{leader_term, leads_in, older_backup_used, read_backup, retry_pause};
use crate::deleted_topics::{empty_directory, unknown_partitions};
use crate::environment::{Environment, has_archive};
use crate::error::ArchiveError;
use crate::inspection::{find_losses, plan_of_deleted, summarize};
use crate::requests::{FAILING_MAX, Operation, Outcome, Request};

/// Serves the requests one at a time, while this broker is the controller leader.
pub(crate) async fn run(environment: &Environment, writer: &BackupWriter, requested: &Notify) {
    let (requests, mut failing_since) = (&environment.shared.requests, None);
    loop {
        let request = requests.lock().of(PartitionId::CONTROLLER).pop();
        let (Some(request), Some(term)) = (request, leader_term(environment).await) else {
            failing_since = None;
            requested.notified().await;
            continue;
        };
        let outcome = Box::pin(serve(environment, writer, term, &request)).await;
        if outcome.is_err()
            && failing_since.get_or_insert_with(Instant::now).elapsed() < FAILING_MAX
        {
            sleep(retry_pause(1)).await;
            continue;
        }
        failing_since = None;
        requests.lock().finish(
            request.id,
            PartitionId::CONTROLLER,
            outcome.unwrap_or_else(Outcome::failed),
        );
    }
}

async fn serve(
    environment: &Environment,
    writer: &BackupWriter,
    term: Term,
    request: &Request,
) -> Result<Outcome, ArchiveError> {
    let (bucket, mut outcome) = (environment.bucket()?, Outcome::default());
    if matches!(request.operation, Operation::Verify { .. }) && environment.is_read_only() {
        outcome.problem = check_owners_backup(environment).await?;
        return Ok(outcome);
    }
    // The result must not rest on an ownership check from before the request.
    bucket.expire_check();
    bucket.generation().await?;
    writer.write(environment, term).await?;
    let (backups, directories) = writer.verify(environment, term).await?;
    // A later leader may have topics and backups that this one does not know.
    if !leads_in(environment, term) {
        return Err(Unavailable.into());
    }

    let (
        Operation::Erase {
            unknown,
            is_dry_run,
        },
        topic,
    ) = (request.operation, request.topic.as_deref())
    else {
        if let Operation::Verify { is_deep, .. } = request.operation {
            outcome.problem =
                verify_deleted(environment, request.topic.as_deref(), is_deep).await?;
        }
        return Ok(outcome);
    };
    let generation = bucket.generation().await?;
    let deletes_in = (!is_dry_run).then_some(generation);
    if !unknown {
        // Counted first, because the background task also empties the directories of expired topics.
        for id in expire_topics(environment, topic, true).await?.0 {
            empty_directory(bucket, None, &topic_directory(id), &mut outcome).await?;
        }
        let (topics, contested) = expire_topics(environment, topic, is_dry_run).await?;
        outcome.problem = contested.map(|name| format!("the directory of topic {name} also has objects of another copy of this cluster, so it takes --unknown to erase it"));
        writer.write(environment, term).await?;
        for id in topics.into_iter().filter(|_| !is_dry_run) {
            empty_directory(
                bucket,
                deletes_in,
                &topic_directory(id),
                &mut Outcome::default(),
            )
            .await?;
        }
        if topic.is_none() {
            outcome.add_objects(
                &writer
                    .expire(environment, term, Duration::ZERO, is_dry_run)
                    .await?
                    .0,
            );
        }
    } else if topic.is_none() {
        if !is_dry_run {
            bucket.delete(generation, &backups).await?;
            writer.unknown.store(0, Relaxed);
        }
        outcome.add_objects(&backups);
        for name in directories {
            empty_directory(
                bucket,
                deletes_in,
                &format!("{TOPICS}/{name}"),
                &mut outcome,
            )
            .await?;
        }
    }
    if unknown {
        erase_unknown_partitions(environment, topic, deletes_in, &mut outcome).await?;
    }
    Ok(outcome)
}

/// Describes what is wrong with the newest backup, in a cluster that cannot write one.
async fn check_owners_backup(environment: &Environment) -> Result<Option<String>, ArchiveError> {
    let newest = read_backup(environment, None).await?;
    // The last backup that a drill knows is the one that it was restored from.
    let restored = environment.controller.read(|it| {
        let last = it.storage().history().backups.latest().max();
        last.filter(|_| it.storage().claim().is_none())
    });
    let missing = restored.filter(|it| *it > newest.name);
    let missing = missing.map(|it| StoreError::NotFound(Series::backups().path(it)));
    Ok(newest.damage.or(missing.as_ref().map(older_backup_used)))
}

/// Counts the objects of partitions that only another history has added, and with a `generation`
/// deletes them.
async fn erase_unknown_partitions(
    environment: &Environment,
    name: Option<&str>,
    generation: Option<u32>,
    outcome: &mut Outcome,
) -> Result<(), ArchiveError> {
    let (bucket, controller) = (environment.bucket()?, &environment.controller);
    let mut ids = controller.read(unknown_partitions);
    ids.retain(|id| name.is_none_or(|name| controller.topic_id(name) == Some(id.topic)));
    for id in ids {
        let directory = partition_directory(id);
        let listed = bucket.list_all(&directory, None).await?;
        // This cluster may add the partition at any time, so only a listing from before that is safe.
        if !controller.catch_up().await {
            return Err(Unavailable.into());
        }
        if controller.read(|it| it.replicas(id).is_some()) {
            continue;
        }
        let names: Vec<_> = listed
            .iter()
            .rev()
            .map(|it| format!("{directory}/{}", it.name))
            .collect();
        if let Some(generation) = generation {
            bucket.delete(generation, &names).await?;
            environment
                .record([HistoryChange::of_partition(
                    id,
                    TopicChange::Contested(false),
                )])
                .await?;
        }
        outcome.add_objects(&names);
    }
    Ok(())
}

/// Describes what the store lacks of the deleted topics with this name, or of all.
async fn verify_deleted(
    environment: &Environment,
    name: Option<&str>,
    is_deep: bool,
) -> Result<Option<String>, ArchiveError> {
    let (bucket, controller) = (environment.bucket()?.retrying(), &environment.controller);
    let topics: Vec<_> = controller.read(|metadata| {
        let all = metadata.storage().history().deleted_topics();
        all.filter(|(_, it)| {
            !it.is_unfinished
                && name.is_none_or(|name| name == it.name)
                && has_archive(&controller.topic_config(metadata, &it.configs))
        })
        .map(|(id, it)| plan_of_deleted(id, it, None))
        .collect()
    });
    let mut losses = Vec::new();
    for (topic, plan) in topics {
        // A topic that was deleted before its first head has lost nothing since.
        let plan = RestorePlan {
            is_tiered: false,
            ignores_others: true,
            ..plan
        };
        let found = find_losses(&bucket, &[(&topic, plan)], is_deep).await?;
        if controller.read(|it| it.storage().history().keeps(topic.id)) {
            losses.extend(found);
        }
    }
    Ok((!losses.is_empty()).then(|| format!("the backups of deleted topics are incomplete: {}. Put the objects back, or run `ottla cluster erase --deleted --topic TOPIC`", summarize(losses))))
}

/// Commits that the deleted topics with this name, or all, can no longer be restored. Returns them,
/// with those that had expired before, and the name of one whose directory has become unknown.
async fn expire_topics(
    environment: &Environment,
    name: Option<&str>,
    is_dry_run: bool,
) -> Result<(Vec<TopicId>, Option<String>), ArchiveError> {
    let change = environment.change(|metadata| {
        let (storage, mut records) = (metadata.storage(), Vec::new());
        let mut contested = None;
        let expired = storage.deleted_topics().map(|it| it.0);
        let mut ids: Vec<_> = expired
            .filter(|id| !storage.history().keeps(*id) && !storage.is_being_copied(*id))
            .collect();
        for (id, topic) in storage.history().deleted_topics() {
            if name.is_some_and(|name| name != topic.name) {
                continue;
            } else if storage.is_being_copied(id) {
                return Err(format!(
                    "topic {} is being restored: try again afterwards",
                    shown(&topic.name)
                ));
            }
            if topic.is_contested {
                contested = Some(shown(&topic.name));
                records.extend(
                    (!is_dry_run).then_some(Record::Storage(StorageChange::TombstoneRemoved(id))),
                );
            } else {
                ids.push(id);
            }
            records.extend(
                (!is_dry_run).then(|| HistoryChange::of_topic(id, TopicChange::Expired(())).into()),
            );
        }
        Ok((records, (ids, contested)))
    });
    change.await
}
