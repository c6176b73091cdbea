//! Collects the health of a cluster from its brokers.

use std::collections::BTreeMap;

use ottla_client::{Client, ClientError};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_cluster::DescribeClusterBroker;
use ottla_protocol::messages::describe_configs::{DescribeConfigsResource, DescribeConfigsResult};
use ottla_protocol::messages::describe_topic_partitions::{
    Cursor, DescribeTopicPartitionsResponseTopic,
};
use ottla_protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_protocol::messages::list_partition_reassignments::OngoingTopicReassignment;
use ottla_protocol::messages::metadata::MetadataResponseTopic;
use ottla_protocol::messages::{
    DescribeClusterRequest, DescribeClusterResponse, DescribeConfigsRequest,
    DescribeTopicPartitionsRequest, ListOffsetsRequest, ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsResponse, OttlaDescribeHealthRequest,
};
use ottla_protocol::value::Text;
use ottla_state::metadata::configs::DRAIN;

use crate::broker_probe::{avoid_degraded, probe_brokers, probe_timeout};
use crate::cluster_version::fetch_cluster_versions;
use crate::health::{Health, Partition, PartitionSummary, Reassignment, ReassignmentState};
use crate::rack_spread::RackSpread;
use crate::storage_status::fetch_storage_if_configured;

/// The resource type of a broker in DescribeConfigs and AlterConfigs.
pub const BROKER_RESOURCE: i8 = 4;

/// The DescribeCluster endpoint type for brokers.
const BROKERS: i8 = 1;

/// The ListOffsets timestamp that requests the end of the log.
const LATEST: i64 = -1;

/// The ListOffsets replica id that queries the receiving broker's own replica, even if it is a
/// follower.
const THIS_REPLICA: i32 = -2;

/// Returns the cluster's health, including that of each broker, and the replica lag of the first
/// `limit` under-replicated partitions.
pub async fn fetch_detailed_health(
    client: &mut Client,
    limit: usize,
) -> Result<Health, ClientError> {
    Box::pin(avoid_degraded(client)).await?;
    let mut health = fetch_health(client).await?;
    probe_brokers(client, &mut health).await;
    let (shown, brokers) = (
        health.under_replicated.len().min(limit),
        health.responsive_brokers(),
    );
    measure_replica_lag(client, &brokers, &mut health.under_replicated[..shown]).await;
    Ok(health)
}

/// Adds the status of the object store, without waiting for brokers that may hang.
pub async fn add_storage(client: &mut Client, health: &mut Health) {
    let asked = health.responsive_brokers();
    health.storage = fetch_storage_if_configured(client, &asked).await;
    let Some(storage) = &mut health.storage else {
        return;
    };
    for (id, broker) in &health.brokers {
        if broker.is_up && !asked.contains(id) {
            let reason = "it is unreachable or its disk has stalled";
            storage.unknown.insert(*id, reason.to_owned());
        }
    }
}

/// Computes replica lag from the log end offsets of the leaders and their out-of-sync followers.
/// The lag stays unknown if a broker is not one of `brokers` or does not respond.
async fn measure_replica_lag(client: &mut Client, brokers: &[i32], partitions: &mut [Partition]) {
    let mut asked: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
    for (at, partition) in partitions.iter().enumerate() {
        let behind = partition
            .missing()
            .filter(|broker| !partition.offline.contains(broker));
        behind
            .chain([partition.leader])
            .filter(|broker| brokers.contains(broker))
            .for_each(|broker| asked.entry(broker).or_default().push(at));
    }

    let limit = probe_timeout(client);
    let mut ends: BTreeMap<(i32, String, i32), i64> = BTreeMap::new();
    for (broker, places) in asked {
        let topic = |at: usize| ListOffsetsTopic {
            name: partitions[at].topic.as_str().into(),
            partitions: vec![ListOffsetsPartition {
                partition_index: partitions[at].partition,
                timestamp: LATEST,
                ..ListOffsetsPartition::default()
            }],
        };
        let topics = places.into_iter().map(topic).collect();
        let request = ListOffsetsRequest {
            replica_id: THIS_REPLICA,
            topics,
            ..ListOffsetsRequest::default()
        };
        let Ok(connection) = client.broker(broker).await else {
            continue;
        };
        let Ok(response) = connection.call(&request, limit).await else {
            continue;
        };
        for topic in response.topics {
            let found = topic
                .partitions
                .iter()
                .filter(|found| !found.error_code.is_error());
            ends.extend(found.map(|it| {
                (
                    (broker, topic.name.to_string(), it.partition_index),
                    it.offset,
                )
            }));
        }
    }

    for partition in partitions {
        let end = |broker: i32| ends.get(&(broker, partition.topic.clone(), partition.partition));
        let Some(leader) = end(partition.leader) else {
            continue;
        };
        let lag = partition
            .missing()
            .filter_map(|broker| Some((broker, (leader - end(broker)?).max(0))))
            .collect();
        partition.lag = lag;
    }
}

