//! Cluster membership: registers this broker, handles membership RPCs from other brokers, and
//! tracks their addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::future::{OptionFuture, join_all};
use ottla_base::ids::{BrokerId, PartitionId, RaftIndex};
use ottla_base::sync::Mutex;
use ottla_config::Config;
use ottla_controller::ControllerHandle;
use ottla_controller::handle::ChangeError;
use ottla_controller::leadership::elect_preferred;
use ottla_controller::pacing::SMALL_CLUSTER_MAX;
use ottla_coordinator::Transactions;
use ottla_log::disk::Disk;
use ottla_net::{BoxFuture, Network};
use ottla_queue::Queues;
use ottla_raft::Node;
use ottla_raft::transport::beats::BeatThread;
use ottla_raft::transport::service::Service;
use ottla_replica::ReplicaSet;
use ottla_rpc::port::{Services, serve};
use ottla_rpc::queue_calls::QueueHandler;
use ottla_rpc::transaction_calls::TransactionHandler;
use ottla_rpc::{
    ChangeOutcome, ElectionOutcome, HelloResponse, Introduction, JoinOutcome, MembershipHandler,
    Peer, Quorum, calls,
};
use ottla_state::metadata::balance::DiskReport;
use ottla_state::metadata::brokers::BOOTSTRAP_INCARNATION;
use ottla_state::metadata::{
    BROKERS_MAX, ClusterMetadata, ClusterVersion, ControllerError, DirectoryId, Endpoints,
};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::announcements::{Announcements, all_addresses};
use crate::audit;
use crate::disk_report;
use crate::env::Env;
use crate::error::BrokerError;
use crate::identity::{DataDir, Identity};
use crate::listeners::Listeners;
use crate::retry::WaitLogger;
use crate::tasks::Tasks;

/// How long a broker waits before polling the seeds again.
pub(super) const SEED_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a starting broker of a large cluster waits before it announces itself again. Each Hello
/// response lists all brokers.
const LARGE_CLUSTER_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a broker must be unreachable before a broker with the same id and a different data
/// directory can replace it.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// The membership state of a broker that has joined a cluster.
pub(super) struct Membership {
    pub(super) broker: BrokerId,
    pub(super) home: Arc<DataDir>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) network: Arc<dyn Network>,
    pub(super) node: Arc<Node>,
    pub(super) controller: Arc<ControllerHandle>,
    replicas: Arc<ReplicaSet>,
    /// The addresses at which other brokers and clients reach this one.
    endpoints: Endpoints,
    met: Mutex<RegisteredAddresses>,
    /// The new brokers whose Join requests are waiting here. They are registered in one entry.
    joining: Mutex<BTreeMap<BrokerId, (DirectoryId, Endpoints)>>,
    tasks: Arc<Tasks>,
}

/// The addresses of other brokers, as last read from the controller's state.
#[derive(Default)]
struct RegisteredAddresses {
    /// The [`ClusterMetadata::brokers_version`] at which they were read.
    version: Option<RaftIndex>,
    addresses: BTreeMap<BrokerId, String>,
}

/// Removes a broker from [`Membership::joining`] when its request completes or is canceled.
struct PendingJoin<'a>(&'a Membership, BrokerId);

impl Drop for PendingJoin<'_> {
    fn drop(&mut self) {
        self.0.joining.lock().remove(&self.1);
    }
}

/// Handles RPCs from other brokers, including before this broker has joined a cluster.
pub(super) struct ClusterHandler {
    me: Mutex<Introduction>,
    /// The id of a cluster whose brokers connected to this broker before it had joined any cluster.
    called: Mutex<Option<String>>,
    node: OnceLock<Arc<Node>>,
    membership: OnceLock<Weak<Membership>>,
    transactions: OnceLock<Weak<Transactions>>,
    queues: OnceLock<Weak<Queues>>,
}

