//! Starts and stops a complete broker, given a configuration and an environment. Production, tests
//! and the simulation all use this code.

mod admin_listener;
mod audit;
mod bootstrap;
mod caught_up;
mod cluster_metrics;
mod compaction;
mod data_dir_watch;
mod env;
mod error;
mod group_metrics;
mod health;
mod history;
pub mod identity;
mod listeners;
mod otlp;
mod partitions;
mod reassignment;
mod registration;
mod remote_offsets;
pub mod repair;
mod resource_metrics;
mod retry;
mod set_aside;
mod tasks;
mod topic_defaults;
mod transaction_metrics;
pub mod unsafe_recover;
mod upgrade;
mod wal;
pub mod watchdog;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

pub use audit::check as check_audit;
pub use env::{Env, Tuning};
pub use error::BrokerError;
use identity::{DataDir, IdentityError, InitialIdentity, RunState};
use listeners::Listeners;
use ottla_base::ids::BASE64_URL;
use ottla_base::sync::Mutex;
use ottla_config::Config;
use ottla_coordinator::{GroupCoordinators, Transactions};
use ottla_flush::blocking::{DiskStopped, on_disk};
use ottla_flush::{FatalHook, Flusher};
use ottla_log::disk::{Disk, Lane};
use ottla_log::journal::Journal;
use ottla_metrics::{Metrics, MetricsOrigin};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_raft::{Node, Peers};
use ottla_rpc::Peer;
use ottla_security::Security;
use ottla_server as server;
use ottla_server::Context;
use ottla_server::formation::ClusterFormation;
use ottla_state::metadata::{DirectoryId, Endpoints};
use partitions::Partitions;
use partitions::page_cache_topics::PageCacheTopics;
use partitions::reconcile::{ReconcilerState, reconcile};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use reassignment::Reassignment;
use registration::Membership;
use tasks::Tasks;
use tokio::sync::watch;

/// The components of a broker, except for its listeners.
struct BrokerComponents {
    home: Arc<DataDir>,
    security: Arc<Security>,
    membership: Arc<Membership>,
    partitions: Arc<Partitions>,
    /// Applies replica reassignments and leadership transfers. `None` on a standalone broker.
    reassignment: Option<Arc<Reassignment>>,
}

/// A running broker.
pub struct Broker {
    parts: BrokerComponents,
    boot_id: String,
    context: Arc<Context>,
    /// The reason for shutting down, set when the cluster removes or replaces this broker.
    expelled: watch::Receiver<Option<String>>,
    stop: watch::Sender<bool>,
    listener: tokio::task::JoinHandle<()>,
    /// The name and bound address of each client listener. Never empty.
    kafka_addresses: Vec<(String, SocketAddr)>,
    admin: Option<health::AdminPort>,
    port: Option<registration::InterBrokerPort>,
}

impl Broker {
    /// Starts a broker and returns once it accepts client connections. By then, each of its
    /// partitions is either open or marked offline.
    ///
    /// # Errors
    /// Fails if the broker cannot start. The error names the cause and how to fix it.
    pub async fn start(config: Config, env: Env) -> Result<Self, BrokerError> {
        Self::start_tuned(config, env, Tuning::default()).await
    }

    /// Starts a broker like [`Broker::start`], but with custom internal sizes and timeouts.
    ///
    /// # Errors
    /// Fails in the same cases as [`Broker::start`].
    pub async fn start_tuned(
        config: Config,
        env: Env,
        tuning: Tuning,
    ) -> Result<Self, BrokerError> {
        Self::start_boxed(config, env, tuning).await
    }