/// Returns the cluster's health as one broker sees it, without replica lag or probes.
pub async fn fetch_health(client: &mut Client) -> Result<Health, ClientError> {
    let cluster = describe(client).await?;
    let summary = summarize_partitions(client).await?;
    let is_ottla = client
        .any()
        .await?
        .version(ApiKey::OttlaDescribeHealth)
        .is_ok();
    let (is_stale, under_way) = if is_ottla {
        // Any broker can respond, and this client may be unable to reach the controller leader.
        match client
            .call_any(&ListPartitionReassignmentsRequest::default())
            .await
        {
            Ok(response) => (
                response.error_code == ErrorCode::NOT_CONTROLLER,
                of_reassignments(response),
            ),
            Err(ClientError::Timeout { .. }) => (true, Vec::new()),
            Err(error) => return Err(error),
        }
    } else {
        match list_reassignments(client).await {
            // The rest of the report needs neither a controller nor this permission.
            Err(error) if error.code().is_some() => (false, Vec::new()),
            listed => (false, listed?),
        }
    };
    let moves = ReassignmentState {
        under_way,
        drained: drained(client, &cluster).await?,
    };
    let mut health = Health::of(&cluster, summary, moves);
    health.is_stale |= is_stale;
    health.levels = fetch_cluster_versions(client).await?;
    Ok(health)
}

async fn summarize_partitions(client: &mut Client) -> Result<PartitionSummary, ClientError> {
    let response = match client
        .call_any(&OttlaDescribeHealthRequest::default())
        .await
    {
        // Apache Kafka has no summary.
        Err(ClientError::Version { .. }) => return Ok(partitions(client).await?.into()),
        response => response?,
    };
    let racks = RackSpread::of(&response);
    let count = |number: i64| usize::try_from(number).unwrap_or(0);
    let brokers = response.brokers.iter();
    let brokers = brokers.map(|it| (it.broker_id, (count(it.leaders), count(it.replicas))));
    let unhealthy = response.unhealthy_topics.into_iter().flat_map(|topic| {
        topic.partitions.into_iter().map(move |it| Partition {
            topic: topic.name.to_string(),
            partition: it.partition_index,
            leader: it.leader_id,
            replicas: it.replica_nodes,
            in_sync: it.isr_nodes,
            offline: it.offline_replicas,
            lag: BTreeMap::new(),
        })
    });
    Ok(PartitionSummary {
        topics: count(response.topic_count),
        partitions: count(response.partition_count),
        brokers: brokers.collect(),
        two_replicas: response
            .two_replica_topics
            .iter()
            .map(ToString::to_string)
            .collect(),
        listed: unhealthy.collect(),
        racks,
    })
}

/// Returns the names of all topics in order, including internal topics.
pub async fn topic_names(client: &mut Client) -> Result<Vec<Text>, ClientError> {
    let request = OttlaDescribeHealthRequest {
        include_topic_names: true,
        ..Default::default()
    };
    match client.call_any(&request).await {
        Err(ClientError::Version { .. }) => {
            let topics = client.metadata(None, false).await?.topics;
            let mut names: Vec<Text> = topics.into_iter().filter_map(|it| it.name).collect();
            names.sort_unstable();
            Ok(names)
        }
        response => Ok(response?.topic_names),
    }
}

/// Returns all partitions.
pub async fn partitions(client: &mut Client) -> Result<Vec<Partition>, ClientError> {
    match describe_partitions(client).await {
        // Older releases of Apache Kafka lack DescribeTopicPartitions, so fall back to Metadata.
        Err(ClientError::Version { .. }) => Ok(client
            .metadata(None, false)
            .await?
            .topics
            .into_iter()
            .flat_map(of_metadata)
            .collect()),
        described => described,
    }
}

/// Returns the ongoing partition reassignments.
pub async fn list_reassignments(client: &mut Client) -> Result<Vec<Reassignment>, ClientError> {
    let response = match client
        .call_controller(&ListPartitionReassignmentsRequest::default())
        .await
    {
        // A broker that does not support this API has no reassignments.
        Err(ClientError::Version { .. }) => return Ok(Vec::new()),
        response => response?,
    };
    let message = response.error_message.as_deref();
    ClientError::check("listing reassignments", response.error_code, message)?;
    Ok(of_reassignments(response))
}

