//! The state shared by all request handlers.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use ottla_archiver::Archiver;
use ottla_base::clock::Clock;
use ottla_base::ids::{BrokerId, TopicId};
use ottla_base::sync::Mutex;
use ottla_config::Config;
use ottla_controller::handle::ControllerHandle;
use ottla_coordinator::{GroupCoordinators, Transactions};
use ottla_log::disk::Disk;
use ottla_metrics::Metrics;
use ottla_net::BoxFuture;
use ottla_protocol::error_code::ErrorCode;
use ottla_queue::Queues;
use ottla_raft::Node;
use ottla_replica::ReplicaSet;
use ottla_security::Principal;
use ottla_security::Security;
use ottla_state::access::{Credential, ScramHash};
use ottla_state::broker_config::{CONNECTIONS, DynamicConfigs};
use ottla_state::group_config::Bounds;
use ottla_state::metadata::{ClusterMetadata, ClusterVersion};
use ottla_state::tenants::Limit;
use ottla_state::tenants::{Selection, View};
use ottla_state::topic_config::{self, BrokerValues};
use rand::RngExt;
use rand::rngs::StdRng;

use crate::cluster_health::ClusterHealth;
use crate::configs::BrokerConfig;
use crate::connection_counts::ConnectionCounts;
use crate::formation::ClusterFormation;
use crate::group_lags::GroupLags;
use crate::handlers::fetch_session::FetchSessionCache;
use crate::listener::OpenListener;
use crate::log_limiter::LogLimiter;
use crate::memory::RequestMemory;
use crate::scan_cache::ScanCache;
use crate::schemas::Schemas;
use crate::tables::TableApi;
use crate::telemetry::TelemetryQueue;
use crate::tenants::{TenantConnection, TenantState, Tenants};
use crate::throttle::Throttle;

/// Limits on client connections and requests.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The maximum number of open connections. Further connections are closed immediately.
    pub connections: usize,
    /// The maximum request size in bytes.
    pub request_bytes: usize,
    /// The memory budget for in-flight requests across all connections, in bytes.
    pub in_flight_bytes: usize,
    /// The maximum size of a fetch response, regardless of the limit that the client requests.
    pub fetch_bytes: usize,
    /// How long a connection may stay idle or leave a reply unread before it is closed.
    pub idle: Duration,
    /// The maximum time to receive a complete request, measured from its first byte.
    pub frame: Duration,
}

/// Defaults for new topics.
#[derive(Clone, Debug)]
pub struct TopicDefaults {
    /// Whether a Metadata request creates a topic that does not exist.
    pub auto_create: bool,
    /// The number of partitions.
    pub partitions: i32,
    /// The replication factor. `None` means 3, or the number of brokers if that is lower.
    pub replication_factor: Option<i16>,
    /// Whether a topic that asks for two replicas gets three.
    pub rounds_up_replication_factor: bool,
}

/// The broker's transaction settings.
#[derive(Clone, Copy, Debug)]
pub struct TransactionRules {
    /// The level of the `transaction.version` feature, which selects the transaction protocol that
    /// clients use.
    pub version: i16,
    /// The maximum transaction timeout that a producer may request.
    pub timeout_max_ms: i32,
    /// Whether a partition leader verifies a V1 transaction with the coordinator before it accepts
    /// the transaction's records.
    pub verifies: bool,
}

impl From<&Config> for TransactionRules {
    fn from(config: &Config) -> Self {
        Self {
            version: config.cluster.transaction_version,
            timeout_max_ms: config.transactions.timeout_max_ms,
            verifies: config.transactions.verify_partitions,
        }
    }
}

/// Upgrades the cluster version (the `ottla.version` feature).
pub trait Upgrade: Send + Sync + 'static {
    /// Upgrades the cluster version to `to`, or only validates the upgrade if `only_ask` is set.
    /// The error is a human-readable message.
    fn upgrade(&self, to: ClusterVersion, only_ask: bool) -> BoxFuture<'_, Result<(), String>>;
}

/// Reads and changes the log levels of the process (KIP-412).
pub trait Loggers: Send + Sync + 'static {
    /// Returns each logger's effective level, such as `INFO`.
    fn levels(&self) -> BTreeMap<String, String>;

    /// Sets the level of each logger, where `None` restores its configured level. Applies either
    /// all changes or none. The error is a human-readable message.
    fn alter(&self, changes: &[(&str, Option<&str>)], validate_only: bool) -> Result<(), String>;
}

