//! DeleteTopics: deletes topics by name or by id. The topics are deleted by the time the client
//! gets the response, but their files are removed later.

use std::collections::HashMap;

use ottla_base::ids::TopicId;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::delete_topics::DeletableTopicResult;
use ottla_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse};
use ottla_protocol::value::Text;
use ottla_state::access::Operation;
use ottla_state::broker_config::DELETE_TOPICS;
use ottla_state::metadata::{ClusterMetadata, Record, Topic};

use super::alter::{self, ApiError, Outcome, change_failed, controller_error, denied};
use crate::call::Call;

/// The first version that supports `THROTTLING_QUOTA_EXCEEDED`.
const QUOTA_FROM: i16 = 5;
/// The first version that supports `TOPIC_DELETION_DISABLED`.
const DISABLED_FROM: i16 = 3;

/// The way a request identifies a topic.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum TopicRef {
    Name(Text),
    Id(TopicId),
    Neither,
    Both(Text, TopicId),
}

/// Handles one DeleteTopics request.
pub async fn handle(call: &Call, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
    let by_name = request.topic_names.into_iter().map(TopicRef::Name);
    let by_state = request
        .topics
        .into_iter()
        .map(|topic| match (topic.name, topic.topic_id) {
            (None, TopicId::ZERO) => TopicRef::Neither,
            (None, id) => TopicRef::Id(id),
            (Some(name), TopicId::ZERO) => TopicRef::Name(name),
            (Some(name), id) => TopicRef::Both(name, id),
        });
    let mut counts: HashMap<TopicRef, usize> = HashMap::new();
    let mut order = Vec::new();
    for named in by_name.chain(by_state) {
        let count = counts.entry(named.clone()).or_default();
        *count += 1;
        if *count == 1 || named == TopicRef::Neither {
            order.push(named);
        }
    }

    let is_disabled = call.context.dynamic(|it| it.flag(DELETE_TOPICS)) == Some(false);
    let (order, refusals) = alter::partition_by_check(&order, |named| {
        if is_disabled {
            let code = if call.version() >= DISABLED_FROM {
                ErrorCode::TOPIC_DELETION_DISABLED
            } else {
                ErrorCode::INVALID_REQUEST
            };
            Err((
                code,
                format!("Topic deletion is disabled by {DELETE_TOPICS}."),
            ))
        } else if counts[named] > 1 {
            Ok(())
        } else {
            authorize_and_charge(call, named)
        }
    });
    let decide = |controller: &ClusterMetadata| {
        let mut records = Vec::new();
        let resolved = order
            .iter()
            .filter_map(|named| resolve(call, controller, named));
        let mut references: HashMap<TopicId, usize> = HashMap::new();
        resolved.for_each(|topic| *references.entry(topic.id).or_default() += 1);
        let mut responses = Vec::with_capacity(order.len());
        for named in &order {
            let outcome = decide_one(call, controller, named, counts[named] > 1, &references);
            responses.push(outcome.map(|(name, id, record)| {
                records.push(record);
                (name, id)
            }));
        }
        Ok((records, responses))
    };

    let mut responses: Vec<_> = match call.context.controller.change(decide).await {
        Ok(outcomes) => order
            .iter()
            .zip(outcomes)
            .map(|(named, outcome)| result(call, named, outcome))
            .collect(),
        Err(failure) => {
            let why = change_failed(failure);
            order
                .iter()
                .map(|named| result(call, named, Err(why.clone())))
                .collect()
        }
    };
    responses.extend(refusals.into_iter().map(|(named, why)| {
        let name = match named {
            TopicRef::Id(id) => call.readable_name(id).filter(|name| call.sees_topic(name)),
            _ => None,
        };
        let refused = result(call, &named, Err(why));
        DeletableTopicResult {
            name: refused.name.clone().or(name),
            ..refused
        }
    }));
    DeleteTopicsResponse {
        responses,
        ..Default::default()
    }
}

