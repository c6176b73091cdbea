//! The module tree of the 0.1.0 releases, which were a single crate, with the deprecated names of
//! renamed items.
//!
//! Deprecated names of methods are in the `deprecated` module of the crate that defines the type.

#![allow(
    missing_docs,
    reason = "the crates that define the items document them"
)]

#[doc(hidden)]
pub use ottla_http::admin;

#[doc(hidden)]
pub mod broker {
    pub use ottla_broker::*;
    pub mod identity {
        pub use ottla_broker::identity::*;
        #[deprecated(note = "renamed to `InitialIdentity`")]
        pub type Founding = ottla_broker::identity::InitialIdentity;
        #[deprecated(note = "renamed to `RunState`")]
        pub use ottla_broker::identity::RunState as LifeState;
        #[deprecated(note = "renamed to `InspectedDataDir`")]
        pub type Inspected = ottla_broker::identity::InspectedDataDir;
        #[deprecated(note = "renamed to `replace_run_record`")]
        pub use ottla_broker::identity::replace_run_record as replace_life;
    }
    pub mod repair {
        pub use ottla_broker::repair::*;
        #[deprecated(note = "renamed to `RepairOptions`")]
        pub type Wanted = ottla_broker::repair::RepairOptions;
        #[deprecated(note = "renamed to `RepairReport`")]
        pub type Report = ottla_broker::repair::RepairReport;
        #[deprecated(note = "renamed to `CorruptLog`")]
        pub type Damaged = ottla_broker::repair::CorruptLog;
    }
    pub mod unsafe_recover {
        #[deprecated(note = "renamed to `NamedPartition`")]
        pub use ottla_broker::unsafe_recover::NamedPartition as Named;
        pub use ottla_broker::unsafe_recover::*;
        #[deprecated(note = "renamed to `RecoveryPlan`")]
        pub type Plan = ottla_broker::unsafe_recover::RecoveryPlan;
    }
}

#[doc(hidden)]
pub mod cli {
    pub use ottla_bench as bench;
    pub use ottla_cli::*;
    pub mod client {
        pub use ottla_client::*;
        #[deprecated(note = "renamed to `LocalRoute`")]
        pub type Shortcut = ottla_client::LocalRoute;
        #[deprecated(note = "renamed to `ListedOffset`")]
        pub type Found = ottla_client::ListedOffset;
        #[deprecated(note = "renamed to `TransactionManager`")]
        pub type Transactor = ottla_client::TransactionManager;
    }
    pub use ottla_command::{connect, escape, exit, login, position, value};
}

#[doc(hidden)]
pub use ottla_base::clock;

#[doc(hidden)]
pub mod cluster {
    pub use ottla_rpc::*;
    pub mod bootstrap {
        #[deprecated(note = "renamed to `BootstrapError`")]
        pub use ottla_rpc::bootstrap::BootstrapError as Trouble;
        #[deprecated(note = "renamed to `BootstrapStep`")]
        pub use ottla_rpc::bootstrap::BootstrapStep as Step;
        pub use ottla_rpc::bootstrap::*;
    }
    pub mod transaction_calls {
        #[deprecated(note = "renamed to `CALL_TIMEOUT`")]
        pub use ottla_rpc::transaction_calls::CALL_TIMEOUT as PATIENCE;
        #[deprecated(note = "renamed to `JoinTransactionResult`")]
        pub use ottla_rpc::transaction_calls::JoinTransactionResult as Joined;
        pub use ottla_rpc::transaction_calls::*;
    }
    #[deprecated(note = "renamed to `ChangeOutcome`")]
    pub use ottla_rpc::ChangeOutcome as Changed;
    #[deprecated(note = "renamed to `ElectionOutcome`")]
    pub use ottla_rpc::ElectionOutcome as Elected;
    #[deprecated(note = "renamed to `HelloResponse`")]
    pub type Hello = ottla_rpc::HelloResponse;
    #[deprecated(note = "renamed to `JoinOutcome`")]
    pub use ottla_rpc::JoinOutcome as Joined;
}

#[doc(hidden)]
pub mod config {
    pub use ottla_config::*;
    pub mod lenient {
        pub use ottla_config::lenient::*;
        #[deprecated(note = "renamed to `TextDecodeError`")]
        pub type NotText = ottla_config::lenient::TextDecodeError;
    }
    #[deprecated(note = "renamed to `ConfigEntry`")]
    pub type Entry = ottla_config::ConfigEntry;
    #[deprecated(note = "renamed to `ValueOrigin`")]
    pub use ottla_config::ValueOrigin as Origin;
}

