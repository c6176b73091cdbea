//! Compares our codec with the crate `kafka-protocol`, for every API and version.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages as theirs;
use kafka_protocol::protocol::{Decodable, Encodable};
use ottla_protocol::api::ApiKey;
use ottla_protocol::frame::decode_body;
use ottla_protocol::header::RequestHeader;
use ottla_protocol::messages as ours;
use ottla_protocol::primitive::Writer;
use ottla_protocol::value::Text;
use ottla_protocol::wire::Message;

use crate::codec::debug::{Value, parse};
use crate::codec::generator::{body, generate};

fn agree<M: Message, T: Encodable + Decodable + std::fmt::Debug>() {
    for version in M::API.spec().versions.clone() {
        (0..60).for_each(|seed| agree_on::<M, T>(&generate(seed, version), version));
    }
}

fn agree_on<M: Message, T: Encodable + Decodable + std::fmt::Debug>(message: &M, version: i16) {
    let what = format!("{} version {version}", M::NAME);
    let bytes = body(message, version);

    let mut rest = bytes.clone();
    let read = T::decode(&mut rest, version)
        .unwrap_or_else(|error| panic!("{what}: {error}: {message:?}"));
    assert!(rest.is_empty(), "{what}: {} bytes left over", rest.len());
    parse(&format!("{message:?}")).assert_said_by(&parse(&format!("{read:?}")), &what);

    let mut written = BytesMut::new();
    read.encode(&mut written, version)
        .unwrap_or_else(|error| panic!("{what}: {error}: {message:?}"));
    assert_eq!(written, bytes, "{what}: {message:?}");
    assert_eq!(
        decode_body::<M>(written.freeze(), version).as_ref(),
        Ok(message),
        "{what}"
    );
}

#[test]
fn produce_and_fetch_messages_match_the_oracle() {
    agree::<ours::ProduceRequest, theirs::ProduceRequest>();
    agree::<ours::ProduceResponse, theirs::ProduceResponse>();
    agree::<ours::FetchRequest, theirs::FetchRequest>();
    agree::<ours::FetchResponse, theirs::FetchResponse>();
}

#[test]
fn acl_and_sasl_messages_match_the_oracle() {
    agree::<ours::CreateAclsRequest, theirs::CreateAclsRequest>();
    agree::<ours::CreateAclsResponse, theirs::CreateAclsResponse>();
    agree::<ours::DeleteAclsRequest, theirs::DeleteAclsRequest>();
    agree::<ours::DeleteAclsResponse, theirs::DeleteAclsResponse>();
    agree::<ours::DescribeAclsRequest, theirs::DescribeAclsRequest>();
    agree::<ours::DescribeAclsResponse, theirs::DescribeAclsResponse>();
    agree::<ours::SaslAuthenticateRequest, theirs::SaslAuthenticateRequest>();
    agree::<ours::SaslAuthenticateResponse, theirs::SaslAuthenticateResponse>();
    agree::<ours::SaslHandshakeRequest, theirs::SaslHandshakeRequest>();
    agree::<ours::SaslHandshakeResponse, theirs::SaslHandshakeResponse>();
}

#[test]
fn delegation_token_and_telemetry_messages_match_the_oracle() {
    agree::<ours::CreateDelegationTokenRequest, theirs::CreateDelegationTokenRequest>();
    agree::<ours::CreateDelegationTokenResponse, theirs::CreateDelegationTokenResponse>();
    agree::<ours::RenewDelegationTokenRequest, theirs::RenewDelegationTokenRequest>();
    agree::<ours::RenewDelegationTokenResponse, theirs::RenewDelegationTokenResponse>();
    agree::<ours::ExpireDelegationTokenRequest, theirs::ExpireDelegationTokenRequest>();
    agree::<ours::ExpireDelegationTokenResponse, theirs::ExpireDelegationTokenResponse>();
    agree::<ours::DescribeDelegationTokenRequest, theirs::DescribeDelegationTokenRequest>();
    agree::<ours::DescribeDelegationTokenResponse, theirs::DescribeDelegationTokenResponse>();
    agree::<ours::GetTelemetrySubscriptionsRequest, theirs::GetTelemetrySubscriptionsRequest>();
    agree::<ours::GetTelemetrySubscriptionsResponse, theirs::GetTelemetrySubscriptionsResponse>();
    agree::<ours::PushTelemetryRequest, theirs::PushTelemetryRequest>();
    agree::<ours::PushTelemetryResponse, theirs::PushTelemetryResponse>();
}

