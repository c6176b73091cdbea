//! The two clusters, and what their clients have observed.

use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use ottla_base::ids::BrokerId;
use ottla_config::HostPort;
use ottla_link::SourceProfile;
use tokio::time::{Instant, sleep};

use super::client::Entry;
use crate::cluster::fleet::{Fleet, FleetPlan};
use crate::cluster::sim_cluster::{CLUSTER_PORT, host};
use crate::history::Position;
use crate::sim_broker::PORT;
use crate::transactions::context::Context;

pub const SOURCE: Range<usize> = 0..3;
pub const TARGET: Range<usize> = 3..6;
pub const TOPIC: &str = "mirrored";
const WAIT_MAX: Duration = Duration::from_secs(60);

fn other_cluster(broker: usize) -> Range<usize> {
    if SOURCE.contains(&broker) {
        TARGET
    } else {
        SOURCE
    }
}

#[derive(Default)]
pub struct Model {
    pub partitions: i32,
    /// Whether each value may be visible. A record's value is its index here.
    pub is_committed: Vec<bool>,
    pub acked: BTreeMap<Position, usize>,
    /// What consumers have read, in either cluster.
    pub seen: BTreeMap<Position, Entry>,
    /// The offsets up to which the source was asked to delete records.
    pub trimmed: BTreeMap<i32, i64>,
    /// The highest end offsets that the mirror has reported.
    pub mirrored: BTreeMap<i32, i64>,
    /// Whether the source may have deleted records before they were mirrored.
    pub may_be_incomplete: bool,
    /// What the source has acknowledged, but a failover may leave behind.
    pub stranded: BTreeMap<Position, usize>,
    /// The offsets that a failover has skipped.
    pub gaps: BTreeMap<i32, Range<i64>>,
    /// The values whose transactions were open in the mirror when it failed over.
    pub force_aborted: BTreeSet<usize>,
}

impl Model {
    /// Returns the offset after a partition's last acknowledged record.
    pub fn acked_end(&self, partition: i32) -> i64 {
        let mut acked = self.acked.range((partition, 0)..(partition + 1, 0));
        acked.next_back().map_or(0, |((_, offset), _)| offset + 1)
    }

    pub fn trimmed(&self, partition: i32) -> i64 {
        self.trimmed.get(&partition).copied().unwrap_or(0)
    }
}

pub struct World {
    pub seed: u64,
    pub fleet: Rc<Fleet>,
    pub source: Context,
    pub target: Context,
    pub target_brokers: Range<usize>,
    model: Rc<RefCell<Model>>,
}

impl World {
    /// Starts both clusters, which have the same broker ids.
    pub async fn start(fleet: Fleet, plan: FleetPlan) -> Self {
        for (id, broker) in (1..).zip(&fleet.cluster.brokers[TARGET]) {
            broker.adjust(move |config| {
                config.broker.id = BrokerId(id);
                config.cluster.seeds = TARGET
                    .map(|it| HostPort::new(&host(it), CLUSTER_PORT))
                    .collect();
            });
        }
        for (index, broker) in fleet.cluster.brokers.iter().enumerate() {
            let bootstrap = other_cluster(index)
                .map(|it| format!("{}:{PORT}", host(it)))
                .collect();
            broker.set_link_source(SourceProfile {
                bootstrap,
                ..Default::default()
            });
        }
        Self::of_clusters(fleet, plan, TARGET).await
    }

    /// Starts the brokers. A world with one cluster has the source as its target.
    pub async fn of_clusters(fleet: Fleet, plan: FleetPlan, target: Range<usize>) -> Self {
        fleet.run_brokers(target.end).await;
        let side = |brokers, seed| {
            let mut side = Context::new(
                &fleet.cluster.with_members(brokers),
                seed,
                &[("segment.ms", "3000")],
            );
            side.clients.patience = plan.patience;
            side
        };
        Self {
            seed: plan.seed,
            source: side(SOURCE, plan.seed),
            target: side(target.clone(), !plan.seed),
            target_brokers: target,
            fleet: Rc::new(fleet),
            model: Rc::default(),
        }
    }

    /// Returns the same world, in which the source and the target have swapped roles.
    pub fn reversed(&self) -> Self {
        Self {
            seed: self.seed,
            fleet: Rc::clone(&self.fleet),
            source: self.target.clone(),
            target: self.source.clone(),
            target_brokers: other_cluster(self.target_brokers.start),
            model: Rc::clone(&self.model),
        }
    }

    pub fn model(&self) -> RefMut<'_, Model> {
        self.model.borrow_mut()
    }

    pub fn partitions(&self) -> Range<i32> {
        0..self.model().partitions
    }

    /// Returns a random element.
    pub fn pick<T>(&self, from: impl IntoIterator<Item = T>) -> T {
        let mut all = Vec::from_iter(from);
        all.swap_remove(
            self.source
                .draw(all.len() as u64)
                .try_into()
                .expect("small"),
        )
    }

    /// Sleeps for a random number of milliseconds.
    pub async fn sleep(&self, millis: Range<u64>) {
        let millis = millis.start + self.source.draw(millis.end - millis.start);
        sleep(Duration::from_millis(millis)).await;
    }

    /// Creates a topic at the source.
    pub async fn create_topic(&self, topic: &'static str, partitions: i32) {
        let mut clients = self.source.clients.clone();
        (clients.topic, clients.partitions) = (topic, partitions);
        clients.create_topic(&mut self.source.draw(u64::MAX)).await;
        if topic == TOPIC {
            self.model().partitions = partitions;
        }
    }

    /// Polls until `holds` returns true. After a timeout, it reports `violation` with the status.
    pub async fn until(&self, violation: &str, mut holds: impl AsyncFnMut() -> bool) {
        let began = Instant::now();
        while !Box::pin(holds()).await {
            assert!(
                began.elapsed() < WAIT_MAX,
                "{violation}: {:?}",
                self.describe().await
            );
            self.sleep(300..600).await;
        }
    }

    /// Returns a hash of the clients' traffic and the disks' operations.
    pub fn hash(&self) -> u64 {
        let wires = [&self.source, &self.target].map(|it| it.clients.history.lock().wire_hash());
        let disks = self
            .fleet
            .cluster
            .brokers
            .iter()
            .map(|it| it.disk().trace_hash());
        disks
            .chain(wires)
            .fold(0, |hash, it| hash.rotate_left(1) ^ it)
    }
}
