//! Evaluates the health of a cluster from the state that its brokers report.

use std::collections::{BTreeMap, BTreeSet};

use ottla_base::list::abbreviated;
use ottla_base::printable::shown;
use ottla_protocol::messages::{DescribeClusterResponse, OttlaDescribeHealthResponse};
use ottla_protocol::value::Text;
use ottla_state::metadata::names::is_internal;
use serde_json::{Value, json};

use crate::cluster_version::ClusterVersions;
use crate::rack_spread::RackSpread;
use crate::storage_status::{StorageStatus, restorable_text};

/// The state of a partition, as reported by a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The leader's broker id, or -1 if the partition has no leader.
    pub leader: i32,
    /// The brokers that hold a replica.
    pub replicas: Vec<i32>,
    /// The brokers whose replicas are in sync.
    pub in_sync: Vec<i32>,
    /// The brokers whose replicas are offline.
    pub offline: Vec<i32>,
    /// The lag of each out-of-sync replica in offsets, by broker id. Replicas whose lag is unknown
    /// are omitted.
    pub lag: BTreeMap<i32, i64>,
}

/// An ongoing partition reassignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The brokers that gain a replica.
    pub adding: Vec<i32>,
    /// The brokers that lose a replica.
    pub removing: Vec<i32>,
}

/// The ongoing reassignments and broker drains of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReassignmentState {
    /// The ongoing reassignments.
    pub under_way: Vec<Reassignment>,
    /// The brokers that are marked for draining.
    pub drained: Vec<i32>,
}

/// The state of a broker and its partition counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Broker {
    /// The advertised client address, or `None` if the cluster does not list the broker.
    pub address: Option<String>,
    /// The broker's rack, if known.
    pub rack: Option<String>,
    /// Whether the broker is listed by the cluster and is not fenced.
    pub is_up: bool,
    /// Why this client got no response from the broker, although the cluster lists it as up.
    pub probe_error: Option<String>,
    /// Whether the broker is marked for draining. It may still hold replicas.
    pub is_drained: bool,
    /// Whether the broker's disk is reported as full.
    pub is_disk_full: bool,
    /// Whether the broker's disk has stalled.
    pub is_disk_stalled: bool,
    /// Whether most of the broker's links to other brokers are poor.
    pub has_poor_links: bool,
    /// The number of partitions that the broker leads.
    pub leaders: usize,
    /// The number of replicas that the broker holds.
    pub replicas: usize,
}

impl Broker {
    /// Returns whether the broker is up, but this client cannot reach it.
    pub fn is_unreachable(&self) -> bool {
        self.probe_error.is_some()
    }

    /// Returns short names for what is wrong with the broker's disk and links.
    pub fn conditions(&self) -> Vec<&'static str> {
        let all = [
            self.is_disk_stalled.then_some("disk stalled"),
            self.has_poor_links.then_some("poor links"),
            self.is_disk_full.then_some("disk full"),
        ];
        all.into_iter().flatten().collect()
    }

    fn problems(&self, id: i32) -> Vec<String> {
        let conditions = self.conditions().into_iter();
        let mut problems: Vec<_> = conditions
            .map(|it| format!("{it} on broker {id}"))
            .collect();
        if self.is_unreachable() {
            let leads = match self.leaders {
                0 => String::new(),
                1 => ", the leader of 1 partition,".to_owned(),
                count => format!(", the leader of {count} partitions,"),
            };
            problems.push(format!(
                "broker {id}{leads} is unreachable from this client"
            ));
        }
        problems
    }
}

/// The state of a cluster and its health problems.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    /// The cluster id.
    pub cluster_id: String,
    /// `None` if no controller is known.
    pub controller: Option<i32>,
    /// The brokers by id, including unlisted brokers that hold replicas.
    pub brokers: BTreeMap<i32, Broker>,
    /// The number of topics.
    pub topics: usize,
    /// The number of partitions across all topics.
    pub partitions: usize,
    /// How many of the topics and of the partitions are internal, or zeros if they were not counted.
    pub internal: (usize, usize),
    /// Partitions that have no leader, or whose leader is offline.
    pub leaderless: Vec<Partition>,
    /// Partitions that have a leader and at least one offline or lagging replica.
    pub under_replicated: Vec<Partition>,
    /// The ongoing reassignments.
    pub moving: Vec<Reassignment>,
    /// Topics with two replicas, which reject writes while either broker is offline.
    two_replicas: BTreeSet<String>,
    /// The current and newest supported cluster version, or `None` if the cluster does not report
    /// them.
    pub levels: Option<ClusterVersions>,
    /// The newest cluster version that each probed broker supports.
    pub(crate) newest_versions: BTreeSet<i16>,
    /// The status of the object store, if there is one and it was fetched. It does not affect
    /// [`Health::is_healthy`], which rolling restarts wait for.
    pub storage: Option<StorageStatus>,
    /// The warnings about queues, if they were fetched.
    pub(crate) queue_warnings: Vec<String>,
    /// Whether the queried broker is out of contact with the controller leader.
    pub is_stale: bool,
    /// The poor links that no broker's own problem explains, each with the lower id first.
    poor_links: BTreeSet<(i32, i32)>,
    /// The brokers that say that they cannot take a write.
    unwritable: BTreeSet<i32>,
    /// The problems and the warnings that brokers report about themselves.
    own_problems: Vec<String>,
    own_warnings: Vec<String>,
    racks: Option<RackSpread>,
}

