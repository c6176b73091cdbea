//! Collects the cluster metrics on each scrape of `/metrics`.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_base::ids::{BrokerId, PartitionId, PartitionIndex};
use ottla_controller::ControllerHandle;
use ottla_metrics::{ClusterStats, Metrics, ReplicationLag};
use ottla_raft::Node;
use ottla_replica::{Replica, ReplicaSet};
use ottla_state::metadata::ClusterMetadata;

fn count(of: usize) -> u64 {
    u64::try_from(of).expect("a count fits in u64")
}

/// Counts brokers, leaders and replicas.
pub(super) struct ClusterMetricsCollector {
    pub(super) node: Arc<Node>,
    pub(super) controller: Arc<ControllerHandle>,
    pub(super) replicas: Arc<ReplicaSet>,
    pub(super) metrics: Arc<Metrics>,
}

impl ClusterMetricsCollector {
    pub(super) fn count(&self) {
        let node = &self.node;
        let is_reachable = |broker: BrokerId| node.is_alive(broker);
        let brokers: Vec<BrokerId> = self
            .controller
            .read(|controller| controller.brokers().map(|(id, _)| id).collect());
        let open = self.replicas.open();
        let (led, others): (Vec<_>, Vec<_>) =
            open.iter().partition(|replica| replica.term().is_some());
        let leaderless = others
            .iter()
            .filter(|it| node.leader(it.id()).is_none())
            .count();

        let lacks = |replica: &&&Arc<Replica>| {
            let id = replica.id();
            let behind = node.behind(id);
            let (brokers, is_moving) = self.controller.read(|controller| {
                let replicas = controller.replicas(id).unwrap_or_default().iter();
                let brokers: BTreeSet<BrokerId> = replicas.map(|replica| replica.broker).collect();
                (
                    brokers,
                    controller
                        .pending_reassignment(id)
                        .is_some_and(|moving| !moving.adding.is_empty()),
                )
            });
            is_moving
                || !behind.is_empty()
                || brokers.into_iter().any(|broker| !is_reachable(broker))
        };
        let is_moving = |replica: &&&Arc<Replica>| {
            self.controller
                .read(|controller| controller.pending_reassignment(replica.id()).is_some())
        };

        let lag = node
            .lag()
            .into_iter()
            .map(|(broker, (partitions, entries_max))| {
                (
                    broker.0,
                    ReplicationLag {
                        partitions: count(partitions),
                        entries_max,
                    },
                )
            });
        let (suspicions, elections) = node.suspicion_and_election_counts();
        let reachable: BTreeSet<BrokerId> = brokers
            .iter()
            .copied()
            .filter(|broker| is_reachable(*broker))
            .collect();
        let peers = brokers
            .iter()
            .filter(|broker| **broker != node.me())
            .map(|broker| (broker.0, is_reachable(*broker)));

        self.metrics.show_cluster(ClusterStats {
            peers: peers.collect(),
            brokers: count(brokers.len()),
            brokers_heard: count(reachable.len()),
            is_controller: self.controller.leads(),
            led: count(led.len()),
            leaderless: count(leaderless),
            under_replicated: count(led.iter().filter(lacks).count()),
            moving: count(led.iter().filter(is_moving).count()),
            rebuilding: count(
                led.iter()
                    .filter(|replica| self.is_rebuilding(replica.id()))
                    .count(),
            ),
            lag: lag.collect(),
            suspicions,
            elections,
            ..self.count_all_partitions(&reachable)
        });
    }

    /// Returns whether a partition is rebuilding a lost replica. Unlike a requested reassignment, a
    /// rebuild has no original replicas to roll back to.
    fn is_rebuilding(&self, id: PartitionId) -> bool {
        self.controller.read(|controller| {
            controller.pending_reassignment(id).is_some_and(|moving| {
                !moving.lost_voters.is_empty()
                    || (moving.original_replicas.is_none() && !moving.adding.is_empty())
            })
        })
    }

    /// Returns the cluster-wide topic and partition counts. All other fields are left at their
    /// defaults.
    fn count_all_partitions(&self, reachable: &BTreeSet<BrokerId>) -> ClusterStats {
        let (mut figures, mut with_majority) = (ClusterStats::default(), Vec::new());
        self.controller.read(|controller| {
            for topic in controller.topics() {
                figures.topics += 1;
                figures.partitions += count(topic.partitions.len());
                let indexes = (0..).take(topic.partitions.len()).map(PartitionIndex);
                let ids = indexes.map(|partition| PartitionId {
                    topic: topic.id,
                    partition,
                });
                // A leader keeps claiming a partition after a majority of its voters go offline,
                // although it can no longer serve it.
                with_majority.extend(ids.filter(|id| !lacks_majority(controller, *id, reachable)));
            }
        });
        let led = with_majority
            .into_iter()
            .filter(|id| self.node.leader(*id).is_some())
            .count();
        ClusterStats {
            partitions_leaderless: figures.partitions - count(led),
            ..figures
        }
    }
}

fn lacks_majority(
    controller: &ClusterMetadata,
    id: PartitionId,
    reachable: &BTreeSet<BrokerId>,
) -> bool {
    let (adding, removing) = controller
        .pending_reassignment(id)
        .map_or((&[][..], &[][..]), |it| (&it.adding, &it.removing));
    let staying = controller
        .replicas(id)
        .unwrap_or_default()
        .iter()
        .filter(|replica| !adding.contains(replica));
    let voters = staying.chain(removing);
    let unreachable = voters
        .clone()
        .filter(|voter| !reachable.contains(&voter.broker))
        .count();
    unreachable > 0 && unreachable * 2 >= voters.count()
}