#[test]
fn scram_credential_and_quota_messages_match_the_oracle() {
    agree::<ours::DescribeClientQuotasRequest, theirs::DescribeClientQuotasRequest>();
    agree::<ours::DescribeClientQuotasResponse, theirs::DescribeClientQuotasResponse>();
    agree::<ours::AlterClientQuotasRequest, theirs::AlterClientQuotasRequest>();
    agree::<ours::AlterClientQuotasResponse, theirs::AlterClientQuotasResponse>();
    agree::<ours::DescribeUserScramCredentialsRequest, theirs::DescribeUserScramCredentialsRequest>(
    );
    agree::<ours::DescribeUserScramCredentialsResponse, theirs::DescribeUserScramCredentialsResponse>(
    );
    agree::<ours::AlterUserScramCredentialsRequest, theirs::AlterUserScramCredentialsRequest>();
    agree::<ours::AlterUserScramCredentialsResponse, theirs::AlterUserScramCredentialsResponse>();
}

#[test]
fn discovery_messages_match_the_oracle() {
    agree::<ours::ApiVersionsRequest, theirs::ApiVersionsRequest>();
    agree::<ours::ApiVersionsResponse, theirs::ApiVersionsResponse>();
    agree::<ours::MetadataRequest, theirs::MetadataRequest>();
    agree::<ours::MetadataResponse, theirs::MetadataResponse>();
    agree::<ours::FindCoordinatorRequest, theirs::FindCoordinatorRequest>();
    agree::<ours::FindCoordinatorResponse, theirs::FindCoordinatorResponse>();
    agree::<ours::DescribeClusterRequest, theirs::DescribeClusterRequest>();
    agree::<ours::DescribeClusterResponse, theirs::DescribeClusterResponse>();
    agree::<ours::DescribeQuorumRequest, theirs::DescribeQuorumRequest>();
    agree::<ours::DescribeQuorumResponse, theirs::DescribeQuorumResponse>();
    agree::<ours::DescribeTopicPartitionsRequest, theirs::DescribeTopicPartitionsRequest>();
    agree::<ours::DescribeTopicPartitionsResponse, theirs::DescribeTopicPartitionsResponse>();
}

#[test]
fn offset_and_producer_id_messages_match_the_oracle() {
    agree::<ours::ListOffsetsRequest, theirs::ListOffsetsRequest>();
    agree::<ours::ListOffsetsResponse, theirs::ListOffsetsResponse>();
    agree::<ours::OffsetForLeaderEpochRequest, theirs::OffsetForLeaderEpochRequest>();
    agree::<ours::OffsetForLeaderEpochResponse, theirs::OffsetForLeaderEpochResponse>();
    agree::<ours::InitProducerIdRequest, theirs::InitProducerIdRequest>();
    agree::<ours::InitProducerIdResponse, theirs::InitProducerIdResponse>();
    agree::<ours::DeleteRecordsRequest, theirs::DeleteRecordsRequest>();
    agree::<ours::DeleteRecordsResponse, theirs::DeleteRecordsResponse>();
}

