//! Collects the cluster metrics on each scrape of `/metrics`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_base::ids::{BrokerId, PartitionId, ReplicaId};
use ottla_controller::ControllerHandle;
use ottla_metrics::{ClusterStats, Metrics, ReplicationLag};
use ottla_raft::Node;
use ottla_raft::node::cluster_clock::ClusterClock;
use ottla_replica::ReplicaSet;
use ottla_server::cluster_health::has_controller_rack_violation;
use ottla_server::scan_cache::{PartitionsVersion, ScanCache, Scanned};
use ottla_state::metadata::ClusterMetadata;

use crate::partition_scan::{PartitionScan, SLICE_PARTITIONS};

/// Scrapes probe the disk this often, so that the alerts notice an idle disk that has stalled.
const DISK_PROBE_INTERVAL: Duration = Duration::from_secs(30);

fn count(of: usize) -> u64 {
    u64::try_from(of).expect("a count fits in u64")
}

/// Counts brokers, leaders and replicas.
pub(super) struct ClusterMetricsCollector {
    pub(super) node: Arc<Node>,
    pub(super) controller: Arc<ControllerHandle>,
    pub(super) replicas: Arc<ReplicaSet>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) partitions: ScanCache<ClusterStats>,
    pub(super) schema_memory: ottla_schema_budget::MemoryBudget,
}

impl ClusterMetricsCollector {
    pub(super) async fn count(&self) {
        self.count_health();
        let node = &self.node;
        let shards = node.peers().shard_busy_times();
        self.metrics.contention.update(shards);
        let (usage, shown) = (self.schema_memory.usage(), &self.metrics.schema_memory);
        shown.show_use(usage.cached_bytes, usage.reserved_bytes);
        shown.show_refusals(usage.busy_refusals, usage.size_refusals);
        let (brokers, topics, partitions) = self.controller.read(|controller| {
            let brokers: Vec<BrokerId> = controller.brokers().map(|(id, _)| id).collect();
            (
                brokers,
                controller.topic_count(),
                controller.partition_count(),
            )
        });
        let (schemas, http) = (
            self.controller.read(|it| Arc::clone(it.schemas())),
            &self.metrics.http,
        );
        for (gauge, count) in [
            (&http.schema_subjects, schemas.subject_count()),
            (&http.schema_versions, schemas.version_count()),
            (&http.schema_bytes, schemas.size_bytes()),
        ] {
            gauge.set(count.try_into().unwrap_or(i64::MAX));
        }
        let reachable = self.reachable();
        let version = || PartitionsVersion::of(node, &self.controller, &self.replicas);
        let scanned = self.partitions.get(version, self.scan()).await;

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
            ..*scanned
        });
    }

    fn count_health(&self) {
        let (node, gauges) = (&self.node, &self.metrics.health);
        node.probe_disk(DISK_PROBE_INTERVAL);
        let skew = node.clock().and_then(ClusterClock::skew_ms);
        gauges.clock_skew_seconds.set(skew.unwrap_or(0) / 1000);
        let missing = self.controller.read(|it| it.missing_count(node.me()));
        let racks = self.controller.read(ClusterMetadata::rack_violations);
        let has_violation = has_controller_rack_violation(&self.controller);
        for (gauge, value) in [
            (&gauges.poor_links, node.poor_links().len()),
            (&gauges.missing_replicas, missing),
            (&gauges.rack_violations, racks.partitions),
            (&gauges.manual_rack_violations, racks.manual),
            (
                &gauges.controller_rack_violation,
                usize::from(has_violation),
            ),
        ] {
            gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        }
    }

    fn reachable(&self) -> BTreeSet<BrokerId> {
        let mut reachable = self.node.alive();
        reachable.insert(self.node.me());
        let is_registered =
            |broker: &BrokerId| self.controller.read(|it| it.broker(*broker).is_some());
        reachable.retain(is_registered);
        reachable
    }

    /// Returns the counts that depend on every partition. All other fields are left at their
    /// defaults.
    async fn scan(&self) -> Scanned<ClusterStats> {
        // A broker with poor links may still complete a quorum, unlike one with a stalled disk.
        let mut writable = self.reachable();
        writable.retain(|broker| !self.node.health(*broker).is_disk_stalled);
        let mut healthy = writable.clone();
        healthy.retain(|broker| self.node.can_write(*broker));
        let mut scanned = self.count_local(&healthy).await;
        scanned.value.partitions_leaderless = count(self.count_leaderless(&writable).await);
        scanned
    }

    async fn count_local(&self, healthy: &BTreeSet<BrokerId>) -> Scanned<ClusterStats> {
        let (mut stats, mut is_stable) = (ClusterStats::default(), true);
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
                    let leader = self.node.leader(id).map(|(broker, _)| broker);
                    stats.leaderless += u64::from(leader.is_none());
                    is_stable &= leader != Some(self.node.me());
                }
            }

            stats.led += count(led.len());
            self.controller.read(|controller| {
                for (id, has_lag) in led {
                    let mut replicas = controller.replicas(id).unwrap_or_default().iter();
                    let has_offline = replicas.any(|it| {
                        !healthy.contains(&it.broker) || controller.is_missing(id, it.broker)
                    });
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
        let value = stats;
        Scanned { value, is_stable }
    }

    /// Returns the number of leaderless partitions in the whole cluster.
    async fn count_leaderless(&self, reachable: &BTreeSet<BrokerId>) -> usize {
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
        .filter(|it| !reachable.contains(&it.broker) || controller.is_missing(id, it.broker))
        .count();
    unreachable > 0 && unreachable * 2 >= voters.count()
}
