//! The plan of a run, and the state that its clients share.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use ottla_base::clock::Clock;
use ottla_base::flaws::Flaw;
use ottla_base::ids::{BrokerId, PartitionId};
use ottla_broker::Tuning;
use ottla_bucket::memory::{Faults, MemoryStore};
use ottla_config::Config;
use ottla_replica::Replica;
use tokio::time::{Instant, sleep};

use super::gate::{Gate, GatedStore};
use super::model::Model;
use crate::cluster::clients::pause;
use crate::cluster::schedule::{BROKERS, Step};
use crate::cluster::sim_cluster::SimCluster;
use crate::draw;
use crate::sim_broker::{BrokerAction, SimBroker, SimClock};
use crate::transactions::context::Context;

/// Simulated time after which a run that has not finished is stuck.
const RUN_TIME_MAX: Duration = Duration::from_secs(240);
/// The timeout for each condition. It covers the brokers' backoff after store errors.
const PATIENCE: Duration = Duration::from_secs(90);

pub type Script = fn(World) -> LocalBoxFuture<'static, ()>;

#[derive(Clone)]
pub struct Plan {
    pub seed: u64,
    pub steps: Vec<Step>,
    /// The planted bug, and the id of the violation that ends the run.
    pub flaw: Option<(Flaw, &'static str)>,
    /// The store's faults during the schedule. With `None`, they change at random.
    pub store_faults: Option<Faults>,
    /// The longest pause between two DeleteRecords requests, in milliseconds, if there are any.
    pub trim_ms: Option<u64>,
    pub moves: bool,
    pub takes_over: bool,
    /// Whether each broker is a cluster of its own. Only the first starts with the store.
    pub is_standalone: bool,
    pub keep_deleted: Duration,
    pub cleanup_seconds: u32,
    pub store: MemoryStore,
    /// The store after another cluster has taken it over.
    pub successor: Option<MemoryStore>,
    pub model: Model,
}

pub struct Outcome {
    pub model: Model,
    /// The store as it was at a random moment of the fault schedule.
    pub snapshot: Option<MemoryStore>,
}

impl Outcome {
    pub fn assert_clean(&self, seed: u64) {
        let first: Vec<_> = self.model.violations.iter().take(8).collect();
        assert!(first.is_empty(), "seed {seed}: {first:#?}");
    }
}

pub struct Shared {
    pub plan: Plan,
    pub context: Context,
    pub gate: Arc<Gate>,
    /// The only partition of each topic.
    pub partitions: RefCell<BTreeMap<&'static str, PartitionId>>,
    /// Whether the archives must be complete. Scripts that damage or end one clear this.
    pub expects_archives: Cell<bool>,
    /// The objects that arrived after their writer was deposed or their records were deleted. The
    /// searches for orphans may be over by then.
    pub late_objects: RefCell<BTreeSet<String>>,
    pub snapshot: RefCell<Option<MemoryStore>>,
    model: RefCell<Model>,
}

pub type World = Rc<Shared>;

pub const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub fn now() -> i64 {
    SimClock.now().0
}

pub fn broker_id(broker: usize) -> BrokerId {
    BrokerId(i32::try_from(broker + 1).expect("few brokers"))
}

fn configure(config: &mut Config) {
    config.storage.cache_bytes = 64 << 10;
    config.storage.upload_interval_seconds = 1;
    config.storage.backup_interval_seconds = 1;
}

fn tuning(seed: u64) -> Tuning {
    let (mut tuning, mut state) = (crate::tuning::drawn(seed), seed ^ 0x570e);
    tuning.rest_after = tuning.rest_after.min(ms(500));
    tuning.object_bytes = 2048 << draw(&mut state, 4);
    tuning.chunk_bytes = 512 << draw(&mut state, 3);
    tuning.page_rows = 2 + usize::try_from(draw(&mut state, 3)).expect("small");
    tuning
}

impl Plan {
    pub fn new(seed: u64, steps: Vec<Step>) -> Self {
        Self {
            seed,
            steps,
            flaw: None,
            store_faults: None,
            trim_ms: None,
            moves: false,
            takes_over: false,
            is_standalone: false,
            keep_deleted: ms(seed / 2 % 2 * 3_000),
            cleanup_seconds: 2,
            store: MemoryStore::new(seed),
            successor: None,
            model: Model::default(),
        }
    }

    /// Runs `script` until it ends or a violation occurs.
    pub fn run(self, script: Script) -> Outcome {
        crate::deterministic_thread::run(self.seed, move || self.play(script))
    }

    fn into_world(self, cluster: &SimCluster, gate: Arc<Gate>) -> World {
        let mut context = Context::new(cluster, self.seed, &[]);
        context.clients.patience = ms(1_500);
        Rc::new(Shared {
            model: RefCell::new(self.model.clone()),
            plan: self,
            context,
            gate,
            partitions: RefCell::default(),
            expects_archives: Cell::new(true),
            late_objects: RefCell::default(),
            snapshot: RefCell::default(),
        })
    }

