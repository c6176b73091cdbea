//! Tests ApiVersions, and that the broker responds to every version of every API.

use bytes::Bytes;
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::messages::describe_configs::DescribeConfigsResource;
use ottla_protocol::messages::describe_quorum::{
    DescribeQuorumRequestPartition, DescribeQuorumRequestTopic,
};
use ottla_protocol::messages::*;
use ottla_protocol::wire::Request;

use crate::apis::kit::{Client, Server, api_versions, topic, versions};
use crate::security::requests::set_config;
use crate::support::connection::Reply;
use crate::support::telemetry::CLIENT_METRICS;

#[test]
fn api_versions_lists_the_version_ranges_from_the_api_table() {
    let server = Server::start();
    let mut client = server.connect();
    // The telemetry APIs are listed only while they have a use.
    let subscribed = set_config(&mut client, CLIENT_METRICS, "all", "metrics", "*");
    assert_eq!(subscribed, ErrorCode::NONE);
    let response = client.ask(&api_versions("test", "1.0"));
    let listed: Vec<_> = response
        .api_keys
        .iter()
        .map(|api| (api.api_key, api.min_version, api.max_version))
        .collect();
    let table: Vec<_> = ApiKey::advertised()
        .map(|(api, range)| (api.key(), *range.start(), *range.end()))
        .collect();
    assert_eq!(listed, table);
}

#[test]
fn reported_features_depend_on_the_api_versions_request_version() {
    let server = Server::start();
    let mut client = server.connect();
    let request = api_versions("test", "1.0");
    let mut told = |version| {
        let response = client.ask_in(version, &request);
        let supported = response.supported_features.iter();
        let supported: Vec<_> = supported
            .map(|it| (it.name.to_string(), it.min_version..=it.max_version))
            .collect();
        let finalized = response.finalized_features.iter();
        let finalized: Vec<_> = finalized
            .map(|it| {
                (
                    it.name.to_string(),
                    it.min_version_level..=it.max_version_level,
                )
            })
            .collect();
        (supported, finalized, response.finalized_features_epoch)
    };
    let (group, metadata) = ("group.version".to_owned(), "metadata.version".to_owned());
    assert_eq!(told(2), (vec![], vec![], -1), "there is no place for them");
    let (level, transaction) = ("ottla.version".to_owned(), "transaction.version".to_owned());
    let (share, streams) = ("share.version".to_owned(), "streams.version".to_owned());
    let turned_on = vec![
        (group.clone(), 1..=1),
        (metadata.clone(), 33..=33),
        (level.clone(), 17..=17),
        (share.clone(), 2..=2),
        (streams.clone(), 1..=1),
        (transaction.clone(), 2..=2),
    ];
    assert_eq!(
        told(3),
        (
            vec![(metadata.clone(), 7..=33), (level.clone(), 1..=17)],
            turned_on.clone(),
            18
        ),
        "old clients fail on a level of 0"
    );
    assert_eq!(
        told(4),
        (
            vec![
                (group, 0..=1),
                (metadata, 7..=33),
                (level, 1..=17),
                (share, 0..=2),
                (streams, 0..=1),
                (transaction, 0..=2)
            ],
            turned_on,
            18
        )
    );
}

#[test]
fn an_unsupported_api_versions_request_gets_a_version_0_error_response() {
    let server = Server::start();
    let mut client = server.connect();
    // Key 18, version 9, correlation id 5, and a meaningless body.
    let answer = client
        .connection
        .send(b"\0\0\0\x0c\0\x12\0\x09\0\0\0\x05\xff\xff\xff\xff")
        .receive();
    let expected = b"\0\0\0\x05\0\x23\0\0\0\x01\0\x12\0\0\0\x05";
    assert_eq!(answer, Reply::Frame(Bytes::from_static(expected)));
    assert_eq!(
        client.ask_in(0, &ApiVersionsRequest::default()).error_code,
        ErrorCode::NONE,
        "the connection lives"
    );
}

