//! Opens and closes the components of a broker.

mod background;
mod context;
mod storage;

use std::io;
use std::sync::Arc;

use ottla_archiver::environment::Shared;
use ottla_archiver::{Archiver, Environment};
use ottla_base::ids::BASE64_URL;
use ottla_base::sync::Mutex;
use ottla_bucket::{ArchiveReader, Bucket, ObjectStore};
use ottla_config::Config;
use ottla_coordinator::{GroupCoordinators, Transactions};
use ottla_flush::blocking::{DiskStopped, on_disk};
use ottla_log::disk::Lane;
use ottla_metrics::{Metrics, MetricsOrigin};
use ottla_protocol::api::ApiKey;
use ottla_protocol::error_code::ErrorCode;
use ottla_queue::{QueueSettings, Queues};
use ottla_raft::liveness::Timing;
use ottla_raft::node::cluster_clock::ClusterClock;
use ottla_raft::node::directory_witness::DirectoryWitness;
use ottla_raft::{Node, Peers};
use ottla_rpc::Peer;
use ottla_security::Security;
use ottla_state::metadata::storage::DirectoryOrigin;
use ottla_state::metadata::{DirectoryId, Endpoints};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use storage::{begin_run, open_data_dir, start_flusher};

use crate::bootstrap;
use crate::directory::check::DirectoryCheck;
use crate::directory::exchange::Directories;
use crate::env::{Env, Tuning};
use crate::error::BrokerError;
use crate::failure_timeout;
use crate::identity::{DataDir, IdentityError, RunState};
use crate::listeners::Listeners;
use crate::long_leases;
use crate::migration::gate;
use crate::partitions;
use crate::partitions::Partitions;
use crate::reassignment::Reassignment;
use crate::registration;
use crate::registration::Membership;
use crate::tasks::Tasks;

/// The components of a broker, except for its listeners.
pub(crate) struct BrokerComponents {
    pub(crate) home: Arc<DataDir>,
    pub(crate) security: Arc<Security>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) partitions: Arc<Partitions>,
    /// Applies replica reassignments and leadership transfers. `None` on a standalone broker.
    pub(crate) reassignment: Option<Arc<Reassignment>>,
    /// Whether the controller was opened to migrate the cluster.
    pub(crate) migrates: bool,
}