#[doc(hidden)]
pub mod controller {
    pub use ottla_controller::*;
    pub mod handle {
        pub use ottla_controller::handle::*;
        #[deprecated(note = "renamed to `ControllerObserver`")]
        pub type Wake = ottla_controller::handle::ControllerObserver;
    }
    pub mod leadership {
        #[deprecated(note = "renamed to `ElectionOutcome`")]
        pub use ottla_controller::leadership::ElectionOutcome as Elected;
        pub use ottla_controller::leadership::*;
    }
}

#[doc(hidden)]
pub mod coordinator {
    pub use ottla_coordinator::*;
    pub mod groups {
        #[deprecated(note = "renamed to `GroupRound`")]
        pub use ottla_coordinator::groups::GroupRound as GroupTurn;
        pub use ottla_coordinator::groups::*;
    }
    pub mod runtime {
        #[deprecated(note = "renamed to `CoordinatorError`")]
        pub use ottla_coordinator::runtime::CoordinatorError as NoAnswer;
        #[deprecated(note = "renamed to `CoordinatorFaultHook`")]
        pub use ottla_coordinator::runtime::CoordinatorFaultHook as Tamper;
        #[deprecated(note = "renamed to `CoordinatorRound`")]
        pub use ottla_coordinator::runtime::CoordinatorRound as Turn;
        #[deprecated(note = "renamed to `DeliverySource`")]
        pub use ottla_coordinator::runtime::DeliverySource as Debts;
        pub use ottla_coordinator::runtime::*;
    }
    #[deprecated(note = "renamed to `CoordinatorError`")]
    pub use ottla_coordinator::CoordinatorError as NoAnswer;
    #[deprecated(note = "renamed to `CoordinatorFaultHook`")]
    pub use ottla_coordinator::CoordinatorFaultHook as Tamper;
    #[deprecated(note = "renamed to `CoordinatorRound`")]
    pub use ottla_coordinator::CoordinatorRound as Turn;
    #[deprecated(note = "renamed to `GroupRound`")]
    pub use ottla_coordinator::GroupRound as GroupTurn;
}

#[doc(hidden)]
pub use ottla_base::flaws;
#[doc(hidden)]
pub use ottla_base::ids;