#[test]
fn an_invalid_client_software_name_is_rejected() {
    let server = Server::start();
    let mut client = server.connect();
    let odd = api_versions("a b", "1");
    assert_eq!(client.ask(&odd).error_code, ErrorCode::INVALID_REQUEST);
    assert_eq!(
        client.ask_in(2, &ApiVersionsRequest::default()).error_code,
        ErrorCode::NONE,
        "who has no name"
    );
}

#[test]
fn a_malformed_or_unsupported_request_closes_the_connection() {
    let server = Server::start();
    for junk in [
        &b"\0\0\0\x08\0\x04\0\0\0\0\0\x01"[..],
        b"\0\0\0\x08\0\x03\0\x63\0\0\0\x01",
        b"\xff\xff\xff\xff\0\x03",
        b"\0\0\0\x0e\0\x03\0\0\0\0\0\x01\xff\xff\x7f\xff\xff\xff",
    ] {
        assert_eq!(
            server.connect().connection.send(junk).receive(),
            Reply::Closed,
            "{junk:?}"
        );
    }
}

/// Sends a request in every version. The broker would close the connection if a version could not
/// carry the response.
fn every<R: Request>(client: &mut Client, request: impl Fn(i16) -> R) {
    for version in versions::<R>() {
        let _ = client.ask_in(version, &request(version));
    }
}

#[test]
fn every_version_of_the_security_apis_gets_a_response() {
    let server = Server::start();
    let mut client = server.connect();
    every(&mut client, |_| SaslHandshakeRequest::default());
    every(&mut client, |_| SaslAuthenticateRequest::default());
    every(&mut client, |_| DescribeAclsRequest::default());
    every(&mut client, |_| CreateAclsRequest::default());
    every(&mut client, |_| DeleteAclsRequest::default());
    every(&mut client, |_| DescribeClientQuotasRequest::default());
    every(&mut client, |_| AlterClientQuotasRequest::default());
    every(&mut client, |_| {
        DescribeUserScramCredentialsRequest::default()
    });
    every(&mut client, |_| AlterUserScramCredentialsRequest::default());
}

#[test]
fn every_version_of_the_share_group_apis_gets_a_response() {
    let server = Server::start();
    let mut client = server.connect();
    every(&mut client, |_| ListConfigResourcesRequest::default());
    every(&mut client, |_| ShareGroupHeartbeatRequest::default());
    every(&mut client, |_| ShareGroupDescribeRequest::default());
    every(&mut client, |_| ShareFetchRequest::default());
    every(&mut client, |_| ShareAcknowledgeRequest::default());
    every(&mut client, |_| DescribeShareGroupOffsetsRequest::default());
    every(&mut client, |_| AlterShareGroupOffsetsRequest::default());
    every(&mut client, |_| DeleteShareGroupOffsetsRequest::default());
    every(&mut client, |_| OttlaDescribeQueuesRequest::default());
    every(&mut client, |_| OttlaAcknowledgeRequest::default());
}

#[test]
fn every_version_of_the_token_telemetry_and_streams_apis_gets_a_response() {
    let server = Server::start();
    let mut client = server.connect();
    every(&mut client, |_| CreateDelegationTokenRequest::default());
    every(&mut client, |_| RenewDelegationTokenRequest::default());
    every(&mut client, |_| ExpireDelegationTokenRequest::default());
    every(&mut client, |_| DescribeDelegationTokenRequest::default());
    every(&mut client, |_| GetTelemetrySubscriptionsRequest::default());
    every(&mut client, |_| PushTelemetryRequest::default());
    every(&mut client, |_| StreamsGroupHeartbeatRequest::default());
    every(&mut client, |_| StreamsGroupDescribeRequest::default());
    every(&mut client, |_| {
        StreamsGroupTopologyDescriptionUpdateRequest::default()
    });
}

#[test]
fn every_version_of_the_schema_registry_api_gets_a_response() {
    let server = Server::start();
    every(&mut server.connect(), |_| {
        OttlaSchemaRegistryRequest::default()
    });
}

