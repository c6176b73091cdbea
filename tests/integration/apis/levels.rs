//! Tests the cluster version, which is exposed as a feature, raised by UpdateFeatures, and never
//! lowered.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::update_features::FeatureUpdateKey;
use ottla_protocol::messages::{FindCoordinatorRequest, UpdateFeaturesRequest};
use ottla_state::metadata::ClusterVersion;

use crate::apis::configs::{SET, alter};
use crate::apis::kit::{Client, api_versions};
use crate::apis::released::first_release;
use crate::support::share;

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

#[test]
fn share_groups_and_group_configs_need_cluster_version_7() {
    let server = first_release();
    let mut client = server.connect();
    assert_eq!(update(&mut client, LEVEL, 6, false), ErrorCode::NONE);
    let topic = client.create_topic("jobs", 1);
    client.ask(&FindCoordinatorRequest {
        coordinator_keys: vec!["workers".into()],
        ..Default::default()
    });
    let share_version = |client: &mut Client| {
        let features = client.ask(&api_versions("test", "1")).finalized_features;
        let feature = features.iter().find(|it| it.name == "share.version");
        feature.map(|it| it.max_version_level)
    };
    let join = share::join("workers", "m", &["jobs"]);
    let change = [("share.delivery.count.limit", SET, Some("3"))];

    assert_eq!(share_version(&mut client), None);
    let response = client.ask(&join);
    let message = response.error_message.as_deref().unwrap_or_default();
    assert!(message.contains("ottla cluster upgrade"), "{response:?}");
    let partitions = [(topic, 0, &[][..])];
    let errors = [
        response.error_code,
        client.ask(&share::describe(&["workers"])).groups[0].error_code,
        client
            .ask(&share::fetch("workers", "m", 0, &partitions))
            .error_code,
        client
            .ask(&share::acknowledge("workers", "m", 1, &partitions))
            .error_code,
        client.ask(&share::describe_offsets("workers", None)).groups[0].error_code,
        client
            .ask(&share::alter_offsets("workers", &[("jobs", &[(0, 0)])]))
            .error_code,
        client
            .ask(&share::delete_offsets("workers", &["jobs"]))
            .error_code,
        alter(&mut client, share::GROUP, "workers", &change),
    ];
    assert_eq!(errors, [ErrorCode::UNSUPPORTED_VERSION; 8]);

    assert_eq!(update(&mut client, LEVEL, 7, false), ErrorCode::NONE);
    assert_eq!(share_version(&mut client), Some(2));
    assert_eq!(client.ask(&join).error_code, ErrorCode::NONE);
    assert_eq!(
        alter(&mut client, share::GROUP, "workers", &change),
        ErrorCode::NONE
    );
}