#[doc(hidden)]
pub mod log {
    pub use ottla_log::*;
    pub mod cleaned {
        pub use ottla_log::cleaned::*;
        #[deprecated(note = "renamed to `CleanedChunk`")]
        pub type Lent = ottla_log::cleaned::CleanedChunk;
        #[deprecated(note = "renamed to `DirtyStats`")]
        pub type Dirty = ottla_log::cleaned::DirtyStats;
        #[deprecated(note = "renamed to `CompactionTarget`")]
        pub type Cleaning = ottla_log::cleaned::CompactionTarget;
        #[deprecated(note = "renamed to `CleanerPass`")]
        pub type Pass = ottla_log::cleaned::CleanerPass;
        #[deprecated(note = "renamed to `CleanerStep`")]
        pub type Step = ottla_log::cleaned::CleanerStep;
        #[deprecated(note = "renamed to `SegmentSwap`")]
        pub type Swap = ottla_log::cleaned::SegmentSwap;
    }
    pub mod entry {
        #[deprecated(note = "renamed to `EntryBody`")]
        pub use ottla_log::entry::EntryBody as Body;
        #[deprecated(note = "renamed to `EntryFault`")]
        pub use ottla_log::entry::EntryFault as Fault;
        pub use ottla_log::entry::*;
    }
    pub mod journal {
        #[deprecated(note = "renamed to `JournalCallback`")]
        pub use ottla_log::journal::JournalCallback as Done;
        pub use ottla_log::journal::*;
    }
    pub mod pooled {
        #[deprecated(note = "renamed to `response_bytes_max`")]
        pub use ottla_log::pooled::response_bytes_max as answer_bytes_max;
        pub use ottla_log::pooled::*;
    }
    pub mod repair {
        pub use ottla_log::repair::*;
        #[deprecated(note = "renamed to `RepairableRange`")]
        pub type Gap = ottla_log::repair::RepairableRange;
        #[deprecated(note = "renamed to `RepairPlan`")]
        pub type Gaps = ottla_log::repair::RepairPlan;
        #[deprecated(note = "renamed to `OnlineRepairError`")]
        pub use ottla_log::repair::OnlineRepairError as MendError;
        #[deprecated(note = "renamed to `ExaminedLog`")]
        pub type Examined = ottla_log::repair::ExaminedLog;
    }
    pub mod wal {
        pub use ottla_log::wal::*;
        #[deprecated(note = "renamed to `WalReplayReport`")]
        pub type Replayed = ottla_log::wal::WalReplayReport;
    }
    #[deprecated(note = "renamed to `AbortedTxn`")]
    pub type Aborted = ottla_log::AbortedTxn;
    #[deprecated(note = "renamed to `CorruptRange`")]
    pub type Damage = ottla_log::CorruptRange;
    #[deprecated(note = "renamed to `LogAppendInfo`")]
    pub type Appended = ottla_log::LogAppendInfo;
    #[deprecated(note = "renamed to `CorruptionHandler`")]
    pub use ottla_log::CorruptionHandler as DamageHandler;
    #[deprecated(note = "renamed to `PreviousShutdown`")]
    pub type OpenAfter = ottla_log::PreviousShutdown;
    #[deprecated(note = "renamed to `FetchedBatches`")]
    pub type Fetched = ottla_log::FetchedBatches;
    #[deprecated(note = "renamed to `LogReadOutcome`")]
    pub use ottla_log::LogReadOutcome as Reading;
    #[deprecated(note = "renamed to `TruncatedTail`")]
    pub type CutReport = ottla_log::TruncatedTail;
    #[deprecated(note = "renamed to `LogRecoveryReport`")]
    pub type Recovered = ottla_log::LogRecoveryReport;
    #[deprecated(note = "renamed to `RepairableRange`")]
    pub type Gap = ottla_log::RepairableRange;
    #[deprecated(note = "renamed to `RepairPlan`")]
    pub type Gaps = ottla_log::RepairPlan;
    #[deprecated(note = "renamed to `OnlineRepairError`")]
    pub use ottla_log::OnlineRepairError as MendError;
    #[deprecated(note = "renamed to `DeletedSegments`")]
    pub type Deleted = ottla_log::DeletedSegments;
}