/// The open inter-broker port.
pub(super) struct InterBrokerPort {
    pub(super) address: std::net::SocketAddr,
    /// Whether other machines can connect.
    pub(super) is_public: bool,
    pub(super) timing: ottla_raft::liveness::Timing,
    pub(super) handler: Arc<ClusterHandler>,
    pub(super) beats: BeatThread,
    services: watch::Sender<Services>,
    task: AbortHandle,
}

impl Drop for InterBrokerPort {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl InterBrokerPort {
    /// Opens the inter-broker port, or returns `None` if no seeds are configured.
    ///
    /// The port reports the stored cluster id from the start, so that a bootstrapping peer never
    /// mistakes this broker for an empty one during startup.
    pub(super) async fn open(
        config: &Config,
        env: &Env,
        stored: Option<&Identity>,
    ) -> Result<Option<Self>, BrokerError> {
        if config.cluster.seeds.is_empty() {
            return Ok(None);
        }
        let address = config.cluster.listen.to_string();
        let listener =
            env.network
                .listen(&address)
                .await
                .map_err(|source| BrokerError::Listen {
                    address,
                    what: "other brokers",
                    source,
                })?;
        let (address, is_public) = (listener.local_addr(), listener.is_public());

        let me = Introduction {
            broker: config.broker.id,
            directory: DirectoryId(stored.map(Identity::directory).unwrap_or_default()),
            cluster_id: stored.map(|identity| identity.cluster_id.clone()),
            cluster_name: config.cluster.name.clone(),
            address: config.cluster.advertised(address.port()).to_string(),
            seeds: config
                .cluster
                .seeds
                .iter()
                .map(ToString::to_string)
                .collect(),
            newest: ClusterVersion::NEWEST,
        };
        let handler = ClusterHandler {
            me: Mutex::new(me),
            called: Mutex::default(),
            node: OnceLock::new(),
            membership: OnceLock::new(),
            transactions: OnceLock::new(),
            queues: OnceLock::new(),
        };
        let handler = Arc::new(handler);

        let (services, served) = watch::channel(Services {
            groups: None,
            handler: Arc::clone(&handler) as _,
        });
        let beats = BeatThread::start()
            .map_err(|error| BrokerError::Cluster(format!("start a thread: {error}")))?;
        let task = tokio::spawn(serve(listener, served, beats.handle())).abort_handle();
        Ok(Some(Self {
            address,
            is_public,
            timing: crate::failure_timeout::configured(config),
            handler,
            beats,
            services,
            task,
        }))
    }

    /// Starts serving Raft traffic on the port. Called once this broker belongs to a cluster.
    pub(super) fn serve_raft(&self, identity: &Identity, node: &Arc<Node>) {
        self.handler.update_introduction(|me| {
            me.cluster_id = Some(identity.cluster_id.clone());
            me.directory = DirectoryId(identity.directory());
        });
        let _ = self.handler.node.set(Arc::clone(node));
        let groups = Some(Service::new(&identity.cluster_id, Arc::clone(node)));
        self.services.send_replace(Services {
            groups,
            handler: Arc::clone(&self.handler) as _,
        });
    }

    /// Starts handling joins, metadata changes and transaction RPCs. Called once all broker
    /// components are running.
    pub(super) fn serve_all(
        &self,
        membership: &Arc<Membership>,
        transactions: &Arc<Transactions>,
        queues: &Arc<Queues>,
    ) {
        let _ = self.handler.queues.set(Arc::downgrade(queues));
        let _ = self.handler.transactions.set(Arc::downgrade(transactions));
        let _ = self.handler.membership.set(Arc::downgrade(membership));
    }
}

/// The result of checking a peer's introduction against the cluster metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PeerStatus {
    /// The metadata does not contradict the introduction.
    Known,
    /// The local copy of the metadata does not list the peer, which may have joined recently.
    Unheard,
    /// The peer has been replaced by a broker with the same id and a different data directory.
    Superseded,
    /// The peer has been removed from the cluster.
    Removed,
}

