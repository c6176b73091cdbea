//! Runs clusters of any size on the in-memory [`Switch`]. A script starts, kills and stops the
//! brokers while it runs the usual clients.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use ottla_base::flaws::Flaw;
use ottla_broker::Tuning;
use ottla_server::Context;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::clients::{ClientContext, Producer};
use super::evidence::Evidence;
use super::replicas;
use super::sim_cluster::{CLIENTS, SimCluster};
use crate::history::Shared;
use crate::sim_broker::{FaultAt, ProcessEnd, SimBroker};
use crate::switch::Switch;
use crate::{deterministic_thread, draw, runner};

/// Brokers are assigned to the racks in turn.
pub const RACKS: usize = 3;
/// How long a partition counts as in use after a request, with a margin.
pub const IDLE_AFTER: Duration = Duration::from_secs(33);
/// The limit for a whole run, in simulated time.
const TIME_MAX: Duration = Duration::from_secs(1_800);
/// The timeout for each condition that a script waits for.
const WAIT_MAX: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A producer's in-flight batches hold at most this many records. Their acknowledgments may predate
/// a fault.
const IN_FLIGHT_RECORDS_MAX: i64 = 11;

/// The parameters of a run.
#[derive(Clone, Copy, Debug)]
pub struct FleetPlan {
    pub seed: u64,
    pub brokers: usize,
    pub tuning: Tuning,
    /// The time step, which is also the highest latency of a packet. Each tick polls every broker.
    pub tick: Duration,
    /// The client request timeout.
    pub patience: Duration,
    /// The bug that is planted in every broker.
    pub flaw: Option<Flaw>,
}

/// A change to a broker's process, which is made between two ticks.
#[derive(Clone, Copy, Debug)]
enum Command {
    Start,
    End(ProcessEnd),
}

/// The script's handle to the cluster.
#[derive(Clone)]
pub struct Fleet {
    pub cluster: SimCluster,
    pub switch: Switch,
    plan: FleetPlan,
    commands: Rc<RefCell<Vec<(usize, Command)>>>,
    /// The clients' observations of each topic, which are checked at the end of the run.
    topics: Rc<RefCell<Vec<ClientContext>>>,
}

/// Runs `script` against brokers that are not started yet, asserts that no client observed a
/// violation, and returns the script's result.
pub fn play<T: Send + 'static>(
    plan: FleetPlan,
    script: impl AsyncFnOnce(Fleet) -> T + Send + 'static,
) -> T {
    let (result, violations) = run(plan, script);
    assert!(violations.is_empty(), "{plan:?}: {violations:#?}");
    result.expect("the script has finished")
}

/// Runs `script`, and returns its result, if it has finished, and the violations.
pub fn run<T: Send + 'static>(
    plan: FleetPlan,
    script: impl AsyncFnOnce(Fleet) -> T + Send + 'static,
) -> (Option<T>, Vec<String>) {
    deterministic_thread::run(plan.seed, || {
        super::listen();
        crate::panics::watch();
        let switch = Switch::default();
        let fleet = Fleet {
            cluster: SimCluster::on_switch(plan.seed, plan.brokers, RACKS, &switch),
            switch,
            plan,
            commands: Rc::default(),
            topics: Rc::default(),
        };
        fleet.cluster.tune(plan.tuning);
        if let Some(flaw) = plan.flaw {
            fleet.cluster.brokers.iter().for_each(|it| it.flaw(flaw));
        }

        let (sender, result) = mpsc::channel();
        let handle = fleet.clone();
        fleet.simulate(async move {
            sender.send(script(handle).await).expect("the test waits");
        });

        let result = result.try_recv().ok();
        let violations = fleet.violations(result.is_some());
        (result, violations)
    })
}