#[test]
fn every_version_of_the_storage_api_gets_a_response() {
    let server = Server::start();
    every(&mut server.connect(), |_| OttlaStorageRequest::default());
}

#[test]
fn every_version_of_the_main_admin_group_and_fetch_apis_gets_a_response() {
    let server = Server::start();
    let mut client = server.connect();
    let id = client.create_topic("all", 2);
    client.produce("all", 0, 3, 10);
    every(&mut client, |_| api_versions("test", "1"));
    every(&mut client, |_| MetadataRequest {
        topics: Some(Vec::new()),
        ..Default::default()
    });
    every(&mut client, |_| FindCoordinatorRequest::default());
    every(&mut client, |_| InitProducerIdRequest::default());
    every(&mut client, |_| DescribeClusterRequest::default());
    let metadata = DescribeQuorumRequestTopic {
        topic_name: "__cluster_metadata".into(),
        partitions: vec![DescribeQuorumRequestPartition { partition_index: 0 }],
    };
    every(&mut client, |_| DescribeQuorumRequest {
        topics: vec![metadata.clone()],
    });
    every(&mut client, |_| DescribeTopicPartitionsRequest::default());
    every(&mut client, |_| ElectLeadersRequest::default());
    every(&mut client, |_| {
        AlterPartitionReassignmentsRequest::default()
    });
    every(&mut client, |_| {
        ListPartitionReassignmentsRequest::default()
    });
    every(&mut client, |_| UnregisterBrokerRequest { broker_id: 9 });
    every(&mut client, |_| UpdateFeaturesRequest::default());
    every(&mut client, |_| AlterReplicaLogDirsRequest::default());
    every(&mut client, |_| DescribeLogDirsRequest::default());
    every(&mut client, |version| CreateTopicsRequest {
        topics: vec![topic("all", 1), topic(&format!("all-{version}"), 1)],
        ..Default::default()
    });
    every(&mut client, |_| CreatePartitionsRequest::default());
    every(&mut client, |_| JoinGroupRequest::default());
    every(&mut client, |_| SyncGroupRequest::default());
    every(&mut client, |_| HeartbeatRequest::default());
    every(&mut client, |_| LeaveGroupRequest::default());
    every(&mut client, |_| OffsetCommitRequest::default());
    every(&mut client, |_| OffsetFetchRequest::default());
    every(&mut client, |_| OffsetDeleteRequest::default());
    every(&mut client, |_| DescribeGroupsRequest {
        groups: vec!["none".into()],
        ..Default::default()
    });
    every(&mut client, |_| ListGroupsRequest::default());
    every(&mut client, |_| DeleteGroupsRequest {
        groups_names: vec!["none".into()],
    });
    every(&mut client, |_| DeleteRecordsRequest::default());
    every(&mut client, |_| AlterConfigsRequest::default());
    every(&mut client, |_| IncrementalAlterConfigsRequest::default());
    every(&mut client, |_| OffsetForLeaderEpochRequest::default());
    every(&mut client, |version| ListOffsetsRequest {
        replica_id: -1,
        topics: super::offsets::partition_at("all", 0, if version > 3 { -1 } else { 0 }),
        ..Default::default()
    });
    every(&mut client, |version| {
        super::fetch::request(version, "all", id, 0, 0)
    });
    every(&mut client, |_| {
        let resource = |resource_type, name: &str| DescribeConfigsResource {
            resource_type,
            resource_name: name.into(),
            configuration_keys: None,
        };
        let resources = vec![
            resource(2, "all"),
            resource(2, "none"),
            resource(4, "1"),
            resource(4, ""),
            resource(99, ""),
        ];
        DescribeConfigsRequest {
            resources,
            include_synonyms: true,
            ..Default::default()
        }
    });
    every(&mut client, |version| DeleteTopicsRequest {
        topic_names: if version < 6 {
            vec![format!("all-{version}").as_str().into()]
        } else {
            Vec::new()
        },
        ..Default::default()
    });
}
