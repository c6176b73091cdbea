//! Settings of the broker as clients see them, and metrics about its clients.

use std::time::{Duration, Instant};

use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use ottla_protocol::messages::metadata::MetadataRequestTopic;
use ottla_protocol::messages::*;

use crate::apis::kit::{Client, Server, topic};

#[test]
fn metadata_and_describe_cluster_report_the_broker_rack() {
    for rack in [None, Some("zone-a")] {
        let server = Server::start_with(|config| config.broker.rack = rack.map(str::to_owned));
        let mut client = server.connect();
        let metadata = client.ask(&MetadataRequest {
            topics: Some(Vec::new()),
            ..Default::default()
        });
        assert_eq!(metadata.brokers[0].rack.as_deref(), rack);
        let cluster = client.ask(&DescribeClusterRequest {
            endpoint_type: 1,
            ..Default::default()
        });
        assert_eq!(cluster.brokers[0].rack.as_deref(), rack);
    }
}

#[test]
fn the_default_replication_factor_applies_to_topics_that_do_not_specify_one() {
    let usual = Server::start();
    let unsaid = |name: &str| CreateTopicsRequest {
        topics: vec![create_topics::CreatableTopic {
            replication_factor: -1,
            ..topic(name, 1)
        }],
        ..Default::default()
    };
    let created = usual.connect().ask(&unsaid("t")).topics.remove(0);
    assert_eq!(
        (created.error_code, created.replication_factor),
        (ErrorCode::NONE, 1),
        "as many as there are brokers"
    );

    let three = Server::start_with(|config| config.topics.replication_factor = Some(3));
    let mut client = three.connect();
    let refused = client.ask(&unsaid("t")).topics.remove(0);
    assert_eq!(refused.error_code, ErrorCode::INVALID_REPLICATION_FACTOR);
    let asked = MetadataRequestTopic {
        name: Some("auto".into()),
        ..Default::default()
    };
    let automatic = client
        .ask(&MetadataRequest {
            topics: Some(vec![asked]),
            ..Default::default()
        })
        .topics
        .remove(0);
    assert_eq!(automatic.error_code, ErrorCode::INVALID_REPLICATION_FACTOR);
    assert_eq!(
        client
            .ask(&CreateTopicsRequest {
                topics: vec![topic("one", 1)],
                ..Default::default()
            })
            .topics
            .len(),
        1
    );
    assert_eq!(client.produce("one", 0, 1, 10), 0, "who says one gets one");
}

/// A config's value, whether it is read-only, and its source.
fn described(
    client: &mut Client,
    resource_type: i8,
    name: &str,
    config: &str,
) -> Option<(String, bool, i8)> {
    let resource = DescribeConfigsResource {
        resource_type,
        resource_name: name.into(),
        configuration_keys: Some(vec![config.into()]),
    };
    let response = client.ask(&DescribeConfigsRequest {
        resources: vec![resource],
        ..Default::default()
    });
    let entry = response.results[0].configs.first()?;
    Some((
        entry.value.as_deref()?.to_owned(),
        entry.read_only,
        entry.config_source,
    ))
}

/// Sets a config, or deletes it.
fn set(
    client: &mut Client,
    resource_type: i8,
    name: &str,
    config: &str,
    value: Option<&str>,
) -> ErrorCode {
    let change = AlterableConfig {
        name: config.into(),
        config_operation: i8::from(value.is_none()),
        value: value.map(Into::into),
    };
    let resource = AlterConfigsResource {
        resource_type,
        resource_name: name.into(),
        configs: vec![change],
    };
    client
        .ask(&IncrementalAlterConfigsRequest {
            resources: vec![resource],
            validate_only: false,
        })
        .responses[0]
        .error_code
}

const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const DYNAMIC_BROKER: i8 = 2;
const STATIC_BROKER: i8 = 4;
const DEFAULT: i8 = 5;

#[test]
fn describe_configs_reports_the_effective_default_replication_factor() {
    let told = |server: &Server| {
        described(
            &mut server.connect(),
            BROKER,
            "1",
            "default.replication.factor",
        )
        .unwrap()
    };
    assert_eq!(
        told(&Server::start()),
        ("1".to_owned(), true, DEFAULT),
        "there is one broker"
    );
    for factor in [1, 3] {
        let server = Server::start_with(|config| config.topics.replication_factor = Some(factor));
        assert_eq!(told(&server), (factor.to_string(), true, STATIC_BROKER));
    }
}

#[test]
fn a_topic_with_fewer_replicas_than_min_insync_replicas_accepts_writes() {
    let server = Server::start();
    let mut client = server.connect();
    client.create_topic("t", 1);
    assert_eq!(
        set(&mut client, TOPIC, "t", "min.insync.replicas", Some("2")),
        ErrorCode::NONE
    );
    assert_eq!(
        client.try_produce("t", 0, 1, 10),
        Ok(0),
        "all that there are have it"
    );
}