    /// Boxes the future, because an `async fn` is compiled in the crate that awaits it. Without the
    /// box, the CLI and each test binary would compile the whole broker again, at their own
    /// optimization level.
    #[inline(never)]
    fn start_boxed(
        config: Config,
        env: Env,
        tuning: Tuning,
    ) -> ottla_net::BoxFuture<'static, Result<Self, BrokerError>> {
        Box::pin(Self::assemble(config, env, tuning))
    }

    async fn assemble(config: Config, env: Env, tuning: Tuning) -> Result<Self, BrokerError> {
        let (stop, stopping) = watch::channel(false);
        let security = Arc::new(
            Security::open(&config, &env.network, &env.clock).map_err(BrokerError::Security)?,
        );
        let audit_sink = audit::AuditSink::open(&config)?;
        let listeners = Listeners::bind(&config, &*env.network).await?;

        // The client listeners are bound, so from here on only the inter-broker network is needed.
        let env = Env {
            network: Arc::clone(&security.peer_network),
            ..env
        };
        let disk = Arc::clone(&env.disk);
        let stored = on_disk(&env.disk, Lane::Read, move || identity::stored(&disk)).await??;
        let port = registration::InterBrokerPort::open(&config, &env, stored.as_ref()).await?;
        let parts = BrokerComponents::open(
            &config,
            &env,
            tuning,
            &listeners,
            security,
            port.as_ref(),
            stored.is_none(),
        )
        .await?;
        let BrokerComponents {
            home,
            membership,
            partitions,
            security,
            ..
        } = &parts;
        parts.register_leadership_callback();

        if let Some(port) = &port {
            remote_offsets::serve(&partitions.node, &partitions.replicas);
            membership.refresh_peers();
            port.serve_all(membership, &partitions.transactions);
            membership.register(port, &listeners).await?;
        }

        let is_enforced = partitions
            .controller
            .read(|controller| controller.access().is_enforced);
        listeners.warn_if_unsecured(
            &config,
            port.as_ref().is_some_and(|port| port.is_public),
            is_enforced,
        );
        let upgrade = upgrade::Upgrader::new(membership, port.as_ref());
        let context = Arc::new(parts.context(&config, &env, &listeners, upgrade));
        partitions
            .tasks
            .spawn(Arc::clone(&context.formation).watch(Arc::clone(&partitions.controller)));
        partitions.tasks.spawn(Arc::clone(security).keep_current());
        if let Some(sink) = audit_sink {
            partitions.tasks.spawn(sink.run(Arc::clone(&context)));
        }

        partitions.replace_lost_replicas(home, &env.boot_id).await?;
        let (expel, expelled) = watch::channel(None);
        let mut reconciled = ReconcilerState::new(expel);
        reconcile(partitions, &mut reconciled).await;
        parts.start_tasks(&config, tuning, reconciled, &stopping);

        if port.is_some() {
            health::wait_for_leaders(&partitions.node, &partitions.controller).await;
        }
        listeners.open()?;
        let admin =
            health::start_admin(&config, &env.clock, security, partitions, stopping.clone())
                .await?;
        wal::activate(&env.disk, home, &partitions.flusher).await?;
        let kafka_addresses = listeners.addresses();
        let listener = tokio::spawn(server::serve_all(
            Arc::clone(&context),
            listeners.sockets,
            stopping,
        ));
        let boot_id = env.boot_id;
        Ok(Self {
            parts,
            boot_id,
            context,
            expelled,
            stop,
            listener,
            kafka_addresses,
            admin,
            port,
        })
    }

    /// Returns the bound address of the first client listener.
    #[must_use]
    pub fn kafka_address(&self) -> SocketAddr {
        self.kafka_addresses[0].1
    }

    /// Returns the name and bound address of each client listener.
    #[must_use]
    pub fn kafka_addresses(&self) -> &[(String, SocketAddr)] {
        &self.kafka_addresses
    }

    /// Returns the address of the inter-broker port, or `None` on a standalone broker.
    #[must_use]
    pub fn cluster_address(&self) -> Option<SocketAddr> {
        self.port.as_ref().map(|port| port.address)
    }

    /// Returns the address that serves `/metrics` and the health checks, or `None` if the admin
    /// port is disabled.
    #[must_use]
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin.as_ref().map(|admin| admin.address)
    }

    /// Returns whether the admin port listens only on a loopback address.
    #[must_use]
    pub fn is_admin_local(&self) -> bool {
        self.admin.as_ref().is_some_and(|admin| admin.is_local)
    }

    /// Mounts a console on the admin port, to handle all paths other than metrics and health
    /// checks. Only the first call has an effect.
    pub fn mount(&self, console: ottla_http::admin::Console) {
        if let Some(admin) = &self.admin {
            admin.console.get_or_init(|| console);
        }
    }

    /// Waits until the cluster removes or replaces this broker, and returns the reason. The broker
    /// then no longer serves any partition.
    pub async fn expelled(&self) -> String {
        let mut expelled = self.expelled.clone();
        match expelled.wait_for(Option::is_some).await {
            Ok(why) => why.clone().unwrap_or_default(),
            // The broker has stopped and dropped the sender, so no reason will ever arrive.
            Err(_) => std::future::pending().await,
        }
    }

    /// Returns the state shared by all request handlers.
    #[must_use]
    pub fn context(&self) -> &Arc<Context> {
        &self.context
    }

    /// Shuts down cleanly: transfers leaderships, finishes in-flight requests, syncs all logs and
    /// writes checkpoints.
    ///
    /// # Errors
    /// Fails if the clean shutdown cannot be recorded. The next start then runs crash recovery on
    /// the logs.
    pub async fn stop(self) -> Result<(), BrokerError> {
        self.stop_boxed().await
    }

    /// Boxes the future for the same reason as `start_boxed`.
    #[inline(never)]
    fn stop_boxed(self) -> ottla_net::BoxFuture<'static, Result<(), BrokerError>> {
        Box::pin(self.shut_down())
    }

    async fn shut_down(self) -> Result<(), BrokerError> {
        // Drain the audit queue before transferring leaderships, because the audit topic may have
        // no other replica.
        audit::drain(&self.parts.security).await;
        if let Some(reassignment) = &self.parts.reassignment {
            reassignment.transfer_all_leaderships().await;
        }

        self.stop.send_replace(true);
        // Stop the coordinators first. Otherwise, group members waiting for a rebalance would keep
        // their connections open.
        self.parts.partitions.coordinators.stop_all();
        self.parts.partitions.transactions.coordinators.stop_all();
        if let Err(error) = self.listener.await {
            tracing::error!(%error, "the client listener task failed");
        }

        audit::drain(&self.parts.security).await;
        self.parts.close(&self.boot_id).await
    }
}

