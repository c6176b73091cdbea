//! Queries the cluster version.

use std::collections::BTreeMap;

use ottla_client::{Client, ClientError};
use ottla_protocol::extension::LEVEL_FEATURE;
use ottla_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};

use crate::broker_probe::probe_timeout;

/// The current cluster version, and the newest version that the queried broker supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterVersions {
    /// The current cluster version.
    pub now: i16,
    /// The newest cluster version that the broker supports.
    pub newest: i16,
}

/// Queries a broker for the current and newest supported cluster version. Returns `None` for Apache
/// Kafka and for Ottla releases that predate cluster versions.
pub async fn fetch_cluster_versions(
    client: &mut Client,
) -> Result<Option<ClusterVersions>, ClientError> {
    let request = versions_request();
    Ok(cluster_versions(&client.call_any(&request).await?))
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

pub(crate) fn versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: "ottla".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    }
}

pub(crate) fn cluster_versions(response: &ApiVersionsResponse) -> Option<ClusterVersions> {
    let newest = response
        .supported_features
        .iter()
        .find(|it| &*it.name == LEVEL_FEATURE)
        .map(|it| it.max_version);
    let now = response
        .finalized_features
        .iter()
        .find(|it| &*it.name == LEVEL_FEATURE)
        .map(|it| it.max_version_level);
    now.zip(newest)
        .map(|(now, newest)| ClusterVersions { now, newest })
}
