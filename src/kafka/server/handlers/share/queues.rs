//! OttlaDescribeQueues: a share group's delivery state, in more detail than Kafka's API has.

use ottla_protocol::messages::admin::{QueueOutcomeCount, QueuePartition};
use ottla_protocol::messages::{OttlaDescribeQueuesRequest, OttlaDescribeQueuesResponse};
use ottla_protocol::value::Text;
use ottla_queue::QueueError;
use ottla_rpc::queue_calls::{QueueAction, QueueStatus};
use ottla_state::access::Operation;
use ottla_state::queues::Outcome;
use tokio::time::{Duration, Instant};

use super::denied;
use super::offsets::visible_topics;
use super::session::error_fields;
use super::subscriptions::partitions_of;
use crate::call::Call;

/// How long a request waits for the partitions' leaders. A page shows what it has by then.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// The problem that is reported while a group cannot read further.
const LOOK_AHEAD_FULL: &str = "too many records are waiting for their keys, their times or their \
                               dead letters, so later records are not read: raise the broker's \
                               queues.waiting_records, or add partitions";

/// Handles one OttlaDescribeQueues request.
pub async fn handle(
    call: &Call,
    request: OttlaDescribeQueuesRequest,
) -> OttlaDescribeQueuesResponse {
    let mut response = OttlaDescribeQueuesResponse::default();
    let outcome = describe(call, &request.group_id)
        .await
        .map(|it| response.partitions = it);
    (response.error_code, response.error_message) = error_fields(call, outcome);
    response
}

async fn describe(call: &Call, group: &Text) -> Result<Vec<QueuePartition>, QueueError> {
    call.check_group(Operation::Describe, group)
        .map_err(denied)?;
    call.context.controller.catch_up().await;

    let topics = visible_topics(call, group);
    let (partitions, deadline) = (
        partitions_of(call, topics.values().copied()),
        Instant::now() + LEADER_TIMEOUT,
    );
    let mut found = call
        .context
        .queues
        .on_leaders(QueueAction::Describe, group, partitions, deadline)
        .await;

    let mut described = Vec::with_capacity(found.len());
    for (topic, id) in topics {
        for (id, _) in partitions_of(call, [id]) {
            let Some(result) = found.remove(&id) else {
                continue;
            };
            let error_code = result.as_ref().err().copied().unwrap_or_default();
            let status = result.unwrap_or_else(|_| QueueStatus {
                start: -1,
                end: -1,
                ..Default::default()
            });
            let full = status
                .is_look_ahead_full
                .then(|| Text::from_static(LOOK_AHEAD_FULL));
            let count = |(outcome, records): (Outcome, i64)| QueueOutcomeCount {
                outcome: Text::from_static(outcome.name()),
                records,
            };
            described.push(QueuePartition {
                topic: topic.clone(),
                partition_index: id.partition.0,
                error_code,
                start_offset: status.start,
                end_offset: status.end,
                lag: status.lag,
                in_flight: status.in_flight,
                delayed: status.delayed,
                pending_dead_letters: status.pending_dead_letters,
                dead_letters: status.dead_letters,
                lost: status.lost,
                oldest_age_ms: status.oldest_age_ms.unwrap_or(-1),
                problem: status.dead_letter_problem.map(Text::from).or(full),
                outcomes: Outcome::ALL
                    .into_iter()
                    .zip(status.outcomes)
                    .map(count)
                    .collect(),
                blocked: status.blocked,
                holds_retention: status.holds_retention,
                wait_reason: status.wait_reason.map(Text::from),
            });
        }
    }
    Ok(described)
}