impl BrokerComponents {
    async fn open(
        config: &Config,
        env: &Env,
        tuning: Tuning,
        listeners: &Listeners,
        security: Arc<Security>,
        port: Option<&registration::InterBrokerPort>,
        is_new: bool,
    ) -> Result<Self, BrokerError> {
        let mut random = StdRng::seed_from_u64(env.seed);
        let ids = (random_kafka_id(&mut random), random_kafka_id(&mut random));
        let endpoints = endpoints(config, listeners, port);
        let may_found = |level| {
            listeners.check_can_bootstrap(config, port.is_some_and(|port| port.is_public), level)
        };
        let (founding, known) =
            bootstrap::find_cluster(env, port, is_new, ids, &endpoints, may_found).await?;

        let (home, journal, page_cache_topics) = open_data_dir(config, env, founding).await?;
        let (metrics, clean) = (metrics(config, env, &home, &security), home.was_clean());
        let flusher = start_flusher(env, tuning, &home, &metrics, random.random())
            .await?
            .watch(&journal);
        let (tasks, seed) = (Arc::<Tasks>::default(), random.random());
        let node = start_node(config, env, &home, port, &known, &tasks)?;

        let replica_repair = partitions::online_repair::ReplicaRepair::new(&metrics, &node);
        let parts = partitions::open::ControllerParts {
            replica_repair: &replica_repair,
            env,
            config,
            home: &home,
            journal: &journal,
            flusher: &flusher,
            node: &node,
            clean,
            seed,
        };
        let controller =
            replica_repair.set_controller(Arc::new(partitions::open::controller(parts).await?));

        let replicas = Arc::default();
        let membership =
            Membership::new(env, &home, &node, &controller, &replicas, endpoints, &tasks);
        let reassignment =
            port.map(|_| Reassignment::new(&node, config, &controller, &replicas, &metrics));
        let coordinators = Arc::new(GroupCoordinators::new(env.tamper.clone()));
        let partitions = Partitions {
            transactions: Transactions::new(
                &coordinators,
                &controller,
                &node,
                &replicas,
                &env.clock,
            ),
            directory: DirectoryId(home.identity.directory()),
            data_dir: config.broker.data_dir.clone(),
            disk: Arc::clone(&env.disk),
            left_clean: Mutex::new(if clean {
                journal.groups().into_iter().collect()
            } else {
                BTreeSet::new()
            }),
            journal,
            flusher,
            page_cache_topics,
            node,
            group_setup: partitions::open::group_setup(config, &controller),
            controller,
            replicas,
            coordinators,
            clock: Arc::clone(&env.clock),
            replica_repair,
            ended: Arc::default(),
            wake_housekeeping: Arc::default(),
            compaction_due: Default::default(),
            metrics,
            random: Mutex::new(random),
            tasks,
        };
        Ok(Self {
            home,
            security,
            membership,
            partitions: Arc::new(partitions),
            reassignment,
        })
    }

