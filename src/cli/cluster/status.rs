//! `ottla cluster status`.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::sleep;

use super::health::{Health, Reassignment, ReassignmentState, Partition};
use super::upgrade::fetch_cluster_versions;
use crate::cli::client::{Client, ClientError};
use crate::cli::connect::{Connect, Failure, Format, print_json, print_table, print_text};
use crate::cli::value;
use crate::log::disk::Space;
use crate::log::is_disk_full;
use crate::machine::controller::configs::DRAIN;
use crate::protocol::api::ApiKey;
use crate::protocol::messages::describe_cluster::DescribeClusterBroker;
use crate::protocol::messages::describe_configs::{DescribeConfigsResource, DescribeConfigsResult};
use crate::protocol::messages::describe_topic_partitions::{Cursor, DescribeTopicPartitionsResponseTopic};
use crate::protocol::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use crate::protocol::messages::list_partition_reassignments::OngoingTopicReassignment;
use crate::protocol::messages::metadata::MetadataResponseTopic;
use crate::protocol::messages::{
    DescribeClusterRequest, DescribeClusterResponse, DescribeConfigsRequest, DescribeLogDirsRequest,
    DescribeTopicPartitionsRequest, ListOffsetsRequest, ListPartitionReassignmentsRequest,
};

/// The resource type of a broker in DescribeConfigs and AlterConfigs.
pub(in crate::cli) const BROKER_RESOURCE: i8 = 4;
/// The polling interval of `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);
/// How long a broker may take to report its free space.
const SPACE_TIMEOUT: Duration = Duration::from_secs(2);
/// The DescribeCluster endpoint type for brokers.
const BROKERS: i8 = 1;
/// The ListOffsets timestamp that requests the end of the log.
const LATEST: i64 = -1;
/// The ListOffsets replica id that queries the receiving broker's own replica, even if it is a follower.
const THIS_REPLICA: i32 = -2;

/// Show cluster health.
///
/// Lists the brokers, leaderless and under-replicated partitions, and ongoing reassignments.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  ottla cluster status\n  ottla cluster status --watch\n  ottla cluster status --watch --exit-when-healthy\n  \
ottla cluster status --format json\n\n\
Exit codes: 0 healthy, 1 not healthy, 2 invalid arguments, 3 no broker responded. With --watch and --format json, each update is printed as one line."
)]
pub struct Args {
    /// Refresh every two seconds until Ctrl-C.
    #[arg(short, long)]
    watch: bool,
    /// Exit with code 0 as soon as the cluster is healthy.
    #[arg(short, long, requires = "watch")]
    exit_when_healthy: bool,
    /// The maximum number of partitions to show in each list. The totals include all partitions.
    #[arg(long, value_name = "PARTITIONS", default_value_t = 20, value_parser = value::number(0, usize::MAX))]
    limit: usize,
    /// The output format.
    #[arg(long, value_enum, default_value_t)]
    format: Format,
    #[command(flatten)]
    connect: Connect,
}

pub(super) async fn run(args: &Args) -> Result<(), Failure> {
    if args.watch {
        return watch(args).await;
    }
    let mut client = args.connect.client().await?;
    let health = fetch_detailed_health(&mut client, args.limit).await?;
    print(&health, args)?;
    if health.is_healthy() { Ok(()) } else { Err(Failure::Unhealthy) }
}

/// Prints the cluster's health periodically. Continues after retriable errors.
async fn watch(args: &Args) -> Result<(), Failure> {
    let mut client = None;
    loop {
        match poll_health(&mut client, args).await {
            Ok(health) => {
                print(&health, args)?;
                if args.exit_when_healthy && health.is_healthy() {
                    return Ok(());
                }
            }
            Err(Failure::Client(error)) if error.is_retriable() => eprintln!("ottla: {error}"),
            Err(failure) => return Err(failure),
        }
        sleep(WATCH_INTERVAL).await;
        if args.format == Format::Table {
            print_text("\n")?;
        }
    }
}

