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
use ottla_rpc::directory_report::{DirectoryReport, Phase, Returning};
use ottla_rpc::port::{Services, serve};
use ottla_rpc::queue_calls::QueueHandler;
use ottla_rpc::transaction_calls::TransactionHandler;
use ottla_rpc::{
    ChangeOutcome, ElectionOutcome, HelloResponse, Introduction, JoinOutcome, MembershipHandler,
    Peer, Quorum, calls,
};
use ottla_state::metadata::balance::DiskReport;
use ottla_state::metadata::{BROKERS_MAX, ClusterVersion, DirectoryId, Endpoints};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use crate::announcements::{Announcements, all_addresses};
use crate::audit;
use crate::directory::exchange::{Directories, is_replaced, most_current};
use crate::directory::join::JoinRequest;
use crate::disk_report;
use crate::env::Env;
use crate::error::BrokerError;
use crate::identity::{DataDir, Identity};
use crate::retry::WaitLogger;
use crate::tasks::Tasks;

/// How long a broker waits before polling the seeds again.
pub(super) const SEED_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A peer's request to raise the directory's format. Release 0.4.0 sends it when it raises the version.
pub(crate) type FormatRequest = (ClusterVersion, oneshot::Sender<Result<(), String>>);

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
    pub(super) joining: Mutex<BTreeMap<BrokerId, (DirectoryId, Endpoints)>>,
    tasks: Arc<Tasks>,
}

/// Why a broker could not register.
#[derive(Debug, thiserror::Error)]
pub(super) enum RegisterError {
    /// The controller replica must be closed, and the directory compared with its peers again.
    #[error("the data directory must be checked again")]
    CheckAgain,
    #[error(transparent)]
    Failed(#[from] BrokerError),
}

/// The addresses of other brokers, as last read from the controller's state.
#[derive(Default)]
struct RegisteredAddresses {
    /// The version of the registered brokers at which they were read.
    version: Option<RaftIndex>,
    addresses: BTreeMap<BrokerId, String>,
}

/// Handles RPCs from other brokers, including before this broker has joined a cluster.
pub(super) struct ClusterHandler {
    me: Mutex<Introduction>,
    /// The id of a cluster whose brokers connected to this broker before it had joined any cluster.
    called: Mutex<Option<String>>,
    /// The brokers of this cluster that have called while the controller was closed. The addresses in
    /// its log may be outdated.
    early_callers: Mutex<BTreeMap<BrokerId, String>>,
    gate: OnceLock<mpsc::Sender<FormatRequest>>,
    node: OnceLock<Arc<Node>>,
    membership: OnceLock<Weak<Membership>>,
    transactions: OnceLock<Weak<Transactions>>,
    queues: OnceLock<Weak<Queues>>,
    directories: OnceLock<Arc<Directories>>,
    pub(super) context: OnceLock<Weak<ottla_server::Context>>,
    network: Arc<dyn Network>,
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
    task: JoinHandle<()>,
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
            oldest: ClusterVersion::OLDEST_SERVED,
        };
        let handler = ClusterHandler {
            me: Mutex::new(me),
            called: Mutex::default(),
            early_callers: Mutex::default(),
            gate: OnceLock::new(),
            node: OnceLock::new(),
            membership: OnceLock::new(),
            transactions: OnceLock::new(),
            queues: OnceLock::new(),
            directories: OnceLock::new(),
            context: OnceLock::new(),
            network: Arc::clone(&env.network),
        };
        let handler = Arc::new(handler);

        let (services, served) = watch::channel(Services {
            groups: None,
            handler: Arc::clone(&handler) as _,
        });
        let beats = BeatThread::start()
            .map_err(|error| BrokerError::Cluster(format!("start a thread: {error}")))?;
        let task = tokio::spawn(serve(listener, served, beats.handle()));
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

