//! What all request handlers share.

use std::sync::Arc;
use std::time::Duration;

use rand::Rng;
use rand::rngs::StdRng;

use super::configs::BrokerConfig;
use super::formation::Formation;
use super::handlers::fetch_session::Sessions;
use super::listener::OpenListener;
use super::log_limiter::LogLimiter;
use super::memory::RequestMemory;
use super::throttle::Throttle;
use crate::clock::Clock;
use crate::config::Config;
use crate::controller::handle::ControllerHandle;
use crate::coordinator::{GroupCoordinators, Transactions};
use crate::ids::{BrokerId, TopicId};
use crate::log::disk::Disk;
use crate::machine::controller::{Controller, Level};
use crate::machine::topic_config::BrokerValues;
use crate::metrics::Metrics;
use crate::net::BoxFuture;
use crate::raft::Node;
use crate::replica::ReplicaSet;
use crate::security::Security;
use crate::sync::Mutex;

/// The listener's limits.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Connections open at a time; further ones are closed at once.
    pub connections: usize,
    /// The largest request.
    pub request_bytes: usize,
    /// Memory for requests in flight, over all connections.
    pub in_flight_bytes: usize,
    /// The largest fetch reply, whatever the client asks for.
    pub fetch_bytes: usize,
    /// How long a connection may be silent, or a reply unread.
    pub idle: Duration,
    /// How long a request may take to arrive, from its first byte.
    pub frame: Duration,
}

/// Defaults for new topics.
#[derive(Clone, Debug)]
pub struct TopicDefaults {
    /// Whether a Metadata request creates a topic that does not exist.
    pub auto_create: bool,
    /// The number of partitions.
    pub partitions: i32,
    /// The number of replicas; `None` is the lower of 3 and the number of brokers.
    pub replication_factor: Option<i16>,
}

/// What the operator has set for transactions.
#[derive(Clone, Copy, Debug)]
pub struct TransactionRules {
    /// The feature `transaction.version`, which tells clients the protocol to use.
    pub version: i16,
    /// The longest timeout that a producer may ask for.
    pub timeout_max_ms: i32,
    /// Whether the leader of a partition asks the coordinator before it takes records of a V1 transaction.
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

/// Raises the cluster's level (the feature `ottla.version`).
pub trait Upgrade: Send + Sync + 'static {
    /// Raises the level to `to`, or only says whether that is possible. The error is for people.
    fn upgrade(&self, to: Level, only_ask: bool) -> BoxFuture<'_, Result<(), String>>;
}

/// What all request handlers share.
pub struct Context {
    /// This broker.
    pub broker: BrokerId,
    /// The cluster's id.
    pub cluster_id: String,
    /// The host that clients are told to connect to.
    pub advertised_host: String,
    /// The port that clients are told to connect to.
    pub advertised_port: i32,
    /// This broker's listeners; the host and port above are those of the first.
    pub listeners: Vec<Arc<OpenListener>>,
    /// What tells who a client is.
    pub security: Arc<Security>,
    /// The rack that clients are told for this broker.
    pub rack: Option<String>,
    /// The cluster's controller.
    pub controller: Arc<ControllerHandle>,
    /// The node that knows the other brokers.
    pub node: Arc<Node>,
    /// Raises the cluster's level.
    pub upgrade: Arc<dyn Upgrade>,
    /// The partitions that this broker holds.
    pub replicas: Arc<ReplicaSet>,
    /// The group coordinators on this broker.
    pub coordinators: Arc<GroupCoordinators>,
    /// The transaction coordinators on this broker.
    pub transactions: Arc<Transactions>,
    /// What the operator has set for transactions.
    pub transaction_rules: TransactionRules,
    /// Defaults for new topics.
    pub topics: TopicDefaults,
    /// Whether the seeds have joined, which the default replication factor waits for.
    pub formation: Arc<Formation>,
    /// The operator's limits on how fast replicas move.
    pub throttle: Throttle,
    /// The broker configs that do not change while it runs.
    pub broker_configs: Vec<BrokerConfig>,
    /// The data directory's path, for people.
    pub data_dir: String,
    /// Draws the ids of new topics.
    pub random: Mutex<StdRng>,
    /// The listener's limits.
    pub limits: Limits,
    /// The memory for requests in flight.
    pub request_memory: RequestMemory,
    /// The fetch sessions.
    pub sessions: Sessions,
    /// The disk, for reads that have to wait for the device.
    pub disk: Arc<dyn Disk>,
    /// The time of day.
    pub clock: Arc<dyn Clock>,
    /// When warnings about incompatible clients were logged last.
    pub incompatible: LogLimiter,
    /// The broker's metrics.
    pub metrics: Arc<Metrics>,
}

impl Context {
    /// Returns an id for a new topic: a random version-4 UUID, never one of the reserved ones.
    #[must_use]
    pub fn draw_topic_id(&self) -> TopicId {
        let bytes = self.random.lock().random();
        TopicId(uuid::Builder::from_random_bytes(bytes).into_uuid().into_bytes())
    }

    /// Returns a random start for the placement of partitions.
    #[must_use]
    pub fn draw_start(&self) -> u32 {
        self.random.lock().random()
    }

    /// Returns this broker's defaults for topic configs.
    #[must_use]
    pub fn broker_values<'a>(&'a self, controller: &'a Controller) -> BrokerValues<'a> {
        self.controller.broker_values(controller)
    }
}