async fn poll_health(kept: &mut Option<Client>, args: &Args) -> Result<Health, Failure> {
    let mut client = match kept.take() {
        Some(client) => client,
        None => args.connect.client().await?,
    };
    let health = fetch_detailed_health(&mut client, args.limit).await?;
    *kept = Some(client);
    Ok(health)
}

/// Returns the cluster's health, including full disks and the replica lag of the first `limit` under-replicated partitions.
pub(in crate::cli) async fn fetch_detailed_health(client: &mut Client, limit: usize) -> Result<Health, ClientError> {
    let mut health = fetch_health(client).await?;
    let shown = health.under_replicated.len().min(limit);
    measure_replica_lag(client, &mut health.under_replicated[..shown]).await;
    find_full_disks(client, &mut health).await;
    Ok(health)
}

/// Queries each running broker for its free space and flags full disks. A broker that fails to respond or returns an error is not flagged.
async fn find_full_disks(client: &mut Client, health: &mut Health) {
    let up = health.brokers.iter().filter(|(_, broker)| broker.is_up);
    let requests = up.map(|(id, _)| (*id, DescribeLogDirsRequest { topics: Some(Vec::new()) })).collect();
    for (id, response) in client.call_each(requests, client.timeout().min(SPACE_TIMEOUT)).await {
        let spaces = response.into_iter().flat_map(|response| response.results).filter_map(|directory| {
            let (total_bytes, free_bytes) =
                (directory.total_bytes.try_into().ok()?, directory.usable_bytes.try_into().ok()?);
            Some(Space { total_bytes, free_bytes })
        });
        let is_full = spaces.into_iter().any(|space| is_disk_full(space, 1));
        health.brokers.entry(id).and_modify(|broker| broker.is_disk_full = is_full);
    }
}

/// Computes replica lag from the log end offsets of the leaders and their out-of-sync followers. The lag stays unknown if a broker does not respond.
async fn measure_replica_lag(client: &mut Client, partitions: &mut [Partition]) {
    let mut asked: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
    for (at, partition) in partitions.iter().enumerate() {
        let behind = partition.missing().filter(|broker| !partition.offline.contains(broker));
        behind.chain([partition.leader]).for_each(|broker| asked.entry(broker).or_default().push(at));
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
        let request = ListOffsetsRequest { replica_id: THIS_REPLICA, topics, ..ListOffsetsRequest::default() };
        let Ok(response) = client.call_broker(broker, &request).await else { continue };
        for topic in response.topics {
            let found = topic.partitions.iter().filter(|found| !found.error_code.is_error());
            ends.extend(found.map(|it| ((broker, topic.name.to_string(), it.partition_index), it.offset)));
        }
    }

    for partition in partitions {
        let end = |broker: i32| ends.get(&(broker, partition.topic.clone(), partition.partition));
        let Some(leader) = end(partition.leader) else { continue };
        let lag = partition.missing().filter_map(|broker| Some((broker, (leader - end(broker)?).max(0)))).collect();
        partition.lag = lag;
    }
}

/// Returns the cluster's health, without replica lag or disk usage.
pub(in crate::cli) async fn fetch_health(client: &mut Client) -> Result<Health, ClientError> {
    let cluster = describe(client).await?;
    let partitions = partitions(client).await?;
    let moves = ReassignmentState { under_way: list_reassignments(client).await?, drained: drained(client, &cluster).await? };
    let mut health = Health::of(&cluster, partitions, moves);
    health.levels = fetch_cluster_versions(client).await?;
    Ok(health)
}

/// Returns all partitions.
pub(super) async fn partitions(client: &mut Client) -> Result<Vec<Partition>, ClientError> {
    match describe_partitions(client).await {
        // Older brokers do not support DescribeTopicPartitions, so fall back to Metadata.
        Err(ClientError::Version { .. }) => {
            Ok(client.metadata(None, false).await?.topics.into_iter().flat_map(of_metadata).collect())
        }
        described => described,
    }
}

