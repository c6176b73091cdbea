//! AlterReplicaLogDirs (KIP-113). A broker has only one data directory, so this API never moves a
//! replica: any other target directory is an error.

use std::collections::BTreeMap;
use std::path::Path;

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
};
use ottla_protocol::messages::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};
use ottla_protocol::value::Text;
use ottla_replica::set::HostedPartition;
use ottla_state::access::Operation;

use crate::call::Call;
use crate::context::Context;

/// Handles one AlterReplicaLogDirs request.
pub async fn handle(
    call: &Call,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let authorized = call.check_cluster(Operation::Alter);
    // As in Kafka, the last directory wins if a partition is listed more than once.
    let mut topics: BTreeMap<Text, BTreeMap<i32, ErrorCode>> = BTreeMap::new();
    for directory in request.dirs {
        let is_ours = Path::new(&*directory.path) == Path::new(&call.context.data_dir);
        for topic in directory
            .topics
            .into_iter()
            .filter(|topic| !topic.partitions.is_empty())
        {
            let code = |index: i32| match authorized {
                Err(code) => code,
                Ok(()) if is_ours => replica_error(&call.context, &topic.name, index),
                Ok(()) => ErrorCode::LOG_DIR_NOT_FOUND,
            };
            topics
                .entry(topic.name.clone())
                .or_default()
                .extend(topic.partitions.iter().map(|it| (*it, code(*it))));
        }
    }

    let result = |(partition_index, error_code)| AlterReplicaLogDirPartitionResult {
        partition_index,
        error_code,
    };
    let results =
        topics
            .into_iter()
            .map(|(topic_name, partitions)| AlterReplicaLogDirTopicResult {
                topic_name,
                partitions: partitions.into_iter().map(result).collect(),
            });
    AlterReplicaLogDirsResponse {
        results: results.collect(),
        ..Default::default()
    }
}

fn replica_error(context: &Context, topic: &str, index: i32) -> ErrorCode {
    let Some(id) = context.controller.partition(topic, index) else {
        return ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    };
    match context.replicas.held(id) {
        Some(HostedPartition::Online(_)) => ErrorCode::NONE,
        Some(HostedPartition::Offline(_)) => ErrorCode::KAFKA_STORAGE_ERROR,
        // `kafka-reassign-partitions` retries until the reassignment has created the replica.
        None => ErrorCode::REPLICA_NOT_AVAILABLE,
    }
}
