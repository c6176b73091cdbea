//! One simulated broker: its disk, its clock and its processes. After a fault ends a process, the
//! next one starts.

use std::collections::{BTreeSet, VecDeque};
use std::convert::Infallible;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::OptionFuture;
use ottla_archiver::restore_request::{RestoreOptions, restore_cluster};
use ottla_archiver::topic_copy::{CopyRequest, copy_topic, find_source};
use ottla_base::clock::{Clock, SystemClock};
use ottla_base::flaws::{Flaw, Flaws};
use ottla_base::ids::{PartitionId, ReplicaId, Term, Timestamp};
use ottla_broker::{Broker, Env, Tuning};
use ottla_bucket::ObjectStore;
use ottla_config::{Config, Durability};
use ottla_controller::leadership::{Transfer, hand_over_when_drained};
use ottla_coordinator::CoordinatorFaultHook;
use ottla_link::{Profiles, SourceProfile};
use ottla_log::disk::mem_disk::MemDisk;
use ottla_log::disk::{Disk, Job, Lane, Open};
use ottla_net::{BoxFuture, Network};
use ottla_server::Context;
use ottla_state::access::{AccessChange, Acl, Operation, Pattern, Permission, ResourceType};
use ottla_state::groups::shard::GroupShard;
use ottla_state::metadata::Record;
use tokio::sync::{Notify, watch};

use crate::bugs::{Bug, BuggyDisk};
use crate::network::{Links, SimNetwork};
use crate::switch::SwitchPort;
use crate::tuning::{self, Activity, ActivityCounter};

/// Runs above a broker, until it is dropped.
pub type Service = fn(&Arc<Context>) -> ottla_net::BoxFuture<'_, ()>;

/// The broker's host name in single-broker runs.
pub const BROKER: &str = "broker";
/// The port for clients.
pub const PORT: u16 = 9092;
/// The simulated duration of a disk job. It is long enough for several messages to arrive and share
/// the next sync.
const DISK_LATENCY: Duration = Duration::from_micros(2_500);

/// The time of day in the simulation.
pub struct SimClock;

impl Clock for SimClock {
    fn now(&self) -> Timestamp {
        let elapsed = turmoil::sim_elapsed().unwrap_or_default();
        Timestamp(
            1_700_000_000_000 + i64::try_from(elapsed.as_millis()).expect("a short simulation"),
        )
    }
}

/// A machine's clock, which can be set wrong.
struct MachineClock(Arc<dyn Clock>, Arc<AtomicI64>);

impl Clock for MachineClock {
    fn now(&self) -> Timestamp {
        Timestamp(self.0.now().0 + self.1.load(Ordering::Relaxed))
    }
}

/// A fault that ends the broker process, with the number of the disk operation that triggers it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultAt {
    /// The power is cut during this operation.
    Power(u64),
    /// The process is killed when the disk reaches this operation.
    Kill(u64),
    /// The process shuts down cleanly when the disk reaches this operation.
    Stop(u64),
}

/// An action that a test triggers on a running broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerAction {
    /// Transfers leadership of the broker's partitions to the broker with this index.
    Transfer(usize),
    /// Transfers the broker's partitions as planned maintenance does. Unlike `Transfer`, this
    /// preserves the locks of share groups. It counts as one partition.
    DrainAndTransfer,
    /// Stops the Raft cores of the partitions that the broker leads.
    StopCores,
    /// Raises the term of a partition that the broker leads.
    RaiseTerm(PartitionId, Term),
    /// Restores the cluster from its object store.
    RestoreCluster { take_over: bool },
    /// Copies the first topic to the second, up to a time.
    CopyTopic(&'static str, &'static str, Timestamp),
    /// Enforces ACLs that give every client access to this topic only.
    AllowOnly(&'static str),
}