    /// Stops listening, so that the address can be bound again.
    pub(super) async fn close(mut self) {
        self.task.abort();
        drop((&mut self.task).await);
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

    /// Starts to exchange reports about data directories.
    pub(super) fn report_on(&self, directories: &Arc<Directories>) {
        self.directories.get_or_init(|| Arc::clone(directories));
    }

    /// Passes requests to raise the directory's format to `gate`, until the controller is open.
    pub(super) fn wait_at_gate(&self, gate: mpsc::Sender<FormatRequest>) {
        self.gate.get_or_init(|| gate);
    }

    pub(super) fn early_callers(&self) -> BTreeMap<BrokerId, String> {
        self.early_callers.lock().clone()
    }

    /// Returns `None` if the broker is not waiting at the gate.
    async fn raise_format_at_gate(&self, level: ClusterVersion) -> Option<Result<(), String>> {
        let (reply, replied) = oneshot::channel();
        self.gate.get()?.send((level, reply)).await.ok()?;
        replied.await.ok()
    }

    /// Returns this broker's report about data directories.
    pub(super) fn report(&self) -> Option<DirectoryReport> {
        let membership = self.membership();
        let controller = membership.as_ref().map(|it| &*it.controller);
        Some(self.directories.get()?.report(controller))
    }

    /// Returns the address of a running process with the id of `from`, if it is not `from`.
    fn duplicate_of(&self, from: &Introduction) -> Option<String> {
        let node = self.node.get()?;
        let address = match from.broker == node.me() {
            true => self.me().address,
            false if node.is_alive(from.broker) => {
                node.peers().link(from.broker)?.address().to_owned()
            }
            false => return None,
        };
        (address != from.address).then_some(address)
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

    async fn admit(
        &self,
        from: Introduction,
        endpoints: Endpoints,
        returning: Option<Returning>,
    ) -> JoinOutcome {
        let (Some(membership), Some(directories)) = (self.membership(), self.directories.get())
        else {
            return JoinOutcome::Unavailable("the contacted broker is still starting".to_owned());
        };
        let join = JoinRequest {
            from: &from,
            endpoints: &endpoints,
            returning,
            directories,
        };
        membership.add_broker(&self.me(), &join).await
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

        let Some(node) = self.node.get() else {
            let mut callers = self.early_callers.lock();
            if callers.len() < BROKERS_MAX {
                callers.insert(from.broker, from.address.clone());
            }
            return PeerStatus::Known;
        };
        if let Err(error) = node.add_peer(from.broker, &from.address) {
            tracing::warn!(broker = from.broker.0, address = from.address, %error, "a broker's address cannot be used");
        }
        PeerStatus::Known
    }
}

impl MembershipHandler for ClusterHandler {
    fn called(&self, cluster: &str) {
        *self.called.lock() = Some(cluster.to_owned());
    }

    fn record_caller(&self, address: &str, ip: std::net::IpAddr) {
        if let Some(hints) = self.network.hints() {
            hints.record_caller(address, ip);
        }
    }

    fn serve_tunnel(&self, connection: ottla_net::Connection) -> BoxFuture<'_, ()> {
        match self.context.get().and_then(Weak::upgrade) {
            Some(context) => ottla_server::tunnel::serve(context, connection),
            None => Box::pin(async {}),
        }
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

    fn compare_directories(
        &self,
        from: Introduction,
        theirs: DirectoryReport,
    ) -> (HelloResponse, Option<DirectoryReport>) {
        let me = self.me();
        let is_ours = me.cluster_id.is_some() && from.cluster_id == me.cluster_id;
        let Some(directories) = self.directories.get().filter(|_| is_ours) else {
            return (self.hello(from), None);
        };
        directories.compare(from.broker, &theirs);
        // Without a controller leader, the caller could not register, and its old vote may be needed.
        let membership = self.membership();
        let membership = membership.filter(|it| it.controller.leader().is_some());
        let replaced_by_epoch = membership.and_then(|membership| {
            membership.controller.read(|metadata| {
                let caller = (from.broker, from.directory);
                let is_copy = metadata.broker(from.broker)?.directory == from.directory;
                is_replaced(metadata, caller, theirs.controller_incarnation).then(|| {
                    if is_copy {
                        metadata.directory_epoch(from.broker)
                    } else {
                        0
                    }
                })
            })
        });
        let is_checking = theirs.phase == Phase::Checking;
        let report = self.report().map(|own| DirectoryReport {
            duplicate: self.duplicate_of(&from).filter(|_| is_checking),
            replaced_by_epoch,
            ..own
        });
        // Its address must not replace that of the running broker.
        let hello = match is_checking || replaced_by_epoch.is_some() {
            true => HelloResponse {
                peers: self.peers(&me),
                me,
                superseded: false,
                removed: false,
            },
            false => self.hello(from),
        };
        (hello, report)
    }

    fn join(&self, from: Introduction, endpoints: Endpoints) -> BoxFuture<'_, JoinOutcome> {
        Box::pin(self.admit(from, endpoints, None))
    }

    fn rejoin(
        &self,
        from: Introduction,
        endpoints: Endpoints,
        returning: Returning,
    ) -> BoxFuture<'_, JoinOutcome> {
        Box::pin(self.admit(from, endpoints, Some(returning)))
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
            if self.me().directory != directory {
                return Err("the broker has a different data directory".to_owned());
            }
            match self.membership() {
                Some(membership) => membership.upgrade_data_dir(level).await,
                None => (self.raise_format_at_gate(level).await)
                    .unwrap_or_else(|| Err("the broker is still starting".to_owned())),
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
            let addresses = (controller.cluster_addresses()).filter(|(id, _)| *id != self.broker);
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
    pub(super) async fn introduce(
        &self,
        port: &InterBrokerPort,
        announcements: &mut Announcements,
        waiting: &mut WaitLogger,
    ) -> Result<(), RegisterError> {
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
        ))
        .into())
    }

    /// Sends Hello to `addresses`. If only brokers of other clusters respond, returns the address
    /// and cluster id of one of them.
    async fn say_hello(
        &self,
        port: &InterBrokerPort,
        mut addresses: BTreeSet<String>,
        announcements: &mut Announcements,
        waiting: &mut WaitLogger,
    ) -> Result<Option<(String, String)>, RegisterError> {
        let (node, me) = (&self.node, port.handler.me());
        addresses.remove(&me.address);

        let own = port.handler.report();
        let hellos = addresses.iter().map(|address| {
            calls::compare_directories(&self.network, address, (&me, own.as_ref()), node.timing())
        });
        let (mut reported_peers, mut foreign_cluster, mut has_own) = (Vec::new(), None, false);
        let hellos = join_all(hellos).await;
        let ours = hellos
            .iter()
            .flatten()
            .filter(|(it, _)| it.me.cluster_id == me.cluster_id);
        let reports = ours.filter_map(|(_, report)| Some(((), report.as_ref()?)));
        let is_replaced = most_current(reports).any(|(_, it)| it.replaced_by_epoch.is_some());
        for (address, hello) in addresses.iter().zip(hellos) {
            match hello {
                Ok((hello, _)) if hello.me.cluster_id != me.cluster_id => {
                    foreign_cluster = hello
                        .me
                        .cluster_id
                        .map(|cluster| (address.clone(), cluster))
                        .or(foreign_cluster);
                }
                Ok((hello, report)) if hello.me.broker != me.broker => {
                    has_own = true;
                    if let Some((directories, report)) = port.handler.directories.get().zip(report)
                    {
                        directories.compare(hello.me.broker, &report);
                        if is_replaced {
                            return Err(RegisterError::CheckAgain);
                        }
                        if report.phase == Phase::Checking {
                            continue;
                        }
                    }
                    if hello.superseded {
                        return Err(self.superseded().into());
                    }
                    if hello.removed {
                        return Err(self.removed().into());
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
}
