//! Asks each broker about its own health, without waiting long for one that hangs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_client::{Client, ClientError};
use ottla_log::disk::Space;
use ottla_log::is_disk_full;
use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::describe_log_dirs::DescribeLogDirsResult;
use ottla_protocol::messages::{
    DescribeLogDirsRequest, OttlaDescribeHealthRequest, OttlaDescribeHealthResponse,
};
use tokio::time::timeout;

use crate::cluster_version::{cluster_versions, versions_request};
use crate::health::Health;

/// How long a broker may take to report its free space, and the least that it gets for a probe.
const SHORT_TIMEOUT: Duration = Duration::from_secs(2);

const BROKERS_ONLY: OttlaDescribeHealthRequest = OttlaDescribeHealthRequest {
    include_topic_names: false,
    skip_partitions: true,
    probe_links: false,
};

/// An idle disk or link shows its state only when it is used.
const PROBING: OttlaDescribeHealthRequest = OttlaDescribeHealthRequest {
    include_topic_names: false,
    skip_partitions: true,
    probe_links: true,
};
/// How long a broker waits for its own probes, with the default failure timeout.
const PROBING_TIME_MAX: Duration = Duration::from_secs(4);

/// Returns how long to wait for one broker. It grows with `--timeout`, for a distant client.
pub(crate) fn probe_timeout(client: &Client) -> Duration {
    (client.timeout() / 3).max(client.timeout().min(SHORT_TIMEOUT))
}

/// Returns the degraded brokers. If the client's own broker is one of them, its view may be
/// outdated, so the client switches to a healthy broker if it can.
pub async fn avoid_degraded(client: &mut Client) -> Result<BTreeSet<i32>, ClientError> {
    client.metadata(Some(&[]), false).await?;
    let version = client.any().await?.version(ApiKey::OttlaDescribeHealth);
    if version.is_err() {
        return Ok(BTreeSet::new());
    }
    let report = client.call_any(&BROKERS_ONLY).await?;
    let mut degraded = BTreeSet::from_iter(report.brokers_with_stalled_disk);
    degraded.extend(report.brokers_with_poor_links);
    if degraded.contains(&report.broker_id) {
        let mut others = client.brokers().clone();
        others.retain(|id, _| !degraded.contains(id));
        for address in others.into_values() {
            let connecting = timeout(probe_timeout(client), client.connect_to(&address));
            if let Ok(Ok(connection)) = connecting.await {
                *client.any().await? = connection;
                client.metadata(Some(&[]), false).await?;
                break;
            }
        }
    }
    Ok(degraded)
}

/// Makes a broker probe its links, and returns its report. Apache Kafka reports no problem.
pub async fn report_of(
    client: &mut Client,
    broker: i32,
) -> Result<OttlaDescribeHealthResponse, ClientError> {
    match client
        .broker(broker)
        .await?
        .version(ApiKey::OttlaDescribeHealth)
    {
        Ok(_) => client.call_broker(broker, &PROBING).await,
        _ => Ok(OttlaDescribeHealthResponse::default()),
    }
}

/// Returns the newest cluster version that each reachable broker supports, by broker id.
pub async fn fetch_newest_versions(client: &mut Client) -> Result<BTreeMap<i32, i16>, ClientError> {
    client.metadata(Some(&[]), false).await?;
    let requests = Vec::from_iter(client.brokers().keys().map(|id| (*id, versions_request())));
    let limit = probe_timeout(client);
    let responses = client.call_each(requests, limit).await;
    Ok(responses
        .into_iter()
        .filter_map(|(id, response)| Some((id, cluster_versions(&response.ok()?)?.newest)))
        .collect())
}

/// Flags the running brokers that are unreachable, degraded or full, and the poor links.
pub(crate) async fn probe_brokers(client: &mut Client, health: &mut Health) {
    let (limit, mut requests) = (probe_timeout(client), Vec::new());
    for (id, broker) in &mut health.brokers {
        if !broker.is_up {
            continue;
        }
        match timeout(limit, client.broker(*id)).await {
            Ok(Ok(connection)) => {
                if connection.version(ApiKey::OttlaDescribeHealth).is_ok() {
                    requests.push((*id, PROBING));
                }
            }
            Ok(Err(error)) => broker.probe_error = probe_error(&error),
            Err(_) => broker.probe_error = Some(format!("cannot connect within {limit:?}")),
        }
    }

    let mut reports = Vec::new();
    for (id, response) in Box::pin(client.call_each(requests, limit + PROBING_TIME_MAX)).await {
        let broker = health.brokers.entry(id).or_default();
        match response {
            Ok(report) if report.broker_id == id => reports.push(report),
            Ok(report) => {
                let other = report.broker_id;
                broker.probe_error = Some(format!("broker {other} responds at its address"));
            }
            Err(error) => broker.probe_error = probe_error(&error),
        }
    }
    health.merge_reports(&reports);
    if health.levels.is_some() {
        Box::pin(probe_versions(client, health)).await;
    }
    Box::pin(probe_space(client, health)).await;
}

/// Asks every broker, because one that runs an older release knows of no newer cluster version.
async fn probe_versions(client: &mut Client, health: &mut Health) {
    let brokers = health.responsive_brokers();
    let requests = brokers.iter().map(|id| (*id, versions_request())).collect();
    let limit = probe_timeout(client);
    for (id, response) in client.call_each(requests, limit).await {
        match response.map(|it| cluster_versions(&it)) {
            Ok(found) => health.newest_versions.extend(found.map(|it| it.newest)),
            Err(error) => health.brokers.entry(id).or_default().probe_error = probe_error(&error),
        }
    }
}

async fn probe_space(client: &mut Client, health: &mut Health) {
    let request = DescribeLogDirsRequest {
        topics: Some(Vec::new()),
    };
    let brokers = health.responsive_brokers();
    let requests = brokers.iter().map(|id| (*id, request.clone())).collect();
    let limit = client.timeout().min(SHORT_TIMEOUT);
    for (id, response) in client.call_each(requests, limit).await {
        let broker = health.brokers.entry(id).or_default();
        match response {
            Ok(response) => broker.is_disk_full = response.results.iter().any(is_full),
            Err(error) => broker.probe_error = probe_error(&error),
        }
    }
}

fn is_full(directory: &DescribeLogDirsResult) -> bool {
    let sizes = (
        u64::try_from(directory.total_bytes),
        u64::try_from(directory.usable_bytes),
    );
    let (Ok(total_bytes), Ok(free_bytes)) = sizes else {
        return false;
    };
    is_disk_full(
        Space {
            total_bytes,
            free_bytes,
        },
        1,
    )
}

/// Returns the message of an error that means that the broker is unreachable.
fn probe_error(error: &ClientError) -> Option<String> {
    let is_unreachable = match error {
        // The broker has accepted the connection, so its disk may just be slow.
        ClientError::Timeout { api, .. } => *api != ApiKey::DescribeLogDirs,
        // Metadata has no address for the broker.
        ClientError::Missing { .. } => true,
        _ => error.is_unreachable(),
    };
    is_unreachable.then(|| error.to_string())
}