impl ClusterHandler {
    pub(super) fn me(&self) -> Introduction {
        self.me.lock().clone()
    }

    pub(super) fn called(&self) -> Option<String> {
        self.called.lock().clone()
    }

    pub(super) fn update_introduction(
        &self,
        change: impl FnOnce(&mut Introduction),
    ) -> Introduction {
        let mut me = self.me.lock();
        change(&mut me);
        me.clone()
    }

    fn membership(&self) -> Option<Arc<Membership>> {
        self.membership.get().and_then(Weak::upgrade)
    }

    fn peers(&self, me: &Introduction) -> Vec<Peer> {
        let mut peers = self
            .node
            .get()
            .map(|node| node.peers().addresses())
            .unwrap_or_default();
        peers.push((me.broker, me.address.clone()));
        peers
    }

    /// Checks a peer's introduction against the cluster metadata and returns the result. If the
    /// peer is accepted, also records its current address.
    fn check_and_add_peer(&self, from: &Introduction) -> PeerStatus {
        if let Some(membership) = self.membership() {
            // Only the controller leader is guaranteed to have the latest list of brokers and
            // directories, and only if it led before it read them.
            let leads = membership.controller.leads();
            let (is_bootstrapped, known, is_declared_lost) =
                membership.controller.read(|controller| {
                    let known = controller
                        .broker(from.broker)
                        .map(|broker| broker.directory);
                    (
                        controller.cluster_id().is_some(),
                        known,
                        controller.is_directory_lost(from.directory),
                    )
                });
            let peer_status = match known {
                _ if is_declared_lost => PeerStatus::Superseded,
                Some(known) if leads && known != from.directory => PeerStatus::Superseded,
                None if leads => PeerStatus::Removed,
                None if is_bootstrapped => return PeerStatus::Unheard,
                _ => PeerStatus::Known,
            };
            if peer_status != PeerStatus::Known {
                tracing::warn!(
                    broker = from.broker.0,
                    address = from.address,
                    stranger = ?peer_status,
                    "ignoring a broker that was removed from the cluster, or whose data directory \
                     differs from the registered one"
                );
                return peer_status;
            }
        }

        if let Some(node) = self.node.get()
            && let Err(error) = node.add_peer(from.broker, &from.address)
        {
            tracing::warn!(broker = from.broker.0, address = from.address, %error, "a broker's address cannot be used");
        }
        PeerStatus::Known
    }
}

impl MembershipHandler for ClusterHandler {
    fn called(&self, cluster: &str) {
        *self.called.lock() = Some(cluster.to_owned());
    }

    fn hello(&self, from: Introduction) -> HelloResponse {
        let me = self.me();
        let is_ours =
            me.cluster_id.is_some() && from.cluster_id == me.cluster_id && from.broker != me.broker;
        let met = if is_ours {
            self.check_and_add_peer(&from)
        } else {
            PeerStatus::Unheard
        };
        let (superseded, removed) = (met == PeerStatus::Superseded, met == PeerStatus::Removed);
        let is_listened_to = is_ours && !superseded && !removed;
        if let Some(membership) = self
            .membership()
            .filter(|membership| is_listened_to && membership.controller.leads())
        {
            // The caller is waiting to catch up on the controller log, and an idle Raft group sends
            // nothing unless prompted.
            let controller = Arc::clone(&membership.controller);
            membership
                .tasks
                .spawn(async move { controller.heartbeat_soon().await });
        }
        let peers = if me.cluster_id.is_some() {
            self.peers(&me)
        } else {
            Vec::new()
        };
        HelloResponse {
            me,
            peers,
            superseded,
            removed,
        }
    }

