//! Gathers what the cluster says of itself.

use std::collections::BTreeMap;

use super::finding::Seen;
use crate::cli::client::{Client, ClientError};
use crate::cli::cluster::status::look;
use crate::cli::cluster::{BROKER_RESOURCE, levels};
use crate::cli::host::{NoContact, now_ms};
use crate::protocol::messages::DescribeConfigsRequest;
use crate::protocol::messages::describe_configs::DescribeConfigsResource;
use crate::server::handlers::enforce::ENFORCE;

pub(super) struct Cluster {
    pub(super) id: Option<String>,
    /// The brokers that are heard.
    pub(super) peers: Vec<Peer>,
    /// How many brokers there are, heard or not.
    pub(super) brokers: usize,
    /// What `ottla cluster status` finds wrong.
    pub(super) problems: Seen<Vec<String>>,
    /// Its level, and the newest that the broker which was asked knows.
    pub(super) levels: Seen<Option<(i16, i16)>>,
    /// For each topic, the fewest replicas that one of its partitions has.
    pub(super) topics: BTreeMap<String, usize>,
    pub(super) enforces_acls: Seen<bool>,
    replicas: BTreeMap<i32, u64>,
}

pub(super) struct Peer {
    pub(super) id: i32,
    /// `None` if it is too old to tell.
    pub(super) told: Seen<Option<Told>>,
}

pub(super) struct Told {
    pub(super) version: String,
    /// By how much its clock is at least ahead of this machine's; below 0, behind.
    pub(super) ahead_ms: i64,
}

impl Cluster {
    pub(super) fn replicas_on(&self, broker: i32) -> u64 {
        self.replicas.get(&broker).copied().unwrap_or(0)
    }
}

pub(super) async fn gather(client: &mut Result<Client, NoContact>) -> Seen<Cluster> {
    let client = client.as_mut().map_err(|_| "no broker could be asked")?;
    let metadata = client.metadata(None, false).await.map_err(|error| error.to_string())?;
    let (mut topics, mut replicas) = (BTreeMap::new(), BTreeMap::new());
    for topic in &metadata.topics {
        let fewest = topic.partitions.iter().map(|partition| partition.replica_nodes.len()).min();
        topics.extend(topic.name.as_deref().map(str::to_owned).zip(fewest));
        topic.partitions.iter().flat_map(|it| &it.replica_nodes).for_each(|id| *replicas.entry(*id).or_default() += 1);
    }
    let mut peers = Vec::new();
    for id in metadata.brokers.iter().map(|broker| broker.node_id) {
        peers.push(Peer { id, told: told(client, id).await.map_err(|error| error.to_string()) });
    }
    let health = look(client).await.map_err(|error| error.to_string());
    Ok(Cluster {
        id: metadata.cluster_id.as_deref().map(str::to_owned),
        brokers: health.as_ref().map_or(peers.len(), |health| health.brokers.len()),
        peers,
        problems: health.map(|health| health.problems()),
        levels: levels(client).await.map(|it| it.map(|it| (it.now, it.newest))).map_err(|error| error.to_string()),
        topics,
        enforces_acls: enforces_acls(client).await.map_err(|error| error.to_string()),
        replicas,
    })
}

async fn told(client: &mut Client, id: i32) -> Result<Option<Told>, ClientError> {
    // The connection is opened first, so that a login does not widen the span below.
    client.broker(id).await?;
    let asked_ms = now_ms();
    let Some(report) = client.report(id).await? else { return Ok(None) };
    // A broker with this machine's time would tell one between the question and the answer.
    let nearest_ms = report.time_ms.clamp(asked_ms, now_ms().max(asked_ms));
    Ok(Some(Told { ahead_ms: report.time_ms.saturating_sub(nearest_ms), version: report.version }))
}

async fn enforces_acls(client: &mut Client) -> Result<bool, ClientError> {
    let all_brokers =
        DescribeConfigsResource { resource_type: BROKER_RESOURCE, resource_name: "".into(), configuration_keys: None };
    let request = DescribeConfigsRequest { resources: vec![all_brokers], ..Default::default() };
    let mut is_on = false;
    for result in client.ask(&request).await?.results {
        ClientError::check("the configs of all brokers", result.error_code, result.error_message.as_deref())?;
        is_on |= result.configs.iter().any(|it| &*it.name == ENFORCE && it.value.as_deref() == Some("true"));
    }
    Ok(is_on)
}
