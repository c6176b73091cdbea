//! The released paths under `ottla::machine`.

pub use ottla_state::{CommittedEntry, MachineError, Payload, StateMachine};

#[deprecated(note = "renamed to `CommittedEntry`")]
pub use ottla_state::CommittedEntry as Committed;
#[deprecated(note = "renamed to `Payload`")]
pub use ottla_state::Payload as What;
#[deprecated(note = "renamed to `StateMachine`")]
pub use ottla_state::StateMachine as Machine;

pub mod access {
    pub use ottla_state::access::{
        Access, AccessChange, Acl, AclFilter, Acls, AdvertisedListener, CLUSTER_NAME, Client,
        Credential, ENTRIES_MAX, EffectiveQuota, Entity, EntityType, NAME_BYTES_MAX, Operation,
        Pattern, PatternFilter, Permission, Quota, Quotas, Rate, ResourceType, ScramHash, Users,
        is_plain_name,
    };

    #[deprecated(note = "renamed to `EffectiveQuota`")]
    pub type Limit = ottla_state::access::EffectiveQuota;
    #[deprecated(note = "renamed to `AccessChange`")]
    pub use ottla_state::access::AccessChange as Change;
}
pub mod archive {
    pub use ottla_state::archive::{
        Adoption, ArchiveCommand, ArchiveKind, ArchiveMarks, ArchiveState, Beginning, Cleanup,
        CompactionProgress, Head, Manifest, Page, Publication, Restoration, RestorePhase,
        RestoreTarget, Row, Upload,
    };
}
pub mod compaction {
    pub use ottla_state::compaction::{CompactionConfig, CompactionState, dirty_ratio};
}
pub mod controller {
    pub use ottla_state::metadata::{
        BROKERS_MAX, Broker, ClusterMetadata, ClusterVersion, ControllerError, CoordinatorKind,
        DeadLetterOwner, DirectoryId, Endpoints, ErrorKind, GroupSettings, PARTITIONS_MAX,
        PARTITIONS_PER_REQUEST_MAX, PRODUCER_ID_BLOCK, PartitionScope, PendingReassignment,
        QueueChange, QueueRegistry, REPLICAS_PER_BROKER_MAX, Record, Resource, Subscription, Topic,
    };

    #[deprecated(note = "renamed to `ClusterVersion`")]
    pub use ottla_state::metadata::ClusterVersion as Level;
    #[deprecated(note = "renamed to `PartitionScope`")]
    pub use ottla_state::metadata::PartitionScope as Scope;
    #[deprecated(note = "renamed to `PendingReassignment`")]
    pub type PendingMove = ottla_state::metadata::PendingReassignment;
    #[deprecated(note = "renamed to `ErrorKind`")]
    pub use ottla_state::metadata::ErrorKind as Kind;
    #[deprecated(note = "renamed to `ControllerError`")]
    pub type Refusal = ottla_state::metadata::ControllerError;
    #[deprecated(note = "renamed to `ClusterMetadata`")]
    pub type Controller = ottla_state::metadata::ClusterMetadata;
    #[deprecated(note = "renamed to `PendingReassignment`")]
    pub type Moving = ottla_state::metadata::PendingReassignment;

    pub mod balance {
        pub use ottla_state::metadata::balance::{Availability, CONCURRENT_REASSIGNMENTS_MAX};

        #[deprecated(note = "renamed to `CONCURRENT_REASSIGNMENTS_MAX`")]
        pub use ottla_state::metadata::balance::CONCURRENT_REASSIGNMENTS_MAX as MOVES_AT_ONCE;
        #[deprecated(note = "renamed to `Availability`")]
        pub type Presence = ottla_state::metadata::balance::Availability;
    }
    pub mod brokers {
        pub use ottla_state::metadata::brokers::{BOOTSTRAP_INCARNATION, JoinDecision};

        #[deprecated(note = "renamed to `JoinDecision`")]
        pub type Joining = ottla_state::metadata::brokers::JoinDecision;
        #[deprecated(note = "renamed to `BOOTSTRAP_INCARNATION`")]
        pub use ottla_state::metadata::brokers::BOOTSTRAP_INCARNATION as FOUNDER;
    }
    pub mod changes {
        pub use ottla_state::metadata::changes::PartitionScope;