fn of_reassignments(response: ListPartitionReassignmentsResponse) -> Vec<Reassignment> {
    let of_topic = |topic: OngoingTopicReassignment| {
        let name = topic.name.to_string();
        topic.partitions.into_iter().map(move |it| Reassignment {
            topic: name.clone(),
            partition: it.partition_index,
            adding: it.adding_replicas,
            removing: it.removing_replicas,
        })
    };
    response.topics.into_iter().flat_map(of_topic).collect()
}

/// Returns the brokers that are marked for draining. Apache Kafka brokers do not have this config.
async fn drained(
    client: &mut Client,
    cluster: &DescribeClusterResponse,
) -> Result<Vec<i32>, ClientError> {
    let resource = |broker: &DescribeClusterBroker| DescribeConfigsResource {
        resource_type: BROKER_RESOURCE,
        resource_name: broker.broker_id.to_string().into(),
        configuration_keys: Some(vec![DRAIN.into()]),
    };
    let resources = cluster.brokers.iter().map(resource).collect();
    let response = client
        .call_any(&DescribeConfigsRequest {
            resources,
            ..Default::default()
        })
        .await?;
    let is_drained = |result: &DescribeConfigsResult| {
        result
            .configs
            .iter()
            .any(|config| &*config.name == DRAIN && config.value.as_deref() == Some("true"))
    };
    let drained = response.results.iter().filter(|result| is_drained(result));
    Ok(drained
        .filter_map(|result| result.resource_name.parse().ok())
        .collect())
}

/// Returns the cluster's brokers, including offline brokers.
pub async fn describe(client: &mut Client) -> Result<DescribeClusterResponse, ClientError> {
    let request = DescribeClusterRequest {
        endpoint_type: BROKERS,
        ..DescribeClusterRequest::default()
    };
    // `include_fenced_brokers` requires DescribeCluster version 2.
    let request = match client.any().await?.version(ApiKey::DescribeCluster)? {
        0 | 1 => request,
        _ => DescribeClusterRequest {
            include_fenced_brokers: true,
            ..request
        },
    };
    let cluster = client.call_any(&request).await?;
    if cluster.error_code.is_error() {
        let connection = client.any().await?;
        return Err(connection.refused(
            "DescribeCluster",
            cluster.error_code,
            cluster.error_message.as_deref(),
        ));
    }
    Ok(cluster)
}

/// Returns all partitions, fetched page by page.
async fn describe_partitions(client: &mut Client) -> Result<Vec<Partition>, ClientError> {
    let mut request = DescribeTopicPartitionsRequest {
        response_partition_limit: 2000,
        ..Default::default()
    };
    let mut partitions = Vec::new();
    loop {
        let page = client.call_any(&request).await?;
        partitions.extend(page.topics.into_iter().flat_map(of_description));
        match page.next_cursor {
            // Require the cursor to advance, or the loop might never end.
            Some(next)
                if request
                    .cursor
                    .as_ref()
                    .is_none_or(|last| cursor_advanced(&next, last)) =>
            {
                request.cursor = Some(next)
            }
            _ => return Ok(partitions),
        }
    }
}

fn cursor_advanced(next: &Cursor, last: &Cursor) -> bool {
    (&*next.topic_name, next.partition_index) > (&*last.topic_name, last.partition_index)
}

fn of_description(topic: DescribeTopicPartitionsResponseTopic) -> impl Iterator<Item = Partition> {
    let name = topic.name.as_deref().unwrap_or_default().to_owned();
    topic.partitions.into_iter().map(move |it| Partition {
        topic: name.clone(),
        partition: it.partition_index,
        leader: it.leader_id,
        replicas: it.replica_nodes,
        in_sync: it.isr_nodes,
        offline: it.offline_replicas,
        lag: BTreeMap::new(),
    })
}

/// Returns the state of each partition in a topic's metadata, without replica lag.
pub fn of_metadata(topic: MetadataResponseTopic) -> impl Iterator<Item = Partition> {
    let name = topic.name.as_deref().unwrap_or_default().to_owned();
    topic.partitions.into_iter().map(move |it| Partition {
        topic: name.clone(),
        partition: it.partition_index,
        leader: it.leader_id,
        replicas: it.replica_nodes,
        in_sync: it.isr_nodes,
        offline: it.offline_replicas,
        lag: BTreeMap::new(),
    })
}
