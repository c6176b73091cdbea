//! A running broker, and the order in which it starts and stops.

use std::net::SocketAddr;
use std::sync::Arc;

use ottla_bucket::ObjectStore;
use ottla_config::Config;
use ottla_raft::node::cluster_clock::ClusterClock;
use ottla_security::Security;
use ottla_server as server;
use ottla_server::Context;
use tokio::sync::watch;

use crate::audit;
use crate::components::BrokerComponents;
use crate::env::{Env, Tuning};
use crate::error::BrokerError;
use crate::health;
use crate::listeners::Listeners;
use crate::partitions::reconcile::{ReconcilerState, reconcile};
use crate::registration;
use crate::startup::Startup;
use crate::upgrade;
use crate::wal;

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
        Self::start_with_store(config, env, tuning, None).await
    }

    /// Starts a broker like [`Broker::start_tuned`], with the store that `[storage]` describes.
    ///
    /// # Errors
    /// Fails in the same cases as [`Broker::start`].
    pub async fn start_with_store(
        config: Config,
        env: Env,
        tuning: Tuning,
        store: Option<Arc<dyn ObjectStore>>,
    ) -> Result<Self, BrokerError> {
        Self::start_boxed(config, env, (tuning, store)).await
    }

    /// Boxes the future, because an `async fn` is compiled in the crate that awaits it. Without the
    /// box, the CLI and each test binary would compile the whole broker again, at their own
    /// optimization level.
    #[inline(never)]
    fn start_boxed(
        config: Config,
        env: Env,
        (tuning, store): (Tuning, Option<Arc<dyn ObjectStore>>),
    ) -> ottla_net::BoxFuture<'static, Result<Self, BrokerError>> {
        Box::pin(Self::assemble(config, env, tuning, store))
    }

    async fn assemble(
        config: Config,
        env: Env,
        tuning: Tuning,
        store: Option<Arc<dyn ObjectStore>>,
    ) -> Result<Self, BrokerError> {
        let (stop, stopping) = watch::channel(false);
        let clock = ClusterClock::new(Arc::clone(&env.clock), env.flaws);
        let env = Env {
            clock: Arc::clone(&clock) as _,
            ..env
        };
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
        let startup = Startup {
            config: &config,
            env: &env,
            tuning,
            store,
            listeners: &listeners,
            security,
            clock,
        };
        let joining = Box::pin(startup.join_cluster());
        let (parts, port) =
            crate::discovery::announce_during(&config, &env.network, joining).await?;
        let BrokerComponents {
            home,
            membership,
            partitions,
            security,
            ..
        } = &parts;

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
        let shared = Arc::clone(&context);
        partitions.tasks.spawn(async move {
            let replication = shared.throttle.enforce(&shared.controller, &shared.node);
            futures::future::join(replication, shared.archive.enforce_rates(shared.broker)).await;
        });
        if let Some(sink) = audit_sink {
            partitions.tasks.spawn(sink.run(Arc::clone(&context)));
        }

        Box::pin(partitions.finish_discarding_history()).await?;
        partitions.replace_missing_replicas().await;
        partitions.replace_lost_replicas(home, &env.boot_id).await?;
        let (expel, expelled) = watch::channel(None);
        if let Some(port) = &port {
            let me = (port.handler.me(), Arc::clone(&partitions.directories));
            let removal = crate::removal::watch(Arc::clone(membership), me, expel.clone());
            partitions.tasks.spawn(removal);
        }
        // No replica is open yet, so none can have a config that is older than this version.
        let version = partitions.controller.read(|it| it.version());
        partitions.controller.set_reconciled(version);
        let mut reconciled = ReconcilerState::new(expel);
        reconcile(partitions, &mut reconciled).await;
        parts.start_tasks(&config, tuning, reconciled, &stopping);

        if port.is_some() {
            health::wait_for_leaders(&partitions.node, &partitions.controller).await;
        }
        partitions.archive.await_registration().await;
        listeners.open()?;
        if let Some(port) = &port {
            (port.handler.context).get_or_init(|| Arc::downgrade(&context));
        }
        partitions.node.watch_clients(
            listeners
                .sockets
                .iter()
                .filter_map(|it| it.accepted())
                .collect(),
        );
        crate::history::start_activity_sampling(partitions, &context);
        let admin = health::start_admin(&config, &context, partitions, stopping.clone()).await?;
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
    pub fn mount(&self, console: ottla_admin_port::Console) {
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
        self.parts.partitions.node.prepare_to_stop();
        let transfer = async {
            if let Some(reassignment) = &self.parts.reassignment {
                reassignment.transfer_all_leaderships().await;
            }
        };
        futures::future::join(self.parts.partitions.queues.stop(), transfer).await;

        self.stop.send_replace(true);
        // Stop the coordinators first. Otherwise, group members waiting for a rebalance would keep
        // their connections open.
        self.parts.partitions.coordinators.stop_all();
        self.parts.partitions.transactions.coordinators.stop_all();
        if let Err(error) = self.listener.await {
            tracing::error!(%error, "the client listener task failed");
        }

        audit::drain(&self.parts.security).await;
        let closed = self.parts.close(&self.boot_id).await;
        closed.inspect_err(|_| self.parts.home.record_if_sync_failed())
    }
}
