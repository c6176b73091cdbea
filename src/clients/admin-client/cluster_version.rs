//! Queries the cluster version.

use ottla_client::{Client, ClientError};
use ottla_protocol::extension::LEVEL_FEATURE;
use ottla_protocol::messages::ApiVersionsRequest;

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
    let request = ApiVersionsRequest {
        client_software_name: "ottla".into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    };
    let told = client.call_any(&request).await?;
    let newest = told
        .supported_features
        .iter()
        .find(|it| &*it.name == LEVEL_FEATURE)
        .map(|it| it.max_version);
    let now = told
        .finalized_features
        .iter()
        .find(|it| &*it.name == LEVEL_FEATURE)
        .map(|it| it.max_version_level);
    Ok(now
        .zip(newest)
        .map(|(now, newest)| ClusterVersions { now, newest }))
}
