//! Builders for streams group requests.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::streams_group_heartbeat::{Subtopology, TopicInfo, Topology};
use ottla_protocol::messages::{
    StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    StreamsGroupTopologyDescriptionUpdateRequest,
};

use super::client::Client;
use super::cluster::eventually;
use super::coordinator::await_group;

/// An internal topic whose size and replication factor the coordinator chooses.
pub fn internal_topic(name: &str) -> TopicInfo {
    TopicInfo {
        name: name.into(),
        ..Default::default()
    }
}

/// Subtopology 0, with these source topics and changelog topics.
pub fn subtopology(sources: &[&str], changelogs: &[&str]) -> Subtopology {
    Subtopology {
        subtopology_id: "0".into(),
        source_topics: sources.iter().map(|name| (*name).into()).collect(),
        state_changelog_topics: changelogs.iter().copied().map(internal_topic).collect(),
        ..Default::default()
    }
}

/// A heartbeat that reports no change.
pub fn heartbeat(group: &str, member: &str, member_epoch: i32) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: member.into(),
        member_epoch,
        ..Default::default()
    }
}

/// The first heartbeat of a member that has a process of its own.
pub fn join(
    group: &str,
    member: &str,
    subtopologies: &[Subtopology],
) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        rebalance_timeout_ms: 300_000,
        topology: Some(Topology {
            epoch: 0,
            subtopologies: subtopologies.to_vec(),
        }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some(format!("process-{member}").into()),
        client_tags: Some(Vec::new()),
        ..heartbeat(group, member, 0)
    }
}

pub fn describe(groups: &[&str]) -> StreamsGroupDescribeRequest {
    StreamsGroupDescribeRequest {
        group_ids: groups.iter().map(|name| (*name).into()).collect(),
        include_authorized_operations: true,
        ..Default::default()
    }
}

pub fn update_description(
    group: &str,
    member: &str,
) -> StreamsGroupTopologyDescriptionUpdateRequest {
    StreamsGroupTopologyDescriptionUpdateRequest {
        group_id: group.into(),
        member_id: member.into(),
        ..Default::default()
    }
}

/// Repeats a heartbeat until the coordinator has loaded and accepts it.
pub fn accepted(
    client: &mut Client,
    request: &StreamsGroupHeartbeatRequest,
) -> StreamsGroupHeartbeatResponse {
    await_group(client, &request.group_id);
    eventually(
        "the heartbeat is accepted",
        || client.ask(request),
        |response| response.error_code == ErrorCode::NONE,
    )
}
