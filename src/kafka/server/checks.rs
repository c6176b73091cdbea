//! The permissions that each API checks. `docs/guides/security.md` contains a copy of this table,
//! and a test keeps the copy up to date.

use ottla_protocol::api::ApiKey as Api;
use ottla_state::access::Operation::{
    Alter, AlterConfigs, ClusterAction, Create, CreateTokens, Delete, Describe, DescribeConfigs,
    DescribeTokens, IdempotentWrite, Read, Write,
};
use ottla_state::access::ResourceType::{
    Cluster, DelegationToken, Group, Topic, TransactionalId, User,
};
use ottla_state::access::{Operation, ResourceType};

/// Returns every permission that the handler of `api` may check. An API has none if clients need it
/// to authenticate or to push their own metrics, or if the request holds the token that it changes.
#[must_use]
pub const fn checks(api: Api) -> &'static [(Operation, ResourceType)] {
    match api {
        Api::ApiVersions
        | Api::SaslHandshake
        | Api::SaslAuthenticate
        | Api::GetTelemetrySubscriptions
        | Api::PushTelemetry
        | Api::RenewDelegationToken
        | Api::ExpireDelegationToken
        | Api::OttlaMultiplex => &[],
        Api::CreateDelegationToken => &[(CreateTokens, User)],
        Api::DescribeDelegationToken => &[(Describe, DelegationToken), (DescribeTokens, User)],
        Api::StreamsGroupHeartbeat => &[
            (Read, Group),
            (Describe, Topic),
            (Create, Topic),
            (Create, Cluster),
        ],
        Api::Produce => &[(Write, TransactionalId), (Write, Topic)],
        Api::Fetch => &[(Read, Topic), (ClusterAction, Cluster)],
        Api::ListOffsets | Api::DescribeTopicPartitions => &[(Describe, Topic)],
        Api::OttlaDescribeHealth => &[(Describe, Topic), (Describe, Cluster)],
        Api::Metadata => &[
            (Describe, Topic),
            (Create, Topic),
            (Create, Cluster),
            (Describe, Cluster),
        ],
        Api::OffsetCommit
        | Api::ShareFetch
        | Api::ShareAcknowledge
        | Api::OttlaAcknowledge
        | Api::OttlaReceive => &[(Read, Group), (Read, Topic)],
        Api::ShareGroupHeartbeat | Api::AlterShareGroupOffsets => {
            &[(Read, Group), (Read, Topic), (Describe, Topic)]
        }
        Api::OffsetFetch
        | Api::ConsumerGroupDescribe
        | Api::ShareGroupDescribe
        | Api::StreamsGroupDescribe
        | Api::DescribeShareGroupOffsets
        | Api::OttlaDescribeQueues => &[(Describe, Group), (Describe, Topic)],
        Api::FindCoordinator => &[(Describe, Group), (Describe, TransactionalId)],
        Api::JoinGroup
        | Api::Heartbeat
        | Api::LeaveGroup
        | Api::SyncGroup
        | Api::StreamsGroupTopologyDescriptionUpdate => &[(Read, Group)],
        Api::ConsumerGroupHeartbeat => &[(Read, Group), (Describe, Topic)],
        Api::DescribeGroups => &[(Describe, Group)],
        Api::ListGroups => &[(Describe, Group), (Describe, Cluster)],
        Api::DeleteGroups => &[(Delete, Group)],
        Api::OffsetDelete | Api::DeleteShareGroupOffsets => &[(Delete, Group), (Read, Topic)],
        Api::CreateTopics => &[(Create, Topic), (Create, Cluster), (DescribeConfigs, Topic)],
        Api::DeleteTopics => &[(Delete, Topic), (Delete, Cluster), (Describe, Topic)],
        Api::DeleteRecords => &[(Delete, Topic)],
        Api::CreatePartitions => &[(Alter, Topic)],
        Api::OffsetForLeaderEpoch => &[(Describe, Topic), (ClusterAction, Cluster)],
        Api::InitProducerId => &[
            (Write, TransactionalId),
            (Write, Topic),
            (IdempotentWrite, Cluster),
        ],
        Api::AddPartitionsToTxn => &[
            (Write, TransactionalId),
            (Write, Topic),
            (ClusterAction, Cluster),
        ],
        Api::AddOffsetsToTxn => &[(Write, TransactionalId), (Read, Group)],
        Api::EndTxn => &[(Write, TransactionalId)],
        Api::TxnOffsetCommit => &[(Write, TransactionalId), (Read, Group), (Read, Topic)],
        Api::WriteTxnMarkers => &[(Alter, Cluster), (ClusterAction, Cluster)],
        Api::DescribeProducers => &[(Read, Topic)],
        Api::DescribeTransactions => &[(Describe, TransactionalId), (Describe, Topic)],
        Api::ListTransactions => &[(Describe, TransactionalId)],
        Api::DescribeConfigs => &[
            (DescribeConfigs, Topic),
            (DescribeConfigs, Cluster),
            (DescribeConfigs, Group),
        ],
        Api::AlterConfigs | Api::IncrementalAlterConfigs => &[
            (AlterConfigs, Topic),
            (AlterConfigs, Cluster),
            (Alter, Cluster),
            (AlterConfigs, Group),
            (Write, Topic),
        ],
        Api::DescribeClientQuotas | Api::ListConfigResources => &[(DescribeConfigs, Cluster)],
        Api::OttlaDescribeBroker | Api::OttlaDescribeGroupLag => &[(DescribeConfigs, Cluster)],
        Api::OttlaDescribeCompaction => &[(DescribeConfigs, Topic)],
        Api::OttlaSchemaRegistry => &[
            (Read, Topic),
            (Write, Topic),
            (Delete, Topic),
            (AlterConfigs, Topic),
            (AlterConfigs, Cluster),
        ],
        Api::OttlaStorage => &[
            (Describe, Cluster),
            (Alter, Cluster),
            (Read, Topic),
            (Create, Topic),
            (Create, Cluster),
            (Describe, Topic),
            (Delete, Topic),
        ],
        Api::OttlaDescribeActivity => &[
            (Describe, Topic),
            (DescribeConfigs, Topic),
            (Describe, Group),
            (Describe, Cluster),
        ],
        Api::OttlaCompactTopic => &[(AlterConfigs, Topic)],
        Api::OttlaDeclareBrokerLost | Api::OttlaAcceptLoss => {
            &[(AlterConfigs, Cluster), (Alter, Cluster), (Describe, Topic)]
        }
        Api::OttlaTable => &[(Describe, Topic), (Read, Topic), (Delete, Topic)],
        Api::OttlaBalance | Api::OttlaLink => &[(Describe, Cluster), (Alter, Cluster)],
        Api::AlterClientQuotas => &[(AlterConfigs, Cluster)],
        Api::OttlaTenant => &[(Describe, Cluster), (Alter, Cluster)],
        Api::OttlaView => &[
            (Describe, Topic),
            (Read, Topic),
            (Create, Topic),
            (Create, Cluster),
            (Delete, Topic),
            (Delete, Cluster),
            (Alter, Cluster),
        ],
        Api::DescribeAcls
        | Api::DescribeLogDirs
        | Api::ListPartitionReassignments
        | Api::DescribeUserScramCredentials
        | Api::DescribeQuorum
        | Api::DescribeCluster
        | Api::OttlaAmqp => &[(Describe, Cluster)],
        Api::CreateAcls
        | Api::DeleteAcls
        | Api::AlterReplicaLogDirs
        | Api::ElectLeaders
        | Api::AlterPartitionReassignments
        | Api::AlterUserScramCredentials
        | Api::UpdateFeatures
        | Api::UnregisterBroker => &[(Alter, Cluster)],
    }
}

