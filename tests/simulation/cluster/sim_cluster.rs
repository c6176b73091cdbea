//! The simulated cluster: its brokers, its links, and the state shared between the clients and the
//! fault injector.

use std::collections::BTreeMap;
use std::future::Future;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ottla_base::ids::BrokerId;
use ottla_broker::Tuning;
use ottla_config::{Config, HostPort};
use ottla_coordinator::CoordinatorFaultHook;
use ottla_state::groups::shard::GroupShard;

use super::fault_injector::FaultInjector;
use super::replicas::Leaders;
use super::schedule::{BROKERS, Fault, Step};
use crate::deterministic_thread;
use crate::network::Links;
use crate::runner::{self, Ended};
use crate::sim_broker::SimBroker;
use crate::switch::Switch;
use crate::tuning::{self, Activity};

/// The inter-broker port.
pub const CLUSTER_PORT: u16 = 9192;
/// The host name of the clients.
pub const CLIENTS: &str = "clients";
/// The maximum age of the last acknowledgment, and of the last Metadata response with a leader, at
/// the end of a step that requires availability.
const SERVED_WITHIN: Duration = Duration::from_secs(2);
/// The highest latency of messages between hosts, unless a fault makes them slower.
pub const LATENCY_MAX: Duration = Duration::from_micros(500);

/// The brokers, and the state shared between the clients and the fault injector.
#[derive(Clone)]
pub struct SimCluster {
    /// Each broker with its disk.
    pub brokers: Arc<Vec<SimBroker>>,
    /// The links between the brokers.
    pub wires: Links,
    /// The network of a large cluster, which replaces turmoil's.
    pub switch: Option<Switch>,
    /// The number of brokers that belong to the cluster now. They come first in `brokers`.
    size: Arc<AtomicUsize>,
    /// The brokers that the clients of this handle use, if there are several clusters.
    only: Option<Range<usize>>,
    begins: Arc<AtomicBool>,
    over: Arc<AtomicBool>,
    /// Whether a step that waits for the clients may begin.
    gate: Arc<AtomicBool>,
    /// The number of completed steps.
    scenes: Arc<AtomicUsize>,
    seen: Arc<Mutex<Seen>>,
}

/// The times at which clients last observed that the cluster was available.
#[derive(Default)]
struct Seen {
    /// The time of the last acknowledgment for each partition.
    acked: BTreeMap<i32, Duration>,
    /// The last time that each broker reported a leader for each partition, if clients poll for
    /// leaders.
    named: BTreeMap<(usize, i32), Duration>,
    broken: Vec<String>,
}

/// A summary of which faults of a schedule took effect.
#[derive(Clone, Debug, Default)]
pub struct FaultReport {
    pub hit: usize,
    /// The faults that had no effect.
    pub missed: Vec<Fault>,
    /// The number of entries that were unsynced at the time of a power cycle.
    pub unsynced: u64,
}

impl FaultReport {
    /// Reclassifies an injected fault as having had no effect.
    pub fn miss(&mut self, act: Fault) {
        self.hit -= 1;
        self.missed.push(act);
    }
}

pub fn host(broker: usize) -> String {
    format!("broker-{}", broker + 1)
}

pub fn cluster_address(broker: usize) -> String {
    format!("{}:{CLUSTER_PORT}", host(broker))
}

fn broker_seed(seed: u64, broker: usize) -> u64 {
    seed.wrapping_mul(0x2545_f491_4f6c_dd1d)
        .wrapping_add(broker as u64)
}

fn configure(config: &mut Config, broker: usize) {
    config.broker.id = BrokerId(i32::try_from(broker + 1).expect("few brokers"));
    config.cluster.listen = HostPort::new("0.0.0.0", CLUSTER_PORT);
    config.cluster.advertise = Some(HostPort::new(&host(broker), CLUSTER_PORT));
    config.cluster.seeds = (0..BROKERS)
        .map(|seed| HostPort::new(&host(seed), CLUSTER_PORT))
        .collect();
}

impl SimCluster {
    /// Creates brokers with empty disks, and the seed's tuning.
    pub fn new(
        seed: u64,
        adjust: fn(&mut Config),
        tamper: Option<Arc<dyn CoordinatorFaultHook<GroupShard>>>,
    ) -> Self {
        let wires = Links::default();
        let broker = |broker: usize| {
            let world = SimBroker::named(&host(broker), broker_seed(seed, broker), wires.clone());
            let adjust = move |config: &mut Config| {
                configure(config, broker);
                adjust(config);
            };
            world.configure(adjust, tamper.clone());
            world.tune(tuning::drawn(seed));
            world
        };
        Self::of((0..BROKERS).map(broker).collect(), wires, None)
    }

    /// Creates `count` brokers with empty disks in `racks` racks, connected by a switch.
    pub fn on_switch(seed: u64, count: usize, racks: usize, switch: &Switch) -> Self {
        let broker = |broker: usize| {
            let world =
                SimBroker::named(&host(broker), broker_seed(seed, broker), Links::default());
            let adjust = move |config: &mut Config| {
                configure(config, broker);
                config.broker.rack = Some(format!("rack-{}", broker % racks));
            };
            world.configure(adjust, None);
            world.plug_in(switch.port(broker));
            world
        };
        let brokers = (0..count).map(broker).collect();
        Self::of(brokers, Links::default(), Some(switch.clone()))
    }

    fn of(brokers: Vec<SimBroker>, wires: Links, switch: Option<Switch>) -> Self {
        Self {
            brokers: Arc::new(brokers),
            wires,
            switch,
            size: Arc::new(AtomicUsize::new(BROKERS)),
            only: None,
            begins: Arc::default(),
            over: Arc::default(),
            gate: Arc::default(),
            scenes: Arc::default(),
            seen: Arc::default(),
        }
    }

