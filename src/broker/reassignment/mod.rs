//! Gives groups the members and leaders that the controller decided on.
//!
//! - [`group_members`]: each leader adds and removes members of its own groups, and hands leaderships over.
//! - [`rebalance`]: the controller's leader moves replicas, so that brokers hold about as many.
//! - [`full_disk`]: a broker without space hands its leaderships over.
//! - [`pending_checks`]: which partitions have to be looked at.

pub(super) mod full_disk;
pub(super) mod group_members;
pub(super) mod pending_checks;
pub(super) mod rebalance;

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::Notify;

use crate::config::Config;
use crate::controller::ControllerHandle;
use crate::ids::{BrokerId, PartitionId};
use crate::metrics::Metrics;
use crate::raft::Node;
use crate::replica::ReplicaSet;
use crate::sync::Mutex;

/// What these tasks work with. A broker without others has none of them.
pub(super) struct Reassignment {
    pub(super) broker: BrokerId,
    pub(super) node: Arc<Node>,
    pub(super) controller: Arc<ControllerHandle>,
    pub(super) replicas: Arc<ReplicaSet>,
    pub(super) metrics: Arc<Metrics>,
    /// Whether replicas move by themselves to brokers that hold fewer: `cluster.balance`.
    pub(super) balances: bool,
    /// Partitions that this broker leads since the last look.
    pub(super) elected: Mutex<BTreeSet<PartitionId>>,
    /// Woken when this broker begins to lead a partition whose replicas are moving.
    pub(super) took_over: Notify,
}

impl Reassignment {
    pub(super) fn new(
        node: &Arc<Node>,
        config: &Config,
        controller: &Arc<ControllerHandle>,
        replicas: &Arc<ReplicaSet>,
        metrics: &Arc<Metrics>,
    ) -> Arc<Self> {
        Arc::new(Self {
            broker: config.broker.id,
            node: Arc::clone(node),
            controller: Arc::clone(controller),
            replicas: Arc::clone(replicas),
            metrics: Arc::clone(metrics),
            balances: config.cluster.balance,
            elected: Mutex::default(),
            took_over: Notify::new(),
        })
    }

    /// This broker leads a partition from now on.
    pub(super) fn leads(&self, id: PartitionId) {
        self.elected.lock().insert(id);
        if self.controller.read(|controller| controller.pending_move(id).is_some()) {
            self.took_over.notify_one();
        }
    }
}