#[test]
fn transaction_messages_match_the_oracle() {
    agree::<ours::AddPartitionsToTxnRequest, theirs::AddPartitionsToTxnRequest>();
    agree::<ours::AddPartitionsToTxnResponse, theirs::AddPartitionsToTxnResponse>();
    agree::<ours::AddOffsetsToTxnRequest, theirs::AddOffsetsToTxnRequest>();
    agree::<ours::AddOffsetsToTxnResponse, theirs::AddOffsetsToTxnResponse>();
    agree::<ours::EndTxnRequest, theirs::EndTxnRequest>();
    agree::<ours::EndTxnResponse, theirs::EndTxnResponse>();
    agree::<ours::WriteTxnMarkersRequest, theirs::WriteTxnMarkersRequest>();
    agree::<ours::WriteTxnMarkersResponse, theirs::WriteTxnMarkersResponse>();
    agree::<ours::TxnOffsetCommitRequest, theirs::TxnOffsetCommitRequest>();
    agree::<ours::TxnOffsetCommitResponse, theirs::TxnOffsetCommitResponse>();
    agree::<ours::DescribeProducersRequest, theirs::DescribeProducersRequest>();
    agree::<ours::DescribeProducersResponse, theirs::DescribeProducersResponse>();
    agree::<ours::DescribeTransactionsRequest, theirs::DescribeTransactionsRequest>();
    agree::<ours::DescribeTransactionsResponse, theirs::DescribeTransactionsResponse>();
    agree::<ours::ListTransactionsRequest, theirs::ListTransactionsRequest>();
    agree::<ours::ListTransactionsResponse, theirs::ListTransactionsResponse>();
}

#[test]
fn classic_group_messages_match_the_oracle() {
    agree::<ours::OffsetCommitRequest, theirs::OffsetCommitRequest>();
    agree::<ours::OffsetCommitResponse, theirs::OffsetCommitResponse>();
    agree::<ours::OffsetFetchRequest, theirs::OffsetFetchRequest>();
    agree::<ours::OffsetFetchResponse, theirs::OffsetFetchResponse>();
    agree::<ours::JoinGroupRequest, theirs::JoinGroupRequest>();
    agree::<ours::JoinGroupResponse, theirs::JoinGroupResponse>();
    agree::<ours::HeartbeatRequest, theirs::HeartbeatRequest>();
    agree::<ours::HeartbeatResponse, theirs::HeartbeatResponse>();
    agree::<ours::LeaveGroupRequest, theirs::LeaveGroupRequest>();
    agree::<ours::LeaveGroupResponse, theirs::LeaveGroupResponse>();
    agree::<ours::SyncGroupRequest, theirs::SyncGroupRequest>();
    agree::<ours::SyncGroupResponse, theirs::SyncGroupResponse>();
    agree::<ours::DescribeGroupsRequest, theirs::DescribeGroupsRequest>();
    agree::<ours::DescribeGroupsResponse, theirs::DescribeGroupsResponse>();
    agree::<ours::ListGroupsRequest, theirs::ListGroupsRequest>();
    agree::<ours::ListGroupsResponse, theirs::ListGroupsResponse>();
    agree::<ours::DeleteGroupsRequest, theirs::DeleteGroupsRequest>();
    agree::<ours::DeleteGroupsResponse, theirs::DeleteGroupsResponse>();
    agree::<ours::OffsetDeleteRequest, theirs::OffsetDeleteRequest>();
    agree::<ours::OffsetDeleteResponse, theirs::OffsetDeleteResponse>();
}

#[test]
fn consumer_protocol_group_messages_match_the_oracle() {
    agree::<ours::ConsumerGroupHeartbeatRequest, theirs::ConsumerGroupHeartbeatRequest>();
    agree::<ours::ConsumerGroupHeartbeatResponse, theirs::ConsumerGroupHeartbeatResponse>();
    agree::<ours::ConsumerGroupDescribeRequest, theirs::ConsumerGroupDescribeRequest>();
    agree::<ours::ConsumerGroupDescribeResponse, theirs::ConsumerGroupDescribeResponse>();
}

#[test]
fn streams_group_messages_match_the_oracle() {
    agree::<ours::StreamsGroupHeartbeatRequest, theirs::StreamsGroupHeartbeatRequest>();
    agree::<ours::StreamsGroupHeartbeatResponse, theirs::StreamsGroupHeartbeatResponse>();
    agree::<ours::StreamsGroupDescribeRequest, theirs::StreamsGroupDescribeRequest>();
    agree::<ours::StreamsGroupDescribeResponse, theirs::StreamsGroupDescribeResponse>();
    agree::<
        ours::StreamsGroupTopologyDescriptionUpdateRequest,
        theirs::StreamsGroupTopologyDescriptionUpdateRequest,
    >();
    agree::<
        ours::StreamsGroupTopologyDescriptionUpdateResponse,
        theirs::StreamsGroupTopologyDescriptionUpdateResponse,
    >();
}

