//! Queries the cluster version.

use ottla_client::{Client, ClientError};
use ottla_protocol::extension::LEVEL_FEATURE;
use ottla_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};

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