/// Counts over a set of partitions, and the partitions that may be unhealthy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionSummary {
    /// The number of topics.
    pub topics: usize,
    /// The number of partitions.
    pub partitions: usize,
    /// The number of leaders and the number of replicas on each broker.
    pub brokers: BTreeMap<i32, (usize, usize)>,
    /// The topics with two replicas.
    pub two_replicas: BTreeSet<String>,
    /// At least all partitions that are leaderless or under-replicated.
    pub listed: Vec<Partition>,
    /// The spread over racks, if it is known.
    pub racks: Option<RackSpread>,
}

impl From<Vec<Partition>> for PartitionSummary {
    fn from(all: Vec<Partition>) -> Self {
        let mut brokers: BTreeMap<i32, (usize, usize)> = BTreeMap::new();
        for partition in &all {
            for replica in &partition.replicas {
                brokers.entry(*replica).or_default().1 += 1;
            }
            if partition.leader >= 0 {
                brokers.entry(partition.leader).or_default().0 += 1;
            }
        }
        let topics: BTreeSet<&str> = all.iter().map(|it| it.topic.as_str()).collect();
        let with_two = all.iter().filter(|it| it.replicas.len() == 2);
        Self {
            topics: topics.len(),
            partitions: all.len(),
            brokers,
            two_replicas: with_two.map(|it| it.topic.clone()).collect(),
            listed: all,
            racks: None,
        }
    }
}

impl Health {
    /// Computes the cluster's health from the brokers, partitions and reassignments that a broker
    /// reported.
    pub fn of(
        cluster: &DescribeClusterResponse,
        partitions: impl Into<PartitionSummary>,
        moves: ReassignmentState,
    ) -> Self {
        let summary = partitions.into();
        let mut brokers: BTreeMap<i32, Broker> = BTreeMap::new();
        for broker in &cluster.brokers {
            let rack = broker.rack.as_deref().map(ToOwned::to_owned);
            let (is_there, is_drained) =
                (!broker.is_fenced, moves.drained.contains(&broker.broker_id));
            let address = Some(ottla_client::address(&broker.host, broker.port));
            brokers.insert(
                broker.broker_id,
                Broker {
                    address,
                    rack,
                    is_up: is_there,
                    is_drained,
                    ..Broker::default()
                },
            );
        }
        for (id, (leaders, replicas)) in summary.brokers {
            // A broker that holds replicas but is not listed counts as offline.
            let broker = brokers.entry(id).or_default();
            (broker.leaders, broker.replicas) = (leaders, replicas);
        }

        let mut all = summary.listed;
        // The user's topics come first, so that internal ones do not push them out of a short list.
        all.sort_by_cached_key(|it| (is_internal(&it.topic), it.topic.clone(), it.partition));
        // A replica that a reassignment is still adding does not make the partition
        // under-replicated.
        let adding: BTreeMap<_, _> = moves
            .under_way
            .iter()
            .map(|it| ((it.topic.as_str(), it.partition), &it.adding))
            .collect();
        let is_added = |it: &Partition, broker: &i32| {
            let brokers = adding.get(&(it.topic.as_str(), it.partition));
            brokers.is_some_and(|brokers| brokers.contains(broker))
        };
        let lacks = |it: &Partition| it.missing().any(|broker| !is_added(it, &broker));
        let is_up = |broker: &i32| brokers.get(broker).is_some_and(|it| it.is_up);
        for partition in &mut all {
            // An idle leader keeps its claim without a majority, although it can serve nothing.
            let voters = (partition.replicas.iter()).filter(|it| !is_added(partition, it));
            let lost = (voters.clone()).filter(|it| !is_up(it) || partition.offline.contains(it));
            if 2 * lost.count() >= voters.count().max(1) {
                partition.leader = -1;
            }
        }
        let (led, leaderless): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| is_up(&it.leader));

