//! DescribeQuorum: reports the replication progress of the controller quorum. Any broker can serve
//! this request.
//!
//! The metadata topic has the same name as in Kafka, but clients cannot fetch from it. The reported
//! offsets are indexes in the controller's Raft log.

use ottla_base::ids::{RaftIndex, Timestamp, TopicId};
use ottla_controller::quorum::{Quorum, QuorumMember};
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_quorum::{
    DescribeQuorumListener, DescribeQuorumNode, DescribeQuorumReplica, DescribeQuorumRequestTopic,
    DescribeQuorumResponsePartition, DescribeQuorumResponseTopic,
};
use ottla_protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse};
use ottla_protocol::value::Text;
use ottla_state::access::Operation;

use super::alter::denied;
use crate::brokers::BrokerEndpoint;
use crate::call::Call;

/// The only topic that DescribeQuorum accepts.
const METADATA_TOPIC: &str = "__cluster_metadata";
/// The listener name that is reported for the inter-broker endpoints.
const LISTENER: &str = "CLUSTER";

/// Handles one DescribeQuorum request.
pub async fn handle(call: &Call, request: DescribeQuorumRequest) -> DescribeQuorumResponse {
    if let Err((error_code, why)) = call.check_cluster(Operation::Describe).map_err(denied) {
        return DescribeQuorumResponse {
            error_code,
            error_message: Some(why.into()),
            ..Default::default()
        };
    }
    let is_metadata = |topic: &DescribeQuorumRequestTopic| {
        topic.topic_name == METADATA_TOPIC
            && matches!(topic.partitions.as_slice(), [only] if only.partition_index == 0)
    };
    if !matches!(request.topics.as_slice(), [only] if is_metadata(only)) {
        return unknown(request);
    }

    let Some(quorum) = call.context.controller.quorum().await else {
        return DescribeQuorumResponse {
            error_code: ErrorCode::BROKER_NOT_AVAILABLE,
            error_message: Some(
                "the controller has no leader or is not responding: retry the request".into(),
            ),
            ..Default::default()
        };
    };
    let nodes = quorum
        .members
        .iter()
        .filter_map(|member| node(call, member))
        .collect();
    let topic = DescribeQuorumResponseTopic {
        topic_name: METADATA_TOPIC.into(),
        partitions: vec![partition(call, &quorum)],
    };
    DescribeQuorumResponse {
        error_message: no_error(),
        topics: vec![topic],
        nodes,
        ..Default::default()
    }
}

/// Returns the error message for a successful result, which is an empty string as in Kafka.
fn no_error() -> Option<Text> {
    Some("".into())
}

fn unknown(request: DescribeQuorumRequest) -> DescribeQuorumResponse {
    let topics = request
        .topics
        .into_iter()
        .map(|topic| DescribeQuorumResponseTopic {
            topic_name: topic.topic_name,
            partitions: topic
                .partitions
                .into_iter()
                .map(|partition| DescribeQuorumResponsePartition {
                    partition_index: partition.partition_index,
                    error_code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
                    error_message: Some("This server does not host this topic-partition.".into()),
                    ..Default::default()
                })
                .collect(),
        });
    DescribeQuorumResponse {
        error_message: no_error(),
        topics: topics.collect(),
        ..Default::default()
    }
}

fn partition(call: &Call, quorum: &Quorum) -> DescribeQuorumResponsePartition {
    let now = call.context.clock.now();
    let replicas = |votes| {
        let chosen = quorum
            .members
            .iter()
            .filter(move |member| member.votes == votes);
        chosen
            .map(|member| replica(call, quorum, member, now))
            .collect()
    };
    DescribeQuorumResponsePartition {
        partition_index: 0,
        leader_id: quorum.leader.0,
        leader_epoch: quorum.term.epoch(),
        error_message: no_error(),
        high_watermark: offset(Some(quorum.high_watermark)),
        current_voters: replicas(true),
        observers: replicas(false),
        ..Default::default()
    }
}

fn replica(
    call: &Call,
    quorum: &Quorum,
    member: &QuorumMember,
    now: Timestamp,
) -> DescribeQuorumReplica {
    let heard = member
        .silence
        .and_then(|silence| i64::try_from(silence.as_millis()).ok())
        .map(|ms| now.0 - ms)
        .or((member.broker == quorum.leader).then_some(now.0));
    let has_all = member.end.is_some_and(|end| end >= quorum.high_watermark);
    let directory = call.context.controller.read(|controller| {
        controller
            .broker(member.broker)
            .map(|broker| TopicId(broker.directory.0))
    });
    DescribeQuorumReplica {
        replica_id: member.broker.0,
        replica_directory_id: directory.unwrap_or_default(),
        log_end_offset: offset(member.end),
        last_fetch_timestamp: heard.unwrap_or(-1),
        last_caught_up_timestamp: match member.broker == quorum.leader {
            true => now.0,
            false => heard.filter(|_| has_all).unwrap_or(-1),
        },
    }
}

fn offset(index: Option<RaftIndex>) -> i64 {
    index
        .and_then(|index| i64::try_from(index.0).ok())
        .unwrap_or(-1)
}

/// Returns a broker's inter-broker endpoint, or its client endpoint if it has no inter-broker
/// endpoint.
fn node(call: &Call, member: &QuorumMember) -> Option<DescribeQuorumNode> {
    let BrokerEndpoint { host, port, .. } = call.context.endpoint(member.broker)?;
    let cluster = call.context.controller.read(|controller| {
        let endpoints = controller.broker(member.broker)?.endpoints.as_ref()?;
        let (host, port) = endpoints.cluster.rsplit_once(':')?;
        Some((host.into(), port.parse().ok()?))
    });
    let (host, port) = cluster.or_else(|| Some((host, u16::try_from(port).ok()?)))?;
    let listeners = vec![DescribeQuorumListener {
        name: LISTENER.into(),
        host,
        port,
    }];
    Some(DescribeQuorumNode {
        node_id: member.broker.0,
        listeners,
    })
}