    /// Registers a callback that runs whenever a local replica starts or stops serving as leader.
    fn register_leadership_callback(&self) {
        // `Partitions` owns the node, so the callback uses weak references to avoid a cycle.
        let partitions = Arc::downgrade(&self.partitions);
        let reassignment = self
            .reassignment
            .as_ref()
            .map(Arc::downgrade)
            .unwrap_or_default();
        self.partitions.node.on_serving(Box::new(move |id, term| {
            let Some(partitions) = partitions
                .upgrade()
                .filter(|partitions| partitions.set_serving_term(id, term))
            else {
                return;
            };
            if let Some(reassignment) = reassignment.upgrade().filter(|_| term.is_some()) {
                reassignment.on_elected(id);
            }
            partitions.controller.served();
        }));
    }

    /// Spawns the background tasks, which run until `stopping` becomes true.
    fn start_tasks(
        &self,
        config: &Config,
        tuning: Tuning,
        reconciled: ReconcilerState,
        stopping: &watch::Receiver<bool>,
    ) {
        let Self {
            membership,
            partitions,
            reassignment,
            ..
        } = self;
        let Partitions {
            tasks,
            disk,
            controller,
            replicas,
            metrics,
            ..
        } = &**partitions;
        let idle = Duration::from_secs(config.limits.producer_idle_seconds.into());
        tasks.spawn(partitions::reconcile::run(
            Arc::clone(partitions),
            reconciled,
            stopping.clone(),
        ));
        tasks.spawn(partitions::housekeeping::run(
            Arc::clone(partitions),
            idle,
            stopping.clone(),
        ));
        tasks.spawn(partitions::hibernation::run(
            Arc::clone(partitions),
            tuning.rest_after,
            stopping.clone(),
        ));

        let cleaner = compaction::cleaner::Cleaner::new(partitions, config);
        tasks.spawn(compaction::scheduler::run(
            Arc::clone(&cleaner),
            tuning,
            stopping.clone(),
        ));
        tasks.spawn(cleaner.run(stopping.clone()));

        let repair = Arc::clone(&partitions.replica_repair);
        let (controller, replicas) = (Arc::clone(controller), Arc::clone(replicas));
        let scrub = partitions::scrub::Scrub {
            rate: config.limits.scrub_bytes_per_second.into(),
            disk: Arc::clone(disk),
            controller: Arc::clone(&controller),
            replicas: Arc::clone(&replicas),
            metrics: Arc::clone(metrics),
        };
        tasks.spawn(partitions::online_repair::run(
            repair,
            controller,
            replicas,
            stopping.clone(),
        ));
        tasks.spawn(scrub.run(stopping.clone()));

        tasks.spawn(wal::run_cleanup(
            Arc::clone(&partitions.flusher),
            stopping.clone(),
        ));
        tasks.spawn(set_aside::run(
            Arc::clone(disk),
            Arc::clone(&partitions.clock),
            config.broker.set_aside_seconds,
        ));
        let (data_dir, flusher) = (
            config.broker.data_dir.clone(),
            Arc::clone(&partitions.flusher),
        );
        tasks.spawn(data_dir_watch::run(
            data_dir,
            Arc::clone(disk),
            flusher,
            stopping.clone(),
        ));

        if let Some(reassignment) = reassignment {
            let (this, meets) = (Arc::clone(reassignment), Arc::clone(membership));
            tasks.spawn(reassignment::group_members::run(
                this,
                move || meets.refresh_peers(),
                stopping.clone(),
            ));
            tasks.spawn(reassignment::full_disk::run(
                Arc::clone(reassignment),
                Arc::clone(disk),
            ));
            tasks.spawn(partitions::unclean_recovery::run(
                Arc::clone(partitions),
                stopping.clone(),
            ));
        }
    }

