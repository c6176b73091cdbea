//! The streams group APIs (KIP-1071).

mod internal_topics;

use std::collections::HashSet;

use ottla_base::namespace::local;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::streams_group_describe::DescribedGroup;
use ottla_protocol::messages::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse, StreamsGroupTopologyDescriptionUpdateRequest,
    StreamsGroupTopologyDescriptionUpdateResponse,
};
use ottla_protocol::value::Text;
use ottla_state::access::{Operation, ResourceType};
use ottla_state::groups::streams::Heartbeat;

use super::group;
use crate::call::Call;
use crate::memory::MemoryPermit;

/// The `topology_description_status` of a group whose description is not stored.
const DESCRIPTION_NOT_STORED: i8 = 1;

/// An error code, and a message if the code does not say everything.
type StreamsError = (ErrorCode, Option<Text>);

fn check(call: &Call, operation: Operation, group: &str) -> Result<(), StreamsError> {
    call.check_group(operation, group)
        .map_err(|code| (code, None))
}

/// Handles one StreamsGroupHeartbeat request.
pub async fn heartbeat(
    call: &Call,
    request: StreamsGroupHeartbeatRequest,
    memory: &mut MemoryPermit,
) -> StreamsGroupHeartbeatResponse {
    beat(call, request, memory)
        .await
        .unwrap_or_else(|(error_code, error_message)| {
            call.context
                .metrics
                .error(call.header.api.key(), error_code.0);
            StreamsGroupHeartbeatResponse {
                error_code,
                error_message,
                ..Default::default()
            }
        })
}

async fn beat(
    call: &Call,
    request: StreamsGroupHeartbeatRequest,
    memory: &mut MemoryPermit,
) -> Result<StreamsGroupHeartbeatResponse, StreamsError> {
    check(call, Operation::Read, &request.group_id)?;
    let id = request.group_id.detached();
    let client_id = group::truncate_name(call.header.client_id.as_deref().unwrap_or_default());
    let client = (client_id.into(), format!("/{}", call.peer.ip()).into());
    let heartbeat = Heartbeat::new(request, call.version(), client)
        .map_err(|it| (it.code, Some(it.message.into())))?;
    let described = heartbeat
        .topics()
        .try_for_each(|topic| call.check_topic(Operation::Describe, &call.qualify(topic)));
    described.map_err(|code| (code, None))?;

    // The request outlives this call if the client disconnects.
    let (group, held) = (id.clone(), std::mem::take(memory));
    let outcome = group::inspect(call, &id, move |turn| {
        let _held = held;
        turn.shard
            .streams_heartbeat(turn.now, &group, heartbeat, turn.out)
    });
    let outcome = outcome
        .await
        .map_err(|code| (code, group::explain(call, code).map(Text::from)))?;
    let mut outcome = outcome.map_err(|it| (it.code, Some(it.message.into())))?;
    if !outcome.missing_topics.is_empty() {
        Box::pin(internal_topics::create(
            call,
            &outcome.missing_topics,
            &mut outcome.response,
        ))
        .await;
    }
    Ok(outcome.response)
}

/// Handles one StreamsGroupDescribe request.
pub async fn describe(
    call: &Call,
    request: StreamsGroupDescribeRequest,
) -> StreamsGroupDescribeResponse {
    let (mut groups, mut seen) = (Vec::new(), HashSet::new());
    // Describe each group only once, because a description can be large.
    for id in request.group_ids.iter().filter(|id| seen.insert(*id)) {
        groups.push(match describe_group(call, id).await {
            Ok(mut described) => {
                if request.include_authorized_operations {
                    described.authorized_operations =
                        call.authorized_operations(ResourceType::Group, id);
                }
                if request.include_topology_description {
                    described.topology_description_status = DESCRIPTION_NOT_STORED;
                }
                described
            }
            Err((error_code, error_message)) => DescribedGroup {
                error_code,
                error_message,
                group_id: id.clone(),
                ..Default::default()
            },
        });
    }
    groups.sort_by_key(|group| group.error_code != ErrorCode::GROUP_AUTHORIZATION_FAILED);
    StreamsGroupDescribeResponse {
        groups,
        ..Default::default()
    }
}

async fn describe_group(call: &Call, id: &Text) -> Result<DescribedGroup, StreamsError> {
    check(call, Operation::Describe, id)?;
    if local(id).is_empty() {
        return Err((ErrorCode::INVALID_GROUP_ID, None));
    }
    let group = id.detached();
    let described = group::inspect(call, id, move |turn| {
        turn.shard.describe_streams_group(&group)
    });
    let described = described.await.map_err(|code| (code, None))?;
    let described = described.map_err(|it| (it.code, Some(it.message.into())))?;

    let subtopologies = described
        .topology
        .iter()
        .flat_map(|it| it.subtopologies.iter().flatten());
    let mut topics = subtopologies.flat_map(|it| {
        let internal = it
            .state_changelog_topics
            .iter()
            .chain(&it.repartition_source_topics);
        it.source_topics
            .iter()
            .chain(&it.repartition_sink_topics)
            .chain(internal.map(|it| &it.name))
    });
    if !topics.all(|topic| call.sees_local_topic(topic)) {
        let why = "The described group uses topics that the client is not authorized to describe.";
        return Err((ErrorCode::TOPIC_AUTHORIZATION_FAILED, Some(why.into())));
    }
    Ok(described)
}

/// Handles one StreamsGroupTopologyDescriptionUpdate request as Kafka does without a plugin that
/// stores descriptions. No client sends one, because no heartbeat response asks for it.
pub async fn update_description(
    call: &Call,
    request: StreamsGroupTopologyDescriptionUpdateRequest,
) -> StreamsGroupTopologyDescriptionUpdateResponse {
    let why = "The broker has no streams group topology description plugin configured.";
    let refusal = check(call, Operation::Read, &request.group_id).err();
    let (error_code, error_message) =
        refusal.unwrap_or((ErrorCode::UNSUPPORTED_VERSION, Some(why.into())));
    StreamsGroupTopologyDescriptionUpdateResponse {
        error_code,
        error_message,
        ..Default::default()
    }
}