    fn play(self, script: Script) -> Outcome {
        crate::cluster::listen();
        crate::panics::watch();
        let (cluster, gate) = (
            SimCluster::new(self.seed, configure, None),
            Arc::<Gate>::default(),
        );
        cluster.tune(tuning(self.seed));
        for (index, broker) in cluster.brokers.iter().enumerate() {
            let handle = self.store.handle(broker_id(index));
            let (is_standalone, keep, cleanup) =
                (self.is_standalone, self.keep_deleted, self.cleanup_seconds);
            if index == 0 || !is_standalone {
                broker.set_store(Arc::new(GatedStore(handle, Arc::clone(&gate))));
            }
            broker.adjust(move |config| {
                (
                    config.storage.keep_deleted,
                    config.storage.cleanup_interval_seconds,
                ) = (Some(keep), cleanup);
                if is_standalone {
                    (config.broker.id, config.cluster.seeds) = (broker_id(0), Vec::new());
                }
            });
            if let Some((flaw, _)) = self.flaw {
                broker.flaw(flaw);
            }
        }
        let cluster = if self.is_standalone {
            cluster.with_only(0)
        } else {
            cluster
        };
        let world = self.into_world(&cluster, gate);

        let watched = Rc::clone(&world);
        let clients = async move {
            tokio::select! {
                biased;
                () = watched.violation() => {}
                () = script(Rc::clone(&watched)) => {}
            }
        };
        let plan = &world.plan;
        let (ended, _) = cluster.simulate(plan.seed, &plan.steps, RUN_TIME_MAX, clients);
        let mut model = world.model.take();
        model.violations.extend(crate::panics::seen());
        let start_errors = cluster.brokers.iter().flat_map(SimBroker::start_errors);
        model.violations.extend(start_errors);
        if ended.stuck {
            let why = world.context.history().waits_for.clone();
            let stuck = format!("availability-gap: the run was not over in time: {why}");
            model.violations.push(stuck);
        }
        if std::env::var_os("OTTLA_SIM_LOG").is_some() {
            for change in plan.store.history(0) {
                println!(
                    "{:?} {}: {:?}",
                    change.broker,
                    change.name,
                    change.after.map(|it| it.len())
                );
            }
        }
        let snapshot = world.snapshot.take();
        Outcome { model, snapshot }
    }
}

impl Shared {
    /// Returns the state for the clients of a copy of this cluster that runs on `broker`.
    pub fn fork(&self, broker: usize) -> World {
        let mut plan = self.plan.clone();
        plan.model = self.model().clone();
        plan.model.sent += 1 << 20;
        let copy = plan.into_world(&self.cluster().with_only(broker), Arc::default());
        copy.partitions.replace(self.partitions.borrow().clone());
        copy
    }

    pub fn model(&self) -> RefMut<'_, Model> {
        self.model.borrow_mut()
    }

    pub fn cluster(&self) -> &SimCluster {
        &self.context.clients.cluster
    }

    pub fn violated(&self, violation: String) {
        self.model().violations.push(violation);
    }

    pub fn check(&self, holds: bool, violation: &str) {
        if !holds {
            self.violated(violation.to_owned());
        }
    }

    /// Returns when a violation ends the run.
    async fn violation(&self) {
        let id = self.plan.flaw.map_or("", |(_, id)| id);
        let has_ended = || self.model().violations.iter().any(|it| it.starts_with(id));
        while !has_ended() {
            sleep(ms(200)).await;
        }
    }

    /// Returns a random offset in `from..to`, or `from` if there is none.
    pub fn draw_between(&self, from: i64, to: i64) -> i64 {
        let drawn = self.context.draw((to - from).max(0).unsigned_abs());
        from + i64::try_from(drawn).expect("small")
    }

    /// Waits until `holds` returns true, and otherwise records `violation`.
    pub async fn until(&self, violation: &str, holds: &dyn Fn() -> bool) {
        let began = Instant::now();
        while !holds() {
            if began.elapsed() > PATIENCE {
                return self.violated(violation.to_owned());
            }
            pause().await;
        }
    }

    pub fn partition(&self, topic: &str) -> Option<PartitionId> {
        self.partitions.borrow().get(topic).copied()
    }

    pub fn replica(&self, topic: &str, broker: usize) -> Option<Arc<Replica>> {
        let running = self.cluster().brokers[broker].running()?;
        running.replicas.get(self.partition(topic)?)
    }

    /// Returns the broker that serves a topic, and its replica.
    pub fn leader(&self, topic: &str) -> Option<(usize, Arc<Replica>)> {
        let replicas = (0..BROKERS).filter_map(|it| Some((it, self.replica(topic, it)?)));
        let serving = replicas.filter(|(_, it)| it.term().is_some());
        serving.max_by_key(|(_, it)| it.term())
    }

    /// Transfers the leadership of a topic to a broker.
    pub async fn lead(&self, topic: &str, to: usize) {
        loop {
            match self.leader(topic).map(|(broker, _)| broker) {
                Some(from) if from == to => return,
                Some(from) => self.cluster().brokers[from].order(BrokerAction::Transfer(to)),
                None => {}
            }
            sleep(ms(300)).await;
        }
    }

    pub async fn await_brokers(&self) {
        let hears_all = |broker: &SimBroker| {
            let running = broker.running();
            running.is_some_and(|it| it.node.alive().len() == self.cluster().members().len() - 1)
        };
        let have_formed = || self.cluster().brokers.iter().all(hears_all);
        self.until("availability-gap: no cluster has formed", &have_formed)
            .await;
    }
}