impl Fleet {
    /// Returns a turmoil simulation for a single host. It provides the runtime, not the network.
    fn runtime(&self) -> turmoil::Sim<'static> {
        runner::builder(self.plan.seed, TIME_MAX)
            .tick_duration(self.plan.tick)
            .build()
    }

    fn simulate(&self, script: impl Future<Output = ()> + 'static) {
        let _one_at_a_time = runner::alone();
        let mut clients = self.runtime();
        clients.client(CLIENTS, async move {
            script.await;
            Ok(())
        });

        let mut processes: BTreeMap<usize, turmoil::Sim<'static>> = BTreeMap::new();
        while let Ok(false) = clients.step() {
            let mut commands = self.commands.take();
            for (broker, process) in &mut processes {
                if process.step().is_err() {
                    // The broker has panicked, which is reported as a violation.
                    return;
                }
                if let Some(end) = self.cluster.brokers[*broker].process_end() {
                    commands.insert(0, (*broker, Command::End(end)));
                }
            }

            deterministic_thread::advance(clients.elapsed());
            for (broker, command) in commands {
                self.execute(&mut processes, broker, command);
            }
            self.switch.deliver(clients.elapsed());
        }
    }

    fn execute(
        &self,
        processes: &mut BTreeMap<usize, turmoil::Sim<'static>>,
        number: usize,
        command: Command,
    ) {
        let broker = self.cluster.brokers[number].clone();
        match command {
            Command::Start => {
                processes.entry(number).or_insert_with(|| {
                    let mut process = self.runtime();
                    process.host(broker.name(), move || broker.clone().run_process());
                    process
                });
            }
            Command::End(end) => {
                let Some(mut process) = processes.remove(&number) else {
                    return;
                };
                if end == ProcessEnd::Power {
                    broker.disk().cut_power_now();
                }
                process.crash(broker.name());
                broker.prepare_restart(end);
            }
        }
    }

    fn violations(&self, has_finished: bool) -> Vec<String> {
        let mut violations = crate::panics::seen();
        if !has_finished {
            violations.push("availability-gap: the script did not finish".to_owned());
        }

        for topic in self.topics.borrow().iter() {
            let history = topic.history.lock();
            let mut found = topic.evidence.lock().broken.clone();
            found.extend(match has_finished {
                true => history.violations(),
                false => history.contradictions(),
            });
            violations.extend(found.iter().map(|it| format!("{it} ({})", topic.topic)));
        }

        let brokers = self.cluster.brokers.iter();
        violations.extend(brokers.clone().flat_map(SimBroker::start_errors));
        let mut clusters: Vec<String> = brokers.flat_map(SimBroker::clusters).collect();
        clusters.dedup();
        if clusters.len() > 1 {
            violations.push(format!("two-clusters: {clusters:?}"));
        }
        violations
    }

    /// Starts a broker, unless its process exists.
    pub fn start(&self, broker: usize) {
        self.commands.borrow_mut().push((broker, Command::Start));
    }

    /// Kills a broker's process.
    pub fn kill(&self, broker: usize) {
        let kill = Command::End(ProcessEnd::Process);
        self.commands.borrow_mut().push((broker, kill));
    }

    /// Cuts a broker's power. Its connections appear open until the network is healed.
    pub fn cut_power(&self, broker: usize) {
        self.switch.unplug(broker);
        let cut = Command::End(ProcessEnd::Power);
        self.commands.borrow_mut().push((broker, cut));
    }

    /// Shuts brokers down cleanly, and waits until they have exited.
    pub async fn stop(&self, brokers: &[usize]) {
        for broker in brokers {
            self.cluster.brokers[*broker].strike(FaultAt::Stop(0));
        }
        until("the brokers have stopped", || {
            brokers.iter().all(|it| self.running(*it).is_none())
        })
        .await;
    }

    /// Heals the network, starts those of the first `count` brokers that are down, and waits until
    /// all of them are ready.
    pub async fn run_brokers(&self, count: usize) {
        self.switch.heal();
        self.start_brokers(count).await;
    }

    /// Like [`Self::run_brokers`], but leaves the network as it is.
    pub async fn start_brokers(&self, count: usize) {
        (0..count).for_each(|broker| self.start(broker));
        until("all brokers are ready", || {
            (0..count).all(|broker| self.running(broker).is_some())
        })
        .await;
        self.cluster.set_size(count);
    }

    pub fn running(&self, broker: usize) -> Option<Arc<Context>> {
        self.cluster.brokers[broker].running()
    }

    /// Waits until a broker leads the controller, and returns its number and its context.
    pub async fn controller_leader(&self) -> (usize, Arc<Context>) {
        wait_for("the controller has a leader", || {
            (0..self.cluster.size())
                .filter_map(|broker| Some((broker, self.running(broker)?)))
                .find(|(_, running)| running.controller.leads())
                .ok_or_else(String::new)
        })
        .await
    }

    /// Creates a topic with three replicas, and returns the context for clients of its first `used`
    /// partitions.
    pub async fn create_topic(
        &self,
        topic: &'static str,
        partitions: usize,
        used: i32,
    ) -> ClientContext {
        let mut context = ClientContext {
            history: Shared::default(),
            evidence: Evidence::default(),
            cluster: self.cluster.clone(),
            topic,
            partitions: i32::try_from(partitions).expect("few partitions"),
            patience: Duration::from_secs(10),
            configs: &[],
            may_lose: false,
        };
        let mut turn = self.plan.seed;
        context.create_topic(&mut turn).await;

        (context.partitions, context.patience) = (used, self.plan.patience);
        self.topics.borrow_mut().push(context.clone());
        context
    }

    /// Leaves a topic out of the final checks, because it may lose records.
    pub fn forget(&self, topic: &str) {
        self.topics.borrow_mut().retain(|it| it.topic != topic);
    }

    /// Waits until the replicas of every group are those that the controller assigned, and equal.
    pub async fn converge(&self) {
        wait_for("the replicas have converged", || {
            replicas::compare_assigned(&self.cluster)
        })
        .await;
    }

    /// Waits until the replicas have converged, and reads all records for the final checks.
    pub async fn read_all(&self, turn: &mut u64) {
        self.converge().await;
        let topics = self.topics.borrow().clone();
        for topic in topics {
            topic.read_all(turn).await;
        }
    }
}