    fn join(&self, from: Introduction, endpoints: Endpoints) -> BoxFuture<'_, JoinOutcome> {
        Box::pin(async move {
            match self.membership() {
                Some(membership) => membership.add_broker(&self.me(), &from, &endpoints).await,
                None => {
                    JoinOutcome::Unavailable("the contacted broker is still starting".to_owned())
                }
            }
        })
    }

    fn change(&self, version: RaftIndex, entry: bytes::Bytes) -> BoxFuture<'_, ChangeOutcome> {
        Box::pin(async move {
            match self.membership() {
                Some(membership) => membership.controller.propose(version, entry).await,
                None => ChangeOutcome::NotLeader,
            }
        })
    }

    fn barrier(&self) -> BoxFuture<'_, Option<RaftIndex>> {
        Box::pin(async move { self.membership()?.controller.barrier() })
    }

    fn transactions(&self) -> Option<Arc<dyn TransactionHandler>> {
        Some(self.transactions.get()?.upgrade()?)
    }

    fn queues(&self) -> Option<Arc<dyn QueueHandler>> {
        Some(self.queues.get()?.upgrade()?)
    }

    fn quorum(&self) -> Option<Quorum> {
        self.membership()?.controller.own_quorum()
    }

    fn make_ready(
        &self,
        directory: DirectoryId,
        level: ClusterVersion,
    ) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            match self.membership() {
                Some(_) if self.me().directory != directory => {
                    Err("the broker has a different data directory".to_owned())
                }
                Some(membership) => membership.upgrade_data_dir(level).await,
                None => Err("the broker is still starting".to_owned()),
            }
        })
    }

    fn await_applied(&self, index: RaftIndex) -> BoxFuture<'_, bool> {
        // A starting broker reports success, because it catches up before it accepts clients.
        Box::pin(async move {
            OptionFuture::from(
                self.membership()
                    .as_ref()
                    .map(|it| it.controller.wait_in_effect(index)),
            )
            .await
            .unwrap_or(true)
        })
    }

    fn disk_report(&self, lists_replicas: bool) -> BoxFuture<'_, Option<DiskReport>> {
        Box::pin(async move {
            let membership = self.membership()?;
            disk_report::measure(&membership.disk, &membership.replicas, lists_replicas).await
        })
    }

    fn append_audit(&self, partition: PartitionId, batch: bytes::Bytes) -> BoxFuture<'_, bool> {
        Box::pin(audit::append_local(
            self.membership().and_then(|it| it.replicas.get(partition)),
            batch,
        ))
    }

    fn elect(&self, partitions: Vec<PartitionId>) -> BoxFuture<'_, Vec<ElectionOutcome>> {
        Box::pin(async move {
            match self.membership() {
                Some(membership) => {
                    let Membership {
                        node,
                        controller,
                        replicas,
                        ..
                    } = &*membership;
                    elect_preferred(node, controller, replicas, &partitions).await
                }
                None => vec![ElectionOutcome::NotLeader; partitions.len()],
            }
        })
    }
}

impl Membership {
    pub(super) fn new(
        env: &Env,
        home: &Arc<DataDir>,
        node: &Arc<Node>,
        controller: &Arc<ControllerHandle>,
        replicas: &Arc<ReplicaSet>,
        endpoints: Endpoints,
        tasks: &Arc<Tasks>,
    ) -> Arc<Self> {
        Arc::new(Self {
            broker: BrokerId(home.identity.broker_id),
            home: Arc::clone(home),
            disk: Arc::clone(&env.disk),
            network: Arc::clone(&env.network),
            node: Arc::clone(node),
            controller: Arc::clone(controller),
            replicas: Arc::clone(replicas),
            endpoints,
            met: Mutex::default(),
            joining: Mutex::default(),
            tasks: Arc::clone(tasks),
        })
    }