    fn context(
        &self,
        config: &Config,
        env: &Env,
        listeners: &Listeners,
        upgrade: Arc<dyn server::Upgrade>,
    ) -> Context {
        let Partitions {
            node,
            controller,
            replicas,
            coordinators,
            metrics,
            ..
        } = &*self.partitions;
        let endpoints = self.membership.endpoints();
        let advertised_port = i32::from(endpoints.kafka_port);
        let limits = &config.limits;
        let size = |bytes: u32| usize::try_from(bytes).expect("a u32 fits in usize");
        let in_flight_bytes = usize::try_from(limits.in_flight_bytes).unwrap_or(usize::MAX);
        let random = || self.partitions.random.lock().random();
        Context {
            broker: config.broker.id,
            cluster_id: self.home.identity.cluster_id.clone(),
            advertised_host: endpoints.kafka_host.clone(),
            advertised_port,
            listeners: listeners.all.clone(),
            security: Arc::clone(&self.security),
            rack: config.broker.rack.clone(),
            controller: Arc::clone(controller),
            node: Arc::clone(node),
            upgrade,
            replicas: Arc::clone(replicas),
            coordinators: Arc::clone(coordinators),
            transactions: Arc::clone(&self.partitions.transactions),
            transaction_rules: config.into(),
            topics: server::TopicDefaults {
                auto_create: config.topics.auto_create,
                partitions: config.topics.partitions,
                replication_factor: config.topics.replication_factor,
            },
            formation: ClusterFormation::new(config, self.home.last_life.is_none()),
            throttle: server::throttle::Throttle::default(),
            broker_configs: server::configs::broker_configs(
                config,
                &endpoints.kafka_host,
                advertised_port,
            ),
            data_dir: config.broker.data_dir.display().to_string(),
            random: Mutex::new(StdRng::seed_from_u64(random())),
            limits: server::Limits {
                connections: size(limits.connections),
                request_bytes: size(limits.request_bytes),
                in_flight_bytes,
                fetch_bytes: size(limits.fetch_bytes),
                idle: Duration::from_secs(u64::from(limits.idle_seconds)),
                frame: Duration::from_secs(u64::from(limits.frame_seconds)),
            },
            request_memory: server::memory::RequestMemory::new(in_flight_bytes),
            sessions: server::handlers::fetch_session::FetchSessionCache::new(
                size(limits.fetch_sessions),
                random(),
            ),
            disk: Arc::clone(&env.disk),
            clock: Arc::clone(&env.clock),
            incompatible: server::log_limiter::LogLimiter::default(),
            metrics: Arc::clone(metrics),
        }
    }