#[doc(hidden)]
pub mod machine {
    pub use ottla_state::*;
    pub mod access {
        pub use ottla_state::access::*;
        #[deprecated(note = "renamed to `EffectiveQuota`")]
        pub type Limit = ottla_state::access::EffectiveQuota;
        #[deprecated(note = "renamed to `AccessChange`")]
        pub use ottla_state::access::AccessChange as Change;
    }
    pub mod controller {
        pub use ottla_state::metadata::*;
        pub mod balance {
            #[deprecated(note = "renamed to `CONCURRENT_REASSIGNMENTS_MAX`")]
            pub use ottla_state::metadata::balance::CONCURRENT_REASSIGNMENTS_MAX as MOVES_AT_ONCE;
            pub use ottla_state::metadata::balance::*;
        }
        pub mod brokers {
            pub use ottla_state::metadata::brokers::*;
            #[deprecated(note = "renamed to `JoinDecision`")]
            pub type Joining = ottla_state::metadata::brokers::JoinDecision;
            #[deprecated(note = "renamed to `BOOTSTRAP_INCARNATION`")]
            pub use ottla_state::metadata::brokers::BOOTSTRAP_INCARNATION as FOUNDER;
        }
        pub mod changes {
            #[deprecated(note = "renamed to `PartitionScope`")]
            pub use ottla_state::metadata::changes::PartitionScope as Scope;
            pub use ottla_state::metadata::changes::*;
        }
        pub mod configs {
            #[deprecated(note = "renamed to `ConfigOp`")]
            pub use ottla_state::metadata::configs::ConfigOp as Change;
            #[deprecated(note = "renamed to `DECLARE_LOST`")]
            pub use ottla_state::metadata::configs::DECLARE_LOST as GIVEN_UP;
            pub use ottla_state::metadata::configs::*;
        }
        pub mod level {
            #[deprecated(note = "renamed to `ClusterVersion`")]
            pub use ottla_state::metadata::cluster_version::ClusterVersion as Level;
            pub use ottla_state::metadata::cluster_version::*;
        }
        pub mod lost_majority {
            pub use ottla_state::metadata::lost_majority::*;
            #[deprecated(note = "renamed to `RemainingReplicas`")]
            pub type Remaining = ottla_state::metadata::lost_majority::RemainingReplicas;
        }
        pub mod moves {
            pub use ottla_state::metadata::membership::*;
            #[deprecated(note = "renamed to `PendingReassignment`")]
            pub type PendingMove = ottla_state::metadata::membership::PendingReassignment;
        }
        pub mod reassign {
            pub use ottla_state::metadata::reassign::*;
            #[deprecated(note = "renamed to `OngoingReassignment`")]
            pub type Reassigning = ottla_state::metadata::reassign::OngoingReassignment;
        }
        pub mod refusal {
            #[deprecated(note = "renamed to `ErrorKind`")]
            pub use ottla_state::metadata::error::ErrorKind as Kind;
            pub use ottla_state::metadata::error::*;
            #[deprecated(note = "renamed to `ControllerError`")]
            pub type Refusal = ottla_state::metadata::error::ControllerError;
        }
        pub mod topics {
            pub use ottla_state::metadata::topics::*;
            #[deprecated(note = "renamed to `NewPartitions`")]
            pub type MorePartitions = ottla_state::metadata::topics::NewPartitions;
        }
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
    }
    pub mod groups {
        pub use ottla_state::groups::*;
        pub mod record {
            #[deprecated(note = "renamed to `GroupPart`")]
            pub use ottla_state::groups::record::GroupPart as Part;
            pub use ottla_state::groups::record::*;
            #[deprecated(note = "renamed to `CommittedOffset`")]
            pub type Committed = ottla_state::groups::record::CommittedOffset;
        }
        pub mod transactional {
            pub use ottla_state::groups::transactional::*;
            #[deprecated(note = "renamed to `VerifiedTransaction`")]
            pub type Verified = ottla_state::groups::transactional::VerifiedTransaction;
        }
        pub mod consumer {
            pub use ottla_state::groups::consumer::*;
            pub mod record {
                #[deprecated(note = "renamed to `assigned_of`")]
                pub use ottla_state::groups::consumer::record::assigned_of as given_of;
                #[deprecated(note = "renamed to `assigned_value`")]
                pub use ottla_state::groups::consumer::record::assigned_value as given_value;
                pub use ottla_state::groups::consumer::record::*;
            }
            #[deprecated(note = "renamed to `GroupError`")]
            pub type Refusal = ottla_state::groups::consumer::GroupError;
        }
        pub mod offsets {
            pub use ottla_state::groups::offsets::*;
            #[deprecated(note = "renamed to `OffsetCommit`")]
            pub type Commit = ottla_state::groups::offsets::OffsetCommit;
        }
        #[deprecated(note = "renamed to `GroupResponse`")]
        pub use ottla_state::groups::GroupResponse as Answer;
        #[deprecated(note = "renamed to `TopicInfo`")]
        pub type KnownTopic = ottla_state::groups::TopicInfo;
        #[deprecated(note = "renamed to `AclIdentity`")]
        pub type Viewer = ottla_state::groups::AclIdentity;
    }
    pub mod partition {
        pub use ottla_state::partition::*;
        #[deprecated(note = "renamed to `PartitionState`")]
        pub type PartitionMachine = ottla_state::partition::PartitionState;
    }
    pub mod producer_state {
        #[deprecated(note = "renamed to `BatchDecision`")]
        pub use ottla_state::producer_state::BatchDecision as Verdict;
        #[deprecated(note = "renamed to `ProducerError`")]
        pub use ottla_state::producer_state::ProducerError as Refusal;
        pub use ottla_state::producer_state::*;
        #[deprecated(note = "renamed to `ExpiredProducer`")]
        pub type Expired = ottla_state::producer_state::ExpiredProducer;
        #[deprecated(note = "renamed to `IdleProducerTracker`")]
        pub type ExpiryWatch = ottla_state::producer_state::IdleProducerTracker;
    }
    pub mod topic_config {
        #[deprecated(note = "renamed to `ConfigType`")]
        pub use ottla_state::topic_config::ConfigType as Kind;
        #[deprecated(note = "renamed to `InvalidConfig`")]
        pub use ottla_state::topic_config::InvalidConfig as Invalid;
        pub use ottla_state::topic_config::*;
    }
    pub mod transaction_state {
        pub use ottla_state::transaction_state::*;
        #[deprecated(note = "renamed to `TransactionOffsets`")]
        pub type TransactionMarks = ottla_state::transaction_state::TransactionOffsets;
    }
    pub mod transactions {
        pub use ottla_state::transactions::*;
        pub mod record {
            #[deprecated(note = "renamed to `RecordDecodeError`")]
            pub use ottla_state::transactions::record::RecordDecodeError as Unreadable;
            pub use ottla_state::transactions::record::*;
        }
        #[deprecated(note = "renamed to `TxnResponse`")]
        pub use ottla_state::transactions::TxnResponse as Answer;
        #[deprecated(note = "renamed to `AddPartitions`")]
        pub type Join = ottla_state::transactions::AddPartitions;
        #[deprecated(note = "renamed to `PendingMarkers`")]
        pub type Debt = ottla_state::transactions::PendingMarkers;
    }
    #[deprecated(note = "renamed to `CommittedEntry`")]
    pub use ottla_state::CommittedEntry as Committed;
    #[deprecated(note = "renamed to `StateMachine`")]
    pub use ottla_state::StateMachine as Machine;
}

