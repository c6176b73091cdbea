//! The released paths under `ottla::protocol`.

pub use ottla_protocol::{attribute, field, message, structure, throttle, versions};

pub mod api {
    pub use ottla_protocol::api::{
        Api, ApiKey, LIST_REQUEST_MAX_BYTES, RECORDS_REQUEST_MAX_BYTES, SMALL_REQUEST_MAX_BYTES,
    };
}
pub mod batch {
    pub use ottla_protocol::batch::{
        Attributes, BATCH_BYTES_MAX, BatchError, BatchHeader, HEADER_BYTES, LENGTH_OVERHEAD, MAGIC,
        RecordError, advance_sequence, assemble, check_client_header, crc_matches, crc32c,
        stamp_crc,
    };

    #[deprecated(note = "moved to `protocol::record_check`")]
    pub use ottla_protocol::record_check::check_client_batch;
}
pub mod compression {
    pub use ottla_protocol::compression::{Compression, CompressionError, ZSTD_WINDOW_LOG_MAX};
}
pub mod consumer_protocol {
    pub use ottla_protocol::consumer_protocol::{
        Assignment, CONSUMER, Subscription, TopicPartitions, version_of,
    };
}
pub mod error_code {
    pub use ottla_protocol::error_code::ErrorCode;
}
pub mod extension {
    pub use ottla_protocol::extension::{
        ADMIN_SOFTWARE_NAME, DEAD_LETTER_HEADER_PREFIX, DELIVER_AT_HEADER, ENFORCE,
        EXPIRES_AT_HEADER, LEVEL_FEATURE, REDRIVE_GROUP_HEADER, SUPER_USERS,
    };
}
pub mod frame {
    pub use ottla_protocol::frame::{
        DECODED_MAX_BYTES, DECODED_REQUEST_MAX_BYTES, FrameError, Malformed, REQUEST_MIN_BYTES,
        RESPONSE_MAX_BYTES, SIZE_BYTES, check_min_size, decode_body, decode_request,
        decode_response, encode_request, encode_response, request_size, response_size, write_body,
    };

    #[deprecated(note = "renamed to `check_min_size`")]
    pub use ottla_protocol::frame::check_min_size as check_least_size;
}
pub mod header {
    pub use ottla_protocol::header::{
        HeaderError, RequestHeader, decode_response_header, write_response_header,
    };
}
pub mod marker {
    pub use ottla_protocol::marker::Marker;
}
pub mod messages {
    pub use ottla_protocol::messages::{
        AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
        AddPartitionsToTxnResponse, AlterClientQuotasRequest, AlterClientQuotasResponse,
        AlterConfigsRequest, AlterConfigsResponse, AlterPartitionReassignmentsRequest,
        AlterPartitionReassignmentsResponse, AlterReplicaLogDirsRequest,
        AlterReplicaLogDirsResponse, AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse,
        AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, ApiVersionsRequest,
        ApiVersionsResponse, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
        ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, CreateAclsRequest,
        CreateAclsResponse, CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest,
        CreateTopicsResponse, DeleteAclsRequest, DeleteAclsResponse, DeleteGroupsRequest,
        DeleteGroupsResponse, DeleteRecordsRequest, DeleteRecordsResponse,
        DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, DeleteTopicsRequest,
        DeleteTopicsResponse, DescribeAclsRequest, DescribeAclsResponse,
        DescribeClientQuotasRequest, DescribeClientQuotasResponse, DescribeClusterRequest,
        DescribeClusterResponse, DescribeConfigsRequest, DescribeConfigsResponse,
        DescribeGroupsRequest, DescribeGroupsResponse, DescribeLogDirsRequest,
        DescribeLogDirsResponse, DescribeProducersRequest, DescribeProducersResponse,
        DescribeQuorumRequest, DescribeQuorumResponse, DescribeShareGroupOffsetsRequest,
        DescribeShareGroupOffsetsResponse, DescribeTopicPartitionsRequest,
        DescribeTopicPartitionsResponse, DescribeTransactionsRequest, DescribeTransactionsResponse,
        DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
        ElectLeadersRequest, ElectLeadersResponse, EndTxnRequest, EndTxnResponse, FetchRequest,
        FetchResponse, FindCoordinatorRequest, FindCoordinatorResponse, HeartbeatRequest,
        HeartbeatResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
        InitProducerIdRequest, InitProducerIdResponse, JoinGroupRequest, JoinGroupResponse,
        LeaveGroupRequest, LeaveGroupResponse, ListConfigResourcesRequest,
        ListConfigResourcesResponse, ListGroupsRequest, ListGroupsResponse, ListOffsetsRequest,
        ListOffsetsResponse, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
        ListTransactionsRequest, ListTransactionsResponse, MetadataRequest, MetadataResponse,
        OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
        OffsetFetchRequest, OffsetFetchResponse, OffsetForLeaderEpochRequest,
        OffsetForLeaderEpochResponse, OttlaAcknowledgeRequest, OttlaAcknowledgeResponse,
        OttlaCompactTopicRequest, OttlaCompactTopicResponse, OttlaDeclareBrokerLostRequest,
        OttlaDeclareBrokerLostResponse, OttlaDescribeActivityRequest,
        OttlaDescribeActivityResponse, OttlaDescribeBrokerRequest, OttlaDescribeBrokerResponse,
        OttlaDescribeCompactionRequest, OttlaDescribeCompactionResponse,
        OttlaDescribeGroupLagRequest, OttlaDescribeGroupLagResponse, OttlaDescribeHealthRequest,
        OttlaDescribeHealthResponse, OttlaDescribeQueuesRequest, OttlaDescribeQueuesResponse,
        OttlaSchemaRegistryRequest, OttlaSchemaRegistryResponse, OttlaStorageRequest,
        OttlaStorageResponse, ProduceRequest, ProduceResponse, SaslAuthenticateRequest,
        SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
        ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
        ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupHeartbeatRequest,
        ShareGroupHeartbeatResponse, SyncGroupRequest, SyncGroupResponse, TxnOffsetCommitRequest,
        TxnOffsetCommitResponse, UnregisterBrokerRequest, UnregisterBrokerResponse,
        UpdateFeaturesRequest, UpdateFeaturesResponse, WriteTxnMarkersRequest,
        WriteTxnMarkersResponse,
    };

