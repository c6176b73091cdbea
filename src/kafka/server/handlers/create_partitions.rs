//! CreatePartitions: adds partitions to topics (KIP-195).

use std::collections::HashSet;
use std::time::Duration;

use ottla_base::ids::{BrokerId, TopicId};
use ottla_controller::avoided_brokers::avoided_brokers;
use ottla_protocol::messages::create_partitions::{
    CreatePartitionsTopic, CreatePartitionsTopicResult,
};
use ottla_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};
use ottla_state::access::Operation;
use ottla_state::metadata::topics::NewPartitions;
use ottla_state::metadata::{ClusterMetadata, PARTITIONS_PER_REQUEST_MAX, Record};
use tokio::time::Instant;

use super::alter::{self, change_failed, controller_error, denied};
use super::create_topics::wait_until_served;
use crate::call::Call;

/// The first version that supports `THROTTLING_QUOTA_EXCEEDED`.
const QUOTA_FROM: i16 = 3;

/// Handles one CreatePartitions request.
pub async fn handle(call: &Call, request: CreatePartitionsRequest) -> CreatePartitionsResponse {
    let deadline =
        Instant::now() + Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let admit = |topic: &CreatePartitionsTopic| {
        call.check_topic(Operation::Alter, &topic.name)
            .map_err(denied)?;
        let present = call
            .context
            .controller
            .read(|it| it.topic(&topic.name).map(|topic| topic.partitions.len()));
        let added = present.map_or(0, |present| {
            usize::try_from(topic.count)
                .unwrap_or(0)
                .saturating_sub(present)
        });
        let is_made = !request.validate_only && added <= PARTITIONS_PER_REQUEST_MAX;
        call.charge_mutation(if is_made { added } else { 0 }, QUOTA_FROM)
            .map_err(denied)
    };
    let (admitted, refusals) = alter::partition_by_check(&request.topics, admit);

    let outcomes = if admitted.is_empty() {
        Vec::new()
    } else {
        add_partitions(call, &admitted, request.validate_only).await
    };
    if !request.validate_only {
        let ids: Vec<TopicId> = outcomes.iter().flatten().copied().collect();
        wait_until_served(call, &ids, deadline).await;
    }

    // Return only one result for a topic that is listed more than once.
    let mut seen = HashSet::new();
    let mut results = Vec::with_capacity(outcomes.len());
    for (topic, outcome) in refusals
        .into_iter()
        .map(|(topic, why)| (topic, Err(why)))
        .chain(admitted.into_iter().zip(outcomes))
    {
        if seen.insert(topic.name.clone()) {
            if outcome.is_ok() && !request.validate_only {
                call.audit_change(format_args!(
                    "topic {} has {} partitions",
                    topic.name, topic.count
                ));
            }
            let (error_code, error_message) = alter::into_result(call, outcome.map(drop));
            results.push(CreatePartitionsTopicResult {
                name: topic.name,
                error_code,
                error_message,
            });
        }
    }
    CreatePartitionsResponse {
        results,
        ..Default::default()
    }
}

/// Validates all topics against the same committed controller state and commits the valid changes
/// together.
async fn add_partitions(
    call: &Call,
    topics: &[CreatePartitionsTopic],
    validate_only: bool,
) -> Vec<Result<TopicId, alter::ApiError>> {
    let wanted: Vec<NewPartitions> = topics
        .iter()
        .map(|topic| to_partition_increase(call, topic))
        .collect();
    let alive = call.context.alive();
    let avoided = avoided_brokers(&call.context.node, &alive);
    let decide = |controller: &ClusterMetadata| {
        let decided = controller.decide_create_partitions_avoiding(
            &wanted,
            &|broker| alive.contains(&broker),
            &avoided,
        );
        let manual = wanted
            .iter()
            .zip(&decided)
            .filter(|it| it.0.assignments.is_some());
        let marks = manual.filter_map(|it| controller.decide_mark_created(it.1.as_ref().ok()?));
        let records: Vec<Record> = match validate_only {
            true => Vec::new(),
            false => decided.iter().flatten().cloned().chain(marks).collect(),
        };
        Ok((records, decided))
    };
    match call.context.controller.change(decide).await {
        Ok(decided) => decided
            .into_iter()
            .map(|widened| widened.map(id_of).map_err(controller_error))
            .collect(),
        Err(failure) => {
            let why = change_failed(failure);
            topics.iter().map(|_| Err(why.clone())).collect()
        }
    }
}

fn to_partition_increase(call: &Call, topic: &CreatePartitionsTopic) -> NewPartitions {
    let brokers = |ids: &[i32]| ids.iter().map(|id| BrokerId(*id)).collect();
    let assignments = topic.assignments.as_ref();
    NewPartitions {
        name: topic.name.to_string(),
        count: topic.count,
        assignments: assignments.map(|all| {
            all.iter()
                .map(|assignment| brokers(&assignment.broker_ids))
                .collect()
        }),
        start: call.context.draw_start(),
    }
}

fn id_of(record: Record) -> TopicId {
    match record {
        Record::PartitionsAdded { topic, .. } => topic,
        other => panic!("expected a PartitionsAdded record, got {other:?}"),
    }
}