        #[deprecated(note = "renamed to `PartitionScope`")]
        pub use ottla_state::metadata::changes::PartitionScope as Scope;
    }
    pub mod cluster_version {
        pub use ottla_state::metadata::cluster_version::ClusterVersion;
    }
    pub mod configs {
        pub use ottla_state::metadata::configs::{
            ConfigOp, DECLARE_LOST, DRAIN, THROTTLE_RATES, parse_throttle_rate,
        };

        #[deprecated(note = "renamed to `ConfigOp`")]
        pub use ottla_state::metadata::configs::ConfigOp as Change;
        #[deprecated(note = "renamed to `DECLARE_LOST`")]
        pub use ottla_state::metadata::configs::DECLARE_LOST as GIVEN_UP;
    }
    pub mod error {
        pub use ottla_state::metadata::error::{ControllerError, ErrorKind};
    }
    pub mod level {
        pub use ottla_state::metadata::cluster_version::ClusterVersion;

        #[deprecated(note = "renamed to `ClusterVersion`")]
        pub use ottla_state::metadata::cluster_version::ClusterVersion as Level;
    }
    pub mod loss {}
    pub mod lost_majority {
        pub use ottla_state::metadata::lost_majority::RemainingReplicas;

        #[deprecated(note = "renamed to `RemainingReplicas`")]
        pub type Remaining = ottla_state::metadata::lost_majority::RemainingReplicas;
    }
    pub mod membership {
        pub use ottla_state::metadata::membership::PendingReassignment;
    }
    pub mod moves {
        pub use ottla_state::metadata::membership::PendingReassignment;

        #[deprecated(note = "renamed to `PendingReassignment`")]
        pub type PendingMove = ottla_state::metadata::membership::PendingReassignment;
        #[deprecated(note = "renamed to `PendingReassignment`")]
        pub type Moving = ottla_state::metadata::membership::PendingReassignment;
    }
    pub mod names {
        pub use ottla_state::metadata::names::{
            NAME_BYTES_MAX, OFFSETS_TOPIC, TRANSACTIONS_TOPIC, check_name, is_internal,
        };
    }
    pub mod placement {
        pub use ottla_state::metadata::round_robin::spread;
    }
    pub mod queues {
        pub use ottla_state::metadata::queues::{
            GROUP_ID_BYTES_MAX, GROUPS_PER_TOPIC_MAX, SUBSCRIPTIONS_MAX,
        };
    }
    pub mod reassign {
        pub use ottla_state::metadata::reassign::{OngoingReassignment, ReassignmentRequest};

        #[deprecated(note = "renamed to `OngoingReassignment`")]
        pub type Reassigning = ottla_state::metadata::reassign::OngoingReassignment;
        #[deprecated(note = "renamed to `ReassignmentRequest`")]
        pub type Reassignment = ottla_state::metadata::reassign::ReassignmentRequest;
    }
    pub mod record {
        pub use ottla_state::metadata::record::{
            DirectoryId, Endpoints, Record, Resource, Topic, decode_entry, encode_entry,
        };
    }
    pub mod refusal {
        pub use ottla_state::metadata::error::{ControllerError, ErrorKind};

        #[deprecated(note = "renamed to `ErrorKind`")]
        pub use ottla_state::metadata::error::ErrorKind as Kind;
        #[deprecated(note = "renamed to `ControllerError`")]
        pub type Refusal = ottla_state::metadata::error::ControllerError;
    }
    pub mod restore {
        pub use ottla_state::metadata::restore::TopicCopy;
    }
    pub mod storage {
        pub use ottla_state::metadata::storage::{
            RestoreOutcome, RestoreRequest, RestoreSource, RestoredPartition, StorageChange,
            StorageState, TopicRestore,
        };
    }
    pub mod topics {
        pub use ottla_state::metadata::topics::{
            CreatedTopic, NewPartitions, NewTopic, TopicDefaults,
        };

        #[deprecated(note = "renamed to `NewPartitions`")]
        pub type MorePartitions = ottla_state::metadata::topics::NewPartitions;
    }
}
pub mod group_config {
    pub use ottla_state::group_config::{
        Bounds, CONSUMER_HEARTBEAT, CONSUMER_SESSION, DEAD_LETTER_COPY, DEAD_LETTER_TOPIC,
        DEFINITIONS, GroupConfig, OffsetReset, ReadRules, YEAR_MS, check_change, find,
    };
}
pub mod groups {
    pub use ottla_state::groups::{
        AclIdentity, Effects, GroupResponse, Limits, Moment, Now, Setup, Ticket, TopicInfo, Topics,
    };