/// The cluster links, which run above the broker. Results are JSON.
pub trait LinkApi: Send + Sync + 'static {
    /// Returns the status of all links, or for a tenant other than the default one, of those into it.
    fn describe<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, Vec<u8>>;
    /// Carries out an operator's request, or returns why it is refused.
    fn change<'a>(
        &'a self,
        request: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<u8>, (ErrorCode, String)>>;
    /// Brings the metrics up to date before a scrape.
    fn update_metrics(&self);
}

/// The state shared by all request handlers.
pub struct Context {
    /// This broker's id.
    pub broker: BrokerId,
    /// The cluster's id.
    pub cluster_id: String,
    /// The host advertised to clients for the first listener.
    pub advertised_host: String,
    /// The port advertised to clients for the first listener.
    pub advertised_port: i32,
    /// This broker's listeners.
    pub listeners: Vec<Arc<OpenListener>>,
    /// The certificates, credentials and settings used to authenticate clients.
    pub security: Arc<Security>,
    /// This broker's rack, as reported to clients.
    pub rack: Option<String>,
    /// The cluster's controller.
    pub controller: Arc<ControllerHandle>,
    /// The Raft node, which tracks the liveness of other brokers and the partition leaders.
    pub node: Arc<Node>,
    /// The hook that upgrades the cluster version.
    pub upgrade: Arc<dyn Upgrade>,
    /// The partition replicas hosted on this broker.
    pub replicas: Arc<ReplicaSet>,
    /// The group coordinators on this broker.
    pub coordinators: Arc<GroupCoordinators>,
    /// The transaction coordinators on this broker.
    pub transactions: Arc<Transactions>,
    /// The broker's transaction settings.
    pub transaction_rules: TransactionRules,
    /// The share groups of the partitions that this broker leads.
    pub queues: Arc<Queues>,
    /// The partitions' objects in the object store.
    pub archive: Arc<Archiver>,
    /// The bounds on group configs.
    pub group_bounds: Bounds,
    /// The parsed schemas and the registry's API.
    pub schemas: Schemas,
    /// Defaults for new topics.
    pub topics: TopicDefaults,
    /// Tracks whether the seed brokers have joined. Topic creation with the default replication
    /// factor waits until they have.
    pub formation: Arc<ClusterFormation>,
    /// The replication throttle for reassignments.
    pub throttle: Throttle,
    /// The broker loggers. Set by the program that owns the log subscriber.
    pub loggers: OnceLock<Arc<dyn Loggers>>,
    /// The cluster links. Set by the program that starts them.
    pub links: Arc<OnceLock<Weak<dyn LinkApi>>>,
    /// The Iceberg tables. Set by the program that starts them.
    pub tables: OnceLock<Weak<dyn TableApi>>,
    /// The AMQP service. Set by the program that starts it.
    pub amqp: OnceLock<Weak<dyn crate::amqp::AmqpApi>>,
    /// What multiplexed connections hold.
    pub multiplex_slots: Arc<crate::multiplex_limits::Slots>,
    /// The static broker configs that DescribeConfigs reports.
    pub broker_configs: Vec<BrokerConfig>,
    /// The path of the data directory, as reported to clients.
    pub data_dir: String,
    /// The random number generator for topic ids, member ids and replica placement.
    pub random: Mutex<StdRng>,
    /// Limits on client connections and requests.
    pub limits: Limits,
    /// The memory budget for in-flight requests.
    pub request_memory: RequestMemory,
    /// The fetch sessions.
    pub sessions: FetchSessionCache,
    /// The tenants' shares of this broker.
    pub tenants: Tenants,
    /// The health of all partitions.
    pub health: ScanCache<ClusterHealth>,
    /// The recent lag of the groups that this broker coordinates.
    pub group_lags: Arc<GroupLags>,
    /// The number of connections from each address.
    pub connections: ConnectionCounts,
    /// The clients' metrics that wait for the OTLP collector.
    pub telemetry: TelemetryQueue,
    /// The disk, for reads that have to wait for the device.
    pub disk: Arc<dyn Disk>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The rate limiter for warnings about incompatible or rejected clients.
    pub incompatible: LogLimiter,
    /// The broker's metrics.
    pub metrics: Arc<Metrics>,
}

impl Context {
    /// Returns an id for a new topic: a random version-4 UUID, never one of the reserved ones.
    #[must_use]
    pub fn draw_topic_id(&self) -> TopicId {
        let bytes = self.random.lock().random();
        TopicId(
            uuid::Builder::from_random_bytes(bytes)
                .into_uuid()
                .into_bytes(),
        )
    }

