//! The released paths under `ottla::server`.

pub use ottla_server::{
    ACCEPT_BACKOFF, Context, Limits, Loggers, TopicDefaults, TransactionRules, Upgrade, serve,
    serve_all,
};

#[deprecated(note = "renamed to `ACCEPT_BACKOFF`")]
pub use ottla_server::ACCEPT_BACKOFF as ACCEPT_REST;

pub mod brokers {
    pub use ottla_server::brokers::BrokerEndpoint;

    #[deprecated(note = "renamed to `BrokerEndpoint`")]
    pub type Reachable = ottla_server::brokers::BrokerEndpoint;
}
pub mod call {
    pub use ottla_server::call::Call;
}
pub mod checks {
    pub use ottla_server::checks::checks;
}
pub mod configs {
    pub use ottla_server::configs::{
        BrokerConfig, DEFAULT_REPLICATION, broker_configs, default_replication_factor,
    };

    pub use ottla_protocol::extension::SUPER_USERS;
}
pub mod connection {
    #[deprecated(note = "renamed to `server::reply::ReplySlot`")]
    pub use ottla_server::reply::ReplySlot as Slot;
    #[deprecated(note = "moved to `server::reply`")]
    pub use ottla_server::reply::{ConnectionError, Reply};
}
pub mod dispatch {
    pub use ottla_server::dispatch::Peer;

    #[deprecated(note = "moved to `server::call`")]
    pub use ottla_server::call::Call;
}
pub mod error {
    pub use ottla_server::error::{
        batch, controller, fenced, leader_epoch, missing_partition, not_in_transaction, read,
        replica_read, submit,
    };
}
pub mod formation {
    pub use ottla_server::formation::ClusterFormation;

    #[deprecated(note = "renamed to `ClusterFormation`")]
    pub type Formation = ottla_server::formation::ClusterFormation;
}
pub mod group_lags {
    pub use ottla_server::group_lags::GroupLags;
}
pub mod handlers {
    pub mod add_offsets_to_txn {
        pub use ottla_server::handlers::add_offsets_to_txn::handle;
    }
    pub mod add_partitions_to_txn {
        pub use ottla_server::handlers::add_partitions_to_txn::handle;
    }
    pub mod admin {
        pub use ottla_server::handlers::admin::{
            compact_topic, declare_broker_lost, describe_broker, describe_compaction,
            describe_group_lag,
        };
    }
    pub mod alter_client_quotas {
        pub use ottla_server::handlers::alter_client_quotas::handle;
    }
    pub mod alter_configs {
        pub use ottla_server::handlers::alter_configs::handle;
    }
    pub mod alter_partition_reassignments {
        pub use ottla_server::handlers::alter_partition_reassignments::handle;
    }
    pub mod alter_replica_log_dirs {
        pub use ottla_server::handlers::alter_replica_log_dirs::handle;
    }
    pub mod alter_user_scram_credentials {
        pub use ottla_server::handlers::alter_user_scram_credentials::handle;
    }
    pub mod api_versions {
        pub use ottla_server::handlers::api_versions::{handle, unsupported};