    #[deprecated(note = "renamed to `GroupResponse`")]
    pub use ottla_state::groups::GroupResponse as Answer;
    #[deprecated(note = "renamed to `TopicInfo`")]
    pub type KnownTopic = ottla_state::groups::TopicInfo;
    #[deprecated(note = "renamed to `AclIdentity`")]
    pub type Viewer = ottla_state::groups::AclIdentity;

    pub mod classic {
        pub use ottla_state::groups::classic::{
            Group, JoinRequest, MemberIdentity, State, SyncRequest,
        };

        #[deprecated(note = "renamed to `JoinRequest`")]
        pub type Join = ottla_state::groups::classic::JoinRequest;
        #[deprecated(note = "renamed to `MemberIdentity`")]
        pub type MemberOf = ottla_state::groups::classic::MemberIdentity;
        #[deprecated(note = "renamed to `SyncRequest`")]
        pub type Sync = ottla_state::groups::classic::SyncRequest;
    }
    pub mod consumer {
        pub use ottla_state::groups::consumer::{Group, GroupError, Heartbeat, State, compile};

        #[deprecated(note = "renamed to `GroupError`")]
        pub type Refusal = ottla_state::groups::consumer::GroupError;

        pub mod assignor {
            pub use ottla_state::groups::consumer::assignor::{Assignor, Subscriber};

            #[deprecated(note = "renamed to `Subscriber`")]
            pub use ottla_state::groups::consumer::assignor::Subscriber as Reader;
        }
        pub mod heartbeat {
            pub use ottla_state::groups::consumer::heartbeat::{Heartbeat, PendingHeartbeat};

            #[deprecated(note = "renamed to `PendingHeartbeat`")]
            pub type Beat = ottla_state::groups::consumer::heartbeat::PendingHeartbeat;
        }
        pub mod record {
            pub use ottla_state::groups::consumer::record::{
                AssignedPartitions, ClassicProtocol, ClassicValue, CurrentValue, EpochValue,
                MemberValue, Partitions, RegexValue, TargetEpochValue, TargetValue,
                TopicPartitions, assigned_of, assigned_value, decode, partitions_of,
                partitions_value, record, tombstone,
            };

            #[deprecated(note = "renamed to `AssignedPartitions`")]
            pub use ottla_state::groups::consumer::record::AssignedPartitions as Given;
            #[deprecated(note = "renamed to `assigned_of`")]
            pub use ottla_state::groups::consumer::record::assigned_of as given_of;
            #[deprecated(note = "renamed to `assigned_value`")]
            pub use ottla_state::groups::consumer::record::assigned_value as given_value;
        }
    }
    pub mod coordinator {
        #[deprecated(note = "renamed to `machine::groups::shard::GroupShard`")]
        pub type Coordinator = ottla_state::groups::shard::GroupShard;
    }
    pub mod offsets {
        pub use ottla_state::groups::offsets::{ExpiryCursor, OffsetCommit, OffsetReader};

        #[deprecated(note = "renamed to `OffsetCommit`")]
        pub type Commit = ottla_state::groups::offsets::OffsetCommit;
        #[deprecated(note = "renamed to `ExpiryCursor`")]
        pub use ottla_state::groups::offsets::ExpiryCursor as After;
        #[deprecated(note = "renamed to `OffsetReader`")]
        pub type ReaderOf = ottla_state::groups::offsets::OffsetReader;
    }
    pub mod record {
        pub use ottla_state::groups::record::{
            CommittedOffset, GroupKey, GroupPart, GroupValue, Key, MemberValue, NamedKey,
            OffsetKey, OffsetValue, Phase, Record, decode_key, group_key, offset_key, offsets_of,
            offsets_of_topic, part_key, wire_context,
        };

