//! Metadata: describes brokers and topics, and can create missing topics automatically.
//!
//! An auto-created topic is included in the response if its leaders are elected in time. Otherwise
//! the client gets `UNKNOWN_TOPIC_OR_PARTITION` and retries, as it always does after its first
//! request to Kafka.

use std::collections::HashSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, PartitionIndex, TopicId};
use ottla_base::namespace::local;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::metadata::{
    MetadataRequestTopic, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use ottla_protocol::messages::{MetadataRequest, MetadataResponse};
use ottla_protocol::value::Text;
use ottla_state::access::{Operation, ResourceType};
use ottla_state::metadata::CoordinatorKind;
use ottla_state::metadata::Readable;
use ottla_state::metadata::names::{TRANSACTIONS_TOPIC, check_stored_name, is_internal};
use tokio::time::Instant;

use super::topic_view::{self, PartitionView, TopicView};
use super::{coordinator_topics, create_topics};
use crate::brokers::BrokerEndpoint;
use crate::call::Call;

/// The version in which an empty list means all topics.
const EMPTY_IS_ALL_IN: i16 = 0;
/// The first version that supports lookups by topic id. Versions 10 and 11 have the field but do
/// not support it.
const IDS_FROM: i16 = 12;
/// The first version that supports `LISTENER_NOT_FOUND`.
const LISTENER_NOT_FOUND_FROM: i16 = 6;
/// The maximum time that one request spends on auto-creating topics.
const CREATE_TIME_MAX: Duration = Duration::from_secs(2);

/// If a topic has more leaderless partitions than this, the client is unlikely to be waiting for all
/// of them.
const AWAITED_PARTITIONS_MAX: usize = 64;

/// Handles one Metadata request.
pub async fn handle(call: &Call, request: MetadataRequest) -> MetadataResponse {
    let version = call.version();
    let listed = match request.topics {
        Some(topics) if version == EMPTY_IS_ALL_IN && topics.is_empty() => None,
        topics => topics,
    };
    if version < IDS_FROM
        && let Some(topics) = &listed
        && topics
            .iter()
            .any(|topic| topic.name.is_none() || topic.topic_id != TopicId::ZERO)
    {
        return invalid(topics);
    }

    let mut topics = match listed {
        None => all(call),
        Some(listed) if listed.iter().any(|topic| topic.topic_id != TopicId::ZERO) => {
            by_id(call, &listed)
        }
        Some(listed) => by_name(call, listed, request.allow_auto_topic_creation).await,
    };
    if request.include_topic_authorized_operations {
        for topic in topics
            .iter_mut()
            .filter(|topic| topic.error_code != ErrorCode::TOPIC_AUTHORIZATION_FAILED)
        {
            if let Some(name) = &topic.name {
                topic.topic_authorized_operations =
                    call.authorized_operations(ResourceType::Topic, name);
            }
        }
    }
    topics.sort_by_key(|topic| topic.error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED);

    let context = &call.context;
    let (brokers, without_listener) = call.session.live_brokers(context);
    for broker in without_listener {
        hide_leader(call, &mut topics, broker.0);
    }
    let mut response = MetadataResponse {
        brokers: brokers.into_iter().map(to_response_broker).collect(),
        cluster_id: Some(context.cluster_id.as_str().into()),
        controller_id: context.controller_for_clients(),
        topics,
        ..Default::default()
    };
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = call.cluster_operations();
    }
    response
}

/// Reports the partitions led by `broker` as leaderless. Used when that broker does not have the
/// client's listener, so the client could not reach it.
fn hide_leader(call: &Call, topics: &mut [MetadataResponseTopic], broker: i32) {
    let knows_code = call.version() >= LISTENER_NOT_FOUND_FROM;
    let code = if knows_code {
        ErrorCode::LISTENER_NOT_FOUND
    } else {
        ErrorCode::LEADER_NOT_AVAILABLE
    };
    for partition in topics
        .iter_mut()
        .flat_map(|topic| &mut topic.partitions)
        .filter(|it| it.leader_id == broker)
    {
        (partition.error_code, partition.leader_id) = (code, -1);
    }
}

fn to_response_broker(broker: BrokerEndpoint) -> MetadataResponseBroker {
    let BrokerEndpoint {
        id,
        host,
        port,
        rack,
    } = broker;
    MetadataResponseBroker {
        node_id: id.0,
        host,
        port,
        rack,
    }
}

/// Returns the response that fails every requested topic with `INVALID_REQUEST`.
fn invalid(topics: &[MetadataRequestTopic]) -> MetadataResponse {
    let topics = topics.iter().map(|topic| MetadataResponseTopic {
        error_code: ErrorCode::INVALID_REQUEST,
        name: Some(topic.name.clone().unwrap_or_default()),
        topic_id: topic.topic_id,
        ..Default::default()
    });
    MetadataResponse {
        topics: topics.collect(),
        ..Default::default()
    }
}

