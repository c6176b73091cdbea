//! Starts the admin port and implements its metrics and health checks.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ottla_admin_port::{Console, Health};
use ottla_base::ids::ReplicaId;
use ottla_config::Config;
use ottla_controller::ControllerHandle;
use ottla_flush::Flusher;
use ottla_net::{BoxFuture, Listener};
use ottla_raft::Node;
use ottla_raft::liveness::SUSPECT_AFTER;
use ottla_raft::transport::beats::BeatThread;
use ottla_security::Security;
use ottla_state::metadata::ClusterMetadata;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::admin_listener::AdminListener;
use crate::caught_up::CatchUpCheck;
use crate::cluster_metrics::ClusterMetricsCollector;
use crate::error::BrokerError;
use crate::group_metrics::GroupMetricsCollector;
use crate::history;
use crate::isolated_health::{IsolatedHealth, run_on};
use crate::partition_scan::PartitionScan;
use crate::partitions::Partitions;
use crate::queue_metrics::QueueMetricsCollector;
use crate::resource_metrics::ResourceMetricsCollector;
use crate::storage_metrics::StorageMetricsCollector;
use crate::transaction_metrics::TransactionMetricsCollector;

/// How long a starting broker waits to learn the partition leaders. This is longer than an election
/// takes.
const LEADER_DISCOVERY_TIMEOUT: Duration = Duration::from_secs(1);
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(10);

struct HealthProbe {
    security: Arc<Security>,
    flusher: Arc<Flusher>,
    stopping: watch::Receiver<bool>,
    caught_up: CatchUpCheck,
    cluster: ClusterMetricsCollector,
    groups: GroupMetricsCollector,
    queues: QueueMetricsCollector,
    storage: StorageMetricsCollector,
    links: Arc<OnceLock<std::sync::Weak<dyn ottla_server::LinkApi>>>,
    transactions: TransactionMetricsCollector,
    resources: ResourceMetricsCollector,
    console: Arc<OnceLock<Console>>,
}

impl Health for HealthProbe {
    fn healthy(&self) -> Result<(), String> {
        if self.flusher.is_dead() {
            Err("the disk has failed or disappeared: the broker is stopping".to_owned())
        } else {
            Ok(())
        }
    }

    fn ready(&self) -> Result<(), String> {
        self.healthy()?;
        if *self.stopping.borrow() {
            Err("the broker is stopping".to_owned())
        } else {
            Ok(())
        }
    }

    fn caught_up(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async {
            self.ready()?;
            self.caught_up.check().await
        })
    }

    fn admits(&self, authorization: Option<&str>) -> bool {
        self.security.admits_to_admin(authorization)
    }

    fn console(&self) -> Option<Console> {
        self.console.get().cloned()
    }

    fn update_metrics(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.cluster.count().await;
            self.storage.count();
            if let Some(links) = self.links.get().and_then(|it| it.upgrade()) {
                links.update_metrics();
            }
            tokio::join!(
                self.groups.count(),
                self.queues.count(),
                self.transactions.count(),
                self.resources.count()
            );
        })
    }
}

impl HealthProbe {
    fn new(
        partitions: &Partitions,
        security: &Arc<Security>,
        stopping: watch::Receiver<bool>,
    ) -> Self {
        let Partitions {
            node,
            controller,
            replicas,
            metrics,
            flusher,
            ..
        } = partitions;
        let cluster = ClusterMetricsCollector {
            node: Arc::clone(node),
            controller: Arc::clone(controller),
            replicas: Arc::clone(replicas),
            metrics: Arc::clone(metrics),
            partitions: ottla_server::scan_cache::ScanCache::default(),
            schema_memory: partitions.schema_memory.clone(),
        };
        let groups = GroupMetricsCollector::of(partitions);
        let transactions = TransactionMetricsCollector {
            transactions: Arc::clone(&partitions.transactions),
            replicas: Arc::clone(replicas),
            metrics: Arc::clone(metrics),
            last: tokio::sync::Mutex::default(),
        };
        Self {
            security: Arc::clone(security),
            flusher: Arc::clone(flusher),
            stopping,
            caught_up: CatchUpCheck::new(partitions),
            cluster,
            groups,
            queues: QueueMetricsCollector::of(partitions),
            storage: StorageMetricsCollector::of(partitions),
            links: Arc::clone(&partitions.links),
            transactions,
            resources: ResourceMetricsCollector::of(partitions),
            console: Arc::default(),
        }
    }
}