        #[deprecated(note = "renamed to `GroupPart`")]
        pub use ottla_state::groups::record::GroupPart as Part;
        #[deprecated(note = "renamed to `CommittedOffset`")]
        pub type Committed = ottla_state::groups::record::CommittedOffset;
    }
    pub mod restore {
        pub use ottla_state::groups::restore::{RestoredTopic, restored_records};
    }
    pub mod shard {
        pub use ottla_state::groups::shard::GroupShard;
    }
    pub mod share {
        pub use ottla_state::groups::share::{SHARE, ShareGroupValue, ShareHeartbeat, ShareMember};
    }
    pub mod transactional {
        pub use ottla_state::groups::transactional::VerifiedTransaction;

        #[deprecated(note = "renamed to `VerifiedTransaction`")]
        pub type Verified = ottla_state::groups::transactional::VerifiedTransaction;
    }
}
pub mod keyed {
    #[deprecated(note = "moved to `machine::last_values`")]
    pub use ottla_state::last_values::LastValues;
}
pub mod last_values {
    pub use ottla_state::last_values::LastValues;
}
pub mod metadata {
    pub use ottla_state::metadata::{
        BROKERS_MAX, Broker, ClusterMetadata, ClusterVersion, ControllerError, CoordinatorKind,
        DeadLetterOwner, DirectoryId, Endpoints, ErrorKind, GroupSettings, PARTITIONS_MAX,
        PARTITIONS_PER_REQUEST_MAX, PRODUCER_ID_BLOCK, PartitionScope, PendingReassignment,
        QueueChange, QueueRegistry, REPLICAS_PER_BROKER_MAX, Record, Resource, Subscription, Topic,
    };

    pub mod balance {
        pub use ottla_state::metadata::balance::{Availability, CONCURRENT_REASSIGNMENTS_MAX};
    }
    pub mod brokers {
        pub use ottla_state::metadata::brokers::{BOOTSTRAP_INCARNATION, JoinDecision};
    }
    pub mod changes {
        pub use ottla_state::metadata::changes::PartitionScope;
    }
    pub mod cluster_version {
        pub use ottla_state::metadata::cluster_version::ClusterVersion;
    }
    pub mod configs {
        pub use ottla_state::metadata::configs::{
            ConfigOp, DECLARE_LOST, DRAIN, THROTTLE_RATES, parse_throttle_rate,
        };
    }
    pub mod error {
        pub use ottla_state::metadata::error::{ControllerError, ErrorKind};
    }
    pub mod lost_majority {
        pub use ottla_state::metadata::lost_majority::RemainingReplicas;
    }
    pub mod membership {
        pub use ottla_state::metadata::membership::PendingReassignment;
    }
    pub mod names {
        pub use ottla_state::metadata::names::{
            NAME_BYTES_MAX, OFFSETS_TOPIC, TRANSACTIONS_TOPIC, check_name, is_internal,
        };
    }
    pub mod placement {
        pub use ottla_state::metadata::round_robin::spread;
    }
    pub mod queues {
        pub use ottla_state::metadata::queues::{
            GROUP_ID_BYTES_MAX, GROUPS_PER_TOPIC_MAX, SUBSCRIPTIONS_MAX,
        };
    }
    pub mod reassign {
        pub use ottla_state::metadata::reassign::{OngoingReassignment, ReassignmentRequest};
    }
    pub mod record {
        pub use ottla_state::metadata::record::{
            DirectoryId, Endpoints, Record, Resource, Topic, decode_entry, encode_entry,
        };
    }
    pub mod restore {
        pub use ottla_state::metadata::restore::TopicCopy;
    }
    pub mod storage {
        pub use ottla_state::metadata::storage::{
            RestoreOutcome, RestoreRequest, RestoreSource, RestoredPartition, StorageChange,
            StorageState, TopicRestore,
        };
    }
    pub mod topics {
        pub use ottla_state::metadata::topics::{
            CreatedTopic, NewPartitions, NewTopic, TopicDefaults,
        };
    }
}
pub mod partition {
    pub use ottla_state::partition::{Command, EXPIRED_MAX, PartitionState};

    #[deprecated(note = "renamed to `PartitionState`")]
    pub type PartitionMachine = ottla_state::partition::PartitionState;
}
pub mod producer_state {
    pub use ottla_state::producer_state::{
        BATCHES_KEPT, BatchDecision, ExpiredProducer, IdleProducerTracker, PendingBatches,
        ProducerError, ProducerState,
    };

