//! Carries out replica reassignments and leadership transfers.
//!
//! - [`group_members`]: each leader adds and removes members of its own Raft groups.
//! - [`leaders`]: returns leaderships to preferred replicas, and transfers them before shutdown.
//! - [`availability`]: tracks how long brokers have been reachable.
//! - [`rebalance`]: the controller leader reassigns replicas to balance them across brokers.
//! - [`full_disk`]: a broker with a full disk transfers its leaderships.
//! - [`pending_checks`]: tracks the partitions whose membership needs to be checked.

pub(super) mod availability;
mod controller_links;
pub(super) mod full_disk;
pub(super) mod group_members;
pub(super) mod leaders;
pub(super) mod pending_checks;
pub(super) mod rebalance;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId};
use ottla_base::sync::Mutex;
use ottla_config::Config;
use ottla_controller::ControllerHandle;
use ottla_log::disk::Disk;
use ottla_metrics::Metrics;
use ottla_raft::Node;
use ottla_replica::ReplicaSet;
use tokio::sync::Notify;

/// The state shared by the reassignment tasks, which do not run on a standalone broker.
pub(super) struct Reassignment {
    pub(super) broker: BrokerId,
    pub(super) node: Arc<Node>,
    pub(super) controller: Arc<ControllerHandle>,
    pub(super) replicas: Arc<ReplicaSet>,
    pub(super) metrics: Arc<Metrics>,
    /// Whether replicas are automatically rebalanced across brokers (`cluster.balance`).
    pub(super) balances: bool,
    /// `cluster.replace_dead_broker_seconds`. Zero means never.
    pub(super) replaces_dead_after: Duration,
    pub(super) disk: Arc<dyn Disk>,
    /// The partitions for which this broker has become leader since the last check.
    pub(super) elected: Mutex<BTreeSet<PartitionId>>,
    /// Notified when this broker becomes the leader of a partition that is being reassigned.
    pub(super) took_over: Notify,
    /// Notified when this broker becomes the leader of any partition.
    pub(super) any_elected: Notify,
}

impl Reassignment {
    pub(super) fn new(
        node: &Arc<Node>,
        config: &Config,
        controller: &Arc<ControllerHandle>,
        replicas: &Arc<ReplicaSet>,
        metrics: &Arc<Metrics>,
        disk: &Arc<dyn Disk>,
    ) -> Arc<Self> {
        Arc::new(Self {
            broker: config.broker.id,
            node: Arc::clone(node),
            controller: Arc::clone(controller),
            replicas: Arc::clone(replicas),
            metrics: Arc::clone(metrics),
            balances: config.cluster.balance,
            replaces_dead_after: Duration::from_secs(
                config.cluster.replace_dead_broker_seconds.into(),
            ),
            disk: Arc::clone(disk),
            elected: Mutex::default(),
            took_over: Notify::new(),
            any_elected: Notify::new(),
        })
    }

    /// Records that this broker has become the leader of a partition.
    pub(super) fn on_elected(&self, id: PartitionId) {
        self.elected.lock().insert(id);
        self.any_elected.notify_one();
        if self
            .controller
            .read(|controller| controller.pending_reassignment(id).is_some())
        {
            self.took_over.notify_one();
        }
    }
}