    /// Returns the number of brokers that belong to the cluster now.
    pub fn size(&self) -> usize {
        self.size.load(Ordering::Relaxed)
    }

    /// Returns the brokers that clients use.
    pub fn members(&self) -> Range<usize> {
        self.only.clone().unwrap_or(0..self.size())
    }

    /// Returns a handle whose clients use only one broker.
    pub fn with_only(&self, broker: usize) -> Self {
        self.with_members(broker..broker + 1)
    }

    /// Returns a handle whose clients use only these brokers.
    pub fn with_members(&self, brokers: Range<usize>) -> Self {
        Self {
            only: Some(brokers),
            ..self.clone()
        }
    }

    pub fn set_size(&self, size: usize) {
        self.size.store(size, Ordering::Relaxed);
    }

    /// Returns a handle whose [`Self::ends`] stops only the clients that use it.
    pub fn with_own_end(&self) -> Self {
        Self {
            over: Arc::default(),
            ..self.clone()
        }
    }

    pub fn tune(&self, tuning: Tuning) {
        self.brokers.iter().for_each(|broker| broker.tune(tuning));
    }

    /// Returns the activity of all brokers together.
    pub fn activity(&self) -> Activity {
        self.brokers
            .iter()
            .map(SimBroker::activity)
            .fold(Activity::default(), Activity::plus)
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that a client got an acknowledgement from a partition.
    pub fn acked(&self, partition: i32) {
        self.seen()
            .acked
            .insert(partition, turmoil::sim_elapsed().unwrap_or_default());
    }

    /// Records whether a broker reported a leader for a partition in a Metadata response.
    pub fn named(&self, broker: usize, partition: i32, is_named: bool) {
        let mut seen = self.seen();
        let at = seen.named.entry((broker, partition)).or_default();
        if is_named {
            *at = turmoil::sim_elapsed().unwrap_or_default();
        }
    }

    /// Checks that every partition was available at the end of a step that requires availability.
    pub fn check_served(&self, fault_step: usize, now: Duration) {
        let mut guard = self.seen();
        let seen = &mut *guard;
        let within = SERVED_WITHIN.as_secs();
        let late = |at: &Duration| *at + SERVED_WITHIN < now;
        for (partition, _) in seen.acked.iter().filter(|(_, at)| late(at)) {
            let what = format!("nothing of partition {partition} was acknowledged for {within} s");
            seen.broken.push(format!(
                "availability-gap: {what}, at the end of step {fault_step}, though a majority was \
                 up"
            ));
        }
        for ((broker, partition), _) in seen.named.iter().filter(|(_, at)| late(at)) {
            let what = format!(
                "broker {} names no leader of partition {partition} for {within} s",
                broker + 1
            );
            seen.broken.push(format!(
                "leader-hidden: {what}, at the end of step {fault_step}"
            ));
        }
    }

    /// Records a `needless-election` violation: the leaders changed without a reason.
    pub fn has_elected(&self, fault_step: usize, before: &Leaders, now: &Leaders) {
        let what = format!(
            "needless-election: {before:?} led before step {fault_step}, {now:?} afterwards"
        );
        self.seen().broken.push(what);
    }

    /// Returns the violations so far.
    pub fn broken(&self) -> Vec<String> {
        self.seen().broken.clone()
    }

    /// Returns whether the schedule may begin.
    pub fn begins(&self) -> bool {
        self.begins.load(Ordering::Relaxed)
    }

    /// Allows one waiting step to begin.
    pub fn open_gate(&self) {
        self.gate.store(true, Ordering::Relaxed);
    }

    /// Returns whether a waiting step may begin, and closes the gate so that only one step passes.
    pub fn pass_gate(&self) -> bool {
        self.gate.swap(false, Ordering::Relaxed)
    }

    pub fn ends_scene(&self) {
        self.scenes.fetch_add(1, Ordering::Relaxed);
    }

    pub fn scenes_over(&self) -> usize {
        self.scenes.load(Ordering::Relaxed)
    }

    /// Records that the schedule is over.
    pub fn ends(&self) {
        self.over.store(true, Ordering::Relaxed);
    }

    /// Lets the schedule begin.
    pub fn begin(&self) {
        self.begins.store(true, Ordering::Relaxed);
    }

    /// Returns whether the schedule is over and all faults are undone.
    pub fn is_over(&self) -> bool {
        self.over.load(Ordering::Relaxed)
    }

    /// Runs brokers, clients and a fault schedule until the clients are done, or for `time_max` of
    /// simulated time.
    pub fn simulate(
        &self,
        seed: u64,
        fault_steps: &[Step],
        time_max: Duration,
        clients: impl Future<Output = ()> + 'static,
    ) -> (Ended, FaultReport) {
        let _one_at_a_time = runner::alone();
        let mut sim = runner::builder(seed, time_max).build();
        for broker in self.brokers.iter() {
            let broker = broker.clone();
            sim.host(broker.name(), move || broker.clone().run_process());
        }
        sim.client(CLIENTS, async move {
            clients.await;
            Ok(())
        });
        let mut play = FaultInjector::new(self, fault_steps, seed);
        let mut stuck = false;
        loop {
            let Ok(finished) = sim.step() else {
                stuck = true;
                break;
            };
            deterministic_thread::advance(sim.elapsed());
            play.advance(&mut sim);
            if finished {
                break;
            }
        }
        let disk_ops = play.disk_ops
            + self
                .brokers
                .iter()
                .map(|broker| broker.disk().ops())
                .sum::<u64>();
        (
            Ended {
                stuck,
                disk_ops,
                took: sim.elapsed(),
            },
            play.struck,
        )
    }
}
