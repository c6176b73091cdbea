//! OttlaDescribeActivity: this broker's part of the size and traffic of topics, its busiest clients
//! and the lag of the groups that it coordinates. No hibernating partition is woken.

use std::collections::BTreeSet;

use ottla_base::ids::TopicId;
use ottla_metrics::TrafficRates;
use ottla_protocol::messages::activity::{
    ClientActivity, GroupActivity, TopicActivity, Traffic, TrafficSample,
};
use ottla_protocol::messages::{OttlaDescribeActivityRequest, OttlaDescribeActivityResponse};
use ottla_protocol::value::Text;
use ottla_replica::Replica;
use ottla_state::access::{Operation, ResourceType};
use ottla_state::metadata::PartitionScope;

use crate::call::Call;
use crate::context::Context;
use crate::group_lags::LagReport;
use crate::partition_size;

/// The number of replicas that are read before other tasks may run.
const SLICE_SIZE: usize = 1024;
const CLIENTS_MAX: usize = 100;

/// Handles one OttlaDescribeActivity request.
pub async fn handle(
    call: &Call,
    request: OttlaDescribeActivityRequest,
) -> OttlaDescribeActivityResponse {
    let context = &call.context;
    let names: Option<BTreeSet<&str>> = request
        .topics
        .as_ref()
        .map(|names| names.iter().map(Text::as_str).collect());
    let lags = async {
        match request.include_groups {
            true => context.group_lags.report().await,
            false => None,
        }
    };
    let topics = describe_topics(call, names.as_ref(), &request);
    let (lags, topics) = futures::future::join(lags, topics).await;

    let mut response = OttlaDescribeActivityResponse {
        time_ms: context.clock.now().0,
        topics,
        ..Default::default()
    };
    if let Some(lags) = lags {
        // A request without topics asks for the groups of all topics.
        let names = names.as_ref().filter(|names| !names.is_empty());
        response.groups = describe_groups(call, names, &lags);
        response.has_all_groups = lags.stats().left_out == 0;
    }
    if request.include_clients && call.may_cluster(Operation::Describe) {
        response.clients = Some(describe_clients(call));
    }
    response
}

async fn describe_topics(
    call: &Call,
    names: Option<&BTreeSet<&str>>,
    request: &OttlaDescribeActivityRequest,
) -> Vec<TopicActivity> {
    let context = &call.context;
    let replicas = match names {
        None if call.namespace().is_empty() => context.replicas.open(),
        None => {
            let own: Vec<_> = context
                .controller
                .read(|it| it.topics_in(call.namespace(), "").map(|it| it.id).collect());
            let ids = own
                .into_iter()
                .flat_map(|topic| context.replicas.ids_in(&PartitionScope::topic(topic)));
            ids.filter_map(|id| context.replicas.get(id)).collect()
        }
        Some(names) => names
            .iter()
            .filter_map(|name| context.controller.topic_id(name))
            .flat_map(|topic| context.replicas.ids_in(&PartitionScope::topic(topic)))
            .filter_map(|id| context.replicas.get(id))
            .collect(),
    };
    let includes_history = request.include_history && names.is_some_and(|it| it.len() == 1);

    let (mut topics, mut read) = (Vec::new(), 0);
    for replicas in replicas.chunk_by(|a, b| a.id().topic == b.id().topic) {
        let first = &replicas[0];
        let rates = first.traffic().rates();
        let is_idle = rates == TrafficRates::default();
        if request.only_active && is_idle {
            continue;
        }

        let mut topic = TopicActivity {
            traffic: traffic(rates),
            ..Default::default()
        };
        for replica in replicas {
            add_partition(context, replica, &mut topic);
            read += 1;
            if read % SLICE_SIZE == 0 {
                tokio::task::yield_now().await;
            }
        }
        if includes_history {
            let history = first.traffic().history(context.clock.now().0);
            let sample = |(time_ms, rates)| TrafficSample {
                time_ms,
                traffic: traffic(rates),
            };
            topic.history = history.into_iter().map(sample).collect();
        } else if is_idle && topic.counted_partitions == 0 {
            continue;
        }
        topics.extend(name_topic(call, first, topic));
    }
    topics
}

/// Adds the name and the configs to `topic`. Returns `None` if the topic has been deleted, or if
/// the client may not describe it.
fn name_topic(call: &Call, replica: &Replica, mut topic: TopicActivity) -> Option<TopicActivity> {
    (topic.name, topic.partition_count) = name_and_partitions(&call.context, replica.id().topic)?;
    if !call.lists(&topic.name) || !call.sees_topic(&topic.name) {
        return None;
    }
    if call.may(Operation::DescribeConfigs, ResourceType::Topic, &topic.name) {
        let config = replica.config();
        topic.retention_ms = config.retention_ms.unwrap_or(-1);
        topic.cleanup_policy = Some(Text::from_static(match (config.compact, config.delete) {
            (true, true) => "compact,delete",
            (true, false) => "compact",
            (false, true) => "delete",
            (false, false) => "",
        }));
    }
    Some(topic)
}

fn name_and_partitions(context: &Context, id: TopicId) -> Option<(Text, i32)> {
    context.controller.read(|controller| {
        let topic = controller.topic_by_id(id)?;
        let partitions = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        Some((topic.name.as_str().into(), partitions))
    })
}

fn describe_groups(
    call: &Call,
    topics: Option<&BTreeSet<&str>>,
    lags: &LagReport,
) -> Vec<GroupActivity> {
    let positions = lags.stats().positions.iter();
    positions
        .filter(|((group, topic), _)| {
            topics.is_none_or(|topics| topics.contains(topic.as_str()))
                && call.lists(group)
                && call.may(Operation::Describe, ResourceType::Group, group)
                && call.sees_topic(topic)
        })
        .map(|(pair, position)| GroupActivity {
            group_id: pair.0.as_str().into(),
            topic: pair.1.as_str().into(),
            lag: i64::try_from(position.lag).unwrap_or(i64::MAX),
            committed_records: lags.rate(pair, position).unwrap_or(-1.0),
        })
        .collect()
}

fn describe_clients(call: &Call) -> Vec<ClientActivity> {
    let mut clients = call.context.metrics.traffic().busiest_clients(usize::MAX);
    let lists_all = call.lists_all_tenants();
    clients.retain(|it| lists_all || call.owns(&it.name.principal));
    clients.truncate(CLIENTS_MAX);
    clients
        .into_iter()
        .map(|client| ClientActivity {
            client_id: client.name.client_id.into(),
            principal: ottla_base::namespace::local(&client.name.principal).into(),
            connections: i32::try_from(client.connections).unwrap_or(i32::MAX),
            traffic: traffic(client.rates),
        })
        .collect()
}

fn traffic(rates: TrafficRates) -> Traffic {
    Traffic {
        produced_records: rates.produced_records,
        produced_bytes: rates.produced_bytes,
        fetched_records: rates.fetched_records,
        fetched_bytes: rates.fetched_bytes,
    }
}

fn add_partition(context: &Context, replica: &Replica, topic: &mut TopicActivity) {
    if let Some(size) = partition_size::reported(context, replica) {
        topic.counted_partitions += 1;
        topic.messages = topic.messages.saturating_add(size.offsets);
        topic.size_bytes = topic.size_bytes.saturating_add_unsigned(size.bytes);
    }
}
