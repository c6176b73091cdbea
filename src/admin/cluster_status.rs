//! Collects the health of a cluster from its brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client::{Client, ClientError};
use ottla_log::disk::Space;
use ottla_log::is_disk_full;
use ottla_protocol::api::ApiKey;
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
    DescribeLogDirsRequest, DescribeTopicPartitionsRequest, ListOffsetsRequest,
    ListPartitionReassignmentsRequest, OttlaDescribeHealthRequest,
};
use ottla_protocol::value::Text;
use ottla_state::metadata::configs::DRAIN;

use crate::cluster_version::fetch_cluster_versions;
use crate::health::{Health, Partition, PartitionSummary, Reassignment, ReassignmentState};

/// The resource type of a broker in DescribeConfigs and AlterConfigs.
pub const BROKER_RESOURCE: i8 = 4;

/// How long a broker may take to report its free space.
const SPACE_TIMEOUT: Duration = Duration::from_secs(2);

/// The DescribeCluster endpoint type for brokers.
const BROKERS: i8 = 1;

/// The ListOffsets timestamp that requests the end of the log.
const LATEST: i64 = -1;

/// The ListOffsets replica id that queries the receiving broker's own replica, even if it is a
/// follower.
const THIS_REPLICA: i32 = -2;

/// Returns the cluster's health, including full disks and the replica lag of the first `limit`
/// under-replicated partitions.
pub async fn fetch_detailed_health(
    client: &mut Client,
    limit: usize,
) -> Result<Health, ClientError> {
    let mut health = fetch_health(client).await?;
    let shown = health.under_replicated.len().min(limit);
    measure_replica_lag(client, &mut health.under_replicated[..shown]).await;
    probe_brokers(client, &mut health).await;
    Ok(health)
}

/// Queries each running broker for its free space, and flags full disks and unreachable brokers.
async fn probe_brokers(client: &mut Client, health: &mut Health) {
    let up = health.brokers.iter().filter(|(_, broker)| broker.is_up);
    let requests = up
        .map(|(id, _)| {
            (
                *id,
                DescribeLogDirsRequest {
                    topics: Some(Vec::new()),
                },
            )
        })
        .collect();
    for (id, response) in client
        .call_each(requests, client.timeout().min(SPACE_TIMEOUT))
        .await
    {
        let is_unreachable = match &response {
            // The broker has accepted the connection, so its disk may just be slow.
            Err(ClientError::Timeout { api, .. }) => *api != ApiKey::DescribeLogDirs,
            // Metadata has no address for the broker.
            Err(ClientError::Missing { .. }) => true,
            Err(error) => error.is_unreachable(),
            Ok(_) => false,
        };
        let spaces = response
            .into_iter()
            .flat_map(|response| response.results)
            .filter_map(|directory| {
                let (total_bytes, free_bytes) = (
                    directory.total_bytes.try_into().ok()?,
                    directory.usable_bytes.try_into().ok()?,
                );
                Some(Space {
                    total_bytes,
                    free_bytes,
                })
            });
        let is_full = spaces.into_iter().any(|space| is_disk_full(space, 1));
        health.brokers.entry(id).and_modify(|broker| {
            broker.is_disk_full = is_full;
            broker.is_unreachable = is_unreachable;
        });
    }
}

/// Computes replica lag from the log end offsets of the leaders and their out-of-sync followers.
/// The lag stays unknown if a broker does not respond.
async fn measure_replica_lag(client: &mut Client, partitions: &mut [Partition]) {
    let mut asked: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
    for (at, partition) in partitions.iter().enumerate() {
        let behind = partition
            .missing()
            .filter(|broker| !partition.offline.contains(broker));
        behind
            .chain([partition.leader])
            .for_each(|broker| asked.entry(broker).or_default().push(at));
    }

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
        let Ok(response) = client.call_broker(broker, &request).await else {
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

/// Returns the cluster's health, without replica lag or disk usage.
pub async fn fetch_health(client: &mut Client) -> Result<Health, ClientError> {
    let cluster = describe(client).await?;
    let summary = summarize_partitions(client).await?;
    let moves = ReassignmentState {
        under_way: list_reassignments(client).await?,
        drained: drained(client, &cluster).await?,
    };
    let mut health = Health::of_summary(&cluster, summary, moves);
    health.levels = fetch_cluster_versions(client).await?;
    Ok(health)
}

async fn summarize_partitions(client: &mut Client) -> Result<PartitionSummary, ClientError> {
    let response = match client
        .call_any(&OttlaDescribeHealthRequest::default())
        .await
    {
        // Apache Kafka and older brokers have no summary.
        Err(ClientError::Version { .. }) => return Ok(partitions(client).await?.into()),
        response => response?,
    };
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
    })
}

/// Returns the names of all topics in order, including internal topics.
pub async fn topic_names(client: &mut Client) -> Result<Vec<Text>, ClientError> {
    let request = OttlaDescribeHealthRequest {
        include_topic_names: true,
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
        // Older brokers do not support DescribeTopicPartitions, so fall back to Metadata.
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
    let of_topic = |topic: OngoingTopicReassignment| {
        let name = topic.name.to_string();
        topic.partitions.into_iter().map(move |it| Reassignment {
            topic: name.clone(),
            partition: it.partition_index,
            adding: it.adding_replicas,
            removing: it.removing_replicas,
        })
    };
    Ok(response.topics.into_iter().flat_map(of_topic).collect())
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
