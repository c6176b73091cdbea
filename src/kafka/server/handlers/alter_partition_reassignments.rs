//! AlterPartitionReassignments: starts or cancels partition reassignments (KIP-455).

use ottla_base::ids::BrokerId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::alter_partition_reassignments::{
    ReassignablePartitionResponse, ReassignableTopic, ReassignableTopicResponse,
};
use ottla_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};
use ottla_state::access::Operation;
use ottla_state::metadata::ClusterMetadata;
use ottla_state::metadata::reassign::ReassignmentRequest;

use super::alter::{self, ApiError, change_failed, controller_error, denied};
use crate::call::Call;

/// Handles one AlterPartitionReassignments request. Responds once the reassignments have started,
/// without waiting for them to complete.
pub async fn handle(
    call: &Call,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    // Version 0 does not have this field, so it gets Kafka's default.
    let may_resize = request.allow_replication_factor_change;
    let empty = AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: may_resize,
        ..AlterPartitionReassignmentsResponse::default()
    };
    if let Err(code) = call.check_cluster(Operation::Alter) {
        let why = denied(code);
        let responses = topic_responses(call, request.topics, std::iter::repeat(Err(why.clone())));
        return AlterPartitionReassignmentsResponse {
            error_code: code,
            error_message: Some(why.1.into()),
            responses,
            ..Default::default()
        };
    }
    if request.topics.is_empty() {
        // Kafka returns an empty error message instead of null in this one case.
        return AlterPartitionReassignmentsResponse {
            allow_replication_factor_change: true,
            error_message: Some("".into()),
            ..empty
        };
    }

    let wanted: Vec<ReassignmentRequest> = request
        .topics
        .iter()
        .flat_map(reassignment_requests)
        .collect();
    let decide = |controller: &ClusterMetadata| {
        let decided = controller.decide_reassign(&wanted, may_resize);
        let accepted = wanted.iter().zip(&decided).filter(|it| it.1.is_ok());
        let marks = accepted.filter_map(|it| controller.decide_mark_reassigned(it.0));
        let records = decided
            .iter()
            .flatten()
            .flatten()
            .cloned()
            .chain(marks)
            .collect();
        Ok((records, decided))
    };
    let decided = match call.context.controller.change(decide).await {
        Ok(decided) => decided,
        Err(failure) => {
            let (error_code, why) = change_failed(failure);
            call.context
                .metrics
                .error(call.header.api.key(), error_code.0);
            return AlterPartitionReassignmentsResponse {
                error_code,
                error_message: Some(why.into()),
                ..empty
            };
        }
    };

    for (
        ReassignmentRequest {
            topic,
            partition,
            brokers,
        },
        _,
    ) in wanted.iter().zip(&decided).filter(|it| it.1.is_ok())
    {
        call.audit_change(format_args!("replicas of {topic}-{partition}: {brokers:?}"));
    }
    let outcomes = decided
        .into_iter()
        .map(|outcome| outcome.map(drop).map_err(controller_error));
    let responses = topic_responses(call, request.topics, outcomes);
    AlterPartitionReassignmentsResponse {
        error_code: ErrorCode::NONE,
        responses,
        ..empty
    }
}

fn topic_responses(
    call: &Call,
    topics: Vec<ReassignableTopic>,
    mut outcomes: impl Iterator<Item = Result<(), ApiError>>,
) -> Vec<ReassignableTopicResponse> {
    let responses = topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let outcome = outcomes.next().unwrap_or(Ok(()));
            let (error_code, error_message) = alter::into_result(call, outcome);
            ReassignablePartitionResponse {
                partition_index: partition.partition_index,
                error_code,
                error_message,
            }
        });
        let partitions = partitions.collect();
        ReassignableTopicResponse {
            name: topic.name,
            partitions,
        }
    });
    responses.collect()
}

fn reassignment_requests(topic: &ReassignableTopic) -> impl Iterator<Item = ReassignmentRequest> {
    topic
        .partitions
        .iter()
        .map(|partition| ReassignmentRequest {
            topic: topic.name.to_string(),
            partition: partition.partition_index,
            brokers: partition
                .replicas
                .as_ref()
                .map(|brokers| brokers.iter().copied().map(BrokerId).collect()),
        })
}
