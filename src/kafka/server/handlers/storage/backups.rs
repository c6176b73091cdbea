//! The actions of OttlaStorage that describe, write, verify and erase backups.

use ottla_archiver::cluster_backup::{backup_times, read_backup};
use ottla_archiver::environment::{has_archive, is_uploaded};
use ottla_archiver::requests::{self, Request, Scope};
use ottla_base::ids::PartitionId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::admin::{BackupTopic, StorageResult, storage_action, storage_scope};
use ottla_protocol::messages::{OttlaStorageRequest, OttlaStorageResponse};
use ottla_protocol::value::Text;
use ottla_state::access::Operation;
use ottla_state::metadata::names::{OFFSETS_TOPIC, is_internal};
use ottla_state::metadata::{ClusterMetadata, Topic};

use super::response::{Outcome, failed, millis, no_store, signed};
use crate::call::Call;
use crate::handlers::alter::denied;

pub(super) async fn describe_topics(call: &Call, request: &OttlaStorageRequest) -> Outcome {
    let (name, controller) = (&*request.topic, &call.context.controller);
    match name {
        "" => call.check_cluster(Operation::Describe).map_err(denied)?,
        _ => call
            .check_topic(Operation::Describe, name)
            .map_err(denied)?,
    }
    let environment = call.context.archive.environment();
    environment.bucket().map_err(|_| no_store())?;
    // A backup must not leave out a topic that was just created.
    if !controller.catch_up_soon().await {
        return Err(failed(ottla_controller::handle::Unavailable.into()));
    }
    let topics = controller.read(|metadata| {
        let describe = |topic: &Topic| {
            let config = controller.topic_config(metadata, &topic.configs);
            let (has_offsets, is_regular) =
                (topic.name == OFFSETS_TOPIC, !is_internal(&topic.name));
            BackupTopic {
                name: topic.name.as_str().into(),
                partitions: topic.partitions.len().try_into().unwrap_or(i32::MAX),
                is_covered: has_offsets || (is_regular && is_uploaded(&config)),
                keep_deleted_ms: match has_offsets || (is_regular && has_archive(&config)) {
                    true => millis(environment.keep_deleted(metadata, Some(&config))),
                    false => -1,
                },
                deleted_ms: -1,
            }
        };
        let all = metadata.topics().filter(|it| {
            is_shown(call, &it.name) && (it.name == OFFSETS_TOPIC || !is_internal(&it.name))
        });
        match name {
            "" => Some(all.map(describe).collect()),
            _ => metadata.topic(name).map(|it| vec![describe(it)]),
        }
    });
    let unknown = || {
        (
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            format!("The topic '{name}' does not exist."),
        )
    };
    Ok(OttlaStorageResponse {
        topics: topics.ok_or_else(unknown)?,
        ..Default::default()
    })
}

pub(super) async fn describe_backups(call: &Call) -> Outcome {
    call.check_cluster(Operation::Describe).map_err(denied)?;
    let (environment, controller) = (call.context.archive.environment(), &call.context.controller);
    let bucket = environment.bucket().map_err(|_| no_store())?;
    let mut backups = backup_times(bucket).await.map_err(|it| failed(it.into()))?;
    let newest = read_backup(environment, None).await.map_err(failed)?;
    if !backups.contains(&newest.time.0) {
        backups.push(newest.time.0);
    }

    let now = environment.clock.now().0;
    let describe = |metadata: &ClusterMetadata| {
        let history = metadata.storage().history();
        let topics = history
            .deleted_topics()
            .filter(|it| is_shown(call, &it.1.name))
            .map(|(_, it)| {
                let config = controller.topic_config(metadata, &it.configs);
                BackupTopic {
                    name: it.name.as_str().into(),
                    partitions: it.partitions.cast_signed(),
                    is_covered: has_archive(&config),
                    keep_deleted_ms: millis(environment.keep_deleted(metadata, Some(&config))),
                    deleted_ms: it.deleted_at.unwrap_or(now),
                }
            });
        OttlaStorageResponse {
            topics: topics.collect(),
            keep_deleted_ms: history.keep_deleted_ms.map_or(-1, signed),
            backups,
            ..Default::default()
        }
    };
    Ok(match environment.is_read_only() {
        true => describe(&newest.metadata),
        false => controller.read(describe),
    })
}

pub(super) fn poll(call: &Call, request: &OttlaStorageRequest) -> Outcome {
    let topic = Some(&*request.topic).filter(|it| !it.is_empty());
    let scope = match request.scope {
        storage_scope::RECORDS => Scope::Records,
        storage_scope::OFFSETS => Scope::Offsets,
        storage_scope::METADATA => Scope::Metadata,
        other => {
            return Err((
                ErrorCode::INVALID_REQUEST,
                format!("This broker does not support storage scope {other}."),
            ));
        }
    };
    let (operation, change) = match request.action {
        storage_action::BACK_UP => (requests::Operation::BackUp, None),
        storage_action::VERIFY if request.is_dry_run && scope == Scope::Records => {
            (requests::Operation::FindLostRecords, None)
        }
        storage_action::VERIFY => {
            let (is_deep, accepts_loss) = (request.is_deep, request.accepts_loss);
            (
                requests::Operation::Verify {
                    is_deep,
                    accepts_loss,
                },
                accepts_loss.then_some("skipped: lost offsets"),
            )
        }
        action => {
            let (unknown, is_dry_run) =
                (action == storage_action::ERASE_UNKNOWN, request.is_dry_run);
            let what = if unknown {
                "erased: unknown objects"
            } else {
                "erased: deleted objects"
            };
            (
                requests::Operation::Erase {
                    unknown,
                    is_dry_run,
                },
                (!is_dry_run).then_some(what),
            )
        }
    };
    match (operation, scope, topic) {
        // A topic is backed up before it is deleted.
        (requests::Operation::BackUp, Scope::Records, Some(topic))
            if !call.is_operator(Operation::Alter) =>
        {
            call.check_topic(Operation::Delete, topic).map_err(denied)?;
        }
        _ => call.check_operator(Operation::Alter).map_err(denied)?,
    }
    let archive = &call.context.archive;
    archive.environment().bucket().map_err(|_| no_store())?;

    let work = Request {
        id: request.request_id,
        operation,
        topic: topic.map(str::to_owned),
    };
    let polled = archive.poll(&work, scope, usize::try_from(request.received).unwrap_or(0));
    let polled = polled.map_err(|why| (ErrorCode::POLICY_VIOLATION, why))?;
    if let Some(change) = change.filter(|_| polled.is_new) {
        call.audit_change(format_args!(
            "{change} of {}",
            topic.unwrap_or("the cluster")
        ));
    }
    let results = polled.results.into_iter().filter_map(|(id, outcome)| {
        let (topic, partition_index) = match id == PartitionId::CONTROLLER {
            true => (Text::default(), 0),
            false => (
                call.context.controller.topic_name(id.topic)?,
                id.partition.0,
            ),
        };
        Some(StorageResult {
            topic,
            partition_index,
            problem: outcome.problem.map(Text::from),
            objects: signed(outcome.objects),
            notes: outcome.notes.into_iter().map(Text::from).collect(),
        })
    });
    Ok(OttlaStorageResponse {
        results: results.collect(),
        backup_ms: archive.environment().clock.now().0,
        partitions: signed(polled.received),
        unfinished_partitions: signed(polled.unfinished),
        ..Default::default()
    })
}

/// A backup covers all tenants, so the operator sees their topics.
fn is_shown(call: &Call, topic: &str) -> bool {
    call.namespace().is_empty() || call.owns(topic)
}
