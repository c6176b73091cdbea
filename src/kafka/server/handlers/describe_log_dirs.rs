//! DescribeLogDirs: reports the replica sizes and disk space of this broker's data directory
//! (KIP-113, KIP-827).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_base::ids::{PartitionId, PartitionIndex, TopicId};
use ottla_base::scope::PartitionScope;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use ottla_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use ottla_protocol::value::Text;
use ottla_replica::set::HostedPartition;
use ottla_state::access::Operation;

use super::on_disk::on_disk;
use crate::call::Call;
use crate::context::Context;

/// The first version with a top-level error code.
const ERROR_FROM: i16 = 3;

/// Handles one DescribeLogDirs request.
pub async fn handle(call: &Call, request: DescribeLogDirsRequest) -> DescribeLogDirsResponse {
    if let Err(code) = call.check_cluster(Operation::Describe) {
        let error_code = if call.version() >= ERROR_FROM {
            code
        } else {
            ErrorCode::NONE
        };
        return DescribeLogDirsResponse {
            error_code,
            ..Default::default()
        };
    }

    let context = &call.context;
    let SelectedPartitions { names, held } = request
        .topics
        .map_or_else(|| all(call), |topics| named(context, topics));
    let mut topics: Vec<DescribeLogDirsTopic> = Vec::new();
    for (id, held) in held {
        let (HostedPartition::Online(replica), Some(name)) = (held, names.get(&id.topic)) else {
            continue;
        };
        // Partitions are sorted by topic id, so the partitions of one topic are adjacent.
        if topics.last().is_none_or(|topic| topic.name != *name) {
            topics.push(DescribeLogDirsTopic {
                name: name.clone(),
                ..Default::default()
            });
        }
        let partition = DescribeLogDirsPartition {
            partition_index: id.partition.0,
            partition_size: i64::try_from(replica.log().size_bytes()).unwrap_or(i64::MAX),
            offset_lag: 0,
            is_future_key: false,
        };
        topics
            .last_mut()
            .expect("pushed above")
            .partitions
            .push(partition);
    }

    let disk = Arc::clone(&context.disk);
    let space = on_disk(call, move || disk.space()).await;
    let (error_code, total, free) = match space {
        Ok(Ok(space)) => (ErrorCode::NONE, space.total_bytes, space.free_bytes),
        Ok(Err(_)) | Err(_) => (ErrorCode::KAFKA_STORAGE_ERROR, 0, 0),
    };
    let bytes = |bytes: u64| {
        // The disk is shared, so its figures reveal what other tenants store.
        if error_code.is_error() || !call.namespace().is_empty() {
            -1
        } else {
            i64::try_from(bytes).unwrap_or(i64::MAX)
        }
    };
    let result = DescribeLogDirsResult {
        error_code,
        log_dir: context.data_dir.as_str().into(),
        topics: if error_code.is_error() {
            Vec::new()
        } else {
            topics
        },
        total_bytes: bytes(total),
        usable_bytes: bytes(free),
        is_cordoned: false,
    };
    DescribeLogDirsResponse {
        results: vec![result],
        ..Default::default()
    }
}

/// The partitions to describe, sorted by id, and the names of their topics.
struct SelectedPartitions {
    names: BTreeMap<TopicId, Text>,
    held: Vec<(PartitionId, HostedPartition)>,
}

fn all(call: &Call) -> SelectedPartitions {
    let context = &call.context;
    if !call.namespace().is_empty() {
        let names: BTreeMap<TopicId, Text> = context.controller.read(|it| {
            it.topics_in(call.namespace(), "")
                .map(|it| (it.id, it.name.as_str().into()))
                .collect()
        });
        let ids = names
            .keys()
            .flat_map(|it| context.replicas.ids_in(&PartitionScope::topic(*it)));
        let held = ids
            .filter_map(|id| Some((id, context.replicas.held(id)?)))
            .collect();
        return SelectedPartitions { names, held };
    }
    let names = context.controller.read(|controller| {
        controller
            .topics()
            .map(|topic| (topic.id, topic.name.as_str().into()))
            .collect()
    });
    SelectedPartitions {
        names,
        held: context.replicas.all(),
    }
}

fn named(context: &Context, topics: Vec<DescribableLogDirTopic>) -> SelectedPartitions {
    let (mut names, mut ids) = (BTreeMap::new(), BTreeSet::new());
    for asked in topics {
        let Some(topic) = context.controller.topic_id(&asked.topic) else {
            continue;
        };
        ids.extend(asked.partitions.iter().map(|index| PartitionId {
            topic,
            partition: PartitionIndex(*index),
        }));
        names.insert(topic, asked.topic);
    }
    SelectedPartitions {
        names,
        held: ids
            .into_iter()
            .filter_map(|id| Some((id, context.replicas.held(id)?)))
            .collect(),
    }
}
