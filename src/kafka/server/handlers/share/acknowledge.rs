//! ShareAcknowledge. An acknowledgement is confirmed once it is durable on a majority.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::admin::delivery_outcome;
use ottla_protocol::messages::share_acknowledge::{PartitionData, ShareAcknowledgeTopicResponse};
use ottla_protocol::messages::{
    OttlaAcknowledgeRequest, OttlaAcknowledgeResponse, ShareAcknowledgeRequest,
    ShareAcknowledgeResponse,
};
use ottla_queue::QueueError;

use super::session::{self, Acknowledgements, LeaderHints, error_fields, partition_id};
use crate::call::Call;

/// Handles one ShareAcknowledge request.
pub async fn handle(call: &Call, request: ShareAcknowledgeRequest) -> ShareAcknowledgeResponse {
    acknowledge(call, request).await.unwrap_or_else(|error| {
        let (error_code, error_message) = error_fields(call, Err(error));
        ShareAcknowledgeResponse {
            error_code,
            error_message,
            ..Default::default()
        }
    })
}

/// Handles one OttlaAcknowledge request.
pub async fn for_session(
    call: &Call,
    request: OttlaAcknowledgeRequest,
) -> OttlaAcknowledgeResponse {
    let (mut response, queues) = (OttlaAcknowledgeResponse::default(), &call.context.queues);
    let acknowledge = async {
        let (group, member) = (&request.group_id, &request.member_id);
        session::session_request(call, Some(group.clone()), Some(member.clone()), 0)?;
        if request.deliveries.is_empty() {
            response.holds_records = queues.holds_records(group, member);
            return Ok(());
        }
        let id = partition_id(request.topic_id, request.partition_index);
        session::authorize_read(call, id)?;
        response.outcomes = queues
            .acknowledge_deliveries(id, &request, call.version() == 0)
            .await?;
        match response
            .outcomes
            .iter()
            .all(|it| *it == delivery_outcome::APPLIED)
        {
            true => Ok(()),
            false => Err(ErrorCode::INVALID_RECORD_STATE.into()),
        }
    };
    let outcome = acknowledge.await;
    (response.error_code, response.error_message) = error_fields(call, outcome);
    // The broker reports this, because a worker is rarely allowed to read its group's configs.
    if request.reason.is_some() && !response.error_code.is_error() {
        let controller = &call.context.controller;
        let config = controller.read(|it| it.queues().config(&request.group_id));
        if config.dead_letter_topic.is_none() {
            let warning = "the reason is not stored, because the group has no dead-letter topic";
            response.error_message = Some(warning.into());
        }
    }
    response
}

async fn acknowledge(
    call: &Call,
    request: ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, QueueError> {
    let identity = session::session_request(
        call,
        request.group_id,
        request.member_id,
        request.share_session_epoch,
    )?;
    if identity.opens() {
        let why = "Only ShareFetch can open a share session.";
        return Err(QueueError::new(ErrorCode::INVALID_SHARE_SESSION_EPOCH, why));
    }
    let session = call.context.queues.session(&identity)?;

    let mut acknowledgements = Acknowledgements::new();
    for topic in request.topics {
        for partition in topic
            .partitions
            .into_iter()
            .filter(|it| !it.acknowledgement_batches.is_empty())
        {
            let id = partition_id(topic.topic_id, partition.partition_index);
            acknowledgements
                .entry(id)
                .or_default()
                .extend(partition.acknowledgement_batches);
        }
    }
    let pending = session::acknowledge(
        call,
        (&identity, &session),
        acknowledgements,
        request.is_renew_ack,
    );

    let mut hints = LeaderHints::default();
    let results = session::await_commits(pending)
        .await
        .into_iter()
        .map(|(id, outcome)| {
            let (error_code, error_message) = error_fields(call, outcome);
            let current_leader = hints.of(call, id, &[error_code]);
            (
                id,
                PartitionData {
                    partition_index: id.partition.0,
                    error_code,
                    error_message,
                    current_leader,
                },
            )
        });
    let topics = session::by_topic(results).into_iter();
    Ok(ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: session::lock_duration_ms(call, &session),
        responses: topics
            .map(|(topic_id, partitions)| ShareAcknowledgeTopicResponse {
                topic_id,
                partitions,
            })
            .collect(),
        node_endpoints: hints.endpoints(call),
        ..Default::default()
    })
}
