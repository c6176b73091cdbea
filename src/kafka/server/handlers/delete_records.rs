//! DeleteRecords: advances the log start offset of partitions. The log start offset is replicated,
//! so the response waits until the change is committed.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt, stream};
use ottla_base::ids::{Offset, PartitionId, PartitionIndex, TopicId};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use ottla_protocol::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use ottla_state::access::Operation;
use ottla_state::metadata::names::is_internal;
use tokio::time::{Instant, timeout_at};

use crate::call::Call;
use crate::error;

/// The sentinel offset that means "delete up to the high watermark".
const HIGH_WATERMARK: i64 = -1;
/// The maximum number of partitions that one request processes concurrently.
const CONCURRENT_PARTITIONS_MAX: usize = 64;

/// Handles one DeleteRecords request.
pub async fn handle(call: &Call, request: DeleteRecordsRequest) -> DeleteRecordsResponse {
    let deadline =
        Instant::now() + Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let id = call.context.controller.topic_id(&topic.name);
        let is_internal = is_internal(&topic.name) && id.is_some();
        let allowed = call.check_topic(Operation::Delete, &topic.name);
        // If a partition is listed more than once, the last offset wins.
        let asked: BTreeMap<i32, DeleteRecordsPartition> = topic
            .partitions
            .into_iter()
            .map(|asked| (asked.partition_index, asked))
            .collect();
        let moves = stream::iter(asked.into_values()).map(async |asked| {
            let moved = match allowed {
                Err(code) => Err(code),
                Ok(())
                    if id.is_none()
                        && call.context.controller.readable_id(&topic.name).is_some() =>
                {
                    Err(ErrorCode::POLICY_VIOLATION)
                }
                Ok(()) if is_internal => Err(ErrorCode::INVALID_TOPIC_EXCEPTION),
                Ok(()) => advance_log_start(call, id, &asked, deadline).await,
            };
            let (low_watermark, error_code) = match moved {
                Ok(start) => (start.0, ErrorCode::NONE),
                Err(code) => (-1, code),
            };
            call.context
                .metrics
                .error(call.header.api.key(), error_code.0);
            DeleteRecordsPartitionResult {
                partition_index: asked.partition_index,
                low_watermark,
                error_code,
            }
        });
        let partitions = moves.buffered(CONCURRENT_PARTITIONS_MAX).collect().await;
        topics.push(DeleteRecordsTopicResult {
            name: topic.name,
            partitions,
        });
    }
    DeleteRecordsResponse {
        topics,
        ..Default::default()
    }
}

async fn advance_log_start(
    call: &Call,
    topic: Option<TopicId>,
    asked: &DeleteRecordsPartition,
    deadline: Instant,
) -> Result<Offset, ErrorCode> {
    let topic = topic.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    let id = PartitionId {
        topic,
        partition: PartitionIndex(asked.partition_index),
    };
    let replica = call
        .context
        .replicas
        .get(id)
        .ok_or_else(|| error::missing_partition(&call.context, id))?;
    let marks = replica.watermarks();
    marks.term.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    if !replica.config().delete || replica.is_mirror() {
        // Only compaction or a cluster link may remove records from this topic.
        return Err(ErrorCode::POLICY_VIOLATION);
    }

    let to = if asked.offset == HIGH_WATERMARK {
        marks.high_watermark
    } else {
        Offset(asked.offset)
    };
    if to < Offset(0) || to > marks.high_watermark {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    if to > marks.log_start {
        let moved = timeout_at(deadline, replica.move_log_start(to)).await;
        // After a timeout, the change may still be committed. The client can safely retry.
        moved
            .map_err(|_| ErrorCode::REQUEST_TIMED_OUT)?
            .map_err(|refused| error::submit(&refused))?;
        call.context.metrics.log_start_moves.inc();
    }
    Ok(replica.watermarks().log_start)
}
