//! Ottla's admin API: who sees it, and who may call it.

use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::create_topics::CreatableTopicConfig;
use ottla_protocol::messages::*;
use ottla_state::access::{Operation, ResourceType};

use super::kit::{admin, until, user};
use super::requests::{add_user, allow};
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
                ..Default::default()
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
    assert_eq!((extensions("ottla"), extensions("librdkafka")), (20, 0));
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

    for (pause, state) in [(false, "balanced"), (true, "paused")] {
        let request = OttlaBalanceRequest {
            pause,
            ..Default::default()
        };
        assert_eq!(
            user(broker.address(), "ann").ask(&request).error_code,
            cluster
        );
        assert_eq!(&*admin.ask(&request).state, state);
    }

    let allowed = error_codes(&mut admin);
    assert_eq!(allowed[..4], [ErrorCode::NONE; 4]);
    assert!(
        allowed[4].is_error() && allowed[4] != cluster,
        "a running broker cannot be declared lost: {allowed:?}"
    );
}

#[test]
fn describing_links_needs_a_permission_and_changing_them_needs_a_super_user() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let mut admin = admin(broker.address());
    add_user(&mut admin, "ann");
    let mut ann = user(broker.address(), "ann");
    let denials = |client: &mut Client| {
        ["", r#"{"link":"old","action":"pause","dry_run":true}"#].map(|change| {
            let request = OttlaLinkRequest {
                change: change.into(),
            };
            client.ask(&request).error_code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED
        })
    };
    assert_eq!(denials(&mut admin), [false, false]);
    assert_eq!(denials(&mut ann), [true, true]);

    for operation in [Operation::Describe, Operation::Alter] {
        allow(
            &mut admin,
            "ann",
            operation,
            ResourceType::Cluster,
            "kafka-cluster",
        );
        assert_eq!(denials(&mut ann), [false, true]);
    }
}

#[test]
fn the_health_summary_follows_changes_and_counts_only_the_topics_that_the_caller_may_describe() {
    let site = Site::new();
    let broker = site.server(&[SASL]);
    let mut admin = admin(broker.address());
    add_user(&mut admin, "ann");
    let mut ann = user(broker.address(), "ann");
    let summary = |client: &mut Client| {
        let response = until("all partitions have leaders", || {
            let response = client.ask(&OttlaDescribeHealthRequest {
                include_topic_names: true,
                ..Default::default()
            });
            response.unhealthy_topics.is_empty().then_some(response)
        });
        let leaders: i64 = response.brokers.iter().map(|it| it.leaders).sum();
        let replicas: i64 = response.brokers.iter().map(|it| it.replicas).sum();
        assert_eq!([leaders, replicas], [response.partition_count; 2]);
        assert_eq!(
            usize::try_from(response.topic_count),
            Ok(response.topic_names.len())
        );
        let names: Vec<&str> = response.topic_names.iter().map(|it| &**it).collect();
        (names.join(","), response.partition_count)
    };
    assert_eq!(summary(&mut admin), (String::new(), 0));

    // The broker reads 1,024 partitions at a time, so one slice ends inside "b".
    admin.create_topic("b", 1030);
    admin.create_topic("a", 2);
    admin.create_topic("c", 3);
    assert_eq!(summary(&mut admin), ("a,b,c".to_owned(), 1035));
    assert_eq!(summary(&mut ann), (String::new(), 0));

    allow(
        &mut admin,
        "ann",
        Operation::Describe,
        ResourceType::Topic,
        "c",
    );
    assert_eq!(summary(&mut ann), ("c".to_owned(), 3));
    admin.create_topic("d", 1);
    assert_eq!(summary(&mut admin), ("a,b,c,d".to_owned(), 1036));
}
