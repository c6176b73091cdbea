//! Ottla's admin API: who sees it, who may call it, and the pseudo-configs that it replaces.

use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_topics::CreatableTopicConfig;
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;
use ottla_protocol::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use ottla_protocol::messages::*;

use super::kit::{admin, until, user};
use super::requests::add_user;
use super::site::{SASL, Site};
use crate::support::client::{Client, api_versions, topic};
use crate::support::server::Server;

fn create_compacted_topic(client: &mut Client) {
    let mut table = topic("table", 1);
    table.configs = vec![CreatableTopicConfig {
        name: "cleanup.policy".into(),
        value: Some("compact".into()),
    }];
    let request = CreateTopicsRequest {
        topics: vec![table],
        timeout_ms: 60_000,
        ..Default::default()
    };
    assert_eq!(client.ask(&request).topics[0].error_code, ErrorCode::NONE);
}

fn error_codes(client: &mut Client) -> [ErrorCode; 5] {
    [
        client
            .ask(&OttlaDescribeBrokerRequest {
                include_history: true,
            })
            .error_code,
        client
            .ask(&OttlaDescribeGroupLagRequest {
                group_id: "g".into(),
            })
            .error_code,
        client
            .ask(&OttlaDescribeCompactionRequest {
                topic: "table".into(),
            })
            .error_code,
        client
            .ask(&OttlaCompactTopicRequest {
                topic: "table".into(),
            })
            .error_code,
        client
            .ask(&OttlaDeclareBrokerLostRequest {
                broker_id: 1,
                validate_only: false,
            })
            .error_code,
    ]
}

#[test]
fn the_admin_api_is_advertised_only_to_ottlas_own_client() {
    let server = Server::start();
    let extensions = |name| {
        let keys = server.connect().ask(&api_versions(name, "1")).api_keys;
        keys.iter()
            .filter(|api| ApiKey::from_key(api.api_key).unwrap().is_extension())
            .count()
    };
    assert_eq!((extensions("ottla"), extensions("librdkafka")), (5, 0));
}

#[test]
fn every_operation_needs_a_permission() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let mut admin = admin(broker.address());
    add_user(&mut admin, "ann");
    create_compacted_topic(&mut admin);

    let (cluster, topic) = (
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
        ErrorCode::TOPIC_AUTHORIZATION_FAILED,
    );
    assert_eq!(
        error_codes(&mut user(broker.address(), "ann")),
        [cluster, cluster, topic, topic, cluster]
    );

    let allowed = error_codes(&mut admin);
    assert_eq!(allowed[..4], [ErrorCode::NONE; 4]);
    assert!(
        allowed[4].is_error() && allowed[4] != cluster,
        "a running broker cannot be declared lost: {allowed:?}"
    );
}

#[test]
fn the_legacy_pseudo_configs_still_work() {
    let server = Server::start();
    let mut client = server.connect();
    create_compacted_topic(&mut client);
    until("the partition reports its status", || {
        client
            .ask(&OttlaDescribeCompactionRequest {
                topic: "table".into(),
            })
            .partitions
            .pop()
    });

    let keys = [
        (4, "1", "ottla.report", "started_ms"),
        (4, "1", "ottla.lag.g", "[]"),
        (2, "table", "ottla.compaction", "dirty_bytes"),
    ];
    for (resource_type, name, key, expected) in keys {
        let configuration_keys = Some(vec![key.into()]);
        let resources = vec![DescribeConfigsResource {
            resource_type,
            resource_name: name.into(),
            configuration_keys,
        }];
        let response = client.ask(&DescribeConfigsRequest {
            resources,
            ..Default::default()
        });
        assert!(
            response.results[0].configs[0]
                .value
                .as_deref()
                .unwrap()
                .contains(expected),
            "{key}: {response:?}"
        );
    }

    let configs = vec![AlterableConfig {
        name: "ottla.compact".into(),
        value: Some("now".into()),
        ..Default::default()
    }];
    let resources = vec![AlterConfigsResource {
        resource_type: 2,
        resource_name: "table".into(),
        configs,
    }];
    let response = client.ask(&IncrementalAlterConfigsRequest {
        resources,
        validate_only: false,
    });
    assert_eq!(response.responses[0].error_code, ErrorCode::NONE);
}
