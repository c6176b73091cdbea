//! Every message of the codec, for tests that hold for all of them.

use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::*;
use ottla_protocol::wire::{Message, Request};

/// A visitor that is called for every message type.
pub trait Visit {
    /// One message at one version.
    fn message<M: Message>(&mut self, version: i16);
}

/// Visits the request and the response of every API at every version.
#[allow(dead_code)]
pub fn every_message(visit: &mut impl Visit) {
    for api in ApiKey::ALL {
        api.spec()
            .versions
            .clone()
            .for_each(|version| both_messages(visit, *api, version));
    }
}

/// Visits the request and the response of one API.
pub fn both_messages(visit: &mut impl Visit, api: ApiKey, version: i16) {
    match api {
        ApiKey::Produce => both::<ProduceRequest>(visit, version),
        ApiKey::Fetch => both::<FetchRequest>(visit, version),
        ApiKey::ListOffsets => both::<ListOffsetsRequest>(visit, version),
        ApiKey::Metadata => both::<MetadataRequest>(visit, version),
        ApiKey::FindCoordinator => both::<FindCoordinatorRequest>(visit, version),
        ApiKey::OffsetCommit => both::<OffsetCommitRequest>(visit, version),
        ApiKey::OffsetFetch => both::<OffsetFetchRequest>(visit, version),
        ApiKey::JoinGroup => both::<JoinGroupRequest>(visit, version),
        ApiKey::Heartbeat => both::<HeartbeatRequest>(visit, version),
        ApiKey::LeaveGroup => both::<LeaveGroupRequest>(visit, version),
        ApiKey::SyncGroup => both::<SyncGroupRequest>(visit, version),
        ApiKey::DescribeGroups => both::<DescribeGroupsRequest>(visit, version),
        ApiKey::ListGroups => both::<ListGroupsRequest>(visit, version),
        ApiKey::DeleteGroups => both::<DeleteGroupsRequest>(visit, version),
        ApiKey::OffsetDelete => both::<OffsetDeleteRequest>(visit, version),
        ApiKey::ApiVersions => both::<ApiVersionsRequest>(visit, version),
        ApiKey::CreateTopics => both::<CreateTopicsRequest>(visit, version),
        ApiKey::DeleteTopics => both::<DeleteTopicsRequest>(visit, version),
        ApiKey::DeleteRecords => both::<DeleteRecordsRequest>(visit, version),
        ApiKey::InitProducerId => both::<InitProducerIdRequest>(visit, version),
        ApiKey::OffsetForLeaderEpoch => both::<OffsetForLeaderEpochRequest>(visit, version),
        ApiKey::DescribeConfigs => both::<DescribeConfigsRequest>(visit, version),
        ApiKey::AlterConfigs => both::<AlterConfigsRequest>(visit, version),
        ApiKey::AlterReplicaLogDirs => both::<AlterReplicaLogDirsRequest>(visit, version),
        ApiKey::DescribeLogDirs => both::<DescribeLogDirsRequest>(visit, version),
        ApiKey::CreatePartitions => both::<CreatePartitionsRequest>(visit, version),
        ApiKey::IncrementalAlterConfigs => both::<IncrementalAlterConfigsRequest>(visit, version),
        ApiKey::DescribeCluster => both::<DescribeClusterRequest>(visit, version),
        ApiKey::DescribeQuorum => both::<DescribeQuorumRequest>(visit, version),
        ApiKey::ConsumerGroupHeartbeat => both::<ConsumerGroupHeartbeatRequest>(visit, version),
        ApiKey::ConsumerGroupDescribe => both::<ConsumerGroupDescribeRequest>(visit, version),
        ApiKey::ElectLeaders => both::<ElectLeadersRequest>(visit, version),
        ApiKey::AlterPartitionReassignments => {
            both::<AlterPartitionReassignmentsRequest>(visit, version)
        }
        ApiKey::ListPartitionReassignments => {
            both::<ListPartitionReassignmentsRequest>(visit, version)
        }
        ApiKey::UpdateFeatures => both::<UpdateFeaturesRequest>(visit, version),
        ApiKey::UnregisterBroker => both::<UnregisterBrokerRequest>(visit, version),
        ApiKey::CreateAcls => both::<CreateAclsRequest>(visit, version),
        ApiKey::DeleteAcls => both::<DeleteAclsRequest>(visit, version),
        ApiKey::DescribeAcls => both::<DescribeAclsRequest>(visit, version),
        ApiKey::DescribeClientQuotas => both::<DescribeClientQuotasRequest>(visit, version),
        ApiKey::AlterClientQuotas => both::<AlterClientQuotasRequest>(visit, version),
        ApiKey::DescribeUserScramCredentials => {
            both::<DescribeUserScramCredentialsRequest>(visit, version)
        }
        ApiKey::AlterUserScramCredentials => {
            both::<AlterUserScramCredentialsRequest>(visit, version)
        }
        ApiKey::SaslAuthenticate => both::<SaslAuthenticateRequest>(visit, version),
        ApiKey::SaslHandshake => both::<SaslHandshakeRequest>(visit, version),
        ApiKey::AddPartitionsToTxn => both::<AddPartitionsToTxnRequest>(visit, version),
        ApiKey::AddOffsetsToTxn => both::<AddOffsetsToTxnRequest>(visit, version),
        ApiKey::EndTxn => both::<EndTxnRequest>(visit, version),
        ApiKey::WriteTxnMarkers => both::<WriteTxnMarkersRequest>(visit, version),
        ApiKey::TxnOffsetCommit => both::<TxnOffsetCommitRequest>(visit, version),
        ApiKey::DescribeProducers => both::<DescribeProducersRequest>(visit, version),
        ApiKey::DescribeTransactions => both::<DescribeTransactionsRequest>(visit, version),
        ApiKey::ListTransactions => both::<ListTransactionsRequest>(visit, version),
        ApiKey::DescribeTopicPartitions => both::<DescribeTopicPartitionsRequest>(visit, version),
        ApiKey::ListConfigResources => both::<ListConfigResourcesRequest>(visit, version),
        ApiKey::ShareGroupHeartbeat => both::<ShareGroupHeartbeatRequest>(visit, version),
        ApiKey::ShareGroupDescribe => both::<ShareGroupDescribeRequest>(visit, version),
        ApiKey::ShareFetch => both::<ShareFetchRequest>(visit, version),
        ApiKey::ShareAcknowledge => both::<ShareAcknowledgeRequest>(visit, version),
        ApiKey::DescribeShareGroupOffsets => {
            both::<DescribeShareGroupOffsetsRequest>(visit, version)
        }
        ApiKey::AlterShareGroupOffsets => both::<AlterShareGroupOffsetsRequest>(visit, version),
        ApiKey::DeleteShareGroupOffsets => both::<DeleteShareGroupOffsetsRequest>(visit, version),
        ApiKey::CreateDelegationToken => both::<CreateDelegationTokenRequest>(visit, version),
        ApiKey::RenewDelegationToken => both::<RenewDelegationTokenRequest>(visit, version),
        ApiKey::ExpireDelegationToken => both::<ExpireDelegationTokenRequest>(visit, version),
        ApiKey::DescribeDelegationToken => both::<DescribeDelegationTokenRequest>(visit, version),
        ApiKey::GetTelemetrySubscriptions => {
            both::<GetTelemetrySubscriptionsRequest>(visit, version)
        }
        ApiKey::PushTelemetry => both::<PushTelemetryRequest>(visit, version),
        ApiKey::StreamsGroupHeartbeat => both::<StreamsGroupHeartbeatRequest>(visit, version),
        ApiKey::StreamsGroupDescribe => both::<StreamsGroupDescribeRequest>(visit, version),
        ApiKey::StreamsGroupTopologyDescriptionUpdate => {
            both::<StreamsGroupTopologyDescriptionUpdateRequest>(visit, version)
        }
        ApiKey::OttlaDescribeBroker => both::<OttlaDescribeBrokerRequest>(visit, version),
        ApiKey::OttlaDescribeGroupLag => both::<OttlaDescribeGroupLagRequest>(visit, version),
        ApiKey::OttlaDescribeCompaction => both::<OttlaDescribeCompactionRequest>(visit, version),
        ApiKey::OttlaDescribeHealth => both::<OttlaDescribeHealthRequest>(visit, version),
        ApiKey::OttlaCompactTopic => both::<OttlaCompactTopicRequest>(visit, version),
        ApiKey::OttlaDeclareBrokerLost => both::<OttlaDeclareBrokerLostRequest>(visit, version),
        ApiKey::OttlaDescribeQueues => both::<OttlaDescribeQueuesRequest>(visit, version),
        ApiKey::OttlaSchemaRegistry => both::<OttlaSchemaRegistryRequest>(visit, version),
        ApiKey::OttlaAcknowledge => both::<OttlaAcknowledgeRequest>(visit, version),
        ApiKey::OttlaDescribeActivity => both::<OttlaDescribeActivityRequest>(visit, version),
        ApiKey::OttlaStorage => both::<OttlaStorageRequest>(visit, version),
        ApiKey::OttlaLink => both::<OttlaLinkRequest>(visit, version),
        ApiKey::OttlaBalance => both::<OttlaBalanceRequest>(visit, version),
        ApiKey::OttlaTable => both::<OttlaTableRequest>(visit, version),
        ApiKey::OttlaAcceptLoss => both::<OttlaAcceptLossRequest>(visit, version),
    }
}

fn both<R: Request>(visit: &mut impl Visit, version: i16) {
    visit.message::<R>(version);
    visit.message::<R::Response>(version);
}
