//! Tests the cluster version, which is exposed as a feature, raised by UpdateFeatures, and never
//! lowered.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::UpdateFeaturesRequest;
use ottla_protocol::messages::update_features::FeatureUpdateKey;
use ottla_state::metadata::ClusterVersion;

use crate::apis::kit::{Client, api_versions};
use crate::apis::released::first_release;

pub const LEVEL: &str = "ottla.version";

/// Returns the current cluster version.
pub fn level(client: &mut Client) -> i16 {
    let request = api_versions("test", "1");
    let told = client.ask(&request);
    told.finalized_features
        .iter()
        .find(|it| &*it.name == LEVEL)
        .unwrap()
        .max_version_level
}

pub fn update(client: &mut Client, feature: &str, to: i16, validate_only: bool) -> ErrorCode {
    let update = FeatureUpdateKey {
        feature: feature.into(),
        max_version_level: to,
        ..Default::default()
    };
    let request = UpdateFeaturesRequest {
        feature_updates: vec![update],
        validate_only,
        ..Default::default()
    };
    client.ask(&request).error_code
}

#[test]
fn update_features_raises_the_cluster_version_and_rejects_downgrades() {
    let server = first_release();
    let mut client = server.connect();
    let newest = i16::try_from(ClusterVersion::NEWEST.0).unwrap();
    assert_eq!(level(&mut client), 1);
    assert_eq!(update(&mut client, LEVEL, newest, true), ErrorCode::NONE);
    assert_eq!(level(&mut client), 1, "it was only asked for");
    assert_eq!(
        update(&mut client, LEVEL, newest + 1, false),
        ErrorCode::INVALID_UPDATE_VERSION
    );
    assert_eq!(update(&mut client, LEVEL, newest, false), ErrorCode::NONE);
    assert_eq!(level(&mut client), newest);
    assert_eq!(
        update(&mut client, LEVEL, newest, false),
        ErrorCode::NONE,
        "again"
    );
    assert_eq!(
        update(&mut client, LEVEL, newest - 1, false),
        ErrorCode::INVALID_UPDATE_VERSION
    );
    assert_eq!(
        update(&mut client, "metadata.version", 33, false),
        ErrorCode::NONE,
        "as it is"
    );
    assert_eq!(
        update(&mut client, "metadata.version", 32, false),
        ErrorCode::INVALID_UPDATE_VERSION
    );
    assert_eq!(level(&mut client), newest);
}
