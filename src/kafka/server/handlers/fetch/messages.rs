//! Converts between Fetch messages and the partition lists of a fetch session.

use std::collections::BTreeSet;

use ottla_base::ids::BrokerId;
use ottla_base::namespace::local;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::fetch::{FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint};
use ottla_protocol::messages::{FetchRequest, FetchResponse};
use ottla_state::metadata::names::NAME_BYTES_MAX;

use super::partition::{PartitionLocation, PartitionRead};
use crate::brokers::BrokerEndpoint;
use crate::call::Call;
use crate::handlers::fetch_session::{
    CLOSE_EPOCH, FetchPosition, PartitionFetchResult, PartitionKey, SessionRequest, TopicKey,
};

/// The first version that identifies topics by id (KIP-516).
const IDS_FROM: i16 = 13;
/// The first version whose error responses include the current leader (KIP-951).
const LEADER_FROM: i16 = 16;
/// The last version that does not support `KAFKA_STORAGE_ERROR`.
const NO_STORAGE_ERROR_UPTO: i16 = 5;

pub(super) fn to_session_request(call: &Call, request: FetchRequest) -> SessionRequest {
    let uses_ids = call.version() >= IDS_FROM;
    let count = request
        .topics
        .iter()
        .map(|topic| topic.partitions.len())
        .sum();
    let mut wanted = Vec::with_capacity(count);
    for topic in request.topics {
        let key = if uses_ids {
            TopicKey::Id(topic.topic_id)
        } else {
            TopicKey::Name(topic.topic)
        };
        wanted.extend(topic.partitions.iter().map(|partition| {
            let want = FetchPosition {
                offset: partition.fetch_offset,
                max_bytes: partition.partition_max_bytes,
                current_epoch: partition.current_leader_epoch,
                last_fetched_epoch: partition.last_fetched_epoch,
            };
            (
                PartitionKey {
                    topic: key.clone(),
                    partition: partition.partition,
                },
                want,
            )
        }));
    }

    // Do not use a session if a topic name is too long to be valid, because the session would keep
    // that name in memory.
    let is_long = |(key, _): &(PartitionKey, _)| matches!(&key.topic, TopicKey::Name(name) if name.len() > NAME_BYTES_MAX && local(name).len() > NAME_BYTES_MAX);
    let session_epoch = if wanted.iter().any(is_long) {
        CLOSE_EPOCH
    } else {
        request.session_epoch
    };
    let mut forgotten = Vec::new();
    for topic in request.forgotten_topics_data {
        let key = if uses_ids {
            TopicKey::Id(topic.topic_id)
        } else {
            TopicKey::Name(topic.topic)
        };
        forgotten.extend(topic.partitions.iter().map(|partition| PartitionKey {
            topic: key.clone(),
            partition: *partition,
        }));
    }
    SessionRequest {
        session_id: request.session_id,
        session_epoch,
        uses_ids,
        wanted,
        forgotten,
    }
}

/// Returns the partition results in response order, with unknown partitions last.
pub(super) fn into_results(parts: Vec<PartitionRead>) -> Vec<PartitionFetchResult> {
    let mut answers = Vec::with_capacity(parts.len());
    let mut nowhere = Vec::new();
    for PartitionRead {
        key,
        want,
        place,
        data,
        ..
    } in parts
    {
        let list = if matches!(place, PartitionLocation::Unknown) {
            &mut nowhere
        } else {
            &mut answers
        };
        list.push(PartitionFetchResult { key, want, data });
    }
    answers.append(&mut nowhere);
    answers
}

/// Adds the partition results to the response, grouped by topic, along with the endpoints of any
/// leaders that they refer to.
pub(super) fn add_results(
    call: &Call,
    answers: Vec<PartitionFetchResult>,
    response: &mut FetchResponse,
) {
    let version = call.version();
    let mut last: Option<TopicKey> = None;
    let mut leaders = BTreeSet::new();
    for PartitionFetchResult { key, mut data, .. } in answers {
        let moved = matches!(
            data.error_code,
            ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::FENCED_LEADER_EPOCH
        );
        if version < LEADER_FROM || !moved {
            data.current_leader = LeaderIdAndEpoch::default();
        }
        if data.current_leader.leader_id >= 0 {
            leaders.insert(data.current_leader.leader_id);
        }
        if version <= NO_STORAGE_ERROR_UPTO && data.error_code == ErrorCode::KAFKA_STORAGE_ERROR {
            data.error_code = ErrorCode::NOT_LEADER_OR_FOLLOWER;
        }

        if last.as_ref() != Some(&key.topic) {
            let mut topic = FetchableTopicResponse::default();
            match &key.topic {
                TopicKey::Name(name) => topic.topic = name.clone(),
                TopicKey::Id(id) => topic.topic_id = *id,
            }
            response.responses.push(topic);
            last = Some(key.topic);
        }
        response
            .responses
            .last_mut()
            .expect("pushed above")
            .partitions
            .push(data);
    }

    let known = leaders
        .into_iter()
        .filter_map(|leader| call.session.endpoint(&call.context, BrokerId(leader)));
    response.node_endpoints = known
        .map(
            |BrokerEndpoint {
                 id,
                 host,
                 port,
                 rack,
             }| NodeEndpoint {
                node_id: id.0,
                host,
                port,
                rack,
            },
        )
        .collect();
}
