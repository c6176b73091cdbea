//! OttlaStorage: describes the object store, and restores the cluster or a topic from it.

mod backups;
mod response;

use ottla_archiver::restore_request::{ClusterRestore, RestoreOptions, restore_cluster};
use ottla_archiver::topic_copy::{CopyRequest, copy_topic, find_source};
use ottla_archiver::{ArchiveError, BlockedPartition, StoreError, check_owner};
use ottla_base::ids::{PartitionId, PartitionIndex, Timestamp};
use ottla_base::namespace::namespace_of;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::admin::{
    OverdueUpload, PartitionRestore, StorageResult, restore_state, storage_action,
};
use ottla_protocol::messages::{OttlaStorageRequest, OttlaStorageResponse};
use ottla_protocol::value::Text;
use ottla_state::access::{Operation, ResourceType};
use ottla_state::metadata::ClusterMetadata;
use ottla_state::metadata::storage::{RestoreOutcome, TopicRestore};

use self::response::{Outcome, failed, millis, no_store, signed};
use super::alter::{self, denied};
use crate::call::Call;

/// The maximum number of partitions in a page of restores, which is read under the controller lock.
const PAGE_SIZE_MAX: usize = 2000;
/// The number of blocked partitions that a response names.
const BLOCKED_MAX: usize = 20;

/// Handles one OttlaStorage request.
pub async fn handle(call: &Call, request: OttlaStorageRequest) -> OttlaStorageResponse {
    let result = match request.action {
        storage_action::DESCRIBE => describe(call),
        storage_action::DESCRIBE_OWNER => describe_owner(call).await,
        storage_action::DESCRIBE_RESTORES => describe_restores(call, &request),
        storage_action::RESTORE | storage_action::TAKE_OVER => {
            Box::pin(restore(call, &request)).await
        }
        storage_action::COPY => Box::pin(copy(call, &request)).await,
        storage_action::DESCRIBE_TOPICS => backups::describe_topics(call, &request).await,
        storage_action::DESCRIBE_BACKUPS => backups::describe_backups(call).await,
        storage_action::BACK_UP..=storage_action::ERASE_UNKNOWN => backups::poll(call, &request),
        other => Err((
            ErrorCode::INVALID_REQUEST,
            format!("This broker does not support storage action {other}."),
        )),
    };
    result.unwrap_or_else(|error| {
        let (error_code, error_message) = alter::into_result(call, Err(error));
        OttlaStorageResponse {
            error_code,
            error_message,
            ..Default::default()
        }
    })
}

/// Like DescribeLogDirs, this names topics to anyone who may describe the cluster.
fn describe(call: &Call) -> Outcome {
    call.check_operator(Operation::Describe).map_err(denied)?;
    let status = call.context.archive.status();
    let problems = status.problems.iter();
    let overdue = status.behind.iter().filter_map(|it| {
        Some(OverdueUpload {
            topic: call.context.controller.topic_name(it.id.topic)?,
            partition_index: it.id.partition.0,
            pending_bytes: signed(it.pending_bytes),
            overdue_ms: millis(it.overdue),
            reason: it.reason.as_str().into(),
        })
    });
    let (keep_deleted_ms, cluster_partitions) = call.context.controller.read(|it| {
        let history = it.storage().history();
        (history.keep_deleted_ms, history.archived_partitions)
    });
    Ok(OttlaStorageResponse {
        restorable_ms: status.restorable.unwrap_or(-1),
        keep_deleted_ms: keep_deleted_ms.map_or(-1, signed),
        cluster_partitions: signed(cluster_partitions),
        published_partitions: signed(status.published_partitions),
        has_metadata: status.has_metadata,
        unknown_objects: signed(status.unknown_objects),
        location: status.location.as_deref().map(Text::from),
        problems: problems
            .map(|(task, error)| format!("{task}: {error}").into())
            .collect(),
        partitions: signed(status.partitions),
        unfinished_partitions: signed(status.overdue_partitions),
        tiered_bytes: signed(status.tiered_bytes),
        pending_bytes: signed(status.pending_bytes),
        overdue: overdue.collect(),
        overdue_ms: millis(status.overdue),
        ..Default::default()
    })
}