#[doc(hidden)]
pub mod metrics {
    pub use ottla_metrics::*;
    pub mod report {
        pub use ottla_metrics::report::*;
        #[deprecated(note = "renamed to `BrokerReport`")]
        pub type Report = ottla_metrics::report::BrokerReport;
    }
    #[deprecated(note = "renamed to `ClusterStats`")]
    pub type ClusterFigures = ottla_metrics::ClusterStats;
    #[deprecated(note = "renamed to `ReplicationLag`")]
    pub type Lag = ottla_metrics::ReplicationLag;
    #[deprecated(note = "renamed to `CompactionStats`")]
    pub type CompactionFigures = ottla_metrics::CompactionStats;
    #[deprecated(note = "renamed to `GroupStats`")]
    pub type GroupFigures = ottla_metrics::GroupStats;
    #[deprecated(note = "renamed to `DiskStats`")]
    pub type DiskFigures = ottla_metrics::DiskStats;
    #[deprecated(note = "renamed to `MetricsOrigin`")]
    pub type Origin = ottla_metrics::MetricsOrigin;
    #[deprecated(note = "renamed to `ProcessStats`")]
    pub type ProcessFigures = ottla_metrics::ProcessStats;
    #[deprecated(note = "renamed to `TransactionStats`")]
    pub type TransactionFigures = ottla_metrics::TransactionStats;
    #[deprecated(note = "renamed to `NamedCode`")]
    pub use ottla_metrics::NamedCode as Named;
}

#[doc(hidden)]
pub use ottla_net as net;

#[doc(hidden)]
pub mod protocol {
    pub use ottla_protocol::*;
    pub mod frame {
        #[deprecated(note = "renamed to `check_min_size`")]
        pub use ottla_protocol::frame::check_min_size as check_least_size;
        pub use ottla_protocol::frame::*;
    }
    pub mod record {
        #[deprecated(note = "renamed to `KeyedRecord`")]
        pub use ottla_protocol::record::KeyedRecord as Keyed;
        pub use ottla_protocol::record::*;
    }
}

#[doc(hidden)]
pub mod raft {
    pub use ottla_raft::*;
    pub mod applier {
        #[deprecated(note = "renamed to `SnapshotSource`")]
        pub use ottla_raft::applier::SnapshotSource as Snapshots;
        pub use ottla_raft::applier::*;
        #[deprecated(note = "renamed to `CheckpointSnapshotBuilder`")]
        pub type Builder = ottla_raft::applier::CheckpointSnapshotBuilder;
    }
    pub use ottla_flush::blocking;
    pub mod flusher {
        #[deprecated(note = "renamed to `FlushCallback`")]
        pub use ottla_flush::flusher::FlushCallback as Flushed;
        pub use ottla_flush::flusher::*;
    }
    pub mod shared_machine {
        #[deprecated(note = "renamed to `RestoredState`")]
        pub use ottla_raft::shared_machine::RestoredState as Restored;
        pub use ottla_raft::shared_machine::*;
    }
    pub mod types {
        #[deprecated(note = "renamed to `ConditionalPayload`")]
        pub use ottla_raft::types::ConditionalPayload as Placed;
        pub use ottla_raft::types::*;
    }
    pub use ottla_flush::{Fatal, FatalHook, Flusher};
}