        pub use ottla_protocol::extension::LEVEL_FEATURE;
    }
    pub mod batch_sampler {
        pub use ottla_server::handlers::batch_sampler::BatchSampler;
    }
    pub mod compaction {
        pub use ottla_state::compaction_status::{COMPACT, CompactionStatus, STATUS};
    }
    pub mod consumer_group_describe {
        pub use ottla_server::handlers::consumer_group_describe::handle;
    }
    pub mod consumer_group_heartbeat {
        pub use ottla_server::handlers::consumer_group_heartbeat::handle;
    }
    pub mod create_acls {
        pub use ottla_server::handlers::create_acls::handle;
    }
    pub mod create_partitions {
        pub use ottla_server::handlers::create_partitions::handle;
    }
    pub mod create_topics {
        pub use ottla_server::handlers::create_topics::handle;
    }
    pub mod delete_acls {
        pub use ottla_server::handlers::delete_acls::handle;
    }
    pub mod delete_groups {
        pub use ottla_server::handlers::delete_groups::handle;
    }
    pub mod delete_records {
        pub use ottla_server::handlers::delete_records::handle;
    }
    pub mod delete_topics {
        pub use ottla_server::handlers::delete_topics::handle;
    }
    pub mod describe_acls {
        pub use ottla_server::handlers::describe_acls::handle;
    }
    pub mod describe_activity {
        pub use ottla_server::handlers::describe_activity::handle;
    }
    pub mod describe_client_quotas {
        pub use ottla_server::handlers::describe_client_quotas::handle;
    }
    pub mod describe_cluster {
        pub use ottla_server::handlers::describe_cluster::handle;
    }
    pub mod describe_configs {
        pub use ottla_server::handlers::describe_configs::handle;
    }
    pub mod describe_groups {
        pub use ottla_server::handlers::describe_groups::handle;
    }
    pub mod describe_health {
        pub use ottla_server::handlers::describe_health::handle;
    }
    pub mod describe_log_dirs {
        pub use ottla_server::handlers::describe_log_dirs::handle;
    }
    pub mod describe_producers {
        pub use ottla_server::handlers::describe_producers::handle;
    }
    pub mod describe_quorum {
        pub use ottla_server::handlers::describe_quorum::handle;
    }
    pub mod describe_topic_partitions {
        pub use ottla_server::handlers::describe_topic_partitions::handle;
    }
    pub mod describe_transactions {
        pub use ottla_server::handlers::describe_transactions::handle;
    }
    pub mod describe_user_scram_credentials {
        pub use ottla_server::handlers::describe_user_scram_credentials::handle;
    }
    pub mod elect_leaders {
        pub use ottla_server::handlers::elect_leaders::handle;
    }
    pub mod end_txn {
        pub use ottla_server::handlers::end_txn::handle;
    }
    pub mod enforce {
        pub use ottla_protocol::extension::ENFORCE;
    }
    pub mod fetch {
        pub use ottla_server::handlers::fetch::handle;
    }
    pub mod fetch_session {
        pub use ottla_server::handlers::fetch_session::{
            EVICTION_AGE, FetchPosition, FetchSessionCache, PARTITIONS_MAX, PartitionFetchResult,
            PartitionKey, PendingFetch, SessionRequest, SessionResponse, TopicKey,
        };