    /// Adds a broker with an empty data directory to the cluster.
    async fn add_broker(
        &self,
        me: &Introduction,
        from: &Introduction,
        endpoints: &Endpoints,
    ) -> JoinOutcome {
        if from.cluster_name != me.cluster_name {
            return JoinOutcome::Refused(format!(
                "the cluster is called {:?}, but cluster.name is {:?}",
                me.cluster_name, from.cluster_name
            ));
        }

        let in_use = |broker: BrokerId| {
            format!(
                "broker {broker} is already running with a different data directory: give each \
                 broker a unique broker.id"
            )
        };
        if from.broker == self.broker {
            return JoinOutcome::Refused(in_use(from.broker));
        }
        let is_other = self.controller.read(|controller| {
            controller
                .broker(from.broker)
                .is_some_and(|known| known.directory != from.directory)
        });
        // The registered broker may have just crashed, or may only be briefly unreachable. Do not
        // replace it until the timeout has passed.
        if is_other && !self.node.is_silent_for(from.broker, REPLACEMENT_TIMEOUT) {
            return JoinOutcome::Unavailable(in_use(from.broker));
        }

        match self.commit_join(from, endpoints, is_other).await {
            Ok(None) => JoinOutcome::Unavailable(in_use(from.broker)),
            Ok(Some(forgotten)) => {
                if forgotten {
                    tracing::warn!(
                        broker = from.broker.0,
                        "a broker rejoined with an empty data directory; rebuilding its replicas"
                    );
                } else {
                    tracing::info!(
                        broker = from.broker.0,
                        address = from.address,
                        "a broker joined"
                    );
                }
                self.refresh_peers();
                let (controller, peers, level) = self.controller.read(|controller| {
                    let replica = controller
                        .broker(from.broker)
                        .and_then(|broker| broker.controller);
                    let known = controller.brokers().filter_map(|(id, broker)| {
                        Some((id, broker.endpoints.as_ref()?.cluster.clone()))
                    });
                    (
                        replica.map_or(BOOTSTRAP_INCARNATION, |replica| replica.incarnation),
                        known.collect(),
                        controller.cluster_version(),
                    )
                });
                JoinOutcome::In {
                    cluster_id: self.home.identity.cluster_id.clone(),
                    controller,
                    peers,
                    level,
                }
            }
            Err(ChangeError::Refused(refusal)) => JoinOutcome::Refused(refusal.message),
            Err(error) => JoinOutcome::Unavailable(error.to_string()),
        }
    }

    /// Registers a joining broker, together with all other new brokers that are waiting. Returns
    /// whether the broker replaces one with a different data directory, or `None` if it would have
    /// to although `may_replace` is not set.
    async fn commit_join(
        &self,
        from: &Introduction,
        endpoints: &Endpoints,
        may_replace: bool,
    ) -> Result<Option<bool>, ChangeError<ControllerError>> {
        let own = (from.directory, endpoints.clone());
        // A broker of this release supports every cluster version that this broker can be at, so
        // another request may register it without checking its version.
        let _pending = (from.newest >= ClusterVersion::NEWEST).then(|| {
            self.joining.lock().insert(from.broker, own.clone());
            PendingJoin(self, from.broker)
        });

        let decide = |controller: &ClusterMetadata| {
            controller.check_joining_broker(from.newest)?;
            controller.check_broker_limit(from.broker)?;
            if controller.broker(from.broker).is_none() {
                let mut waiting = self.joining.lock().clone();
                waiting.insert(from.broker, own.clone());
                if controller.broker_count() + waiting.len() <= BROKERS_MAX
                    && controller.partitions_with(from.broker) == 0
                {
                    return Ok((controller.decide_first_joins(&waiting), Some(false)));
                }
            }
            let joining = controller.decide_join(from.broker, from.directory, endpoints);
            if joining.has_lost_data && !may_replace {
                return Ok((Vec::new(), None));
            }
            Ok((joining.records, Some(joining.has_lost_data)))
        };
        self.controller.change(decide).await
    }

    pub(super) fn endpoints(&self) -> Endpoints {
        self.endpoints.clone()
    }