/// Returns all topics, omitting partitions that have not elected their first leader yet. Some
/// clients (kafkajs) fail on any leaderless partition, even in a topic that they do not use.
fn all(call: &Call) -> Vec<MetadataResponseTopic> {
    let lists_all = call.lists_all_tenants();
    let views: Vec<_> = call.context.controller.read(|controller| {
        let view = |it| TopicView::of(controller, it);
        match lists_all {
            true => controller.topics().map(|it| view(it.into())).collect(),
            false => controller
                .readables_in(call.namespace(), "")
                .map(view)
                .collect(),
        }
    });
    let mut seen: Vec<_> = views
        .into_iter()
        .filter(|view| call.sees_topic(&view.name))
        .collect();
    // Partition state is stored by topic id, so lookups in id order have better cache locality.
    seen.sort_unstable_by_key(|view| view.id);
    let served = seen.into_iter().map(|view| {
        let (topic_id, topic) = (
            view.shown_id,
            describe_some(call, view, |state| !state.awaits_first_leader),
        );
        MetadataResponseTopic {
            topic_id,
            ..handle_leaderless(call, topic, false)
        }
    });
    let mut topics: Vec<_> = served
        .filter(|topic| !topic.partitions.is_empty())
        .collect();
    topics.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    topics
}

fn by_id(call: &Call, listed: &[MetadataRequestTopic]) -> Vec<MetadataResponseTopic> {
    let mut seen = HashSet::new();
    let ids = listed
        .iter()
        .map(|topic| topic.topic_id)
        .filter(|id| *id != TopicId::ZERO && seen.insert(*id));
    let found = ids.map(|id| {
        let view = call.readable_name(id).and_then(|name| view(call, &name));
        match view.filter(|it| it.shown_id == id) {
            Some(view) => match call.check_topic(Operation::Describe, &view.name) {
                Ok(()) => describe(call, view),
                Err(code) => failed(code, None, id),
            },
            None => failed(ErrorCode::UNKNOWN_TOPIC_ID, None, id),
        }
    });
    found.collect()
}

async fn by_name(
    call: &Call,
    listed: Vec<MetadataRequestTopic>,
    may_create: bool,
) -> Vec<MetadataResponseTopic> {
    let auto_create = call.context.topics.auto_create;
    let deadline = Instant::now() + CREATE_TIME_MAX;
    let mut seen = HashSet::new();
    let mut topics = Vec::with_capacity(listed.len());
    for name in listed.into_iter().filter_map(|topic| topic.name) {
        if !seen.insert(name.clone()) {
            continue;
        }
        if let Err(error_code) = call.check_topic(Operation::Describe, &name) {
            topics.push(MetadataResponseTopic {
                error_code,
                name: Some(name),
                ..Default::default()
            });
            continue;
        }

        let is_creating = may_create
            && (auto_create || CoordinatorKind::of_topic(&name) == Some(CoordinatorKind::Group));
        let found = match view(call, &name) {
            Some(view) => Ok(view),
            None if is_creating
                && call
                    .check_topic_or_cluster(Operation::Create, &name)
                    .is_err() =>
            {
                Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED)
            }
            None if check_stored_name(&name).is_err() => Err(ErrorCode::INVALID_TOPIC_EXCEPTION),
            // Monitoring tools such as Burrow may request the offsets topic before any group
            // exists. Create it regardless of `auto_create`.
            None if may_create
                && CoordinatorKind::of_topic(&name) == Some(CoordinatorKind::Group) =>
            {
                match coordinator_topics::create(call, CoordinatorKind::Group).await {
                    Ok(()) => view(call, &name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
                    Err(_) => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
                }
            }
            None if may_create
                && auto_create
                && !is_internal(&name)
                && Instant::now() < deadline =>
            {
                create(call, &name, deadline).await
            }
            None => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        };
        topics.push(match found {
            Ok(view) => describe(call, view),
            Err(code) => failed(code, Some(name), TopicId::ZERO),
        });
    }
    topics
}

fn view(call: &Call, name: &str) -> Option<TopicView> {
    call.context.controller.read(|controller| {
        let coordinators = || {
            // A tenant's tools need the leaders to know that a listing of transactions is complete.
            let source = controller
                .topic(local(name))
                .filter(|it| it.name == TRANSACTIONS_TOPIC)?;
            Some(Readable {
                id: TopicId::ZERO,
                name,
                source,
            })
        };
        let found = controller.readable(name).or_else(coordinators);
        found.map(|topic| TopicView::of(controller, topic))
    })
}