    pub mod activity {
        pub use ottla_protocol::messages::activity::{
            ClientActivity, GroupActivity, OttlaDescribeActivityRequest,
            OttlaDescribeActivityResponse, TopicActivity, Traffic, TrafficSample,
        };
    }
    pub mod add_offsets_to_txn {
        pub use ottla_protocol::messages::add_offsets_to_txn::{
            AddOffsetsToTxnRequest, AddOffsetsToTxnResponse,
        };
    }
    pub mod add_partitions_to_txn {
        pub use ottla_protocol::messages::add_partitions_to_txn::{
            AddPartitionsToTxnPartitionResult, AddPartitionsToTxnRequest,
            AddPartitionsToTxnResponse, AddPartitionsToTxnResult, AddPartitionsToTxnTopic,
            AddPartitionsToTxnTopicResult, AddPartitionsToTxnTransaction,
        };
    }
    pub mod admin {
        pub use ottla_protocol::messages::admin::{
            BrokerLoad, Delivery, LagSample, OttlaAcknowledgeRequest, OttlaAcknowledgeResponse,
            OttlaCompactTopicRequest, OttlaCompactTopicResponse, OttlaDeclareBrokerLostRequest,
            OttlaDeclareBrokerLostResponse, OttlaDescribeBrokerRequest,
            OttlaDescribeBrokerResponse, OttlaDescribeCompactionRequest,
            OttlaDescribeCompactionResponse, OttlaDescribeGroupLagRequest,
            OttlaDescribeGroupLagResponse, OttlaDescribeHealthRequest, OttlaDescribeHealthResponse,
            OttlaDescribeQueuesRequest, OttlaDescribeQueuesResponse, OttlaSchemaRegistryRequest,
            OttlaSchemaRegistryResponse, OttlaStorageRequest, OttlaStorageResponse, OverdueUpload,
            PartitionCompaction, PartitionRestore, QueuePartition, RateSample, SlowRequest,
            UnhealthyPartition, UnhealthyTopic,
        };