#[test]
fn share_group_messages_match_the_oracle() {
    agree::<ours::ShareGroupHeartbeatRequest, theirs::ShareGroupHeartbeatRequest>();
    agree::<ours::ShareGroupHeartbeatResponse, theirs::ShareGroupHeartbeatResponse>();
    agree::<ours::ShareGroupDescribeRequest, theirs::ShareGroupDescribeRequest>();
    agree::<ours::ShareGroupDescribeResponse, theirs::ShareGroupDescribeResponse>();
    agree::<ours::ShareFetchRequest, theirs::ShareFetchRequest>();
    agree::<ours::ShareFetchResponse, theirs::ShareFetchResponse>();
    agree::<ours::ShareAcknowledgeRequest, theirs::ShareAcknowledgeRequest>();
    agree::<ours::ShareAcknowledgeResponse, theirs::ShareAcknowledgeResponse>();
    agree::<ours::DescribeShareGroupOffsetsRequest, theirs::DescribeShareGroupOffsetsRequest>();
    agree::<ours::DescribeShareGroupOffsetsResponse, theirs::DescribeShareGroupOffsetsResponse>();
    agree::<ours::AlterShareGroupOffsetsRequest, theirs::AlterShareGroupOffsetsRequest>();
    agree::<ours::AlterShareGroupOffsetsResponse, theirs::AlterShareGroupOffsetsResponse>();
    agree::<ours::DeleteShareGroupOffsetsRequest, theirs::DeleteShareGroupOffsetsRequest>();
    agree::<ours::DeleteShareGroupOffsetsResponse, theirs::DeleteShareGroupOffsetsResponse>();
}

#[test]
fn topic_config_and_log_dir_messages_match_the_oracle() {
    agree::<ours::CreateTopicsRequest, theirs::CreateTopicsRequest>();
    agree::<ours::CreateTopicsResponse, theirs::CreateTopicsResponse>();
    agree::<ours::DeleteTopicsRequest, theirs::DeleteTopicsRequest>();
    agree::<ours::DeleteTopicsResponse, theirs::DeleteTopicsResponse>();
    agree::<ours::CreatePartitionsRequest, theirs::CreatePartitionsRequest>();
    agree::<ours::CreatePartitionsResponse, theirs::CreatePartitionsResponse>();
    agree::<ours::DescribeConfigsRequest, theirs::DescribeConfigsRequest>();
    agree::<ours::DescribeConfigsResponse, theirs::DescribeConfigsResponse>();
    agree::<ours::ListConfigResourcesRequest, theirs::ListConfigResourcesRequest>();
    agree::<ours::ListConfigResourcesResponse, theirs::ListConfigResourcesResponse>();
    agree::<ours::AlterConfigsRequest, theirs::AlterConfigsRequest>();
    agree::<ours::AlterConfigsResponse, theirs::AlterConfigsResponse>();
    agree::<ours::IncrementalAlterConfigsRequest, theirs::IncrementalAlterConfigsRequest>();
    agree::<ours::IncrementalAlterConfigsResponse, theirs::IncrementalAlterConfigsResponse>();
    agree::<ours::AlterReplicaLogDirsRequest, theirs::AlterReplicaLogDirsRequest>();
    agree::<ours::AlterReplicaLogDirsResponse, theirs::AlterReplicaLogDirsResponse>();
    agree::<ours::DescribeLogDirsRequest, theirs::DescribeLogDirsRequest>();
    agree::<ours::DescribeLogDirsResponse, theirs::DescribeLogDirsResponse>();
}

