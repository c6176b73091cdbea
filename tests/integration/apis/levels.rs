//! Tests the cluster version, which is exposed as a feature, raised by UpdateFeatures, and never
//! lowered.

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_topics::CreatableTopicConfig;
use ottla_protocol::messages::update_features::FeatureUpdateKey;
use ottla_protocol::messages::{
    CreateDelegationTokenRequest, CreateTopicsRequest, FindCoordinatorRequest,
    UpdateFeaturesRequest,
};
use ottla_protocol::value::Text;
use ottla_state::metadata::ClusterVersion;

use crate::apis::configs::{SET, TOPIC, alter, alter_response};
use crate::apis::kit::{Client, api_versions, topic};
use crate::apis::released::{first_release, golden};
use crate::security::kit::admin;
use crate::security::requests::BROKER;
use crate::security::site::{SASL, Site};
use crate::support::process::Process;
use crate::support::telemetry::CLIENT_METRICS;
use crate::support::{share, streams};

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

#[test]
fn streams_groups_subscriptions_and_newer_configs_need_cluster_version_15() {
    let server = first_release();
    let mut client = server.connect();
    assert_eq!(update(&mut client, LEVEL, 14, false), ErrorCode::NONE);
    client.create_topic("input", 1);
    let join = streams::join("app", "m", &[streams::subtopology(&["input"], &[])]);
    let changes = [
        (CLIENT_METRICS, "all", "metrics", "*"),
        (TOPIC, "input", "max.decompressed.message.bytes", "1000"),
        (TOPIC, "input", "remote.copy.lag.ms", "1000"),
        (share::GROUP, "app", "streams.num.standby.replicas", "1"),
        (BROKER, "1", "max.connections", "100"),
        (BROKER, "", "max.decompressed.message.bytes", "1000"),
        (BROKER, "", "group.share.delivery.count.limit", "3"),
    ];
    let change = |client: &mut Client, (kind, resource, name, value): (i8, &str, &str, &str)| {
        alter_response(client, kind, resource, &[(name, SET, Some(value))])
    };
    let has_streams = |client: &mut Client| {
        let features = client.ask(&api_versions("test", "1")).finalized_features;
        features.iter().any(|it| it.name == "streams.version")
    };

    let mut new_topic = topic("new", 1);
    new_topic.configs.push(CreatableTopicConfig {
        name: "max.decompressed.message.bytes".into(),
        value: Some("1000".into()),
    });
    let create = CreateTopicsRequest {
        topics: vec![new_topic],
        ..Default::default()
    };
    let mut messages = vec![
        client.ask(&join).error_message,
        (client.ask(&streams::describe(&["app"])).groups.remove(0)).error_message,
        (client.ask(&streams::update_description("app", "m"))).error_message,
        client.ask(&create).topics.remove(0).error_message,
    ];
    messages.extend(changes.map(|it| change(&mut client, it).error_message));
    let names_the_command = |message: &Option<Text>| {
        (message.as_deref()).is_some_and(|it| it.contains("ottla cluster upgrade"))
    };
    assert!(messages.iter().all(names_the_command), "{messages:#?}");
    assert!(!has_streams(&mut client));

    assert_eq!(update(&mut client, LEVEL, 15, false), ErrorCode::NONE);
    assert!(has_streams(&mut client));
    streams::accepted(&mut client, &join);
    assert_eq!(client.ask(&create).topics[0].error_code, ErrorCode::NONE);
    for it in changes {
        assert_eq!(
            change(&mut client, it).error_code,
            ErrorCode::NONE,
            "{it:?}"
        );
    }
}

#[test]
fn delegation_tokens_need_cluster_version_15() {
    let site = Site::new();
    // The password is also long enough for the tokens' secret.
    let file = format!("file:{}", site.path("admin.password").display());
    let settings = [
        SASL,
        ("SECURITY_ADMIN_PASSWORD", &file),
        ("DELEGATION_TOKENS_SECRET", &file),
    ];
    let broker = Process::start_on_copy(&golden("data-level-14"), &settings);
    let mut client = admin(broker.address());
    let create = CreateDelegationTokenRequest::default();
    assert_eq!(
        client.ask(&create).error_code,
        ErrorCode::UNSUPPORTED_VERSION
    );
    // The response has no room for a message.
    broker.wait_for_line(&["delegation token", "ottla cluster upgrade"]);
    assert_eq!(update(&mut client, LEVEL, 15, false), ErrorCode::NONE);
    assert_eq!(client.ask(&create).error_code, ErrorCode::NONE);
}