    #[deprecated(note = "renamed to `BatchDecision`")]
    pub use ottla_state::producer_state::BatchDecision as Verdict;
    #[deprecated(note = "renamed to `ProducerError`")]
    pub use ottla_state::producer_state::ProducerError as Refusal;
    #[deprecated(note = "renamed to `ExpiredProducer`")]
    pub type Expired = ottla_state::producer_state::ExpiredProducer;
    #[deprecated(note = "renamed to `IdleProducerTracker`")]
    pub type ExpiryWatch = ottla_state::producer_state::IdleProducerTracker;
    #[deprecated(note = "renamed to `PendingBatches`")]
    pub type Overlay = ottla_state::producer_state::PendingBatches;
}
pub mod queues {
    pub use ottla_state::queues::{
        DeadLetterCause, QueueCommand, QueueOperation, QueueState, QueueStates, RecordState, Runs,
        Settlement,
    };
}
pub mod schemas {
    pub use ottla_state::schemas::{
        Guid, Mode, Name, REGISTRY_BYTES_MAX, Reference, SchemaChange, SchemaItem, SchemaStore,
        SchemaUpdate, StoredSchema, Version,
    };

    pub mod names {
        pub use ottla_state::schemas::names::{DEFAULT_CONTEXT, context_of, qualify, split};
    }
}
pub mod shard {
    pub use ottla_state::shard::{Effects, Loading, Moment, Now, Record, Shard, Ticket};
}
pub mod state_bytes {
    #[deprecated(note = "moved to `machine::state_codec`")]
    pub use ottla_state::state_codec::{Reader, StateError, Writer};
}
pub mod state_codec {
    pub use ottla_state::state_codec::{Reader, StateError, Writer};
}
pub mod topic_config {
    pub use ottla_state::topic_config::{
        BrokerValues, ConfigType, ConfigValue, DEAD_LETTER_ENABLE, DEFINITIONS, Definition,
        Durability, InvalidConfig, SchemaRule, SchemaRules, Source, SubjectStrategy, Tiering,
        TimestampType, TopicConfig, VALUE_BYTES_MAX, Validator, Values, WAIT_FOR_QUEUES,
        check_topic, effective, find, find_by_broker_name, is_schema_config, parts, synonyms,
    };

    #[deprecated(note = "renamed to `ConfigType`")]
    pub use ottla_state::topic_config::ConfigType as Kind;
    #[deprecated(note = "renamed to `ConfigValue`")]
    pub use ottla_state::topic_config::ConfigValue as Found;
    #[deprecated(note = "renamed to `InvalidConfig`")]
    pub use ottla_state::topic_config::InvalidConfig as Invalid;
    #[deprecated(note = "renamed to `Validator`")]
    pub use ottla_state::topic_config::Validator as Valid;

    pub mod tiering {
        pub use ottla_state::topic_config::tiering::{
            BACKUP_ENABLE, COPY_DISABLE, DELETE_ON_DISABLE, REMOTE_ENABLE, Tiering, is_enabled,
        };
    }
}
pub mod transaction_state {
    pub use ottla_state::transaction_state::{
        Admission, TransactionOffsets, TransactionState, TransactionalProducer,
    };

    #[deprecated(note = "renamed to `TransactionOffsets`")]
    pub type TransactionMarks = ottla_state::transaction_state::TransactionOffsets;
}
pub mod transactions {
    pub use ottla_state::transactions::{
        AddPartitions, Limits, Partitions, PendingMarkers, Request, Setup, State, Transaction,
        TransactionShard, TxnResponse,
    };

    #[deprecated(note = "renamed to `TxnResponse`")]
    pub use ottla_state::transactions::TxnResponse as Answer;
    #[deprecated(note = "renamed to `AddPartitions`")]
    pub type Join = ottla_state::transactions::AddPartitions;
    #[deprecated(note = "renamed to `PendingMarkers`")]
    pub type Debt = ottla_state::transactions::PendingMarkers;

    pub mod record {
        pub use ottla_state::transactions::record::{
            RecordDecodeError, TopicValue, TransactionValue, decode, key, value,
        };

        #[deprecated(note = "renamed to `RecordDecodeError`")]
        pub use ottla_state::transactions::record::RecordDecodeError as Unreadable;
    }
}