impl BrokerAction {
    /// Performs the action and returns the number of affected partitions. A restore is repeated
    /// until it is accepted, and counts as one.
    async fn run(self, running: &Context) -> u64 {
        let archive = running.archive.environment();
        loop {
            let outcome = match self {
                Self::Transfer(to) => return Self::end_leaderships(running, Some(to)).await,
                Self::DrainAndTransfer => return Self::drain_and_transfer(running).await,
                Self::StopCores => return Self::end_leaderships(running, None).await,
                Self::RaiseTerm(id, term) => {
                    let replica = running.replicas.get(id).expect("it is open");
                    replica.group().raise_term(term).await;
                    None
                }
                Self::AllowOnly(topic) => return Self::allow_only(running, topic).await,
                Self::RestoreCluster { take_over } => {
                    let options = RestoreOptions {
                        take_over,
                        ..RestoreOptions::default()
                    };
                    Box::pin(restore_cluster(archive, options)).await.err()
                }
                Self::CopyTopic(from, to, until) => {
                    let request = CopyRequest {
                        topic: from,
                        new_name: to,
                        until: Some(until),
                        ..CopyRequest::default()
                    };
                    let copy = async {
                        let source = find_source(archive, &request)
                            .await?
                            .expect("the topic exists");
                        copy_topic(archive, &request, &source).await
                    };
                    Box::pin(copy).await.err()
                }
            };
            let Some(error) = outcome else { return 1 };
            println!("{self:?}: {error}");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    async fn allow_only(running: &Context, topic: &str) -> u64 {
        let acl = Acl {
            resource_type: ResourceType::Topic,
            name: topic.to_owned(),
            pattern: Pattern::Literal,
            principal: "User:*".to_owned(),
            host: "*".to_owned(),
            operation: Operation::All,
            permission: Permission::Allow,
        };
        let records =
            [AccessChange::AclAdded(acl), AccessChange::Enforced(true)].map(Record::Access);
        let change = running
            .controller
            .change(|_| Ok::<_, Infallible>((records.to_vec(), ())));
        u64::from(Box::pin(change).await.is_ok())
    }

    async fn drain_and_transfer(running: &Context) -> u64 {
        let replicas = running.replicas.open_where(|it| !it.coordinates());
        let transfers = replicas.into_iter().map(|replica| async move {
            while replica.term().is_some()
                && hand_over_when_drained(&running.node, replica.group(), None).await
                    != Transfer::Started
            {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        futures::future::join_all(transfers).await;
        1
    }

    /// Transfers each leadership to `successor`, or without one stops the leader's Raft core.
    async fn end_leaderships(running: &Context, successor: Option<usize>) -> u64 {
        let mut done = 0;
        for replica in running.replicas.open() {
            let group = replica.group();
            if group.term().is_none() || replica.coordinates() {
                continue;
            }
            match successor {
                None => group.stop().await,
                Some(to) => {
                    let voters = group.members().voters;
                    let is_meant =
                        |replica: &&ReplicaId| usize::try_from(replica.broker.0) == Ok(to + 1);
                    let to = voters.iter().flatten().find(is_meant).copied();
                    let (node, Some(to)) = (&running.node, to) else {
                        continue;
                    };
                    node.withdraw(replica.id());
                    group.transfer(to).await;
                }
            }
            done += 1;
        }
        done
    }
}

/// The current process's pending actions, and the number of partitions affected so far.
#[derive(Default)]
struct Deeds {
    wanted: Mutex<VecDeque<BrokerAction>>,
    changed: Notify,
    done: AtomicU64,
}

impl Deeds {
    async fn run(&self, running: &Context) {
        loop {
            let next = self
                .wanted
                .lock()
                .unwrap_or_else(std::sync::PoisonError::into_inner)
                .pop_front();
            match next {
                Some(deed) => drop(
                    self.done
                        .fetch_add(deed.run(running).await, Ordering::Relaxed),
                ),
                None => self.changed.notified().await,
            }
        }
    }
}

/// What happens to a copy of the disk between two processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskCopy {
    /// The copy is taken. The process must end with a power cut.
    Take,
    /// The copy replaces the disk.
    Restore,
}

/// How a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessEnd {
    /// The power was cut.
    Power,
    /// The process was killed or exited. The page cache survives.
    Process,
}

/// The broker's disk and processes, shared by the test and the simulated host.
#[derive(Clone)]
pub struct SimBroker {
    state: Arc<Mutex<State>>,
}

/// Changes the configuration that all brokers start from.
type Adjust = Arc<dyn Fn(&mut Config) + Send + Sync>;

struct State {
    name: String,
    wires: Links,
    /// The network of a large cluster, which replaces turmoil's.
    switch_port: Option<SwitchPort>,
    /// The running broker, once it has started.
    running: Option<Arc<Context>>,
    /// The ids of the clusters that the broker has belonged to.
    clusters: BTreeSet<String>,
    store: Option<Arc<dyn ObjectStore>>,
    /// The source of every cluster link. Without one, the broker runs no links.
    link_source: Option<FixedProfile>,
    service: Option<Service>,
    disk: MemDisk,
    /// An earlier copy of the disk.
    old_disk: Option<MemDisk>,
    at_restart: Option<DiskCopy>,
    /// The disk's latency settings, which survive a disk replacement.
    device: Device,
    clock_offset_ms: Arc<AtomicI64>,
    bug: Option<Bug>,
    flaws: Flaws,
    tuning: Tuning,
    activity: ActivityCounter,
    seed: u64,
    lives: u64,
    boots: u64,
    fatal: Option<String>,
    /// Whether a sync failure was injected, which will end the process.
    sync_fails: bool,
    start_errors: Vec<String>,
    adjust: Adjust,
    tamper: Option<Arc<dyn CoordinatorFaultHook<GroupShard>>>,
    /// The fault for the current process, and those for later ones.
    armed: Option<FaultAt>,
    planned: VecDeque<FaultAt>,
    struck: usize,
    /// Signals the current process to stop. `has_stopped` is set once it has stopped.
    stop: Arc<Notify>,
    has_stopped: bool,
    deeds: Arc<Deeds>,
}

#[derive(Clone)]
struct FixedProfile(SourceProfile);

impl Profiles for FixedProfile {
    fn load(&self, _: &str) -> BoxFuture<'static, Result<SourceProfile, String>> {
        Box::pin(std::future::ready(Ok(self.0.clone())))
    }
}

/// A fault that delays disk jobs. Calls outside a job, such as a small append, cannot block, because
/// the simulation has only one thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    /// No job finishes.
    Hung,
    /// No job of the flush lane finishes.
    HungSyncs,
    /// Each job of the flush lane takes this much longer.
    SlowSyncs(Duration),
}

/// How long the jobs of a disk take.
#[derive(Clone, Default)]
struct Device {
    /// The job latency in microseconds, or 0 for [`DISK_LATENCY`].
    latency: Arc<AtomicU64>,
    /// The number of jobs that ran with a latency other than [`DISK_LATENCY`].
    slowed: Arc<AtomicU64>,
    fault: watch::Sender<Option<DiskFault>>,
}

impl Device {
    fn empty_disk(&self, seed: u64) -> MemDisk {
        let device = self.clone();
        MemDisk::with_defer(Arc::new(move |lane, job| device.defer(lane, job))).seeded(seed)
    }