    /// Updates the node's peers with the broker addresses that have changed in the cluster metadata
    /// since the last call.
    pub(super) fn refresh_peers(&self) {
        let node = &self.node;
        let seen = self.met.lock().version;
        let changed = self.controller.read(|controller| {
            let version = Some(controller.brokers_version());
            let others = controller.brokers().filter(|(id, _)| *id != self.broker);
            let addresses = others
                .filter_map(|(id, broker)| Some((id, broker.endpoints.as_ref()?.cluster.clone())));
            (version > seen).then(|| RegisteredAddresses {
                version,
                addresses: addresses.collect(),
            })
        });
        let Some(known) = changed else { return };

        // Apply only changes. A broker announces a new address directly, before the controller
        // knows it, and stale metadata must not overwrite that address.
        let (gone, new): (Vec<BrokerId>, Vec<Peer>) = {
            let mut met = self.met.lock();
            if met.version >= known.version {
                return;
            }
            let is_gone = |broker: &BrokerId| !known.addresses.contains_key(broker);
            let gone = met.addresses.keys().copied().filter(is_gone).collect();
            let new = known
                .addresses
                .iter()
                .filter(|(broker, address)| met.addresses.get(broker) != Some(address))
                .map(|(broker, address)| (*broker, address.clone()))
                .collect();
            *met = known;
            (gone, new)
        };

        for broker in gone {
            tracing::info!(broker = broker.0, "a broker has left the cluster");
            node.remove_peer(broker);
        }
        for (broker, address) in new {
            if let Err(error) = node.add_peer(broker, &address) {
                tracing::warn!(broker = broker.0, address, %error, "a broker's address cannot be used");
            }
        }
    }

    /// Announces this broker's address to seeds and known peers, and adds the peers that they
    /// report.
    ///
    /// Fails only if retrying cannot help: this broker was removed or replaced, or all responses
    /// come from another cluster.
    async fn introduce(
        &self,
        port: &InterBrokerPort,
        announcements: &mut Announcements,
        waiting: &mut WaitLogger,
    ) -> Result<(), BrokerError> {
        let (me, peers) = (port.handler.me(), self.node.peers().addresses());
        let voters = self.controller.group().members().voters;
        let controllers = voters.iter().flatten().map(|voter| voter.broker);
        let controllers = controllers.chain(self.controller.leader()).collect();
        let some = announcements.next_addresses(&me.seeds, &peers, &controllers);

        let mut foreign = self.say_hello(port, some, announcements, waiting).await?;
        if foreign.is_some() && peers.len() > SMALL_CLUSTER_MAX {
            // The few addresses of one attempt may be stale, so ask everyone before giving up.
            let all = all_addresses(&me.seeds, &peers);
            foreign = self.say_hello(port, all, announcements, waiting).await?;
        }
        let Some((address, cluster)) = foreign else {
            return Ok(());
        };
        let mine = me.cluster_id.unwrap_or_default();
        Err(BrokerError::Cluster(format!(
            "the data directory belongs to cluster {mine}, but the broker at {address} belongs \
             to cluster {cluster}: correct cluster.seeds or broker.data_dir"
        )))
    }

    /// Sends Hello to `addresses`. If only brokers of other clusters respond, returns the address
    /// and cluster id of one of them.
    async fn say_hello(
        &self,
        port: &InterBrokerPort,
        mut addresses: BTreeSet<String>,
        announcements: &mut Announcements,
        waiting: &mut WaitLogger,
    ) -> Result<Option<(String, String)>, BrokerError> {
        let (node, me) = (&self.node, port.handler.me());
        addresses.remove(&me.address);

        let hellos = addresses
            .iter()
            .map(|address| calls::hello_with(&self.network, address, &me, node.timing()));
        let (mut reported_peers, mut foreign_cluster, mut has_own) = (Vec::new(), None, false);
        for (address, hello) in addresses.iter().zip(join_all(hellos).await) {
            match hello {
                Ok(hello) if hello.me.cluster_id != me.cluster_id => {
                    foreign_cluster = hello
                        .me
                        .cluster_id
                        .map(|cluster| (address.clone(), cluster))
                        .or(foreign_cluster);
                }
                Ok(hello) if hello.me.broker != me.broker => {
                    has_own = true;
                    if hello.superseded {
                        return Err(self.superseded());
                    }
                    if hello.removed {
                        return Err(self.removed());
                    }
                    port.handler.check_and_add_peer(&hello.me);
                    reported_peers.extend(hello.peers);
                }
                Ok(_) => {}
                Err(error) => waiting.log_unreachable(address, &error.to_string()),
            }
        }

        // Use an address reported by a third broker only if no address is known for that peer.
        for (broker, address) in reported_peers {
            match node.peers().link(broker) {
                None if broker != me.broker => drop(node.add_peer(broker, &address)),
                Some(link) if link.address() != address => {
                    announcements.record_reported(broker, address);
                }
                _ => {}
            }
        }
        Ok(foreign_cluster.filter(|_| !has_own))
    }

