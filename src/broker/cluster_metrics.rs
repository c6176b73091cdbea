//! Collects the cluster metrics on each scrape of `/metrics`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, ReplicaId};
use ottla_controller::ControllerHandle;
use ottla_metrics::{ClusterStats, Metrics, ReplicationLag};
use ottla_raft::Node;
use ottla_replica::ReplicaSet;
use ottla_state::metadata::ClusterMetadata;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::partition_scan::{PartitionScan, SLICE_PARTITIONS};

/// Up to this many partitions, every scrape counts the cluster's leaderless partitions.
const ALWAYS_SCANNED_MAX: u32 = 10_000;
/// How long a count of zero leaderless partitions is reused, per partition in the cluster. This
/// caps the share of CPU time that scans take. Any other count is reused for a tenth as long.
const REUSE_PER_PARTITION: Duration = Duration::from_micros(100);

fn count(of: usize) -> u64 {
    u64::try_from(of).expect("a count fits in u64")
}

/// Counts brokers, leaders and replicas.
pub(super) struct ClusterMetricsCollector {
    pub(super) node: Arc<Node>,
    pub(super) controller: Arc<ControllerHandle>,
    pub(super) replicas: Arc<ReplicaSet>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) last_scan: Mutex<Option<LeaderlessCount>>,
}

/// The result of a scan of all partitions in the cluster.
pub(super) struct LeaderlessCount {
    at: Instant,
    partitions: usize,
    reachable: BTreeSet<BrokerId>,
    leaderless: usize,
}

impl LeaderlessCount {
    fn is_reusable(&self, partitions: usize, reachable: &BTreeSet<BrokerId>, now: Instant) -> bool {
        let size = u32::try_from(partitions).unwrap_or(u32::MAX);
        let lifetime = REUSE_PER_PARTITION * size / if self.leaderless == 0 { 1 } else { 10 };
        size > ALWAYS_SCANNED_MAX
            && (self.partitions, &self.reachable) == (partitions, reachable)
            && now < self.at + lifetime
    }
}

impl ClusterMetricsCollector {
    pub(super) async fn count(&self) {
        let node = &self.node;
        let (brokers, topics, partitions) = self.controller.read(|controller| {
            let brokers: Vec<BrokerId> = controller.brokers().map(|(id, _)| id).collect();
            (
                brokers,
                controller.topic_count(),
                controller.partition_count(),
            )
        });
        let mut reachable: BTreeSet<BrokerId> = brokers.iter().copied().collect();
        reachable.retain(|broker| node.is_alive(*broker));
        let local = self.count_local(&reachable).await;
        let leaderless = self.count_leaderless(partitions, &reachable).await;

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
        let peers = brokers
            .iter()
            .filter(|broker| **broker != node.me())
            .map(|broker| (broker.0, reachable.contains(broker)));

        self.metrics.show_cluster(ClusterStats {
            peers: peers.collect(),
            brokers: count(brokers.len()),
            brokers_heard: count(reachable.len()),
            is_controller: self.controller.leads(),
            lag: lag.collect(),
            suspicions,
            elections,
            topics: count(topics),
            partitions: count(partitions),
            partitions_leaderless: count(leaderless),
            ..local
        });
    }

    /// Returns the counts of this broker's own partitions. All other fields are left at their
    /// defaults.
    async fn count_local(&self, reachable: &BTreeSet<BrokerId>) -> ClusterStats {
        let mut stats = ClusterStats::default();
        let open = self.replicas.open();
        for (nth, slice) in open.chunks(SLICE_PARTITIONS).enumerate() {
            if nth > 0 {
                tokio::task::yield_now().await;
            }
            let mut led = Vec::new();
            for replica in slice {
                let id = replica.id();
                if replica.term().is_some() {
                    led.push((id, !self.node.behind(id).is_empty()));
                } else {
                    stats.leaderless += u64::from(self.node.leader(id).is_none());
                }
            }

            stats.led += count(led.len());
            self.controller.read(|controller| {
                for (id, has_lag) in led {
                    let mut replicas = controller.replicas(id).unwrap_or_default().iter();
                    let has_offline = replicas.any(|it| !reachable.contains(&it.broker));
                    let moving = controller.pending_reassignment(id);
                    let is_adding = moving.is_some_and(|it| !it.adding.is_empty());
                    // Unlike a requested reassignment, a rebuild has no original replicas to roll
                    // back to.
                    let is_rebuilding = moving.is_some_and(|it| {
                        !it.lost_voters.is_empty() || it.original_replicas.is_none() && is_adding
                    });
                    stats.under_replicated += u64::from(is_adding || has_lag || has_offline);
                    stats.moving += u64::from(moving.is_some());
                    stats.rebuilding += u64::from(is_rebuilding);
                }
            });
        }
        stats
    }

    /// Returns the number of leaderless partitions in the whole cluster.
    async fn count_leaderless(&self, partitions: usize, reachable: &BTreeSet<BrokerId>) -> usize {
        let mut last = self.last_scan.lock().await;
        let at = Instant::now();
        if let Some(last) = last
            .as_ref()
            .filter(|it| it.is_reusable(partitions, reachable, at))
        {
            return last.leaderless;
        }

        // A leader keeps claiming a partition after a majority of its voters go offline, although
        // it can no longer serve it.
        let check = |controller: &ClusterMetadata, id, replicas: &[ReplicaId]| {
            (id, lacks_majority(controller, id, replicas, reachable))
        };
        let (mut scan, mut leaderless) = (PartitionScan::default(), 0);
        while let Some(slice) = scan.next_slice(&self.controller, check).await {
            for (id, lacks_majority) in slice {
                leaderless += usize::from(lacks_majority || self.node.leader(id).is_none());
            }
        }
        *last = Some(LeaderlessCount {
            at,
            partitions,
            reachable: reachable.clone(),
            leaderless,
        });
        leaderless
    }
}

fn lacks_majority(
    controller: &ClusterMetadata,
    id: PartitionId,
    replicas: &[ReplicaId],
    reachable: &BTreeSet<BrokerId>,
) -> bool {
    let (adding, removing) = controller
        .pending_reassignment(id)
        .map_or((&[][..], &[][..]), |it| (&it.adding, &it.removing));
    let staying = replicas.iter().filter(|replica| !adding.contains(replica));
    let voters = staying.chain(removing);
    let unreachable = voters
        .clone()
        .filter(|voter| !reachable.contains(&voter.broker))
        .count();
    unreachable > 0 && unreachable * 2 >= voters.count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_unchanged_cluster_reuses_its_count_of_leaderless_partitions() {
        let (at, reachable) = (Instant::now(), BTreeSet::from([BrokerId(1)]));
        let counted = |partitions, leaderless| LeaderlessCount {
            at,
            partitions,
            reachable: reachable.clone(),
            leaderless,
        };
        let after = |seconds| at + Duration::from_secs(seconds);
        assert!(counted(100_000, 0).is_reusable(100_000, &reachable, after(9)));
        assert!(!counted(100_000, 0).is_reusable(100_000, &reachable, after(10)));
        assert!(!counted(100_000, 5).is_reusable(100_000, &reachable, after(1)));
        assert!(!counted(100_000, 0).is_reusable(100_001, &reachable, at));
        assert!(!counted(100_000, 0).is_reusable(100_000, &BTreeSet::new(), at));
        assert!(!counted(10_000, 0).is_reusable(10_000, &reachable, at));
    }
}