    /// Seals all logs, and records a clean shutdown if every partition was open.
    async fn close(&self, boot_id: &str) -> Result<(), BrokerError> {
        let Partitions {
            replicas,
            controller,
            tasks,
            disk,
            journal,
            flusher,
            ..
        } = &*self.partitions;
        for replica in replicas.open() {
            replica.group().checkpoint().await;
            replica.group().stop().await;
        }
        controller.stop().await;
        // Stop the background tasks first, so that a partition deletion cannot remove files while
        // they are being sealed.
        tasks.shutdown().await;

        let logs: Vec<_> = replicas
            .open()
            .iter()
            .map(|replica| Arc::clone(replica.log()))
            .collect();
        let controllers = Arc::clone(controller.log());
        let (tell, synced) = tokio::sync::oneshot::channel();
        let closing = Arc::clone(flusher);
        let sealed = on_disk(disk, Lane::Flush, move || {
            closing.close_wal()?;
            logs.iter()
                .chain([&controllers])
                .try_for_each(|log| log.close_cleanly())
        })
        .await?;
        journal.sync_all(Box::new(move |outcome| drop(tell.send(outcome))));
        let synced = synced.await.map_err(|_| DiskStopped)?;

        match (sealed, synced) {
            (Ok(()), Ok(())) if !flusher.is_dead() => {
                match self.partitions.unopened() {
                    None => self.home.record(RunState::Clean, boot_id)?,
                    Some(id) => {
                        tracing::warn!(partition = %id, "a partition was never opened, so the next start will run crash recovery on all logs");
                    }
                }
                Ok(self.home.set_wal_in_use(false)?)
            }
            (Err(error), _) => Err(BrokerError::Controller(format!("seal the logs: {error}"))),
            (_, Err(error)) => Err(BrokerError::Journal(error.into())),
            (Ok(()), Ok(())) => Err(DiskStopped.into()),
        }
    }
}

fn endpoints(
    config: &Config,
    listeners: &Listeners,
    port: Option<&registration::InterBrokerPort>,
) -> Endpoints {
    let advertised = listeners.all[0].advertised.clone();
    Endpoints {
        cluster: port
            .map(|port| config.cluster.advertised(port.address.port()).to_string())
            .unwrap_or_default(),
        kafka_host: advertised.host,
        kafka_port: advertised.port,
        rack: config.broker.rack.clone().unwrap_or_default(),
    }
}

/// Starts this broker's Raft node. In a multi-broker cluster, it also connects to the peers in
/// `known`, which come from the response to this broker's join request.
fn start_node(
    config: &Config,
    env: &Env,
    home: &DataDir,
    port: Option<&registration::InterBrokerPort>,
    known: &[Peer],
    tasks: &Tasks,
) -> Result<Arc<Node>, BrokerError> {
    let (me, beats) = (config.broker.id, port.map(|port| port.beats.handle()));
    let (network, pace) = (
        Arc::clone(&env.network),
        config.cluster.move_bytes_per_second,
    );
    let peers = Peers::paced(network, &home.identity.cluster_id, pace, beats);
    let node = Node::new(me, peers, env.seed.rotate_left(17), env.flaws);
    if let Some(port) = port {
        for (other, address) in known.iter().filter(|(other, _)| *other != me) {
            node.add_peer(*other, address).map_err(|error| {
                BrokerError::Cluster(format!("broker {other} at {address}: {error}"))
            })?;
        }
        port.serve_raft(&home.identity, &node);
    }
    tasks.spawn(Arc::clone(&node).run());
    Ok(node)
}

/// Opens the data directory and its journal. An empty directory is initialized with the identity in
/// `founding`.
async fn open_data_dir(
    config: &Config,
    env: &Env,
    founding: InitialIdentity,
) -> Result<(Arc<DataDir>, Arc<Journal>, Arc<PageCacheTopics>), BrokerError> {
    let (disk, name, boot_id) = (
        Arc::clone(&env.disk),
        config.cluster.name.clone(),
        env.boot_id.clone(),
    );
    let (broker, flaws) = (config.broker.id, env.flaws);
    let (home, journal, page_cache_topics) =
        on_disk(&env.disk, Lane::Read, move || -> Result<_, BrokerError> {
            let home = DataDir::open(Arc::clone(&disk), broker, &name, founding)?;
            let journal = open_journal(&disk, &home)?;
            if !home.lost_page_cache(&boot_id) {
                home.record(RunState::Running, &boot_id)?;
            }
            // Replay the WAL only after `life.toml` is written, so that a sync failure during
            // replay can be recorded for the next start.
            wal::replay(&disk, &journal, flaws).inspect_err(|error| {
                if !wal::is_full(error) {
                    drop(home.record_failure());
                }
            })?;
            Ok((
                Arc::new(home),
                journal,
                Arc::new(PageCacheTopics::read(disk)?),
            ))
        })
        .await??;
    if home.last_life.is_none() && config.cluster.seeds.is_empty() {
        let (data_dir, cluster) = (config.broker.data_dir.display(), &home.identity.cluster_id);
        tracing::info!(%data_dir, cluster, "bootstrapped a single-broker cluster because the data directory was empty");
    }
    Ok((home, journal, page_cache_topics))
}