/// A running admin port.
pub(super) struct AdminPort {
    pub(super) address: SocketAddr,
    /// Whether the port listens only on a loopback address.
    pub(super) is_local: bool,
    pub(super) console: Arc<OnceLock<Console>>,
}

/// Starts the OTLP exporter and the admin port, if they are configured. With an admin port, also
/// starts sampling the metrics history that the console displays.
pub(super) async fn start_admin(
    config: &Config,
    context: &ottla_server::Context,
    partitions: &Partitions,
    stopping: watch::Receiver<bool>,
) -> Result<Option<AdminPort>, BrokerError> {
    let (clock, security) = (&context.clock, &context.security);
    partitions.metrics.history().begin(clock.now().0);
    let probe = HealthProbe::new(partitions, security, stopping.clone());
    let console = Arc::clone(&probe.console);
    let probe: Arc<dyn Health> = Arc::new(IsolatedHealth {
        inner: Arc::new(probe),
        main: Handle::current(),
        node: Arc::clone(&partitions.node),
        metrics: Arc::clone(&partitions.metrics),
    });
    crate::otlp::start(
        config,
        context,
        partitions,
        Arc::clone(&probe),
        stopping.clone(),
    );

    let Some(address) = &config.admin.listen else {
        return Ok(None);
    };
    let address = address.to_string();
    let (thread, listener) = listen_apart(security, address.clone())
        .await
        .map_err(|source| BrokerError::Listen {
            address,
            what: "metrics and health checks",
            source,
        })?;
    let bound = listener.local_addr();
    let is_local = !listener.is_public() && bound.ip().to_canonical().is_loopback();
    let port = AdminPort {
        address: bound,
        is_local,
        console,
    };

    partitions.tasks.spawn(history::record_samples(
        GroupMetricsCollector::of(partitions),
        Arc::clone(&context.group_lags),
        Arc::clone(clock),
    ));
    let metrics = Arc::clone(&partitions.metrics);
    let mut stop = stopping;
    let stopped = async move { drop(stop.wait_for(|stop| *stop).await) };
    partitions.tasks.spawn(async move {
        let serving =
            ottla_admin_port::serve(AdminListener::new(listener), metrics, probe, stopped);
        if let Some(Err(error)) = run_on(&thread.handle(), serving).await {
            tracing::error!(%error, "the admin port has stopped");
        }
    });
    Ok(Some(port))
}

/// Binds the admin port on its own thread. A stalled disk must not fail the liveness probe.
async fn listen_apart(
    security: &Security,
    address: String,
) -> io::Result<(BeatThread, Box<dyn Listener>)> {
    let (thread, network) = (
        BeatThread::named("admin")?,
        Arc::clone(&security.admin_network),
    );
    let bound = run_on(
        &thread.handle(),
        async move { network.listen(&address).await },
    )
    .await;
    Ok((thread, bound.ok_or(io::ErrorKind::Interrupted)??))
}

/// Waits until this broker knows the leader of every partition that has a live replica. Gives up
/// after one second, because some partitions may be leaderless.
///
/// A client that connected earlier would see leaderless partitions and back off for a second. A
/// client whose connection is refused tries another broker instead.
pub(super) async fn wait_for_leaders(node: &Node, controller: &ControllerHandle) {
    let lives = |replica: &ReplicaId| {
        !node.is_silent_for(replica.broker, node.timing().extend(SUSPECT_AFTER))
    };
    let until = Instant::now() + LEADER_DISCOVERY_TIMEOUT;
    let mut scan = PartitionScan::default();
    let copy = |_: &ClusterMetadata, id, replicas: &[ReplicaId]| (id, replicas.to_vec());
    while Instant::now() < until
        && let Some(slice) = scan.next_slice(controller, copy).await
    {
        for (id, replicas) in slice {
            while node.leader_for_clients(id).is_none()
                && replicas.iter().any(lives)
                && controller.has_partition(id)
            {
                if Instant::now() >= until {
                    return;
                }
                tokio::time::sleep(LEADER_POLL_INTERVAL).await;
            }
        }
    }
}