        #[deprecated(note = "renamed to `PartitionKey`")]
        pub type Key = ottla_server::handlers::fetch_session::PartitionKey;
        #[deprecated(note = "renamed to `PartitionFetchResult`")]
        pub type Answer = ottla_server::handlers::fetch_session::PartitionFetchResult;
        #[deprecated(note = "renamed to `SessionResponse`")]
        pub type Finished = ottla_server::handlers::fetch_session::SessionResponse;
        #[deprecated(note = "renamed to `FetchSessionCache`")]
        pub type Sessions = ottla_server::handlers::fetch_session::FetchSessionCache;
        #[deprecated(note = "renamed to `SessionRequest`")]
        pub type Ask = ottla_server::handlers::fetch_session::SessionRequest;
        #[deprecated(note = "renamed to `PendingFetch`")]
        pub use ottla_server::handlers::fetch_session::PendingFetch as Ticket;
        #[deprecated(note = "renamed to `FetchPosition`")]
        pub type Want = ottla_server::handlers::fetch_session::FetchPosition;
    }
    pub mod find_coordinator {
        pub use ottla_server::handlers::find_coordinator::handle;
    }
    pub mod heartbeat {
        pub use ottla_server::handlers::heartbeat::handle;
    }
    pub mod incremental_alter_configs {
        pub use ottla_server::handlers::incremental_alter_configs::handle;
    }
    pub mod init_producer_id {
        pub use ottla_server::handlers::init_producer_id::handle;
    }
    pub mod join_group {
        pub use ottla_server::handlers::join_group::handle;
    }
    pub mod leave_group {
        pub use ottla_server::handlers::leave_group::handle;
    }
    pub mod list_config_resources {
        pub use ottla_server::handlers::list_config_resources::handle;
    }
    pub mod list_groups {
        pub use ottla_server::handlers::list_groups::handle;
    }
    pub mod list_offsets {
        pub use ottla_server::handlers::list_offsets::handle;
    }
    pub mod list_partition_reassignments {
        pub use ottla_server::handlers::list_partition_reassignments::handle;
    }
    pub mod list_transactions {
        pub use ottla_server::handlers::list_transactions::handle;
    }
    pub mod metadata {
        pub use ottla_server::handlers::metadata::handle;
    }
    pub mod offset_commit {
        pub use ottla_server::handlers::offset_commit::handle;
    }
    pub mod offset_delete {
        pub use ottla_server::handlers::offset_delete::handle;
    }
    pub mod offset_fetch {
        pub use ottla_server::handlers::offset_fetch::handle;
    }
    pub mod offset_for_leader_epoch {
        pub use ottla_server::handlers::offset_for_leader_epoch::handle;
    }
    pub mod produce {
        pub use ottla_server::handlers::produce::handle;
    }
    pub mod sasl_authenticate {
        pub use ottla_server::handlers::sasl_authenticate::handle;
    }
    pub mod sasl_handshake {
        pub use ottla_server::handlers::sasl_handshake::handle;
    }
    pub mod schema_registry {
        pub use ottla_server::handlers::schema_registry::handle;
    }
    pub mod share {
        pub mod acknowledge {
            pub use ottla_server::handlers::share::acknowledge::{for_session, handle};
        }
        pub mod describe {
            pub use ottla_server::handlers::share::describe::handle;
        }
        pub mod fetch {
            pub use ottla_server::handlers::share::fetch::handle;
        }
        pub mod heartbeat {
            pub use ottla_server::handlers::share::heartbeat::handle;
        }
        pub mod offsets {
            pub use ottla_server::handlers::share::offsets::{alter, delete, describe};
        }
        pub mod queues {
            pub use ottla_server::handlers::share::queues::handle;
        }
    }
    pub mod storage {
        pub use ottla_server::handlers::storage::handle;
    }
    pub mod sync_group {
        pub use ottla_server::handlers::sync_group::handle;
    }
    pub mod txn_offset_commit {
        pub use ottla_server::handlers::txn_offset_commit::handle;
    }
    pub mod unregister_broker {
        pub use ottla_server::handlers::unregister_broker::handle;
    }
    pub mod update_features {
        pub use ottla_server::handlers::update_features::handle;
    }
    pub mod write_txn_markers {
        pub use ottla_server::handlers::write_txn_markers::handle;
    }
}
pub mod listener {
    pub use ottla_server::listener::OpenListener;
}
pub mod log_limiter {
    pub use ottla_server::log_limiter::LogLimiter;
}
pub mod memory {
    pub use ottla_server::memory::{MemoryPermit, RequestMemory, Stopping};

    #[deprecated(note = "renamed to `MemoryPermit`")]
    pub type Held = ottla_server::memory::MemoryPermit;
}
pub mod parsed_schemas {
    pub use ottla_server::parsed_schemas::{ParsedSchemas, dependencies};
}
pub mod reply {
    pub use ottla_server::reply::{ConnectionError, Reply, ReplySlot};

    #[deprecated(note = "renamed to `ReplySlot`")]
    pub use ottla_server::reply::ReplySlot as Slot;
}
pub mod scan_cache {
    pub use ottla_server::scan_cache::{PartitionsVersion, ScanCache, Scanned};
}
pub mod schemas {
    pub use ottla_server::schemas::{RegistryApi, RegistryRequest, Schemas, WorkQueue, alias_of};
}
pub mod session {
    pub use ottla_server::session::{Quotas, Session};
}
pub mod throttle {
    pub use ottla_server::throttle::{RATES, Throttle, rate};
}
