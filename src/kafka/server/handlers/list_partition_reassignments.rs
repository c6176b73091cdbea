//! ListPartitionReassignments: lists the reassignments in progress (KIP-455).

use std::collections::BTreeMap;

use ottla_base::ids::BrokerId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsTopics, OngoingPartitionReassignment, OngoingTopicReassignment,
};
use ottla_protocol::messages::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use ottla_state::access::Operation;
use ottla_state::metadata::ClusterMetadata;
use ottla_state::metadata::reassign::OngoingReassignment;

use super::alter::denied;
use crate::call::Call;

/// Handles one ListPartitionReassignments request.
pub async fn handle(
    call: &Call,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    if let Err((error_code, why)) = call.check_cluster(Operation::Describe).map_err(denied) {
        let nothing = |partition_index| OngoingPartitionReassignment {
            partition_index,
            ..Default::default()
        };
        let topics = request
            .topics
            .into_iter()
            .flatten()
            .map(|topic| OngoingTopicReassignment {
                name: topic.name,
                partitions: topic.partition_indexes.into_iter().map(nothing).collect(),
            });
        let (error_message, topics) = (Some(why.into()), topics.collect());
        return ListPartitionReassignmentsResponse {
            error_code,
            error_message,
            topics,
            ..Default::default()
        };
    }

    let controller = &call.context.controller;
    // Catch up with the controller first, so that a client sees a reassignment that it just started
    // through another broker.
    if !controller.catch_up_soon().await {
        let error_code = ErrorCode::NOT_CONTROLLER;
        call.context
            .metrics
            .error(call.header.api.key(), error_code.0);
        let why = "The controller is not available.";
        return ListPartitionReassignmentsResponse {
            error_code,
            error_message: Some(why.into()),
            ..Default::default()
        };
    }

    let mut topics: Vec<_> = controller.read(|controller| match &request.topics {
        None => all(controller),
        Some(topics) => topics
            .iter()
            .filter_map(|topic| of_topic(controller, topic))
            .collect(),
    });
    topics.retain(|it| call.namespace().is_empty() || call.owns(&it.name));
    ListPartitionReassignmentsResponse {
        topics,
        ..Default::default()
    }
}

fn all(controller: &ClusterMetadata) -> Vec<OngoingTopicReassignment> {
    let mut found: BTreeMap<&str, Vec<OngoingPartitionReassignment>> = BTreeMap::new();
    for (id, _) in controller.pending_reassignments() {
        if let (Some(topic), Some(moving)) =
            (controller.topic_by_id(id.topic), controller.reassigning(id))
        {
            found
                .entry(&topic.name)
                .or_default()
                .push(to_ongoing_reassignment(id.partition.0, moving));
        }
    }
    found
        .into_iter()
        .map(|(name, partitions)| OngoingTopicReassignment {
            name: name.into(),
            partitions,
        })
        .collect()
}

fn of_topic(
    controller: &ClusterMetadata,
    topic: &ListPartitionReassignmentsTopics,
) -> Option<OngoingTopicReassignment> {
    let partition = |index: &i32| {
        let id = controller.find_partition(&topic.name, *index).ok()?;
        Some(to_ongoing_reassignment(*index, controller.reassigning(id)?))
    };
    let partitions: Vec<_> = topic
        .partition_indexes
        .iter()
        .filter_map(partition)
        .collect();
    (!partitions.is_empty()).then(|| OngoingTopicReassignment {
        name: topic.name.clone(),
        partitions,
    })
}

fn to_ongoing_reassignment(
    partition_index: i32,
    moving: OngoingReassignment,
) -> OngoingPartitionReassignment {
    let ids = |brokers: Vec<BrokerId>| brokers.into_iter().map(|broker| broker.0).collect();
    OngoingPartitionReassignment {
        partition_index,
        replicas: ids(moving.replicas),
        adding_replicas: ids(moving.adding),
        removing_replicas: ids(moving.removing),
    }
}