async fn describe_owner(call: &Call) -> Outcome {
    call.check_operator(Operation::Describe).map_err(denied)?;
    let environment = call.context.archive.environment();
    let bucket = environment.bucket().map_err(|_| no_store())?;
    let unavailable = |error: StoreError| (ErrorCode::KAFKA_STORAGE_ERROR, error.to_string());
    let (owner, problem) = match check_owner(environment).await {
        Ok(()) => (Some(bucket.cluster_id().to_owned()), None),
        Err(StoreError::NotOwner(why)) => (
            bucket
                .read_owner()
                .await
                .map_err(unavailable)?
                .map(|it| it.cluster_id),
            Some(why),
        ),
        Err(error) => return Err(unavailable(error)),
    };
    Ok(OttlaStorageResponse {
        is_owner: problem.is_none(),
        owner: owner.map(Text::from),
        problems: Vec::from_iter(problem.map(Text::from)),
        ..Default::default()
    })
}

/// A restore adds users and ACLs. Alter on the cluster is enough for that, because it already lets
/// a client set any password and grant itself any permission.
async fn restore(call: &Call, request: &OttlaStorageRequest) -> Outcome {
    call.check_operator(Operation::Alter).map_err(denied)?;
    let environment = call.context.archive.environment();
    let location = environment.bucket().map_err(|_| no_store())?.location();
    let take_over = request.action == storage_action::TAKE_OVER;
    let options = RestoreOptions {
        take_over,
        as_of: as_of(request),
        accepts_loss: request.accepts_loss,
    };
    let outcome = loop {
        match restore_cluster(environment, options).await {
            // These clients do not repeat the request.
            Err(ArchiveError::Unfinished(_)) if call.version() == 0 => {}
            outcome => break outcome.map_err(failed)?,
        }
    };

    let (mut response, mut notes) = (OttlaStorageResponse::default(), Vec::new());
    match &outcome {
        ClusterRestore::Restored(restored) => {
            let cluster = &restored.cluster_id;
            call.audit_change(format_args!("restored: cluster {cluster} from {location}"));
            response.backup_ms = restored.backup_time.0;
            notes.push(format!(
                "restoring {} topics with {} partitions from cluster {cluster}",
                restored.topics, restored.partitions
            ));
            if let fewer @ 1.. = restored.topics_with_fewer_replicas {
                notes.push(format!(
                    "{fewer} topics have fewer replicas than before, because this cluster has \
                     fewer brokers"
                ));
            }
            if restored.enforces_acls {
                notes.push("the restored cluster enforces ACLs".to_owned());
            }
        }
        ClusterRestore::TookOver => {
            notes.push("the cluster keeps its data, and now owns the prefix".to_owned());
        }
        ClusterRestore::ClaimedUnowned => notes.push(format!(
            "{location} had no owner; records that were only in the cluster's previous prefix are \
             unreadable unless their objects are copied here"
        )),
        ClusterRestore::Unchanged => notes.push("an earlier request has done this".to_owned()),
    }
    if take_over && outcome != ClusterRestore::Unchanged {
        call.audit_change(format_args!("taken over: {location}"));
    }
    let damage = call
        .context
        .controller
        .read(|it| it.storage().history().metadata_damage.clone());
    response
        .problems
        .extend((!damage.is_empty()).then(|| damage.into()));
    response.notes = notes.into_iter().map(Text::from).collect();
    Ok(response)
}

fn as_of(request: &OttlaStorageRequest) -> Option<i64> {
    (request.as_of_ms != -1).then_some(request.as_of_ms)
}

