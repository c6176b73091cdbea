//! DescribeConfigs, AlterConfigs, IncrementalAlterConfigs.

use ottla_protocol::compression::Compression;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_configs::{
    DescribeConfigsResource, DescribeConfigsResourceResult,
};
use ottla_protocol::messages::{
    AlterConfigsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest, alter_configs,
    incremental_alter_configs as incremental,
};
use ottla_protocol::record::{BatchBuilder, NewRecord};

use crate::apis::kit::{Client, Server};
use crate::security::requests::set_config;
use crate::support::client::{batch, produce};

pub const TOPIC: i8 = 2;
const BROKER: i8 = 4;
pub const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;

fn describe(
    client: &mut Client,
    resource_type: i8,
    name: &str,
) -> Result<Vec<DescribeConfigsResourceResult>, ErrorCode> {
    let resource = DescribeConfigsResource {
        resource_type,
        resource_name: name.into(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        include_documentation: true,
    };
    let result = client.ask(&request).results.remove(0);
    if result.error_code.is_error() {
        Err(result.error_code)
    } else {
        Ok(result.configs)
    }
}

/// A config's value and source.
pub fn config(client: &mut Client, resource_type: i8, name: &str, config: &str) -> (String, i8) {
    let configs = describe(client, resource_type, name).unwrap();
    let found = configs
        .into_iter()
        .find(|found| found.name == config)
        .unwrap();
    (found.value.unwrap().to_string(), found.config_source)
}

/// Alters individual configs.
pub fn alter(
    client: &mut Client,
    resource_type: i8,
    name: &str,
    changes: &[(&str, i8, Option<&str>)],
) -> ErrorCode {
    alter_response(client, resource_type, name, changes).error_code
}

pub fn alter_response(
    client: &mut Client,
    resource_type: i8,
    name: &str,
    changes: &[(&str, i8, Option<&str>)],
) -> incremental::AlterConfigsResourceResponse {
    let change =
        |(name, config_operation, value): &(&str, i8, Option<&str>)| incremental::AlterableConfig {
            name: (*name).into(),
            config_operation: *config_operation,
            value: value.map(Into::into),
        };
    let configs = changes.iter().map(change).collect();
    let resources = vec![incremental::AlterConfigsResource {
        resource_type,
        resource_name: name.into(),
        configs,
    }];
    client
        .ask(&IncrementalAlterConfigsRequest {
            resources,
            validate_only: false,
        })
        .responses
        .remove(0)
}

#[test]
fn describe_configs_reports_the_source_and_synonyms_of_topic_configs() {
    let server = Server::start_with(|config| config.topics.retention_ms = Some(5000));
    let mut client = server.connect();
    client.create_topic("t", 1);
    assert_eq!(
        config(&mut client, TOPIC, "t", "retention.ms"),
        ("5000".to_owned(), 4),
        "from the broker's file"
    );
    assert_eq!(
        config(&mut client, TOPIC, "t", "segment.bytes"),
        ("1073741824".to_owned(), 5)
    );
    assert_eq!(
        alter(
            &mut client,
            TOPIC,
            "t",
            &[("retention.ms", SET, Some("77"))]
        ),
        ErrorCode::NONE
    );
    let configs = describe(&mut client, TOPIC, "t").unwrap();
    let retention = configs
        .iter()
        .find(|config| config.name == "retention.ms")
        .unwrap();
    let synonyms: Vec<_> = retention
        .synonyms
        .iter()
        .map(|synonym| (&*synonym.name, synonym.source))
        .collect();
    assert_eq!(synonyms, [("retention.ms", 1), ("log.retention.ms", 4)]);
    assert_eq!((retention.config_type, retention.read_only), (5, false));
    assert!(retention.documentation.is_some());
    assert_eq!(
        describe(&mut client, TOPIC, "no").unwrap_err(),
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    );
    assert_eq!(
        describe(&mut client, TOPIC, "a b").unwrap_err(),
        ErrorCode::INVALID_TOPIC_EXCEPTION
    );
    assert_eq!(
        describe(&mut client, 99, "x").unwrap_err(),
        ErrorCode::INVALID_REQUEST
    );
}

#[test]
fn incremental_alter_configs_validates_changes_and_appends_and_deletes_values() {
    let server = Server::start_with(|_| {});
    let mut client = server.connect();
    client.create_topic("t", 1);
    let mut change = |changes: &[(&str, i8, Option<&str>)]| alter(&mut client, TOPIC, "t", changes);
    assert_eq!(
        change(&[("cleanup.policy", APPEND, Some("compact"))]),
        ErrorCode::NONE
    );
    assert_eq!(
        change(&[("retention.ms", SET, Some("x"))]),
        ErrorCode::INVALID_CONFIG
    );
    assert_eq!(
        change(&[("nosuch", SET, Some("1"))]),
        ErrorCode::INVALID_CONFIG
    );
    assert_eq!(
        change(&[("retention.ms", APPEND, Some("1"))]),
        ErrorCode::INVALID_CONFIG
    );
    assert_eq!(
        change(&[("retention.ms", SET, None)]),
        ErrorCode::INVALID_REQUEST
    );
    assert_eq!(
        change(&[("retention.ms", 9, Some("1"))]),
        ErrorCode::INVALID_REQUEST
    );
    assert_eq!(
        change(&[
            ("retention.ms", SET, Some("1")),
            ("retention.ms", DELETE, None)
        ]),
        ErrorCode::INVALID_REQUEST
    );
    assert_eq!(
        config(&mut client, TOPIC, "t", "cleanup.policy"),
        ("delete,compact".to_owned(), 1)
    );
    assert_eq!(
        alter(&mut client, TOPIC, "t", &[("cleanup.policy", DELETE, None)]),
        ErrorCode::NONE
    );
    assert_eq!(
        config(&mut client, TOPIC, "t", "cleanup.policy"),
        ("delete".to_owned(), 5)
    );
    assert_eq!(
        alter(&mut client, TOPIC, "no", &[]),
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    );
}

#[test]
fn legacy_alter_configs_replaces_the_whole_configuration() {
    let server = Server::start_with(|_| {});
    let mut client = server.connect();
    client.create_topic("t", 1);
    assert_eq!(
        alter(
            &mut client,
            TOPIC,
            "t",
            &[("retention.ms", SET, Some("77"))]
        ),
        ErrorCode::NONE
    );
    let configs = vec![alter_configs::AlterableConfig {
        name: "segment.ms".into(),
        value: Some("88".into()),
    }];
    let resource = alter_configs::AlterConfigsResource {
        resource_type: TOPIC,
        resource_name: "t".into(),
        configs,
    };
    let mut replace = |validate_only, resources| {
        let response = client.ask(&AlterConfigsRequest {
            resources,
            validate_only,
        });
        response
            .responses
            .iter()
            .map(|response| response.error_code)
            .collect::<Vec<_>>()
    };
    assert_eq!(replace(true, vec![resource.clone()]), [ErrorCode::NONE]);
    assert_eq!(
        replace(false, vec![resource.clone(), resource.clone()]),
        [ErrorCode::INVALID_REQUEST; 2]
    );
    assert_eq!(
        config(&mut client, TOPIC, "t", "retention.ms").0,
        "77",
        "nothing was changed so far"
    );
    let response = client.ask(&AlterConfigsRequest {
        resources: vec![resource],
        validate_only: false,
    });
    assert_eq!(response.responses[0].error_code, ErrorCode::NONE);
    assert_eq!(
        config(&mut client, TOPIC, "t", "retention.ms").0,
        "604800000"
    );
    assert_eq!(config(&mut client, TOPIC, "t", "segment.ms").0, "88");
}

#[test]
fn broker_configs_are_described_and_accept_dynamic_topic_defaults() {
    let server = Server::start_with(|_| {});
    let mut client = server.connect();
    client.create_topic("t", 1);
    assert_eq!(
        config(&mut client, BROKER, "1", "auto.create.topics.enable"),
        ("true".to_owned(), 5)
    );
    assert_eq!(
        config(&mut client, BROKER, "1", "broker.id"),
        ("1".to_owned(), 4)
    );
    assert_eq!(
        describe(&mut client, BROKER, "2").unwrap_err(),
        ErrorCode::INVALID_REQUEST
    );
    assert_eq!(
        alter(&mut client, BROKER, "1", &[("log.dirs", SET, Some("x"))]),
        ErrorCode::INVALID_REQUEST
    );
    assert_eq!(
        alter(&mut client, BROKER, "2", &[]),
        ErrorCode::INVALID_REQUEST
    );
    assert_eq!(
        alter(
            &mut client,
            BROKER,
            "",
            &[("log.retention.ms", SET, Some("55"))]
        ),
        ErrorCode::NONE
    );
    assert_eq!(
        config(&mut client, TOPIC, "t", "retention.ms"),
        ("55".to_owned(), 3)
    );
    assert_eq!(describe(&mut client, BROKER, "").unwrap().len(), 1);
    assert_eq!(
        alter(
            &mut client,
            BROKER,
            "1",
            &[("log.retention.ms", SET, Some("44"))]
        ),
        ErrorCode::NONE
    );
    assert_eq!(
        config(&mut client, TOPIC, "t", "retention.ms"),
        ("44".to_owned(), 2)
    );
}

#[test]
fn a_changed_topic_config_applies_to_the_next_produce() {
    let server = Server::start();
    let mut client = server.connect();
    // The last of many partitions is reconfigured latest.
    client.create_topic("t", 100);
    let limits = [
        ("100", ErrorCode::MESSAGE_TOO_LARGE),
        ("10000", ErrorCode::NONE),
    ];
    for (limit, expected) in limits.repeat(50) {
        let altered = set_config(&mut client, TOPIC, "t", "max.message.bytes", limit);
        assert_eq!(altered, ErrorCode::NONE);
        let response = client.ask(&produce("t", 99, -1, batch(1, 1, 1_000)));
        assert_eq!(
            response.responses[0].partition_responses[0].error_code,
            expected
        );
    }
}

#[test]
fn max_decompressed_message_bytes_limits_each_record_of_a_compressed_batch() {
    const LIMIT: &str = "max.decompressed.message.bytes";
    let server = Server::start();
    let mut client = server.connect();
    client.create_topic("t", 1);
    let send = |client: &mut Client, codec, sizes: &[usize]| {
        let mut builder = BatchBuilder::new(codec);
        for size in sizes {
            builder.push(&NewRecord {
                timestamp: 1000,
                value: Some(&vec![b'v'; *size]),
                ..Default::default()
            });
        }
        let response = client.ask(&produce("t", 0, -1, builder.build()));
        response.responses[0].partition_responses[0].error_code
    };
    let (ok, invalid) = (ErrorCode::NONE, ErrorCode::INVALID_RECORD);
    assert_eq!(send(&mut client, Compression::Zstd, &[2000]), ok);
    assert_eq!(set_config(&mut client, TOPIC, "t", LIMIT, "1000"), ok);
    for codec in [Compression::Gzip, Compression::Zstd] {
        assert_eq!(send(&mut client, codec, &[900; 5]), ok);
        assert_eq!(send(&mut client, codec, &[1, 1001, 1]), invalid);
        assert_eq!(send(&mut client, codec, &[4 << 20]), invalid);
    }
    assert_eq!(send(&mut client, Compression::None, &[2000]), ok);
}