    /// Runs a disk job after the latency, on the host that submitted it.
    fn defer(&self, lane: Lane, job: Job) {
        let latency = match self.latency.load(Ordering::Relaxed) {
            0 => DISK_LATENCY,
            micros => {
                self.slowed.fetch_add(1, Ordering::Relaxed);
                Duration::from_micros(micros)
            }
        };
        let faults = self.fault.clone();
        tokio::spawn(async move {
            tokio::time::sleep(latency).await;
            let fault = *faults.borrow();
            match (fault, lane) {
                (Some(DiskFault::Hung), _) | (Some(DiskFault::HungSyncs), Lane::Flush) => {
                    let mut changes = faults.subscribe();
                    changes.changed().await.expect("this task has a sender");
                }
                (Some(DiskFault::SlowSyncs(delay)), Lane::Flush) => tokio::time::sleep(delay).await,
                _ => {}
            }
            job();
        });
    }
}

impl SimBroker {
    /// Creates a single broker with an empty disk.
    pub fn new(seed: u64) -> Self {
        Self::named(BROKER, seed, Links::default())
    }

    /// Creates one broker of a cluster, on the host `name`.
    pub fn named(name: &str, seed: u64, wires: Links) -> Self {
        let device = Device::default();
        let state = State {
            name: name.to_owned(),
            wires,
            switch_port: None,
            running: None,
            clusters: BTreeSet::new(),
            store: None,
            link_source: None,
            service: None,
            disk: device.empty_disk(seed),
            old_disk: None,
            at_restart: None,
            device,
            clock_offset_ms: Arc::default(),
            bug: None,
            flaws: Flaws::NONE,
            tuning: tuning::drawn(seed),
            activity: ActivityCounter::default(),
            seed,
            lives: 0,
            boots: 0,
            fatal: None,
            sync_fails: false,
            start_errors: Vec::new(),
            adjust: Arc::new(|_| {}),
            tamper: None,
            armed: None,
            planned: VecDeque::new(),
            struck: 0,
            stop: Arc::default(),
            has_stopped: false,
            deeds: Arc::default(),
        };
        Self {
            state: Arc::new(Mutex::new(state)),
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, State> {
        self.state
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Connects every later process to a switch instead of turmoil's network.
    pub fn plug_in(&self, port: SwitchPort) {
        self.lock().switch_port = Some(port);
    }

    /// Runs a service beside every later process.
    pub fn set_service(&self, service: Service) {
        self.lock().service = Some(service);
    }

    /// Gives every later process an object store.
    pub fn set_store(&self, store: Arc<dyn ObjectStore>) {
        self.lock().store = Some(store);
    }

    /// Makes every later process run cluster links, which all lead to this source.
    pub fn set_link_source(&self, source: SourceProfile) {
        self.lock().link_source = Some(FixedProfile(source));
    }

    /// Plants a bug in the disk or configuration of every later broker process.
    pub fn plant(&self, bug: Bug) {
        let mut state = self.lock();
        match bug {
            Bug::SyncIsNoop => state.disk.set_sync_is_noop(true),
            Bug::DirSyncIsNoop => state.disk.set_dir_sync_is_noop(true),
            Bug::AckBeforeSync => {
                let before = Arc::clone(&state.adjust);
                state.adjust = Arc::new(move |config| {
                    before(config);
                    config.broker.durability = Durability::PageCache;
                });
            }
            Bug::OnlyNewestFileSynced | Bug::RecoveredTailNotSynced => {}
        }
        state.bug = Some(bug);
    }

    /// Plants a bug in the broker's code, in every later process.
    pub fn flaw(&self, flaw: Flaw) {
        self.lock().flaws = Flaws::plant(flaw);
    }

    /// Overrides the seed's random tuning for every later process.
    pub fn tune(&self, tuning: Tuning) {
        self.lock().tuning = tuning;
    }

    pub fn activity(&self) -> Activity {
        *self.lock().activity.lock()
    }

    /// Makes each disk job take `latency` from now on. `None` restores the usual latency.
    pub fn slow_down(&self, latency: Option<Duration>) {
        let micros = latency.map_or(0, |latency| {
            u64::try_from(latency.as_micros()).expect("short")
        });
        self.lock().device.latency.store(micros, Ordering::Relaxed);
    }

    /// Replaces the disk's fault. The jobs that were hung finish.
    pub fn set_disk_fault(&self, fault: Option<DiskFault>) {
        self.lock().device.fault.send_replace(fault);
    }

    /// Returns how many disk jobs ran while the disk was slowed down.
    pub fn slowed(&self) -> u64 {
        self.lock().device.slowed.load(Ordering::Relaxed)
    }

    /// Makes one of the next syncs fail, which ends the current process.
    pub fn fail_a_sync(&self) {
        let mut state = self.lock();
        state.sync_fails = true;
        let next = state.disk.counters().syncs;
        state.disk.fail_sync_at(next + next % 3);
    }

    /// Queues an action for the current process.
    pub fn order(&self, deed: BrokerAction) {
        let deeds = Arc::clone(&self.lock().deeds);
        deeds
            .wanted
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
            .push_back(deed);
        deeds.changed.notify_one();
    }

    /// Returns the number of partitions affected by the current process's actions.
    pub fn deeds_done(&self) -> u64 {
        self.lock().deeds.done.load(Ordering::Relaxed)
    }

    pub fn disk(&self) -> MemDisk {
        self.lock().disk.clone()
    }

    pub fn seed(&self) -> u64 {
        self.lock().seed
    }

    /// Sets the configuration override and the coordinator fault hook for every later process.
    pub fn configure(
        &self,
        adjust: impl Fn(&mut Config) + Send + Sync + 'static,
        tamper: Option<Arc<dyn CoordinatorFaultHook<GroupShard>>>,
    ) {
        let mut state = self.lock();
        (state.adjust, state.tamper) = (Arc::new(adjust), tamper);
    }

    pub fn name(&self) -> String {
        self.lock().name.clone()
    }

    pub fn running(&self) -> Option<Arc<Context>> {
        self.lock().running.clone()
    }

    pub fn clusters(&self) -> BTreeSet<String> {
        self.lock().clusters.clone()
    }

    /// Replaces the disk by an empty one. The host must be down.
    pub fn wipe(&self) {
        let mut state = self.lock();
        state.disk = state
            .device
            .empty_disk(state.seed.rotate_left(7) ^ state.lives);
    }

    /// Takes or restores a copy of the disk when the current process ends.
    pub fn at_restart(&self, copy: DiskCopy) {
        self.lock().at_restart = Some(copy);
    }

    /// Takes a snapshot of another broker's disk while it runs, for [`DiskCopy::Restore`].
    pub fn copy_disk_of(&self, other: &Self) {
        let copy = self.snapshot_of(other);
        self.lock().old_disk = Some(copy);
    }

    /// Returns a disk for this broker with the present contents of `other`'s, which may be running.
    pub fn snapshot_of(&self, other: &Self) -> MemDisk {
        let (from, state) = (other.disk(), self.lock());
        let to = state.device.empty_disk(state.seed);
        copy_directory(&from, &to, "").expect("both disks work");
        to
    }

    /// Reboots the machine with another of its disks, and returns the present one. The host must be down.
    pub fn mount(&self, disk: MemDisk) -> MemDisk {
        let mut state = self.lock();
        state.boots += 1;
        std::mem::replace(&mut state.disk, disk)
    }

    /// Sets the machine's clock ahead of the true time.
    pub fn set_clock(&self, offset_ms: i64) {
        (self.lock().clock_offset_ms).store(offset_ms, Ordering::Relaxed);
    }

    /// Returns the errors of [`Self::start_errors`], which the test has expected.
    pub fn take_start_errors(&self) -> Vec<String> {
        std::mem::take(&mut self.lock().start_errors)
    }

    /// Adds to the changes that are made to the configuration.
    pub fn adjust(&self, more: impl Fn(&mut Config) + Send + Sync + 'static) {
        let mut state = self.lock();
        let before = Arc::clone(&state.adjust);
        state.adjust = Arc::new(move |config| {
            before(config);
            more(config);
        });
    }

    /// Plans these faults, one for each process.
    pub fn plan(&self, faults: &[FaultAt]) {
        let mut state = self.lock();
        state.planned.extend(faults);
        state.arm_next();
    }

    /// Plans a fault for the current process.
    pub fn strike(&self, fault: FaultAt) {
        self.lock().arm(fault);
    }

    /// Returns the number of faults that have triggered.
    pub fn struck(&self) -> usize {
        self.lock().struck
    }

    /// Returns the errors of processes that failed to start (except after a power cut) or to stop.
    pub fn start_errors(&self) -> Vec<String> {
        self.lock().start_errors.clone()
    }

    /// Returns how the current process has ended, if it has. The caller must then crash the host.
    pub fn process_end(&self) -> Option<ProcessEnd> {
        let mut state = self.lock();
        let state = &mut *state;
        if state.disk.is_cut() {
            return Some(ProcessEnd::Power);
        }
        let ops = state.disk.ops();
        match state.armed {
            Some(FaultAt::Kill(op)) if ops >= op => return Some(ProcessEnd::Process),
            Some(FaultAt::Stop(op)) if ops >= op => state.stop.notify_one(),
            _ => {}
        }
        if state.sync_fails && state.fatal.is_some() {
            return Some(ProcessEnd::Process);
        }
        assert!(
            state.fatal.is_none(),
            "a sync failed that no fault made fail: {:?}",
            state.fatal
        );
        state.has_stopped.then_some(ProcessEnd::Process)
    }

    /// Prepares the disk and state for the next process, after the host was crashed.
    pub fn prepare_restart(&self, end: ProcessEnd) {
        let mut state = self.lock();
        (state.fatal, state.running, state.sync_fails) = (None, None, false);
        (state.stop, state.has_stopped, state.deeds) = (Arc::default(), false, Arc::default());
        match state.at_restart.take() {
            Some(DiskCopy::Take) => state.old_disk = Some(state.disk.after_power_cut()),
            Some(DiskCopy::Restore) => {
                state.disk.cut_power_now();
                state.disk = state.old_disk.take().expect("a copy was taken");
            }
            None => {}
        }
        match end {
            ProcessEnd::Power => {
                state.disk = state.disk.after_power_cut();
                state.boots += 1;
            }
            ProcessEnd::Process => state.disk = state.disk.crash_process(),
        }
        state.struck += 1;
        state.arm_next();
    }

    /// Runs one process of the broker, until the host is crashed.
    pub async fn run_process(self) -> turmoil::Result {
        let (env, config, stop) = self.new_life();
        let (tuning, activity, is_polled) = {
            let state = self.lock();
            // Polling the replicas of hundreds of brokers would dominate the run time.
            (
                state.tuning,
                state.activity.clone(),
                state.switch_port.is_none(),
            )
        };
        activity.watch_disk(&self.disk());
        let (store, service) = {
            let state = self.lock();
            (state.store.clone(), state.service)
        };
        let (source, network) = (self.lock().link_source.clone(), Arc::clone(&env.network));
        let amqp_config = config.clone();
        match Broker::start_with_store(config, env, tuning, store).await {
            Ok(broker) => {
                {
                    let mut state = self.lock();
                    state.clusters.insert(broker.context().cluster_id.clone());
                    state.running = Some(Arc::clone(broker.context()));
                }
                let (deeds, running) =
                    (Arc::clone(&self.lock().deeds), Arc::clone(broker.context()));
                let amqp = crate::amqp::start(&running, &network, &amqp_config).await;
                let links =
                    source.map(|it| ottla_link::Links::start(&running, network, Box::new(it)));
                tokio::select! {
                    biased;
                    () = stop.notified() => {}
                    () = deeds.run(&running) => {}
                    Some(()) = OptionFuture::from(service.map(|it| it(&running))) => {}
                    () = activity.watch_replicas(&running), if is_polled => {}
                }
                drop((links, running));
                OptionFuture::from(amqp.map(ottla_amqp::Amqp::close)).await;
                let stopped = broker.stop().await;
                let mut state = self.lock();
                state.has_stopped = true;
                state
                    .start_errors
                    .extend(stopped.err().map(|error| format!("did not stop: {error}")));
            }
            Err(error) => {
                let mut state = self.lock();
                if state.sync_fails && state.disk.counters().failed_syncs > 0 {
                    // `start` returns a failed sync as an error, a running broker reports it as
                    // fatal.
                    state.fatal = Some(error.to_string());
                } else if !state.disk.is_cut() {
                    state.start_errors.push(format!("did not start: {error}"));
                }
            }
        }
        Ok(())
    }

    fn new_life(&self) -> (Env, Config, Arc<Notify>) {
        let mut state = self.lock();
        state.lives += 1;
        let disk: Arc<dyn Disk> = match state.bug {
            Some(bug) => Arc::new(BuggyDisk::new(state.disk.clone(), bug)),
            None => Arc::new(state.disk.clone()),
        };
        let (world, life) = (self.clone(), state.lives);
        let (network, clock): (Arc<dyn Network>, Arc<dyn Clock>) = match &state.switch_port {
            // On a switch, turmoil's time begins with each process. The thread's clock is simulated
            // too, and is the same for all.
            Some(port) => (Arc::new(port.clone()), Arc::new(SystemClock)),
            None => {
                let network = SimNetwork {
                    me: state.name.clone(),
                    wires: state.wires.clone(),
                };
                (Arc::new(network), Arc::new(SimClock))
            }
        };
        let env = Env {
            disk,
            network,
            clock: Arc::new(MachineClock(clock, Arc::clone(&state.clock_offset_ms))),
            seed: state
                .seed
                .wrapping_mul(0x9e37_79b9_7f4a_7c15)
                .wrapping_add(state.lives),
            boot_id: format!("boot-{}", state.boots),
            fatal: Arc::new(move |fatal| {
                let mut state = world.lock();
                if state.lives == life {
                    state.fatal = Some(fatal.reason);
                }
            }),
            tamper: state.tamper.clone(),
            flaws: state.flaws,
        };
        let mut config = Config::default();
        config.kafka.listen = ottla_config::HostPort::new("0.0.0.0", PORT);
        config.kafka.advertise = Some(ottla_config::HostPort::new(&state.name, PORT));
        config.admin.listen = None;
        config.broker.raft_shards = tuning::raft_shards(state.seed);
        (state.adjust)(&mut config);
        (env, config, Arc::clone(&state.stop))
    }
}

impl State {
    fn arm_next(&mut self) {
        self.armed = None;
        if let Some(fault) = self.planned.pop_front() {
            self.arm(fault);
        }
    }

    fn arm(&mut self, fault: FaultAt) {
        self.armed = Some(fault);
        if let FaultAt::Power(op) = fault {
            self.disk.cut_power_at(op);
        }
    }
}

fn copy_directory(from: &MemDisk, to: &MemDisk, directory: &str) -> std::io::Result<()> {
    for entry in from.list(directory)? {
        let path = format!("{directory}/{}", entry.name);
        let path = path.trim_start_matches('/');
        if entry.is_dir {
            to.create_dir_all(path)?;
            copy_directory(from, to, path)?;
        } else {
            let (source, copy) = (from.open(path, Open::ReadOnly)?, to.open(path, Open::New)?);
            let mut bytes = vec![0; usize::try_from(source.len()?).expect("small")];
            source.read_at(0, &mut bytes)?;
            copy.write_at(0, &[std::io::IoSlice::new(&bytes)])?;
            copy.sync()?;
        }
    }
    to.sync_dir(directory)
}