/// Checks the client's permission and quota for one topic. A malformed topic reference passes this
/// check and is rejected later as an invalid request.
fn authorize_and_charge(call: &Call, named: &TopicRef) -> Outcome {
    let found = call
        .context
        .controller
        .read(|it| resolve(call, it, named).map(|it| (it.name.clone(), it.partitions.len())));
    let (name, partitions) = match (named, found) {
        (_, Some(found)) => found,
        (TopicRef::Neither | TopicRef::Both(..), None) => return Ok(()),
        // The topic may exist in a newer controller state, so an unknown id must not skip
        // authorization.
        (TopicRef::Id(_), None) if call.is_restricted() => {
            return Err(denied(ErrorCode::UNKNOWN_TOPIC_ID));
        }
        (TopicRef::Id(_), None) => return Ok(()),
        (TopicRef::Name(name), None) => (name.to_string(), 0),
    };
    let is_hidden = matches!(named, TopicRef::Name(_))
        && !call.may_cluster(Operation::Delete)
        && !call.sees_topic(&name);
    match call.check_topic_or_cluster(Operation::Delete, &name) {
        _ if is_hidden => Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        Err(_) if partitions == 0 => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        checked => checked.and_then(|()| call.charge_mutation(partitions, QUOTA_FROM)),
    }
    .map_err(denied)
}

fn resolve<'a>(
    call: &Call,
    controller: &'a ClusterMetadata,
    named: &TopicRef,
) -> Option<&'a Topic> {
    match named {
        TopicRef::Name(name) => controller.topic(name),
        TopicRef::Id(id) => controller.topic_by_id(*id).filter(|it| call.owns(&it.name)),
        TopicRef::Neither | TopicRef::Both(..) => None,
    }
}

type DeleteOutcome = Result<(Text, TopicId), ApiError>;

fn decide_one(
    call: &Call,
    controller: &ClusterMetadata,
    named: &TopicRef,
    is_repeated: bool,
    references: &HashMap<TopicId, usize>,
) -> Result<(Text, TopicId, Record), ApiError> {
    let invalid = |message: &str| (ErrorCode::INVALID_REQUEST, message.to_owned());
    match named {
        TopicRef::Neither => return Err(invalid("Neither topic name nor id were specified.")),
        TopicRef::Both(..) => {
            return Err(invalid("You may not specify both topic name and topic id."));
        }
        TopicRef::Name(_) if is_repeated => return Err(invalid("Duplicate topic name.")),
        TopicRef::Id(_) if is_repeated => return Err(invalid("Duplicate topic id.")),
        TopicRef::Name(_) | TopicRef::Id(_) => {}
    }
    let topic = resolve(call, controller, named).ok_or_else(|| {
        if let TopicRef::Name(name) = named
            && let Some(why) = controller.why_not_a_topic(name)
        {
            return (ErrorCode::POLICY_VIOLATION, why);
        }
        let code = match named {
            TopicRef::Id(_) => ErrorCode::UNKNOWN_TOPIC_ID,
            _ => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        };
        (code, code.meaning().to_owned())
    })?;
    let (name, id) = (Text::from(topic.name.as_str()), topic.id);
    if references[&id] > 1 {
        return Err(invalid(
            "The provided topic name maps to an ID that was already supplied.",
        ));
    }
    let record = controller
        .decide_delete_topic_id(id)
        .map_err(controller_error)?;
    Ok((name, id, record))
}

fn result(call: &Call, named: &TopicRef, outcome: DeleteOutcome) -> DeletableTopicResult {
    match outcome {
        Ok((name, topic_id)) => {
            call.audit_change(format_args!("deleted: topic {name}"));
            DeletableTopicResult {
                name: Some(name),
                topic_id,
                ..Default::default()
            }
        }
        Err((error_code, message)) => {
            call.context
                .metrics
                .error(call.header.api.key(), error_code.0);
            let (name, topic_id) = match named {
                TopicRef::Name(name) => (Some(name.clone()), TopicId::ZERO),
                TopicRef::Id(id) => (None, *id),
                TopicRef::Neither => (None, TopicId::ZERO),
                TopicRef::Both(name, id) => (Some(name.clone()), *id),
            };
            DeletableTopicResult {
                name,
                topic_id,
                error_code,
                error_message: Some(message.into()),
            }
        }
    }
}