        Self {
            cluster_id: cluster.cluster_id.to_string(),
            controller: (cluster.controller_id >= 0).then_some(cluster.controller_id),
            brokers,
            topics: summary.topics,
            partitions: summary.partitions,
            internal: (0, 0),
            leaderless,
            under_replicated: led.into_iter().filter(lacks).collect(),
            moving: moves.under_way,
            two_replicas: summary.two_replicas,
            levels: None,
            newest_versions: BTreeSet::new(),
            storage: None,
            queue_warnings: Vec::new(),
            is_stale: cluster.controller_id < 0,
            poor_links: BTreeSet::new(),
            unwritable: BTreeSet::new(),
            own_problems: Vec::new(),
            own_warnings: Vec::new(),
            racks: summary.racks,
        }
    }

    /// Adds what the brokers report about disks and links. A broker's own report is the newest, so
    /// the others count only without it.
    pub(crate) fn merge_reports(&mut self, reports: &[OttlaDescribeHealthResponse]) {
        for (id, broker) in &mut self.brokers {
            let own = reports.iter().find(|it| it.broker_id == *id);
            for report in own.map_or(reports, std::slice::from_ref) {
                broker.is_disk_stalled |= report.brokers_with_stalled_disk.contains(id);
                broker.has_poor_links |= report.brokers_with_poor_links.contains(id);
            }
        }
        for report in reports {
            let text = |it: &Text| shown(it).to_string();
            self.own_problems.extend(report.problems.iter().map(text));
            self.own_warnings.extend(report.warnings.iter().map(text));
            let is_unwritable = report.unwritable_brokers.contains(&report.broker_id);
            self.unwritable
                .extend(is_unwritable.then_some(report.broker_id));
        }
        let sound = self.brokers_where(|it| it.is_up && !it.is_unreachable() && !it.has_poor_links);
        for report in reports.iter().filter(|it| sound.contains(&it.broker_id)) {
            let id = report.broker_id;
            let peers = report.poor_links.iter().filter(|peer| sound.contains(peer));
            self.poor_links
                .extend(peers.map(|peer| (id.min(*peer), id.max(*peer))));
        }
    }

    fn brokers_where(&self, test: fn(&Broker) -> bool) -> Vec<i32> {
        let found = self.brokers.iter().filter(|(_, broker)| test(broker));
        found.map(|(id, _)| *id).collect()
    }

    /// Returns the brokers that can be expected to respond to any request promptly.
    pub fn responsive_brokers(&self) -> Vec<i32> {
        self.brokers_where(|it| it.is_up && !it.is_unreachable() && !it.is_disk_stalled)
    }

    /// Says what the report cannot know, if anything.
    pub fn caveat(&self) -> Option<&'static str> {
        if self.is_stale {
            return Some(
                "this report is incomplete: the queried broker has no contact with a controller, \
                 so more brokers and partitions may be offline, and reassignments are unknown",
            );
        }
        self.brokers.values().any(Broker::is_unreachable).then_some(
            "this report is incomplete: it is unknown whether unreachable brokers serve other \
             clients; check that they run, and their advertised addresses",
        )
    }

    /// Returns the caveat, advice and rack warnings. They do not affect [`Health::is_healthy`].
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.caveat().map(str::to_owned));
        let poor = self.brokers_where(|it| it.has_poor_links);
        if poor.len() > 1 && poor == self.brokers_where(|it| it.is_up) {
            let text = "all brokers have poor links; if the network's round trips are long, raise \
                        `cluster.failure_timeout_ms`";
            warnings.push(text.to_owned());
        }
        warnings.extend(self.racks.into_iter().flat_map(RackSpread::warnings));
        warnings.extend_from_slice(&self.queue_warnings);
        warnings.extend_from_slice(&self.own_warnings);
        warnings
    }

    /// Returns a warning that names at most `limit` topics with two replicas. Such topics do not
    /// make the cluster unhealthy.
    pub fn warning(&self, limit: usize) -> Option<String> {
        let number = self.two_replicas.len();
        let named = abbreviated(&self.two_replicas, limit);
        (number > 0).then(|| {
            format!(
                "Two replicas: {number} of {} topics reject writes while either broker is \
                 offline; three replicas tolerate one failure. Run `ottla partition reassign TOPIC \
                 --replication-factor 3`, and set topics.round_up_replication_factor for new \
                 topics\n{named}\n",
                self.topics
            )
        })
    }

    /// Returns the number of replicas on a broker, or 0 if the broker is unknown.
    pub fn replicas_on(&self, broker: i32) -> usize {
        self.brokers
            .get(&broker)
            .map_or(0, |broker| broker.replicas)
    }

    /// Returns whether the cluster has no problems.
    pub fn is_healthy(&self) -> bool {
        self.problems().is_empty()
    }

    /// Returns whether the object store has a problem or an overdue upload.
    pub fn has_failing_backups(&self) -> bool {
        self.storage.as_ref().is_some_and(|it| !it.is_up_to_date())
    }

    /// Returns the cluster's problems, most severe first.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if self.controller.is_none() {
            problems.push("no active controller".to_owned());
        } else if self.is_stale {
            problems.push("the controller does not respond".to_owned());
        }
        let mut count = |number: usize, one: &str, many: &str| match number {
            0 => {}
            1 => problems.push(format!("1 {one}")),
            _ => problems.push(format!("{number} {many}")),
        };
        count(
            self.leaderless.len(),
            "partition without a leader",
            "partitions without a leader",
        );
        count(
            self.under_replicated.len(),
            "partition under-replicated",
            "partitions under-replicated",
        );
        let away = self.brokers.values().filter(|broker| !broker.is_up).count();
        count(away, "broker is offline", "brokers are offline");
        problems.extend(self.brokers.iter().flat_map(|(id, it)| it.problems(*id)));
        // A broker counts its disk as full until it has regained a margin.
        let unexplained = self.brokers_where(|it| it.conditions().is_empty());
        let unwritable = unexplained.iter().filter(|id| self.unwritable.contains(id));
        problems.extend(unwritable.map(|id| format!("disk nearly full on broker {id}")));
        problems.extend_from_slice(&self.own_problems);
        let links = self.poor_links.iter();
        problems.extend(links.map(|(a, b)| format!("poor link between brokers {a} and {b}")));
        problems
    }

    /// Returns the summary lines that are printed above the broker table.
    pub fn summary(&self) -> String {
        let problems = self.problems();
        let health = if problems.is_empty() {
            "healthy".to_owned()
        } else {
            format!("NOT HEALTHY: {}", problems.join("; "))
        };
        let controller = self
            .controller
            .map_or_else(|| "none".to_owned(), |id| format!("broker {id}"));
        let count = |all: usize, internal: usize| match internal {
            0 => all.to_string(),
            _ => format!("{} (and {internal} internal)", all.saturating_sub(internal)),
        };
        let cluster_id = &self.cluster_id;
        let topics = count(self.topics, self.internal.0);
        let partitions = count(self.partitions, self.internal.1);
        let level = match self.levels {
            None => String::new(),
            Some(ClusterVersions { now, .. }) if self.newest_versions.len() > 1 => {
                format!("Version     cluster version {now} (the brokers run different releases)\n")
            }
            Some(ClusterVersions { now, newest }) if now < newest => {
                format!(
                    "Version     cluster version {now} (`ottla cluster upgrade --apply` \
                     irreversibly raises it to {newest})\n"
                )
            }
            Some(ClusterVersions { now, .. }) => {
                format!("Version     cluster version {now} (up to date)\n")
            }
        };
        let mut storage = String::new();
        if let Some(status) = &self.storage {
            storage += &format!("Storage     {}\n", status.line());
            if !status.brokers.is_empty() {
                storage += &format!("Backup      {}\n", restorable_text(status.restorable_ms()));
            }
        }
        let mut warnings = String::new();
        for warning in self.warnings() {
            warnings += &format!("Warning     {warning}\n");
        }
        format!(
            "Cluster     {cluster_id}\n{level}Controller  {controller}\nTopics      \
             {topics}\nPartitions  {partitions}\n{storage}Health      {health}\n{warnings}\n"
        )
    }

    /// Returns a table row for each broker: id, address, rack, leader count, replica count and
    /// state.
    pub fn broker_rows(&self) -> Vec<[String; 6]> {
        let or_none = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
        let row = |(id, broker): (&i32, &Broker)| {
            let mut state = vec![match (broker.is_up, broker.is_unreachable()) {
                (true, true) => "unreachable",
                (true, false) => "up",
                (false, _) => "offline",
            }];
            state.extend(broker.conditions());
            if broker.is_drained {
                state.push(if broker.replicas == 0 {
                    "drained"
                } else {
                    "draining"
                });
            }
            let (leaders, replicas) = (broker.leaders.to_string(), broker.replicas.to_string());
            [
                id.to_string(),
                or_none(&broker.address),
                or_none(&broker.rack),
                leaders,
                replicas,
                state.join(", "),
            ]
        };
        self.brokers.iter().map(row).collect()
    }

    /// Returns the health report as JSON, with at most `limit` entries in each list of partitions
    /// or topics.
    pub fn json(&self, limit: usize) -> Value {
        let broker = |(id, broker): (&i32, &Broker)| {
            json!({"broker": id, "address": broker.address, "rack": broker.rack, "is_up": broker.is_up,
                   "is_drained": broker.is_drained, "leaders": broker.leaders, "replicas": broker.replicas})
        };
        let list = |all: &[Partition]| {
            all.iter()
                .take(limit)
                .map(Partition::json)
                .collect::<Vec<_>>()
        };
        let full = self.brokers_where(|it| it.is_disk_full);
        let mut report = json!({"cluster_id": self.cluster_id, "healthy": self.is_healthy(), "problems": self.problems(),
               "brokers_with_full_disk": full,
               "cluster_version": self.levels.map(|levels| levels.now), "controller": self.controller, "brokers": self.brokers.iter().map(broker).collect::<Vec<_>>(),
               "topics": self.topics, "partitions": self.partitions,
               "leaderless_partitions": self.leaderless.len(), "leaderless": list(&self.leaderless),
               "under_replicated_partitions": self.under_replicated.len(),
               "under_replicated": list(&self.under_replicated),
               "two_replica_topics": self.two_replicas.len(),
               "two_replicas": self.two_replicas.iter().take(limit).collect::<Vec<_>>(),
               "reassigning_partitions": self.moving.len(),
               "reassignments": self.moving.iter().take(limit).map(Reassignment::json).collect::<Vec<_>>()});
        report["brokers_with_stalled_disk"] = self.brokers_where(|it| it.is_disk_stalled).into();
        report["brokers_with_poor_links"] = self.brokers_where(|it| it.has_poor_links).into();
        report["unreachable_brokers"] = self.brokers_where(Broker::is_unreachable).into();
        report["poor_links"] = json!(self.poor_links);
        report["rack_spread"] = self.racks.map_or(Value::Null, RackSpread::json);
        report["is_complete"] = self.caveat().is_none().into();
        report["warnings"] = self.warnings().into();
        if let Some(storage) = &self.storage {
            report["storage"] = storage.json();
        }
        report
    }
}

