//! Collects the state of the cluster from its brokers.

use std::collections::BTreeMap;

use ottla_admin_client::cluster_status::{BROKER_RESOURCE, fetch_detailed_health};
use ottla_admin_client::cluster_version::fetch_cluster_versions;
use ottla_admin_client::health::Health;
use ottla_client::{Client, ClientError};
use ottla_notation::units::now_ms;
use ottla_protocol::extension::ENFORCE;
use ottla_protocol::messages::DescribeConfigsRequest;
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;

use super::finding::Observation;
use crate::host::NoContact;

pub(super) struct Cluster {
    pub(super) id: Option<String>,
    /// The brokers that are online.
    pub(super) peers: Vec<Peer>,
    /// The total number of brokers, including offline brokers.
    pub(super) brokers: usize,
    /// What `ottla cluster status` reports.
    pub(super) health: Observation<Health>,
    /// The current cluster version, and the newest version that the queried broker supports.
    pub(super) levels: Observation<Option<(i16, i16)>>,
    /// The lowest replica count among the partitions of each topic.
    pub(super) topics: BTreeMap<String, usize>,
    pub(super) enforces_acls: Observation<bool>,
    replicas: BTreeMap<i32, u64>,
}

pub(super) struct Peer {
    pub(super) id: i32,
    /// The broker's version and clock skew, or `None` if it is not an Ottla broker.
    pub(super) report: Observation<Option<PeerReport>>,
}

pub(super) struct PeerReport {
    pub(super) version: String,
    /// A lower bound on how far the broker's clock is ahead of the local clock. Negative if it is
    /// behind.
    pub(super) ahead_ms: i64,
}

impl Cluster {
    pub(super) fn replicas_on(&self, broker: i32) -> u64 {
        self.replicas.get(&broker).copied().unwrap_or(0)
    }
}

pub(super) async fn gather(client: &mut Result<Client, NoContact>) -> Observation<Cluster> {
    let client = client.as_mut().map_err(|_| "no broker could be queried")?;
    let metadata = client
        .metadata(None, false)
        .await
        .map_err(|error| error.to_string())?;
    let (mut topics, mut replicas) = (BTreeMap::new(), BTreeMap::new());
    for topic in &metadata.topics {
        let fewest = topic
            .partitions
            .iter()
            .map(|partition| partition.replica_nodes.len())
            .min();
        topics.extend(topic.name.as_deref().map(str::to_owned).zip(fewest));
        topic
            .partitions
            .iter()
            .flat_map(|it| &it.replica_nodes)
            .for_each(|id| *replicas.entry(*id).or_default() += 1);
    }

    let health = Box::pin(fetch_detailed_health(client, 0))
        .await
        .map_err(|error| error.to_string());
    let mut peers = Vec::new();
    for id in metadata.brokers.iter().map(|broker| broker.node_id) {
        let broker = health.as_ref().ok().and_then(|it| it.brokers.get(&id));
        // An isolated broker's Metadata also lists offline brokers.
        if broker.is_some_and(|it| !it.is_up) {
            continue;
        }
        let report = match broker.and_then(|it| it.probe_error.clone()) {
            Some(error) => Err(error),
            None => fetch_peer_report(client, id)
                .await
                .map_err(|error| error.to_string()),
        };
        peers.push(Peer { id, report });
    }

    Ok(Cluster {
        id: metadata.cluster_id.as_deref().map(str::to_owned),
        brokers: health
            .as_ref()
            .map_or(peers.len(), |health| health.brokers.len()),
        peers,
        health,
        levels: fetch_cluster_versions(client)
            .await
            .map(|it| it.map(|it| (it.now, it.newest)))
            .map_err(|error| error.to_string()),
        topics,
        enforces_acls: enforces_acls(client)
            .await
            .map_err(|error| error.to_string()),
        replicas,
    })
}

async fn fetch_peer_report(
    client: &mut Client,
    id: i32,
) -> Result<Option<PeerReport>, ClientError> {
    // Connect first, so that authentication does not add to the round trip measured below.
    client.broker(id).await?;
    let asked_ms = now_ms();
    let Some(report) = client.report(id).await? else {
        return Ok(None);
    };
    // A broker whose clock matches the local clock reports a time between the request and the
    // response.
    let nearest_ms = report.time_ms.clamp(asked_ms, now_ms().max(asked_ms));
    Ok(Some(PeerReport {
        ahead_ms: report.time_ms.saturating_sub(nearest_ms),
        version: report.version,
    }))
}

async fn enforces_acls(client: &mut Client) -> Result<bool, ClientError> {
    let all_brokers = DescribeConfigsResource {
        resource_type: BROKER_RESOURCE,
        resource_name: "".into(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest {
        resources: vec![all_brokers],
        ..Default::default()
    };
    let mut is_on = false;
    for result in client.call_any(&request).await?.results {
        ClientError::check(
            "the configs of all brokers",
            result.error_code,
            result.error_message.as_deref(),
        )?;
        is_on |= result
            .configs
            .iter()
            .any(|it| &*it.name == ENFORCE && it.value.as_deref() == Some("true"));
    }
    Ok(is_on)
}