        pub mod restore_state {
            pub use ottla_protocol::messages::admin::restore_state::{
                COMPACTED, NO_BACKUP, PENDING, RESTORED,
            };
        }
        pub mod storage_action {
            pub use ottla_protocol::messages::admin::storage_action::{
                COPY, DESCRIBE, DESCRIBE_OWNER, DESCRIBE_RESTORES, RESTORE, TAKE_OVER,
            };
        }
    }
    pub mod alter_client_quotas {
        pub use ottla_protocol::messages::alter_client_quotas::{
            AlterClientQuotasEntry, AlterClientQuotasRequest, AlterClientQuotasResponse,
            AlterClientQuotasResult, OpData,
        };
    }
    pub mod alter_configs {
        pub use ottla_protocol::messages::alter_configs::{
            AlterConfigsRequest, AlterConfigsResource, AlterConfigsResourceResponse,
            AlterConfigsResponse, AlterableConfig,
        };
    }
    pub mod alter_partition_reassignments {
        pub use ottla_protocol::messages::alter_partition_reassignments::{
            AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
            ReassignablePartition, ReassignablePartitionResponse, ReassignableTopic,
            ReassignableTopicResponse,
        };
    }
    pub mod alter_replica_log_dirs {
        pub use ottla_protocol::messages::alter_replica_log_dirs::{
            AlterReplicaLogDir, AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopic,
            AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse,
        };
    }
    pub mod alter_share_group_offsets {
        pub use ottla_protocol::messages::alter_share_group_offsets::{
            AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition,
            AlterShareGroupOffsetsRequestTopic, AlterShareGroupOffsetsResponse,
            AlterShareGroupOffsetsResponsePartition, AlterShareGroupOffsetsResponseTopic,
        };
    }
    pub mod alter_user_scram_credentials {
        pub use ottla_protocol::messages::alter_user_scram_credentials::{
            AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
            AlterUserScramCredentialsResult, ScramCredentialDeletion, ScramCredentialUpsertion,
        };
    }
    pub mod api_versions {
        pub use ottla_protocol::messages::api_versions::{
            ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey,
            SupportedFeatureKey,
        };
    }
    pub mod consumer_group_describe {
        pub use ottla_protocol::messages::consumer_group_describe::{
            Assignment, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
            DescribedGroup, Member, TopicPartitions,
        };
    }
    pub mod consumer_group_heartbeat {
        pub use ottla_protocol::messages::consumer_group_heartbeat::{
            Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
            TopicPartitions,
        };
    }
    pub mod create_acls {
        pub use ottla_protocol::messages::create_acls::{
            AclCreation, AclCreationResult, CreateAclsRequest, CreateAclsResponse,
        };
    }
    pub mod create_partitions {
        pub use ottla_protocol::messages::create_partitions::{
            CreatePartitionsAssignment, CreatePartitionsRequest, CreatePartitionsResponse,
            CreatePartitionsTopic, CreatePartitionsTopicResult,
        };
    }
    pub mod create_topics {
        pub use ottla_protocol::messages::create_topics::{
            CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
            CreatableTopicConfigs, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
        };
    }
    pub mod delete_acls {
        pub use ottla_protocol::messages::delete_acls::{
            DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest,
            DeleteAclsResponse,
        };
    }
    pub mod delete_groups {
        pub use ottla_protocol::messages::delete_groups::{
            DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse,
        };
    }
    pub mod delete_records {
        pub use ottla_protocol::messages::delete_records::{
            DeleteRecordsPartition, DeleteRecordsPartitionResult, DeleteRecordsRequest,
            DeleteRecordsResponse, DeleteRecordsTopic, DeleteRecordsTopicResult,
        };
    }
    pub mod delete_share_group_offsets {
        pub use ottla_protocol::messages::delete_share_group_offsets::{
            DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic,
            DeleteShareGroupOffsetsResponse, DeleteShareGroupOffsetsResponseTopic,
        };
    }
    pub mod delete_topics {
        pub use ottla_protocol::messages::delete_topics::{
            DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
        };
    }
    pub mod describe_acls {
        pub use ottla_protocol::messages::describe_acls::{
            AclDescription, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse,
        };
    }
    pub mod describe_client_quotas {
        pub use ottla_protocol::messages::describe_client_quotas::{
            ComponentData, DescribeClientQuotasRequest, DescribeClientQuotasResponse, EntityData,
            EntryData, ValueData,
        };
    }
    pub mod describe_cluster {
        pub use ottla_protocol::messages::describe_cluster::{
            DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
        };
    }
    pub mod describe_configs {
        pub use ottla_protocol::messages::describe_configs::{
            DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResourceResult,
            DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym,
        };
    }
    pub mod describe_groups {
        pub use ottla_protocol::messages::describe_groups::{
            DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup, DescribedGroupMember,
        };
    }
    pub mod describe_log_dirs {
        pub use ottla_protocol::messages::describe_log_dirs::{
            DescribableLogDirTopic, DescribeLogDirsPartition, DescribeLogDirsRequest,
            DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
        };
    }
    pub mod describe_producers {
        pub use ottla_protocol::messages::describe_producers::{
            DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState,
            TopicRequest, TopicResponse,
        };
    }
    pub mod describe_quorum {
        pub use ottla_protocol::messages::describe_quorum::{
            DescribeQuorumListener, DescribeQuorumNode, DescribeQuorumReplica,
            DescribeQuorumRequest, DescribeQuorumRequestPartition, DescribeQuorumRequestTopic,
            DescribeQuorumResponse, DescribeQuorumResponsePartition, DescribeQuorumResponseTopic,
        };
    }
    pub mod describe_share_group_offsets {
        pub use ottla_protocol::messages::describe_share_group_offsets::{
            DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
            DescribeShareGroupOffsetsRequestTopic, DescribeShareGroupOffsetsResponse,
            DescribeShareGroupOffsetsResponseGroup, DescribeShareGroupOffsetsResponsePartition,
            DescribeShareGroupOffsetsResponseTopic,
        };
    }
    pub mod describe_topic_partitions {
        pub use ottla_protocol::messages::describe_topic_partitions::{
            Cursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
            DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
            TopicRequest,
        };
    }
    pub mod describe_transactions {
        pub use ottla_protocol::messages::describe_transactions::{
            DescribeTransactionsRequest, DescribeTransactionsResponse, TopicData, TransactionState,
        };
    }
    pub mod describe_user_scram_credentials {
        pub use ottla_protocol::messages::describe_user_scram_credentials::{
            CredentialInfo, DescribeUserScramCredentialsRequest,
            DescribeUserScramCredentialsResponse, DescribeUserScramCredentialsResult, UserName,
        };
    }
    pub mod elect_leaders {
        pub use ottla_protocol::messages::elect_leaders::{
            ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
            TopicPartitions,
        };
    }
    pub mod end_txn {
        pub use ottla_protocol::messages::end_txn::{EndTxnRequest, EndTxnResponse};
    }
    pub mod fetch {
        pub use ottla_protocol::messages::fetch::{
            AbortedTransaction, EpochEndOffset, FetchPartition, FetchRequest, FetchResponse,
            FetchTopic, FetchableTopicResponse, ForgottenTopic, LeaderIdAndEpoch, NodeEndpoint,
            PartitionData, ReplicaState, SnapshotId,
        };
    }
    pub mod find_coordinator {
        pub use ottla_protocol::messages::find_coordinator::{
            Coordinator, FindCoordinatorRequest, FindCoordinatorResponse,
        };
    }
    pub mod heartbeat {
        pub use ottla_protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};
    }
    pub mod incremental_alter_configs {
        pub use ottla_protocol::messages::incremental_alter_configs::{
            AlterConfigsResource, AlterConfigsResourceResponse, AlterableConfig,
            IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
        };
    }
    pub mod init_producer_id {
        pub use ottla_protocol::messages::init_producer_id::{
            InitProducerIdRequest, InitProducerIdResponse,
        };
    }
    pub mod join_group {
        pub use ottla_protocol::messages::join_group::{
            JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse, JoinGroupResponseMember,
        };
    }
    pub mod leave_group {
        pub use ottla_protocol::messages::leave_group::{
            LeaveGroupRequest, LeaveGroupResponse, MemberIdentity, MemberResponse,
        };
    }
    pub mod list_config_resources {
        pub use ottla_protocol::messages::list_config_resources::{
            ConfigResource, ListConfigResourcesRequest, ListConfigResourcesResponse,
        };
    }
    pub mod list_groups {
        pub use ottla_protocol::messages::list_groups::{
            ListGroupsRequest, ListGroupsResponse, ListedGroup,
        };
    }
    pub mod list_offsets {
        pub use ottla_protocol::messages::list_offsets::{
            ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest,
            ListOffsetsResponse, ListOffsetsTopic, ListOffsetsTopicResponse,
        };
    }
    pub mod list_partition_reassignments {
        pub use ottla_protocol::messages::list_partition_reassignments::{
            ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
            ListPartitionReassignmentsTopics, OngoingPartitionReassignment,
            OngoingTopicReassignment,
        };
    }
    pub mod list_transactions {
        pub use ottla_protocol::messages::list_transactions::{
            ListTransactionsRequest, ListTransactionsResponse, TransactionState,
        };
    }
    pub mod metadata {
        pub use ottla_protocol::messages::metadata::{
            MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
            MetadataResponsePartition, MetadataResponseTopic,
        };
    }
    pub mod offset_commit {
        pub use ottla_protocol::messages::offset_commit::{
            OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
            OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
        };
    }
    pub mod offset_delete {
        pub use ottla_protocol::messages::offset_delete::{
            OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
            OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
        };
    }
    pub mod offset_fetch {
        pub use ottla_protocol::messages::offset_fetch::{
            OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic,
            OffsetFetchRequestTopics, OffsetFetchResponse, OffsetFetchResponseGroup,
            OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
            OffsetFetchResponseTopics,
        };
    }
    pub mod offset_for_leader_epoch {
        pub use ottla_protocol::messages::offset_for_leader_epoch::{
            EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
            OffsetForLeaderPartition, OffsetForLeaderTopic, OffsetForLeaderTopicResult,
        };
    }
    pub mod produce {
        pub use ottla_protocol::messages::produce::{
            BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceData,
            PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceData,
            TopicProduceResponse,
        };
    }
    pub mod sasl_authenticate {
        pub use ottla_protocol::messages::sasl_authenticate::{
            SaslAuthenticateRequest, SaslAuthenticateResponse,
        };
    }
    pub mod sasl_handshake {
        pub use ottla_protocol::messages::sasl_handshake::{
            SaslHandshakeRequest, SaslHandshakeResponse,
        };
    }
    pub mod share_acknowledge {
        pub use ottla_protocol::messages::share_acknowledge::{
            AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch, LeaderIdAndEpoch,
            NodeEndpoint, PartitionData, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
            ShareAcknowledgeTopicResponse,
        };
    }
    pub mod share_fetch {
        pub use ottla_protocol::messages::share_fetch::{
            AcknowledgementBatch, AcquiredRecords, FetchPartition, FetchTopic, ForgottenTopic,
            LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchRequest, ShareFetchResponse,
            ShareFetchableTopicResponse,
        };
    }
    pub mod share_group_describe {
        pub use ottla_protocol::messages::share_group_describe::{
            Assignment, DescribedGroup, Member, ShareGroupDescribeRequest,
            ShareGroupDescribeResponse, TopicPartitions,
        };
    }
    pub mod share_group_heartbeat {
        pub use ottla_protocol::messages::share_group_heartbeat::{
            Assignment, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicPartitions,
        };
    }
    pub mod sync_group {
        pub use ottla_protocol::messages::sync_group::{
            SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse,
        };
    }
    pub mod txn_offset_commit {
        pub use ottla_protocol::messages::txn_offset_commit::{
            TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
            TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition,
            TxnOffsetCommitResponseTopic,
        };
    }
    pub mod unregister_broker {
        pub use ottla_protocol::messages::unregister_broker::{
            UnregisterBrokerRequest, UnregisterBrokerResponse,
        };
    }
    pub mod update_features {
        pub use ottla_protocol::messages::update_features::{
            FeatureUpdateKey, UpdatableFeatureResult, UpdateFeaturesRequest, UpdateFeaturesResponse,
        };
    }
    pub mod write_txn_markers {
        pub use ottla_protocol::messages::write_txn_markers::{
            WritableTxnMarker, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult,
            WritableTxnMarkerTopic, WritableTxnMarkerTopicResult, WriteTxnMarkersRequest,
            WriteTxnMarkersResponse,
        };
    }
}
pub mod primitive {
    pub use ottla_protocol::primitive::{
        DecodeError, EncodeError, MAX_TAGS, Reader, SPLICE_MIN_BYTES, Source, WireContext, Writer,
    };

    #[deprecated(note = "renamed to `WireContext`")]
    pub type At = ottla_protocol::primitive::WireContext;
}
pub mod record {
    pub use ottla_protocol::record::{
        BatchBuilder, Framing, Header, KeyedRecord, NewRecord, Producer, ReadError, Record,
        RecordContents, Records, check_framing, parse_record, read_records, renumbered, split,
        take_keyed,
    };

    #[deprecated(note = "moved to `protocol::batch`")]
    pub use ottla_protocol::batch::RecordError;
    #[deprecated(note = "renamed to `KeyedRecord`")]
    pub use ottla_protocol::record::KeyedRecord as Keyed;
}
pub mod record_check {
    pub use ottla_protocol::record_check::{check_client_batch, check_records};
}
pub mod value {
    pub use ottla_protocol::value::{Records, Text};
}
pub mod wire {
    pub use ottla_protocol::wire::{
        Field, Message, Nullable, Request, Response, Wire, attribute, field, message, structure,
        throttle, versions,
    };
}