#[doc(hidden)]
pub mod replica {
    pub use ottla_replica::*;
    pub mod leader {
        pub use ottla_replica::leader::*;
        #[deprecated(note = "renamed to `PredictedPosition`")]
        pub type Place = ottla_replica::leader::PredictedPosition;
        #[deprecated(note = "renamed to `BatchResponse`")]
        pub use ottla_replica::leader::BatchResponse as Answer;
    }
    pub mod watermarks {
        pub use ottla_replica::watermarks::*;
        #[deprecated(note = "renamed to `PublishedWatermarks`")]
        pub type Published = ottla_replica::watermarks::PublishedWatermarks;
    }
    #[deprecated(note = "renamed to `PendingAppend`")]
    pub type Appended = ottla_replica::PendingAppend;
    #[deprecated(note = "renamed to `AppendWaitResult`")]
    pub use ottla_replica::AppendWaitResult as Waited;
    #[deprecated(note = "renamed to `RepairWait`")]
    pub use ottla_replica::RepairWait as MendPatience;
    #[deprecated(note = "renamed to `SubmitCallback`")]
    pub use ottla_replica::SubmitCallback as Done;
}

#[doc(hidden)]
pub mod security {
    pub use ottla_security::*;
    pub mod authority {
        pub use ottla_security::authority::*;
        #[deprecated(note = "renamed to `IssuedCertificate`")]
        pub type Issued = ottla_security::authority::IssuedCertificate;
        #[deprecated(note = "renamed to `CertificateAuthority`")]
        pub use ottla_security::authority::CertificateAuthority as Authority;
    }
    pub mod sasl {
        #[deprecated(note = "renamed to `ExchangeContext`")]
        pub use ottla_security::sasl::ExchangeContext as Setting;
        #[deprecated(note = "renamed to `ExchangeStep`")]
        pub use ottla_security::sasl::ExchangeStep as Step;
        pub use ottla_security::sasl::*;
        #[deprecated(note = "renamed to `AuthenticationFailure`")]
        pub type Failure = ottla_security::sasl::AuthenticationFailure;
    }
    pub use ottla_http::otlp::Collector;
}

#[doc(hidden)]
pub mod server {
    pub use ottla_server::*;
    pub mod configs {
        pub use ottla_protocol::extension::SUPER_USERS;
        pub use ottla_server::configs::*;
    }
    pub mod formation {
        pub use ottla_server::formation::*;
        #[deprecated(note = "renamed to `ClusterFormation`")]
        pub type Formation = ottla_server::formation::ClusterFormation;
    }
    pub mod handlers {
        pub use ottla_server::handlers::*;
        pub mod api_versions {
            pub use ottla_protocol::extension::LEVEL_FEATURE;
            pub use ottla_server::handlers::api_versions::*;
        }
        pub mod enforce {
            pub use ottla_protocol::extension::ENFORCE;
        }
        pub mod fetch_session {
            pub use ottla_server::handlers::fetch_session::*;
            #[deprecated(note = "renamed to `PartitionKey`")]
            pub type Key = ottla_server::handlers::fetch_session::PartitionKey;
            #[deprecated(note = "renamed to `PartitionFetchResult`")]
            pub type Answer = ottla_server::handlers::fetch_session::PartitionFetchResult;
            #[deprecated(note = "renamed to `SessionResponse`")]
            pub type Finished = ottla_server::handlers::fetch_session::SessionResponse;
            #[deprecated(note = "renamed to `FetchSessionCache`")]
            pub type Sessions = ottla_server::handlers::fetch_session::FetchSessionCache;
        }
    }
    pub mod reply {
        #[deprecated(note = "renamed to `ReplySlot`")]
        pub use ottla_server::reply::ReplySlot as Slot;
        pub use ottla_server::reply::*;
    }
    #[deprecated(note = "renamed to `ACCEPT_BACKOFF`")]
    pub use ottla_server::ACCEPT_BACKOFF as ACCEPT_REST;
}

#[doc(hidden)]
pub use ottla_base::sync;