/// Starts the flusher, with an empty write-ahead log whose first epoch is `epoch`.
async fn start_flusher(
    env: &Env,
    tuning: Tuning,
    home: &Arc<DataDir>,
    metrics: &Arc<Metrics>,
    epoch: u64,
) -> Result<Arc<Flusher>, BrokerError> {
    let flusher = Flusher::new(
        Arc::clone(&env.disk),
        Arc::clone(metrics),
        disk_failure_hook(home, env),
    );
    let (disk, flaws) = (Arc::clone(&env.disk), env.flaws);
    if let Some(wal) = on_disk(&env.disk, Lane::Read, move || {
        wal::open(&disk, tuning.wal_file_bytes, epoch, flaws)
    })
    .await??
    {
        flusher.use_wal(wal);
    }
    Ok(flusher)
}

fn open_journal(disk: &Arc<dyn Disk>, home: &DataDir) -> Result<Arc<Journal>, BrokerError> {
    let names = disk.list("").map_err(|source| IdentityError::Io {
        doing: "list the data directory",
        source,
    })?;
    let has = |name: &str| names.iter().any(|entry| entry.name == name);
    if !has(ottla_log::journal::JOURNAL) && home.last_life.is_none() && !has("topics") {
        return Ok(Journal::create(Arc::clone(disk))?);
    }
    Ok(Journal::open(Arc::clone(disk))?)
}

/// Returns a hook that records a disk failure in the data directory (best effort) and then exits
/// the process. The record makes the next start assume that unsynced writes were lost.
fn disk_failure_hook(home: &Arc<DataDir>, env: &Env) -> FatalHook {
    let (home, fatal) = (Arc::clone(home), Arc::clone(&env.fatal));
    Arc::new(move |reason| {
        if let Err(error) = home.record_failure() {
            tracing::error!(
                %error,
                "failed to record the disk failure in the data directory; reboot the machine before restarting the broker, so that it detects the loss of unsynced writes"
            );
        }
        fatal(reason);
    })
}

fn metrics(config: &Config, env: &Env, home: &DataDir, security: &Security) -> Arc<Metrics> {
    let (cluster_id, cluster_name) = (
        home.identity.cluster_id.clone(),
        config.cluster.name.clone(),
    );
    let origin = MetricsOrigin {
        broker: config.broker.id,
        cluster_id,
        cluster_name,
        started: env.clock.now(),
    };
    let apis: Vec<_> = ApiKey::ALL
        .iter()
        .map(|api| (api.key(), api.spec().name))
        .collect();
    let errors: Vec<_> = ErrorCode::ALL
        .iter()
        .map(|code| (code.0, code.name()))
        .collect();
    Arc::new(
        Metrics::new(&apis, &errors)
            .with_security(&security.metrics)
            .with_origin(origin),
    )
}

/// Generates a random id in Kafka's format: 22 characters of URL-safe base64.
fn random_kafka_id(random: &mut StdRng) -> String {
    let mut bits = u128::from_be_bytes(
        uuid::Builder::from_random_bytes(random.random())
            .into_uuid()
            .into_bytes(),
    );
    let mut out = [0u8; 22];
    for place in out.iter_mut().rev() {
        *place = BASE64_URL[usize::try_from(bits & 63).expect("six bits fit")];
        bits >>= 6;
    }
    String::from_utf8(out.to_vec()).expect("the alphabet is ASCII")
}