#[test]
fn reassignment_election_and_cluster_admin_messages_match_the_oracle() {
    agree::<ours::AlterPartitionReassignmentsRequest, theirs::AlterPartitionReassignmentsRequest>();
    agree::<ours::AlterPartitionReassignmentsResponse, theirs::AlterPartitionReassignmentsResponse>(
    );
    agree::<ours::ListPartitionReassignmentsRequest, theirs::ListPartitionReassignmentsRequest>();
    agree::<ours::ListPartitionReassignmentsResponse, theirs::ListPartitionReassignmentsResponse>();
    agree::<ours::ElectLeadersRequest, theirs::ElectLeadersRequest>();
    agree::<ours::ElectLeadersResponse, theirs::ElectLeadersResponse>();
    agree::<ours::UnregisterBrokerRequest, theirs::UnregisterBrokerRequest>();
    agree::<ours::UnregisterBrokerResponse, theirs::UnregisterBrokerResponse>();
    agree::<ours::UpdateFeaturesRequest, theirs::UpdateFeaturesRequest>();
    agree::<ours::UpdateFeaturesResponse, theirs::UpdateFeaturesResponse>();
}

#[test]
fn the_debug_output_parser_extracts_struct_fields() {
    let said = parse(
        "A { b: 1, c: [Some(\"x,]\")], d: None, e: NOT_CONTROLLER (41), unknown_tagged_fields: {} \
         }",
    );
    let Value::Struct(fields) = said else {
        panic!("a struct")
    };
    assert_eq!(
        fields["c"],
        Value::List(vec![Value::Atom("\"x,]\"".into())])
    );
    assert_eq!(fields["e"], Value::Atom("41".into()));
    assert_eq!(fields["d"], Value::Atom("None".into()));
}

#[test]
fn unknown_tags_are_skipped_at_every_nesting_level() {
    use theirs::produce_request::{PartitionProduceData, TopicProduceData};
    let tags = || {
        BTreeMap::from([
            (5, Bytes::from_static(b"five")),
            (200, Bytes::from(vec![0; 300])),
        ])
    };
    let mut partition = PartitionProduceData::default()
        .with_index(4)
        .with_records(Some(Bytes::from_static(b"batch")));
    partition.unknown_tagged_fields = tags();
    let mut topic = TopicProduceData::default().with_partition_data(vec![partition]);
    topic.unknown_tagged_fields = tags();
    let mut request = theirs::ProduceRequest::default()
        .with_acks(1)
        .with_topic_data(vec![topic]);
    request.unknown_tagged_fields = tags();
    let mut bytes = BytesMut::new();
    request.encode(&mut bytes, 9).unwrap();
    let read: ours::ProduceRequest = decode_body(bytes.freeze(), 9).unwrap();
    assert_eq!(read.acks, 1);
    assert_eq!(read.topic_data[0].partition_data[0].index, 4);
    assert_eq!(
        read.topic_data[0].partition_data[0]
            .records
            .clone()
            .unwrap()
            .into_bytes(),
        "batch"
    );
}

#[test]
fn request_headers_match_the_oracle() {
    for api in ApiKey::ALL.iter().filter(|api| !api.is_extension()) {
        for version in api.spec().versions.clone() {
            for client_id in [None, Some("me")] {
                let header = RequestHeader {
                    api: *api,
                    version,
                    correlation_id: 77,
                    client_id: client_id.map(Text::from),
                };
                let mut writer = Writer::default();
                header.write(&mut writer).unwrap();
                let bytes = Bytes::from(writer.into_chunks().concat());
                let key = theirs::ApiKey::try_from(api.key()).unwrap();
                let form = key.request_header_version(version);
                let read = theirs::RequestHeader::decode(&mut bytes.clone(), form).unwrap();
                assert_eq!(
                    (read.request_api_key, read.request_api_version),
                    (api.key(), version)
                );
                assert_eq!(
                    (read.correlation_id, read.client_id.as_deref()),
                    (77, client_id)
                );
                let mut written = BytesMut::new();
                read.encode(&mut written, form).unwrap();
                assert_eq!(written, bytes, "{api} version {version}");
                let flexible = i16::from(api.has_flexible_response_header(version));
                assert_eq!(
                    key.response_header_version(version),
                    flexible,
                    "{api} version {version}"
                );
            }
        }
    }
}