/// Waits until `holds` returns true.
pub async fn until(what: &str, holds: impl Fn() -> bool) {
    wait_for(what, || holds().then_some(()).ok_or_else(String::new)).await;
}

/// Polls until `poll` returns a value. Its error says what is still missing.
pub async fn wait_for<T>(what: &str, poll: impl Fn() -> Result<T, String>) -> T {
    let began = Instant::now();
    loop {
        match poll() {
            Ok(value) => return value,
            Err(why) => assert!(
                began.elapsed() < WAIT_MAX,
                "availability-gap: timed out waiting until {what}. {why}"
            ),
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// One idempotent producer for each of some partitions of a topic.
pub struct Load {
    context: ClientContext,
    partitions: Vec<i32>,
    producers: JoinSet<()>,
}

impl Load {
    /// Starts the producers, which wait for `pause` before each batch.
    pub fn start(
        topic: &ClientContext,
        partitions: impl IntoIterator<Item = i32>,
        pause: Duration,
        turn: &mut u64,
    ) -> Self {
        Self::with_values(topic, partitions, (pause, 40), turn)
    }

    /// Like [`Self::start`], with values of `value_bytes`.
    pub fn with_values(
        topic: &ClientContext,
        partitions: impl IntoIterator<Item = i32>,
        (pause, value_bytes): (Duration, usize),
        turn: &mut u64,
    ) -> Self {
        let context = ClientContext {
            cluster: topic.cluster.with_own_end(),
            ..topic.clone()
        };
        let partitions: Vec<i32> = partitions.into_iter().collect();
        let mut producers = JoinSet::new();
        for partition in &partitions {
            let seed = draw(turn, u64::MAX);
            let producer = Producer {
                stage: context.clone(),
                name: format!("p{seed:x}"),
                partition: *partition,
                value_bytes,
                rest: pause,
                is_uneven: false,
                asks_anew: false,
                turn: seed,
                is_forgotten: false,
            };
            producers.spawn(producer.run());
        }
        Self {
            context,
            partitions,
            producers,
        }
    }

    /// Waits until each of the producers' partitions has grown.
    pub async fn progress(&self) {
        self.progress_except(|_, _| false).await;
    }

    /// Waits like [`Self::progress`], but not for the partitions for which `is_exempt` returns true
    /// when it is called with the topic and the partition.
    pub async fn progress_except(&self, is_exempt: impl Fn(&str, i32) -> bool) {
        let topic = self.context.topic;
        let end = |partition: i32| self.context.evidence.lock().floor(partition);
        let ends: Vec<(i32, i64)> = self.partitions.iter().map(|it| (*it, end(*it))).collect();
        for (partition, before) in ends {
            let what = format!("{topic}-{partition} accepts writes");
            let has_grown = || end(partition) > before + IN_FLIGHT_RECORDS_MAX;
            if !is_exempt(topic, partition) {
                until(&what, has_grown).await;
            }
        }
    }

    /// Stops the producers, and waits until all their batches are acknowledged.
    pub async fn finish(self) {
        self.context.cluster.ends();
        let finished = tokio::time::timeout(WAIT_MAX, self.producers.join_all()).await;
        assert!(
            finished.is_ok(),
            "availability-gap: writes to {} were not acknowledged",
            self.context.topic
        );
    }
}