/// Returns whether the handler of `api` keeps a tenant's clients within their tenant. In every other
/// API, they are denied all permissions.
pub(super) const fn is_safe_for_tenants(api: Api) -> bool {
    match api {
        Api::Produce
        | Api::Fetch
        | Api::ListOffsets
        | Api::Metadata
        | Api::OffsetCommit
        | Api::OffsetFetch
        | Api::FindCoordinator
        | Api::JoinGroup
        | Api::Heartbeat
        | Api::LeaveGroup
        | Api::SyncGroup
        | Api::DescribeGroups
        | Api::ListGroups
        | Api::SaslHandshake
        | Api::ApiVersions
        | Api::CreateTopics
        | Api::DeleteTopics
        | Api::DeleteRecords
        | Api::InitProducerId
        | Api::OffsetForLeaderEpoch
        | Api::AddPartitionsToTxn
        | Api::AddOffsetsToTxn
        | Api::EndTxn
        | Api::WriteTxnMarkers
        | Api::TxnOffsetCommit
        | Api::DescribeAcls
        | Api::CreateAcls
        | Api::DeleteAcls
        | Api::DescribeConfigs
        | Api::AlterConfigs
        | Api::DescribeLogDirs
        | Api::SaslAuthenticate
        | Api::CreatePartitions
        | Api::CreateDelegationToken
        | Api::RenewDelegationToken
        | Api::ExpireDelegationToken
        | Api::DescribeDelegationToken
        | Api::DeleteGroups
        | Api::IncrementalAlterConfigs
        | Api::ListPartitionReassignments
        | Api::OffsetDelete
        | Api::DescribeClientQuotas
        | Api::AlterClientQuotas
        | Api::DescribeUserScramCredentials
        | Api::AlterUserScramCredentials
        | Api::DescribeCluster
        | Api::DescribeProducers
        | Api::DescribeTransactions
        | Api::ListTransactions
        | Api::ConsumerGroupHeartbeat
        | Api::ConsumerGroupDescribe
        | Api::GetTelemetrySubscriptions
        | Api::PushTelemetry
        | Api::ListConfigResources
        | Api::DescribeTopicPartitions
        | Api::ShareGroupHeartbeat
        | Api::ShareGroupDescribe
        | Api::ShareFetch
        | Api::ShareAcknowledge
        | Api::StreamsGroupHeartbeat
        | Api::StreamsGroupDescribe
        | Api::DescribeShareGroupOffsets
        | Api::AlterShareGroupOffsets
        | Api::DeleteShareGroupOffsets
        | Api::StreamsGroupTopologyDescriptionUpdate
        | Api::OttlaDescribeGroupLag
        | Api::OttlaDescribeCompaction
        | Api::OttlaCompactTopic
        | Api::OttlaDescribeHealth
        | Api::OttlaDescribeQueues
        | Api::OttlaSchemaRegistry
        | Api::OttlaAcknowledge
        | Api::OttlaStorage
        | Api::OttlaDescribeActivity
        | Api::OttlaLink
        | Api::OttlaTable
        | Api::OttlaTenant
        | Api::OttlaView
        | Api::OttlaMultiplex
        | Api::OttlaReceive
        | Api::OttlaAmqp => true,
        Api::AlterReplicaLogDirs
        | Api::ElectLeaders
        | Api::AlterPartitionReassignments
        | Api::DescribeQuorum
        | Api::UpdateFeatures
        | Api::UnregisterBroker
        | Api::OttlaDescribeBroker
        | Api::OttlaDeclareBrokerLost
        | Api::OttlaBalance
        | Api::OttlaAcceptLoss => false,
    }
}

