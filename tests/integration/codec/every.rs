//! Every message of the codec, for tests that hold for all of them.

use ottla_protocol::api::ApiKey;
use ottla_protocol::messages::*;
use ottla_protocol::wire::{Message, Request};

/// A visitor that is called for every message type.
pub trait Visit {
    /// One message at one version.
    fn message<M: Message>(&mut self, version: i16);

    /// One API at one version.
    fn api<R: Request>(&mut self, version: i16) {
        self.message::<R>(version);
        self.message::<R::Response>(version);
    }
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
        ApiKey::Produce => visit.api::<ProduceRequest>(version),
        ApiKey::Fetch => visit.api::<FetchRequest>(version),
        ApiKey::ListOffsets => visit.api::<ListOffsetsRequest>(version),
        ApiKey::Metadata => visit.api::<MetadataRequest>(version),
        ApiKey::FindCoordinator => visit.api::<FindCoordinatorRequest>(version),
        ApiKey::OffsetCommit => visit.api::<OffsetCommitRequest>(version),
        ApiKey::OffsetFetch => visit.api::<OffsetFetchRequest>(version),
        ApiKey::JoinGroup => visit.api::<JoinGroupRequest>(version),
        ApiKey::Heartbeat => visit.api::<HeartbeatRequest>(version),
        ApiKey::LeaveGroup => visit.api::<LeaveGroupRequest>(version),
        ApiKey::SyncGroup => visit.api::<SyncGroupRequest>(version),
        ApiKey::DescribeGroups => visit.api::<DescribeGroupsRequest>(version),
        ApiKey::ListGroups => visit.api::<ListGroupsRequest>(version),
        ApiKey::DeleteGroups => visit.api::<DeleteGroupsRequest>(version),
        ApiKey::OffsetDelete => visit.api::<OffsetDeleteRequest>(version),
        ApiKey::ApiVersions => visit.api::<ApiVersionsRequest>(version),
        ApiKey::CreateTopics => visit.api::<CreateTopicsRequest>(version),
        ApiKey::DeleteTopics => visit.api::<DeleteTopicsRequest>(version),
        ApiKey::DeleteRecords => visit.api::<DeleteRecordsRequest>(version),
        ApiKey::InitProducerId => visit.api::<InitProducerIdRequest>(version),
        ApiKey::OffsetForLeaderEpoch => visit.api::<OffsetForLeaderEpochRequest>(version),
        ApiKey::DescribeConfigs => visit.api::<DescribeConfigsRequest>(version),
        ApiKey::AlterConfigs => visit.api::<AlterConfigsRequest>(version),
        ApiKey::AlterReplicaLogDirs => visit.api::<AlterReplicaLogDirsRequest>(version),
        ApiKey::DescribeLogDirs => visit.api::<DescribeLogDirsRequest>(version),
        ApiKey::CreatePartitions => visit.api::<CreatePartitionsRequest>(version),
        ApiKey::IncrementalAlterConfigs => visit.api::<IncrementalAlterConfigsRequest>(version),
        ApiKey::DescribeCluster => visit.api::<DescribeClusterRequest>(version),
        ApiKey::DescribeQuorum => visit.api::<DescribeQuorumRequest>(version),
        ApiKey::ConsumerGroupHeartbeat => visit.api::<ConsumerGroupHeartbeatRequest>(version),
        ApiKey::ConsumerGroupDescribe => visit.api::<ConsumerGroupDescribeRequest>(version),
        ApiKey::ElectLeaders => visit.api::<ElectLeadersRequest>(version),
        ApiKey::AlterPartitionReassignments => {
            visit.api::<AlterPartitionReassignmentsRequest>(version)
        }
        ApiKey::ListPartitionReassignments => {
            visit.api::<ListPartitionReassignmentsRequest>(version)
        }
        ApiKey::UpdateFeatures => visit.api::<UpdateFeaturesRequest>(version),
        ApiKey::UnregisterBroker => visit.api::<UnregisterBrokerRequest>(version),
        ApiKey::CreateAcls => visit.api::<CreateAclsRequest>(version),
        ApiKey::DeleteAcls => visit.api::<DeleteAclsRequest>(version),
        ApiKey::DescribeAcls => visit.api::<DescribeAclsRequest>(version),
        ApiKey::DescribeClientQuotas => visit.api::<DescribeClientQuotasRequest>(version),
        ApiKey::AlterClientQuotas => visit.api::<AlterClientQuotasRequest>(version),
        ApiKey::DescribeUserScramCredentials => {
            visit.api::<DescribeUserScramCredentialsRequest>(version)
        }
        ApiKey::AlterUserScramCredentials => visit.api::<AlterUserScramCredentialsRequest>(version),
        ApiKey::SaslAuthenticate => visit.api::<SaslAuthenticateRequest>(version),
        ApiKey::SaslHandshake => visit.api::<SaslHandshakeRequest>(version),
        ApiKey::AddPartitionsToTxn => visit.api::<AddPartitionsToTxnRequest>(version),
        ApiKey::AddOffsetsToTxn => visit.api::<AddOffsetsToTxnRequest>(version),
        ApiKey::EndTxn => visit.api::<EndTxnRequest>(version),
        ApiKey::WriteTxnMarkers => visit.api::<WriteTxnMarkersRequest>(version),
        ApiKey::TxnOffsetCommit => visit.api::<TxnOffsetCommitRequest>(version),
        ApiKey::DescribeProducers => visit.api::<DescribeProducersRequest>(version),
        ApiKey::DescribeTransactions => visit.api::<DescribeTransactionsRequest>(version),
        ApiKey::ListTransactions => visit.api::<ListTransactionsRequest>(version),
        ApiKey::DescribeTopicPartitions => visit.api::<DescribeTopicPartitionsRequest>(version),
        ApiKey::ListConfigResources => visit.api::<ListConfigResourcesRequest>(version),
        ApiKey::ShareGroupHeartbeat => visit.api::<ShareGroupHeartbeatRequest>(version),
        ApiKey::ShareGroupDescribe => visit.api::<ShareGroupDescribeRequest>(version),
        ApiKey::ShareFetch => visit.api::<ShareFetchRequest>(version),
        ApiKey::ShareAcknowledge => visit.api::<ShareAcknowledgeRequest>(version),
        ApiKey::DescribeShareGroupOffsets => visit.api::<DescribeShareGroupOffsetsRequest>(version),
        ApiKey::AlterShareGroupOffsets => visit.api::<AlterShareGroupOffsetsRequest>(version),
        ApiKey::DeleteShareGroupOffsets => visit.api::<DeleteShareGroupOffsetsRequest>(version),
        ApiKey::CreateDelegationToken => visit.api::<CreateDelegationTokenRequest>(version),
        ApiKey::RenewDelegationToken => visit.api::<RenewDelegationTokenRequest>(version),
        ApiKey::ExpireDelegationToken => visit.api::<ExpireDelegationTokenRequest>(version),
        ApiKey::DescribeDelegationToken => visit.api::<DescribeDelegationTokenRequest>(version),
        ApiKey::GetTelemetrySubscriptions => visit.api::<GetTelemetrySubscriptionsRequest>(version),
        ApiKey::PushTelemetry => visit.api::<PushTelemetryRequest>(version),
        ApiKey::StreamsGroupHeartbeat => visit.api::<StreamsGroupHeartbeatRequest>(version),
        ApiKey::StreamsGroupDescribe => visit.api::<StreamsGroupDescribeRequest>(version),
        ApiKey::StreamsGroupTopologyDescriptionUpdate => {
            visit.api::<StreamsGroupTopologyDescriptionUpdateRequest>(version)
        }
        ApiKey::OttlaDescribeBroker => visit.api::<OttlaDescribeBrokerRequest>(version),
        ApiKey::OttlaDescribeGroupLag => visit.api::<OttlaDescribeGroupLagRequest>(version),
        ApiKey::OttlaDescribeCompaction => visit.api::<OttlaDescribeCompactionRequest>(version),
        ApiKey::OttlaDescribeHealth => visit.api::<OttlaDescribeHealthRequest>(version),
        ApiKey::OttlaCompactTopic => visit.api::<OttlaCompactTopicRequest>(version),
        ApiKey::OttlaDeclareBrokerLost => visit.api::<OttlaDeclareBrokerLostRequest>(version),
        ApiKey::OttlaDescribeQueues => visit.api::<OttlaDescribeQueuesRequest>(version),
        ApiKey::OttlaSchemaRegistry => visit.api::<OttlaSchemaRegistryRequest>(version),
        ApiKey::OttlaAcknowledge => visit.api::<OttlaAcknowledgeRequest>(version),
        ApiKey::OttlaDescribeActivity => visit.api::<OttlaDescribeActivityRequest>(version),
        ApiKey::OttlaStorage => visit.api::<OttlaStorageRequest>(version),
        ApiKey::OttlaLink => visit.api::<OttlaLinkRequest>(version),
        ApiKey::OttlaBalance => visit.api::<OttlaBalanceRequest>(version),
        ApiKey::OttlaTable => visit.api::<OttlaTableRequest>(version),
        ApiKey::OttlaMultiplex => visit.api::<OttlaMultiplexRequest>(version),
        ApiKey::OttlaReceive => visit.api::<OttlaReceiveRequest>(version),
        ApiKey::OttlaAmqp => visit.api::<OttlaAmqpRequest>(version),
        ApiKey::OttlaTenant => visit.api::<OttlaTenantRequest>(version),
        ApiKey::OttlaView => visit.api::<OttlaViewRequest>(version),
        ApiKey::OttlaAcceptLoss => visit.api::<OttlaAcceptLossRequest>(version),
    }
}