/// Returns the ongoing partition reassignments.
pub(in crate::cli) async fn list_reassignments(client: &mut Client) -> Result<Vec<Reassignment>, ClientError> {
    let response = match client.call_controller(&ListPartitionReassignmentsRequest::default()).await {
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
async fn drained(client: &mut Client, cluster: &DescribeClusterResponse) -> Result<Vec<i32>, ClientError> {
    let resource = |broker: &DescribeClusterBroker| DescribeConfigsResource {
        resource_type: BROKER_RESOURCE,
        resource_name: broker.broker_id.to_string().into(),
        configuration_keys: Some(vec![DRAIN.into()]),
    };
    let resources = cluster.brokers.iter().map(resource).collect();
    let response = client.call_any(&DescribeConfigsRequest { resources, ..Default::default() }).await?;
    let is_drained = |result: &DescribeConfigsResult| {
        result.configs.iter().any(|config| &*config.name == DRAIN && config.value.as_deref() == Some("true"))
    };
    let drained = response.results.iter().filter(|result| is_drained(result));
    Ok(drained.filter_map(|result| result.resource_name.parse().ok()).collect())
}

/// Returns the cluster's brokers, including offline brokers.
pub(in crate::cli) async fn describe(client: &mut Client) -> Result<DescribeClusterResponse, ClientError> {
    let request = DescribeClusterRequest { endpoint_type: BROKERS, ..DescribeClusterRequest::default() };
    // `include_fenced_brokers` requires DescribeCluster version 2.
    let request = match client.any().await?.version(ApiKey::DescribeCluster)? {
        0 | 1 => request,
        _ => DescribeClusterRequest { include_fenced_brokers: true, ..request },
    };
    let cluster = client.call_any(&request).await?;
    if cluster.error_code.is_error() {
        let connection = client.any().await?;
        return Err(connection.refused("DescribeCluster", cluster.error_code, cluster.error_message.as_deref()));
    }
    Ok(cluster)
}

/// Returns all partitions, fetched page by page.
async fn describe_partitions(client: &mut Client) -> Result<Vec<Partition>, ClientError> {
    let mut request = DescribeTopicPartitionsRequest { response_partition_limit: 2000, ..Default::default() };
    let mut partitions = Vec::new();
    loop {
        let page = client.call_any(&request).await?;
        partitions.extend(page.topics.into_iter().flat_map(of_description));
        match page.next_cursor {
            // Require the cursor to advance, or the loop might never end.
            Some(next) if request.cursor.as_ref().is_none_or(|last| cursor_advanced(&next, last)) => {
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

pub(super) fn of_metadata(topic: MetadataResponseTopic) -> impl Iterator<Item = Partition> {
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

fn print(health: &Health, args: &Args) -> Result<(), Failure> {
    if args.format == Format::Json {
        let json = health.json(args.limit);
        return if args.watch { print_text(&format!("{json}\n")) } else { print_json(&json) };
    }

    print_text(&health.summary())?;
    print_table(["BROKER", "ADDRESS", "RACK", "LEADERS", "REPLICAS", "STATE"], &health.broker_rows())?;
    for (what, all) in [("Without a leader", &health.leaderless), ("Under-replicated", &health.under_replicated)] {
        if all.is_empty() {
            continue;
        }
        print_text(&format!("\n{what}: {} of {} partitions\n", all.len(), health.partitions))?;
        let rows: Vec<_> = all.iter().take(args.limit).map(Partition::row).collect();
        print_table(["TOPIC", "PARTITION", "LEADER", "REPLICAS", "IN-SYNC", "MISSING"], &rows)?;
        if all.len() > args.limit {
            print_text(&format!("and {} more (--limit shows more)\n", all.len() - args.limit))?;
        }
    }
    if !health.moving.is_empty() {
        print_text(&format!("\nReassigning: {} of {} partitions\n", health.moving.len(), health.partitions))?;
        let rows: Vec<_> = health.moving.iter().take(args.limit).map(Reassignment::row).collect();
        print_table(["TOPIC", "PARTITION", "TO", "FROM"], &rows)?;
    }
    if let Some(warning) = health.warning(args.limit) {
        print_text(&format!("\n{warning}"))?;
    }
    Ok(())
}