impl Reassignment {
    /// Returns a table row: topic, partition, and the brokers that gain and lose a replica.
    pub fn row(&self) -> [String; 4] {
        let list = |brokers: &[i32]| match brokers {
            [] => "-".to_owned(),
            _ => brokers
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(","),
        };
        [
            self.topic.clone(),
            self.partition.to_string(),
            list(&self.adding),
            list(&self.removing),
        ]
    }

    fn json(&self) -> Value {
        json!({"topic": self.topic, "partition": self.partition, "adding": self.adding, "removing": self.removing})
    }
}

impl Partition {
    /// Returns the brokers whose replicas are offline or out of sync.
    pub fn missing(&self) -> impl Iterator<Item = i32> {
        let is_missing =
            |broker: &&i32| !self.in_sync.contains(broker) || self.offline.contains(broker);
        self.replicas.iter().filter(is_missing).copied()
    }

    /// Returns a table row: topic, partition, leader, replicas, in-sync replicas and missing
    /// replicas.
    pub fn row(&self) -> [String; 6] {
        let list = |brokers: &[i32]| {
            brokers
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(",")
        };
        let leader = if self.leader < 0 {
            "-".to_owned()
        } else {
            self.leader.to_string()
        };
        let missing = self.missing().map(|broker| match self.lag.get(&broker) {
            _ if self.offline.contains(&broker) => format!("{broker} offline"),
            Some(offsets) => format!("{broker} behind by {offsets}"),
            None => format!("{broker} behind"),
        });
        let missing = missing.collect::<Vec<_>>().join(", ");
        [
            self.topic.clone(),
            self.partition.to_string(),
            leader,
            list(&self.replicas),
            list(&self.in_sync),
            missing,
        ]
    }

    fn json(&self) -> Value {
        json!({"topic": self.topic, "partition": self.partition, "leader": self.leader, "replicas": self.replicas,
               "in_sync": self.in_sync, "offline": self.offline, "lag": self.lag})
    }
}

#[cfg(test)]
mod tests;