/// MirrorMaker 2 copies a topic's configs unless they are read-only, and Kafka rejects the whole
/// set if one config is unknown.
#[test]
fn ottla_specific_configs_are_reported_as_read_only_but_can_be_set() {
    let server = Server::start();
    let mut client = server.connect();
    client.create_topic("t", 1);
    assert_eq!(
        set(
            &mut client,
            TOPIC,
            "t",
            "ottla.durability",
            Some("page-cache")
        ),
        ErrorCode::NONE
    );
    assert_eq!(
        described(&mut client, TOPIC, "t", "ottla.durability"),
        Some(("page-cache".to_owned(), true, 1))
    );
    assert_eq!(
        set(&mut client, TOPIC, "t", "retention.ms", Some("1000")),
        ErrorCode::NONE
    );
    assert_eq!(
        described(&mut client, TOPIC, "t", "retention.ms"),
        Some(("1000".to_owned(), false, 1))
    );
}

/// Mirrors `kafka-reassign-partitions`: `--throttle` before a reassignment and `--verify` after it.
#[test]
fn a_broker_accepts_replication_throttle_rate_configs() {
    let server = Server::start();
    let mut client = server.connect();
    let (leader, follower) = (
        "leader.replication.throttled.rate",
        "follower.replication.throttled.rate",
    );
    for rate in [leader, follower] {
        assert_eq!(
            set(&mut client, BROKER, "1", rate, Some("1000000")),
            ErrorCode::NONE
        );
        assert_eq!(
            described(&mut client, BROKER, "1", rate),
            Some(("1000000".to_owned(), false, DYNAMIC_BROKER))
        );
    }
    assert_eq!(
        set(&mut client, BROKER, "1", leader, Some("-1")),
        ErrorCode::INVALID_REQUEST
    );
    assert_eq!(
        set(&mut client, BROKER, "1", leader, Some("fast")),
        ErrorCode::INVALID_REQUEST
    );
    assert_eq!(
        described(&mut client, BROKER, "1", leader).unwrap().0,
        "1000000"
    );
    for rate in [
        leader,
        follower,
        "replica.alter.log.dirs.io.max.bytes.per.second",
    ] {
        assert_eq!(set(&mut client, BROKER, "1", rate, None), ErrorCode::NONE);
        assert_eq!(described(&mut client, BROKER, "1", rate), None);
    }
}

/// Burrow requests the offsets topic at startup and fails if it is missing.
#[test]
fn a_metadata_request_creates_the_offsets_topic_even_with_broker_auto_create_off() {
    let server = Server::start_with(|config| config.topics.auto_create = false);
    let mut client = server.connect();
    let asked = MetadataRequestTopic {
        name: Some("__consumer_offsets".into()),
        ..Default::default()
    };
    let mut ask = |allow_auto_topic_creation| {
        let topics = Some(vec![asked.clone()]);
        client
            .ask(&MetadataRequest {
                topics,
                allow_auto_topic_creation,
                ..Default::default()
            })
            .topics
            .remove(0)
    };
    assert_eq!(ask(false).error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    let made = ask(true);
    assert_eq!((made.error_code, made.is_internal), (ErrorCode::NONE, true));
    assert!(
        made.partitions
            .iter()
            .all(|partition| partition.leader_id == 1),
        "{made:?}"
    );
}

/// A metric's value.
fn value(server: &Server, line: &str) -> f64 {
    let shown = server.metrics();
    let found = shown
        .lines()
        .find_map(|shown| shown.strip_prefix(line)?.strip_prefix(' ')?.parse().ok());
    found.unwrap_or_else(|| panic!("no {line} in\n{shown}"))
}

#[test]
fn requests_bytes_and_flushes_are_counted() {
    let server = Server::start();
    let mut client = server.connect();
    client.create_topic("t", 1);
    let received = || value(&server, "ottla_kafka_received_bytes_total");
    let before = received();
    client.produce("t", 0, 1, 10_000);
    assert!(
        (10_000.0..11_000.0).contains(&(received() - before)),
        "{} bytes",
        received() - before
    );
    // The broker counts a reply after it has written it: the client may have it earlier.
    let until = Instant::now() + Duration::from_secs(30);
    while value(&server, "ottla_kafka_sent_bytes_total") == 0.0 {
        assert!(Instant::now() < until, "nothing was counted as sent");
    }
    assert_eq!(
        value(
            &server,
            "ottla_kafka_request_duration_seconds_count{api=\"Produce\"}"
        ),
        1.0
    );
    assert!(
        value(
            &server,
            "ottla_kafka_request_duration_seconds_count{api=\"CreateTopics\"}"
        ) > 0.0
    );
    assert!(value(&server, "ottla_log_flush_duration_seconds_count") > 0.0);
    assert!(value(&server, "ottla_log_flush_size_bytes_sum") > 10_000.0);
}