async fn copy(call: &Call, request: &OttlaStorageRequest) -> Outcome {
    let (source, name) = (&*request.topic, &*request.new_topic);
    call.check_topic(Operation::Read, source).map_err(denied)?;
    call.check_topic_or_cluster(Operation::Create, name)
        .map_err(denied)?;
    let environment = call.context.archive.environment();
    environment.bucket().map_err(|_| no_store())?;
    let wanted = CopyRequest {
        topic: source,
        new_name: name,
        until: (request.until_ms != -1).then_some(Timestamp(request.until_ms)),
        as_of: as_of(request),
        is_deleted: request.is_deleted,
    };
    let Some(found) = find_source(environment, &wanted).await.map_err(failed)? else {
        let why = match request.is_deleted {
            true => format!(
                "No backup of a deleted topic '{source}' is kept: see `ottla cluster backup --list`."
            ),
            false => format!("The topic '{source}' does not exist."),
        };
        return Err((ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, why));
    };
    // Only those who may delete records may undo that.
    if found.is_deleted || wanted.as_of.is_some() {
        call.check_topic(Operation::Delete, source)
            .map_err(denied)?;
    }
    if call.context.controller.topic_id(name).is_none() {
        call.check_storage()
            .await
            .map_err(|why| (ErrorCode::POLICY_VIOLATION, why))?;
        call.charge_mutation(found.topic.partitions.len(), 0)
            .map_err(denied)?;
    }

    let is_new = copy_topic(environment, &wanted, &found)
        .await
        .map_err(failed)?;
    if is_new {
        call.audit_change(format_args!("created: topic {name}, as a copy of {source}"));
    }
    let note = match (is_new, request.is_deleted) {
        (false, _) => format!(
            "an earlier request created {name}; to copy {source} again, delete it or choose another name"
        ),
        (true, true) => {
            format!("{name} has the configs of the deleted topic, but not its groups' offsets")
        }
        (true, false) => format!("{name} has the configs of {source}, but no retention by time"),
    };
    let mut notes = vec![note.into()];
    if namespace_of(source) != namespace_of(name) {
        notes.push("warning: the records keep the schema ids of their former tenant, which mean other schemas in this one; import its schemas with the same ids before anything decodes them".into());
    }
    Ok(OttlaStorageResponse {
        notes,
        problems: Vec::from_iter(found.damage.map(Text::from)),
        ..Default::default()
    })
}

/// Marks the finished partitions of a page whose backup was incomplete, and adds what they lack.
fn with_losses(
    controller: &ClusterMetadata,
    mut page: OttlaStorageResponse,
) -> OttlaStorageResponse {
    for restore in page
        .restores
        .iter_mut()
        .filter(|it| it.state != restore_state::PENDING)
    {
        let loss = controller.topic(&restore.topic).and_then(|topic| {
            let (topic, partition) = (topic.id, PartitionIndex(restore.partition_index));
            let mut loss = controller
                .storage()
                .history()
                .loss(PartitionId { topic, partition })?
                .clone();
            // A copy may end before the damage.
            loss.offsets.remove(restore.end_offset..i64::MAX);
            loss.describe()
        });
        if let Some(loss) = loss {
            restore.state = restore_state::INCOMPLETE;
            page.results.push(StorageResult {
                topic: restore.topic.clone(),
                partition_index: restore.partition_index,
                problem: Some(loss.into()),
                ..Default::default()
            });
        }
    }
    page
}

fn describe_restores(call: &Call, request: &OttlaStorageRequest) -> Outcome {
    let copy: &str = &request.topic;
    if copy.is_empty() {
        call.check_operator(Operation::Describe).map_err(denied)?;
    } else if !(call.may(Operation::Create, ResourceType::Topic, copy)
        || (call.owns(copy) && call.may_cluster(Operation::Create)))
    {
        // Whoever may create the copy may also wait for it.
        call.check_topic(Operation::Describe, copy)
            .map_err(denied)?;
    }
    let blocked = call.context.archive.blocked_partitions();
    let overdue = call
        .context
        .controller
        .read(|it| describe_blocked(it, copy, blocked));
    let page = call.context.controller.read(|controller| {
        if copy.is_empty() {
            return Ok(with_losses(
                controller,
                describe_cluster_restore(controller, request),
            ));
        }
        let topic = controller.topic(copy);
        let restore = topic.and_then(|it| controller.storage().restore_of(it.id));
        let restore = restore.ok_or_else(|| {
            let why = format!("The topic '{copy}' does not exist, or is not a restored topic.");
            (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, why)
        })?;
        Ok(with_losses(
            controller,
            page(
                [restore].into_iter(),
                [(copy, restore)].into_iter(),
                request,
            ),
        ))
    });
    page.map(|page| OttlaStorageResponse { overdue, ..page })
}

/// Describes the `blocked` partitions that hold up `copy`, or the cluster's restore if it is empty.
fn describe_blocked(
    controller: &ClusterMetadata,
    copy: &str,
    mut blocked: Vec<BlockedPartition>,
) -> Vec<OverdueUpload> {
    let (storage, copy) = (controller.storage(), controller.topic(copy).map(|it| it.id));
    blocked.retain(|BlockedPartition { id, .. }| {
        let topic = copy.unwrap_or(id.topic);
        let source = storage.pending_restore(PartitionId { topic, ..*id });
        source.is_some_and(|source| match copy {
            // A copy waits for its source's uploads.
            Some(_) => id.topic == topic || (source.flushes && id.topic == source.topic),
            None => source.topic == topic,
        })
    });
    blocked.sort_unstable_by_key(|it| std::cmp::Reverse(it.attempted));
    let describe = |it: BlockedPartition| {
        Some(OverdueUpload {
            topic: controller.topic_by_id(it.id.topic)?.name.as_str().into(),
            partition_index: it.id.partition.0,
            pending_bytes: 0,
            overdue_ms: millis(it.attempted.elapsed()),
            reason: it.reason.into(),
        })
    };
    let latest = blocked.into_iter().take(BLOCKED_MAX);
    latest.filter_map(describe).collect()
}