    pub(super) fn superseded(&self) -> BrokerError {
        BrokerError::Cluster(format!(
            "broker {} is registered with a different data directory, which replaced this one: \
             the data here is stale; start with an empty directory",
            self.broker
        ))
    }

    pub(super) fn removed(&self) -> BrokerError {
        BrokerError::Cluster(format!(
            "broker {} was removed from the cluster, and its data is stale: start with an empty \
             directory to join as a new broker",
            self.broker
        ))
    }

    /// Waits until this broker has caught up with the controller log, then registers its addresses
    /// with the controller.
    ///
    /// # Errors
    /// Fails if the cluster has removed or replaced this broker, or if the seeds belong to another
    /// cluster.
    pub(super) async fn register(
        &self,
        port: &InterBrokerPort,
        listeners: &Listeners,
    ) -> Result<(), BrokerError> {
        let mut waiting = WaitLogger::default();
        let directory = DirectoryId(self.home.identity.directory());
        let (mut announcements, mut next_hello) = (Announcements::new(self.broker), Instant::now());
        loop {
            // The controller leader may have changed its address while this broker was down. The
            // entries that it replicates meanwhile contain the new one.
            self.refresh_peers();
            if Instant::now() >= next_hello {
                self.introduce(port, &mut announcements, &mut waiting)
                    .await?;
                if self.node.peers().addresses().len() > SMALL_CLUSTER_MAX {
                    next_hello = Instant::now() + LARGE_CLUSTER_POLL_INTERVAL;
                }
            }
            if self.controller.catch_up().await {
                self.refresh_peers();
                let known = self
                    .controller
                    .read(|controller| controller.broker(self.broker).map(|it| it.directory));
                match known {
                    Some(known) if known != directory => return Err(self.superseded()),
                    None => return Err(self.removed()),
                    Some(_) => {}
                }

                // A directory restored from a backup may have an older format than the cluster
                // version.
                let level = self.controller.read(ClusterMetadata::cluster_version);
                if level > ClusterVersion::FIRST {
                    self.upgrade_data_dir(level)
                        .await
                        .map_err(BrokerError::Cluster)?;
                }

                let endpoints = self.endpoints();
                let join = |controller: &ClusterMetadata| {
                    let mut records = controller
                        .decide_join(self.broker, directory, &endpoints)
                        .records;
                    records.extend(listeners.registration_record(controller, self.broker)?);
                    Ok((records, ()))
                };
                match self.controller.change(join).await {
                    Ok(()) => return Ok(()),
                    Err(ChangeError::Refused(why)) => return Err(BrokerError::Cluster(why)),
                    Err(error) => waiting.log_reason(&error.to_string()),
                }
            } else {
                let why = match self.controller.leader() {
                    None => "the controller has no leader: a majority of its voters must be online",
                    Some(_) => "the controller leader is not responding",
                };
                waiting.log_reason(why);
            }
            tokio::time::sleep(SEED_POLL_INTERVAL).await;
        }
    }
}