    /// Returns the password of a user, whose name selects the tenant.
    #[must_use]
    pub fn credential(&self, user: &str, hash: ScramHash) -> Option<Credential> {
        self.controller.read(|it| {
            let (access, user) = match it.tenants().select(user) {
                Selection::Default => (it.access(), user),
                Selection::Tenant(tenant) => (&tenant.access, user.rsplit_once('@')?.0),
                Selection::Deleted => return None,
            };
            access.users.get(user)?.get(&hash).cloned()
        })
    }

    /// Puts a newly authenticated principal into the tenant that its name selects.
    ///
    /// # Errors
    /// Fails if that tenant has been deleted or locked out.
    pub fn select_tenant(&self, principal: Principal) -> Result<Principal, &'static str> {
        self.controller
            .read(|it| match it.tenants().select(principal.user()) {
                Selection::Default => Ok(principal),
// The HTTP ports count no connections, but must also keep such a tenant out.
Selection::Tenant(tenant) if tenant.settings.limit(Limit::Connections) == Some(0) => Err("The tenant is limited to 0 connections. Ask the operator to run `ottla tenant alter --connections`."),
                Selection::Tenant(tenant) => Ok(principal.in_tenant(&tenant.settings.namespace)),
                Selection::Deleted => Err("the user's tenant has been deleted"),
            })
    }

    /// Returns whether the topic is compacted, by its own config or by default.
    pub(crate) fn is_compacted(&self, metadata: &ClusterMetadata, topic: TopicId) -> bool {
        let policy = |it: &ottla_state::metadata::Topic| {
            let definition = topic_config::find("cleanup.policy").expect("the config exists");
            let policy =
                topic_config::effective(definition, &it.configs, self.broker_values(metadata));
            topic_config::parts(policy.value).any(|it| it == "compact")
        };
        metadata.topic_by_id(topic).is_some_and(policy)
    }

    /// Returns why a view serves no records.
    pub(crate) fn why_disabled(&self, metadata: &ClusterMetadata, view: &View) -> Option<String> {
        metadata.why_disabled(view, self.is_compacted(metadata, view.source))
    }

    pub(crate) fn tenant_state(&self, namespace: &str) -> Arc<TenantState> {
        self.tenants
            .get_or_create(namespace, || self.random.lock().random())
    }

    /// Follows the deletions of tenants and views, at most once a second. It never returns.
    pub(crate) async fn follow_deletions(&self) {
        let (controller, mut applied) = (&self.controller, self.controller.decided());
        while applied.changed().await.is_ok() {
            let has_views = self.tenants.views.forget_deleted(|id| {
                controller.read(|it| it.tenants().views().by_id(id).is_some())
            });
            if self
                .tenants
                .forget_deleted(|name| controller.read(|it| it.tenants().get(name).is_some()))
                || has_views
            {
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            }
        }
        std::future::pending().await
    }

    /// Counts a connection against the limit of its principal's tenant, unless that is the default one.
    pub(crate) fn connect_tenant(
        &self,
        principal: &Principal,
    ) -> Result<Option<TenantConnection>, String> {
        let namespace = principal.namespace();
        if namespace.is_empty() {
            return Ok(None);
        }
        let settings = self
            .controller
            .read(|it| Some(Arc::clone(&it.tenants().get(namespace)?.settings)));
        let settings = settings.ok_or("The tenant has been deleted.")?;
        TenantConnection::open(self.tenant_state(namespace), &settings).map(Some)
    }

    /// Returns a random starting position for replica placement.
    #[must_use]
    pub fn draw_start(&self) -> u32 {
        self.random.lock().random()
    }

    /// Returns the maximum number of connections, which a dynamic config can lower.
    pub(crate) fn connections_max(&self) -> usize {
        let dynamic = self.dynamic(|it| it.number(CONNECTIONS));
        dynamic.unwrap_or(usize::MAX).min(self.limits.connections)
    }

    /// Reads this broker's dynamic configs.
    pub(crate) fn dynamic<T>(&self, read: impl FnOnce(DynamicConfigs<'_>) -> T) -> T {
        self.controller
            .read(|it| read(it.dynamic_configs(self.broker)))
    }

    /// Returns this broker's defaults for topic configs.
    #[must_use]
    pub fn broker_values<'a>(&'a self, controller: &'a ClusterMetadata) -> BrokerValues<'a> {
        self.controller.broker_values(controller)
    }
}