impl BrokerComponents {
    pub(crate) async fn open(
        config: &Config,
        env: &Env,
        (tuning, store): (Tuning, Option<Arc<dyn ObjectStore>>),
        listeners: &Listeners,
        security: Arc<Security>,
        (port, clock): (Option<&registration::InterBrokerPort>, &Arc<ClusterClock>),
        (is_new, earlier_peers): (bool, &[Peer]),
    ) -> Result<Self, BrokerError> {
        let mut random = StdRng::seed_from_u64(env.seed);
        let ids = (random_kafka_id(&mut random), random_kafka_id(&mut random));
        let endpoints = endpoints(config, listeners, port);
        let may_found =
            || listeners.check_can_bootstrap(config, port.is_some_and(|port| port.is_public));
        let version = tuning.bootstrap_version;
        let (founding, mut known) =
            bootstrap::find_cluster(env, port, is_new, ids, &endpoints, version, may_found).await?;

        let (home, journal) = open_data_dir(config, env, founding).await?;
        let mut home = Arc::new(home);
        let migrates =
            !is_new && Box::pin(gate::pass(config, env, port, (&home, &journal))).await?;
        let page_cache_topics = begin_run(env, &home, &journal).await?;
        let directories = Directories::open(&home.identity, &journal, env.flaws);
        if let Some(port) = port {
            port.handler.report_on(&directories);
        }
        if let Some(port) = port.filter(|_| !is_new) {
            let check = DirectoryCheck::new(env, port, &directories, &endpoints, earlier_peers);
            let exclusive = Arc::get_mut(&mut home).expect("no task has the directory yet");
            let checked = Box::pin(check.run(exclusive)).await;
            known = checked.inspect_err(|_| home.record_if_sync_failed())?;
        }

        let (metrics, clean) = (metrics(config, env, &home, &security), home.was_clean());
        let flusher = start_flusher(env, tuning, &home, &metrics, random.random())
            .await?
            .watch(&journal);
        let budget = config.broker.write_latency_budget_ms;
        flusher.set_latency_budget(std::time::Duration::from_millis(budget.into()));
        let (tasks, seed) = (Arc::<Tasks>::default(), random.random());
        let had_long_leases = port.is_some() && long_leases::were_granted(&env.disk).await?;
        let inherited = match port {
            Some(_) => failure_timeout::inherit(config, &env.disk, &tasks).await?,
            None => Timing::default(),
        };
        let node = start_node(
            config,
            env,
            &home,
            port,
            &known,
            (&tasks, &directories.witness, clock),
            inherited,
        )?;
        let inherited_until = had_long_leases.then(|| node.inherit_long_leases());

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
        if port.is_some() {
            let (node, controller) = (Arc::clone(&node), Arc::clone(&controller));
            let grant = long_leases::grant_when_needed;
            tasks.spawn(grant(node, controller, env.disk.clone(), inherited_until));
        }

        let replicas = Arc::default();
        let membership =
            Membership::new(env, &home, &node, &controller, &replicas, endpoints, &tasks);
        let reassignment = port
            .map(|_| Reassignment::new(&node, config, &controller, &replicas, &metrics, &env.disk));
        let coordinators = Arc::new(GroupCoordinators::new(env.tamper.clone()));
        let settings = queue_settings(config);
        let queues = Queues::new(&controller, &node, &replicas, &env.clock, settings);
        node.on_transfer(Arc::<Queues>::downgrade(&queues));
        tasks.spawn(Arc::clone(&queues).run());
        let bucket = store.map(|store| Bucket::new(store, &home.identity.cluster_id));
        let settings = archive_settings(config, tuning);
        let archive = Archiver::new(Environment {
            reader: ArchiveReader::new(bucket, config.storage.cache_bytes, env.flaws),
            controller: Arc::clone(&controller),
            node: Arc::clone(&node),
            replicas: Arc::clone(&replicas),
            queues: Arc::clone(&queues),
            clock: Arc::clone(&env.clock),
            disk: Arc::clone(&env.disk),
            metrics: Arc::clone(&metrics),
            directory: directory_origin(env, &home),
            flaws: env.flaws,
            shared: Shared::new(env.seed.rotate_left(31), &settings),
            settings,
        });
        let schema_bytes = usize::try_from(config.limits.schema_memory_bytes).unwrap_or(usize::MAX);
        let left_clean = clean.then(|| journal.groups());
        let partitions = Partitions {
            archive,
            links: Arc::default(),
            schema_memory: ottla_schema_budget::MemoryBudget::new(schema_bytes),
            queues,
            transactions: Transactions::new(
                &coordinators,
                &controller,
                &node,
                &replicas,
                &env.clock,
            ),
            directory: DirectoryId(home.identity.directory()),
            directories,
            data_dir: config.broker.data_dir.clone(),
            disk: Arc::clone(&env.disk),
            left_clean: Mutex::new(left_clean.into_iter().flatten().collect()),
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
            deleted_terms: Default::default(),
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
            migrates,
        })
    }

    /// Registers a callback that runs whenever a local replica starts or stops serving as leader.
    pub(crate) fn register_leadership_callback(&self) {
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

    /// Seals all logs, and records a clean shutdown if every partition was open.
    pub(crate) async fn close(&self, boot_id: &str) -> Result<(), BrokerError> {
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
        flusher.finish_deletions(None).await;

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
        let witness = &self.partitions.directories.witness;
        if witness.has_news() {
            // It is only evidence, and a failed sync shows below.
            drop(witness.store().await);
        }
        journal.sync_all(Box::new(move |outcome| drop(tell.send(outcome))));
        let synced = synced.await.map_err(|_| DiskStopped)?;

        let failed = |doing, source| BrokerError::from(IdentityError::Io { doing, source });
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
            (Err(error), _) => Err(failed("seal the logs", io::Error::other(error))),
            (_, Err(error)) => Err(failed("sync the journal", error)),
            (Ok(()), Ok(())) => Err(DiskStopped.into()),
        }
    }
}

fn archive_settings(Config { storage, .. }: &Config, tuning: Tuning) -> ottla_archiver::Settings {
    let seconds = |seconds: u32| std::time::Duration::from_secs(seconds.into());
    ottla_archiver::Settings {
        upload_interval: seconds(storage.upload_interval_seconds),
        backup_interval: seconds(storage.backup_interval_seconds),
        cleanup_interval: seconds(storage.cleanup_interval_seconds),
        object_bytes: tuning.object_bytes,
        chunk_bytes: tuning.chunk_bytes,
        page_rows: tuning.page_rows,
        upload_rate: std::num::NonZero::new(storage.upload_bytes_per_second),
        keep_deleted: storage.keep_deleted,
    }
}

fn directory_origin(env: &Env, home: &DataDir) -> DirectoryOrigin {
    DirectoryOrigin {
        id: DirectoryOrigin::id_of(home.identity.directory()),
        created: env.disk.created().unwrap_or(0),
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
    (tasks, witness, clock): (&Tasks, &Arc<DirectoryWitness>, &Arc<ClusterClock>),
    inherited: Timing,
) -> Result<Arc<Node>, BrokerError> {
    let (me, beats) = (config.broker.id, port.map(|port| port.beats.handle()));
    let (network, pace) = (
        Arc::clone(&env.network),
        config.cluster.move_bytes_per_second,
    );
    let peers = Peers::paced(network, &home.identity.cluster_id, pace, beats);
    peers.set_shards(config.broker.raft_shards.into());
    // Leaders ask before the controller's state is loaded. They wait until the real rate is known.
    peers.receiving().bound(Some(1));
    let node = Node::new(me, peers, env.seed.rotate_left(17), env.flaws);
    node.set_timing(failure_timeout::configured(config), inherited);
    node.watch_disk(&env.disk);
    node.watch_machine(witness, clock);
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

fn queue_settings(config: &Config) -> QueueSettings {
    let count = |number: u32| usize::try_from(number).expect("a u32 fits in usize");
    QueueSettings {
        sessions_max: count(config.queues.sessions),
        spans_max: count(config.queues.waiting_records),
        drain_timeout: std::time::Duration::from_millis(config.queues.drain_timeout_ms.into()),
    }
}