fn describe_cluster_restore(
    controller: &ClusterMetadata,
    request: &OttlaStorageRequest,
) -> OttlaStorageResponse {
    let storage = controller.storage();
    let all = storage.restores().filter(|(id, it)| it.source.topic == *id);
    let from_cursor = controller
        .topics_from(&request.cursor_topic)
        .filter_map(|topic| {
            let restore = storage.restore_of(topic.id)?;
            (restore.source.topic == topic.id).then_some((topic.name.as_str(), restore))
        });
    page(all.map(|(_, it)| it), from_cursor, request)
}

/// Counts the partitions of `all`, and lists those of `from_cursor` that the request asks for.
fn page<'a>(
    all: impl Iterator<Item = &'a TopicRestore>,
    from_cursor: impl Iterator<Item = (&'a str, &'a TopicRestore)>,
    request: &OttlaStorageRequest,
) -> OttlaStorageResponse {
    let mut response = OttlaStorageResponse::default();
    for restore in all {
        let partitions = i64::from(restore.partitions);
        response.partitions += partitions;
        response.unfinished_partitions += partitions - signed(restore.finished.len());
    }

    let partitions = from_cursor.flat_map(|(name, restore)| {
        let first = match request.cursor_topic == name {
            true => request.cursor_partition.max(0),
            false => 0,
        };
        let topic = Text::from(name);
        (first..restore.partitions).map(move |index| describe_partition(&topic, index, restore))
    });
    let limit = usize::try_from(request.limit).unwrap_or(0);
    response.restores = partitions.take(limit.min(PAGE_SIZE_MAX)).collect();
    response
}

fn describe_partition(topic: &Text, index: i32, restore: &TopicRestore) -> PartitionRestore {
    let result = restore.finished.get(&PartitionIndex(index));
    PartitionRestore {
        topic: topic.clone(),
        partition_index: index,
        state: match result.map(|it| it.outcome) {
            None => restore_state::PENDING,
            Some(RestoreOutcome::Restored) => restore_state::RESTORED,
            Some(RestoreOutcome::NoBackup) => restore_state::NO_BACKUP,
            Some(RestoreOutcome::Compacted) => restore_state::COMPACTED,
        },
        start_offset: result.map_or(-1, |it| it.start.0),
        end_offset: result.map_or(-1, |it| it.end.0),
        newest_ms: result.map_or(-1, |it| it.newest.0),
    }
}

#[cfg(test)]
mod tests {
    use ottla_base::ids::{Offset, RaftIndex, TopicId};
    use ottla_state::metadata::storage::{RestoreSource, RestoredPartition};

    use super::*;

    #[test]
    fn a_page_starts_at_the_cursor_and_counts_all_partitions() {
        let result = RestoredPartition {
            start: Offset(2),
            end: Offset(9),
            newest: Timestamp(5),
            outcome: RestoreOutcome::Restored,
        };
        let restore = TopicRestore {
            source: RestoreSource {
                topic: TopicId::ZERO,
                until: None,
                requested: RaftIndex(1),
                flushes: false,
            },
            partitions: 3,
            finished: [(PartitionIndex(0), result)].into(),
        };
        let request = OttlaStorageRequest {
            cursor_topic: "a".into(),
            cursor_partition: 2,
            limit: 2,
            ..Default::default()
        };
        let topics = [("a", &restore), ("b", &restore)];
        let response = page([&restore; 2].into_iter(), topics.into_iter(), &request);

        assert_eq!(response.partitions, 6);
        assert_eq!(response.unfinished_partitions, 4);
        let listed = response.restores.iter();
        let listed = listed.map(|it| (&*it.topic, it.partition_index, it.state, it.end_offset));
        assert_eq!(
            listed.collect::<Vec<_>>(),
            [
                ("a", 2, restore_state::PENDING, -1),
                ("b", 0, restore_state::RESTORED, 9)
            ]
        );
    }
}