/// Returns whether the operator may give other tenants' stored names in `api`. None of these
/// carries records or changes a group.
pub(super) const fn takes_stored_names(api: Api) -> bool {
    !is_safe_for_tenants(api)
        || matches!(
            api,
            Api::Metadata
                | Api::DescribeTopicPartitions
                | Api::DescribeConfigs
                | Api::ListOffsets
                | Api::DescribeLogDirs
                | Api::ListPartitionReassignments
                | Api::FindCoordinator
                | Api::ListGroups
                | Api::DescribeProducers
                | Api::DescribeTransactions
                | Api::ListTransactions
                | Api::WriteTxnMarkers
                | Api::OttlaStorage
                | Api::OttlaDescribeHealth
                | Api::OttlaDescribeActivity
                | Api::OttlaDescribeCompaction
        )
}

/// Returns the operations that apply to a resource type, for computing `authorized_operations`.
pub(super) const fn operations(kind: ResourceType) -> &'static [Operation] {
    match kind {
        Topic => &[
            Read,
            Write,
            Create,
            Delete,
            Alter,
            Describe,
            DescribeConfigs,
            AlterConfigs,
        ],
        Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
        Cluster => &[
            Create,
            Alter,
            Describe,
            ClusterAction,
            DescribeConfigs,
            AlterConfigs,
            IdempotentWrite,
        ],
        TransactionalId | DelegationToken | User => &[],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_the_acl_checks_and_only_the_expected_apis_have_none() {
        let open: Vec<_> = Api::ALL
            .iter()
            .copied()
            .filter(|api| checks(*api).is_empty())
            .collect();
        assert_eq!(
            open,
            [
                Api::SaslHandshake,
                Api::ApiVersions,
                Api::SaslAuthenticate,
                Api::RenewDelegationToken,
                Api::ExpireDelegationToken,
                Api::GetTelemetrySubscriptions,
                Api::PushTelemetry,
                Api::OttlaMultiplex
            ]
        );
        let mut rows: Vec<(Vec<String>, String)> = Vec::new();
        for api in Api::ALL {
            let checked = checks(*api)
                .iter()
                .map(|(operation, kind)| format!("{operation} {kind}"));
            let checked = checked
                .reduce(|all, one| format!("{all}, {one}"))
                .unwrap_or_else(|| "nothing".to_owned());
            match rows.iter_mut().find(|(_, known)| *known == checked) {
                Some((apis, _)) => apis.push(api.to_string()),
                None => rows.push((vec![api.to_string()], checked)),
            }
        }
        let table: String = rows
            .iter()
            .map(|(apis, checked)| format!("| {} | {checked} |\n", apis.join(", ")))
            .collect();
        assert!(
            include_str!("../../../docs/guides/security.md").contains(&table),
            "docs/guides/security.md must contain:\n{table}"
        );
    }
}