async fn create(call: &Call, name: &Text, deadline: Instant) -> Result<TopicView, ErrorCode> {
    create_topics::create_automatically(call, name, deadline).await?;
    view(call, name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

fn failed(error_code: ErrorCode, name: Option<Text>, topic_id: TopicId) -> MetadataResponseTopic {
    let is_internal = name.as_deref().is_some_and(is_internal);
    MetadataResponseTopic {
        error_code,
        name,
        topic_id,
        is_internal,
        ..Default::default()
    }
}

fn describe(call: &Call, view: TopicView) -> MetadataResponseTopic {
    let (topic_id, is_view) = (view.shown_id, view.shown_id != view.id);
    let mut topic = handle_leaderless(call, describe_some(call, view, |_| true), true);
    reset_misrouted(call, &mut topic);
    if is_view && topic_id != TopicId::ZERO {
        // Clients ignore an epoch below the one that they last saw under this name, which may have been another topic's.
        topic
            .partitions
            .iter_mut()
            .for_each(|it| it.leader_epoch = -1);
    }
    MetadataResponseTopic { topic_id, ..topic }
}

/// Reports each misrouted partition as leaderless once, which makes the client route it again.
fn reset_misrouted(call: &Call, topic: &mut MetadataResponseTopic) {
    let now = Instant::now();
    let mut misrouting = call.session.misrouting.lock();
    misrouting.expire(now);
    for partition in &mut topic.partitions {
        let id = PartitionId {
            topic: topic.topic_id,
            partition: PartitionIndex(partition.partition_index),
        };
        if misrouting.take(id, partition.leader_epoch) {
            (partition.error_code, partition.leader_id) = (ErrorCode::LEADER_NOT_AVAILABLE, -1);
        }
    }
}

/// Speeds up the elections that the client may be waiting for. If a topic has few
/// leaderless partitions and `is_named` in the request, all of them go first. If it has many, each
/// gets a provisional leader with an unknown epoch, and the first request there starts its election.
fn handle_leaderless(
    call: &Call,
    mut topic: MetadataResponseTopic,
    is_named: bool,
) -> MetadataResponseTopic {
    let (context, topic_id) = (&call.context, topic.topic_id);
    let is_leaderless =
        |it: &MetadataResponsePartition| it.error_code == ErrorCode::LEADER_NOT_AVAILABLE;
    let are_many = topic
        .partitions
        .iter()
        .filter(|it| is_leaderless(it))
        .count()
        > AWAITED_PARTITIONS_MAX;
    // Without a leader, such a producer may not ask again for a second (`replication-timing.md`).
    let needs_leader =
        call.session.is_librdkafka.load(Relaxed) && call.session.awaits_acks.load(Relaxed);
    for partition in topic.partitions.iter_mut().filter(|it| is_leaderless(it)) {
        let id = PartitionId {
            topic: topic_id,
            partition: PartitionIndex(partition.partition_index),
        };
        let replicas: Vec<BrokerId> = partition
            .replica_nodes
            .iter()
            .copied()
            .map(BrokerId)
            .collect();
        if !are_many && is_named {
            context.node.request_election(id, &replicas);
        }
        if (are_many || (needs_leader && context.node.is_failing_over(id)))
            && let Some(leader) = topic_view::provisional_leader(context, id, &replicas)
        {
            (partition.error_code, partition.leader_id) = (ErrorCode::NONE, leader.0);
            partition.leader_epoch = -1;
        }
    }
    topic
}

/// Returns the topic with the partitions that `is_shown` selects.
fn describe_some(
    call: &Call,
    view: TopicView,
    is_shown: fn(&PartitionView) -> bool,
) -> MetadataResponseTopic {
    let TopicView {
        id,
        name,
        partitions,
        ..
    } = view;
    let partitions = partitions
        .into_iter()
        .filter_map(|(index, mut replica_nodes)| {
            let mut state = topic_view::partition(&call.context, id, index, &replica_nodes);
            // Clients of version 0 expect every replica to be among the listed brokers.
            if call.version() == 0 && !state.offline.is_empty() {
                replica_nodes.retain(|it| !state.offline.contains(it));
                if !state.error_code.is_error() {
                    state.error_code = ErrorCode::REPLICA_NOT_AVAILABLE;
                }
            }
            is_shown(&state).then_some(MetadataResponsePartition {
                error_code: state.error_code,
                partition_index: index.0,
                leader_id: state.leader_id,
                leader_epoch: state.leader_epoch,
                replica_nodes,
                isr_nodes: state.isr,
                offline_replicas: state.offline,
            })
        });
    MetadataResponseTopic {
        error_code: ErrorCode::NONE,
        is_internal: is_internal(&name),
        name: Some(name),
        topic_id: id,
        partitions: partitions.collect(),
        ..Default::default()
    }
}
