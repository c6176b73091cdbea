//! Tests the cluster version, which is exposed as a feature and never lowered.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::UpdateFeaturesRequest;
use ottla_protocol::messages::update_features::FeatureUpdateKey;
use ottla_state::metadata::ClusterVersion;

use crate::apis::configs::{SET, TOPIC, alter};
use crate::apis::kit::{Client, Server, api_versions};
use crate::apis::released::first_release;
use crate::apis::txn_commands::run;
use crate::security::requests::BROKER;
use crate::support::coordinator::await_group;
use crate::support::telemetry::CLIENT_METRICS;
use crate::support::{share, streams};

const LEVEL: &str = "ottla.version";
/// The cluster version to which a broker migrates an older cluster.
pub const MIGRATED: i16 = 17;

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
fn update_features_accepts_the_newest_cluster_version_and_rejects_downgrades() {
    let server = first_release();
    let mut client = server.connect();
    let newest = i16::try_from(ClusterVersion::NEWEST.0).unwrap();
    assert_eq!(level(&mut client), MIGRATED);
    assert_eq!(update(&mut client, LEVEL, newest, true), ErrorCode::NONE);
    assert_eq!(level(&mut client), MIGRATED, "it was only asked for");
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
fn cluster_upgrade_finds_nothing_to_do_in_a_new_cluster() {
    let server = Server::start();
    for line in ["cluster upgrade", "cluster upgrade --apply"] {
        let printed = run(&server, line, "");
        assert!(printed.contains("nothing to upgrade"), "{printed}");
    }
}

#[test]
fn a_migrated_cluster_has_the_groups_and_configs_of_later_versions() {
    let server = first_release();
    let mut client = server.connect();
    let features = client.ask(&api_versions("test", "1")).finalized_features;
    let version = |name: &str| {
        let feature = features.iter().find(|it| &*it.name == name);
        feature.map(|it| it.max_version_level)
    };
    assert_eq!(version("share.version"), Some(2));
    assert!(version("streams.version").is_some(), "{features:?}");

    client.create_topic("input", 1);
    await_group(&mut client, "workers");
    let joined = client.ask(&share::join("workers", "m", &["input"]));
    assert_eq!(joined.error_code, ErrorCode::NONE);
    let join = streams::join("app", "m", &[streams::subtopology(&["input"], &[])]);
    streams::accepted(&mut client, &join);

    for (kind, resource, name, value) in [
        (CLIENT_METRICS, "all", "metrics", "*"),
        (TOPIC, "input", "max.decompressed.message.bytes", "1000"),
        (TOPIC, "input", "remote.copy.lag.ms", "1000"),
        (share::GROUP, "workers", "share.delivery.count.limit", "3"),
        (share::GROUP, "app", "streams.num.standby.replicas", "1"),
        (BROKER, "1", "max.connections", "100"),
        (BROKER, "", "max.decompressed.message.bytes", "1000"),
        (BROKER, "", "group.share.delivery.count.limit", "3"),
    ] {
        let code = alter(&mut client, kind, resource, &[(name, SET, Some(value))]);
        assert_eq!(code, ErrorCode::NONE, "{name}");
    }
}
