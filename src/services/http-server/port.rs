//! The listener of the schema registry or the gateway.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_config::{ClientCertificates, Config, HostPort, HttpListen};
use ottla_metrics::PortMetrics;
use ottla_net::{Connection, Listener, Network as _, TokioNetwork, descriptor_limit};
use ottla_security::Security;
use ottla_server::ACCEPT_BACKOFF;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

use crate::connection::{self, Handler, Peer};
use crate::site::{LocalBroker, Site};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long requests may take to finish when the broker stops.
const STOP_GRACE: Duration = Duration::from_secs(3);

/// Returns the maximum number of connections of one port: a sixteenth of the open file limit, and
/// at most 4,096.
#[must_use]
pub fn connections_max() -> usize {
    usize::try_from((descriptor_limit() / 16).clamp(16, 4096)).expect("the number is small")
}

/// The settings of a port.
pub struct PortSettings<'a> {
    /// The name of the configuration section.
    pub section: &'static str,
    /// The value of its `listen` key.
    pub listen: &'a HttpListen,
    /// The port that `auto` stands for.
    pub default_port: u16,
    /// Whether the port uses HTTPS.
    pub has_tls: bool,
    /// The port's metrics.
    pub metrics: PortMetrics,
}

impl PortSettings<'_> {
    /// Returns the address to listen on, or `None` if the port stays closed.
    #[must_use]
    pub fn address(&self, broker: LocalBroker<'_>, config: &Config) -> Option<HostPort> {
        let is_new = || {
            broker
                .context
                .controller
                .read(|it| it.schemas().opens_default_ports())
        };
        // A broker that picks a free Kafka port shares its host with others.
        let port = if config.kafka.listen.port == 0 {
            0
        } else {
            self.default_port
        };
        match self.listen {
            HttpListen::Auto if is_new() => Some(HostPort::new("127.0.0.1", port)),
            other => other.address().cloned(),
        }
    }
}

/// A port that is being served.
pub struct OpenPort {
    /// The bound address.
    pub address: SocketAddr,
    stop: watch::Sender<bool>,
    task: JoinSet<()>,
}

impl OpenPort {
    /// Opens a port and serves it on `runtime`. Returns `None` if the port stays closed.
    ///
    /// # Errors
    /// Fails if an address that was configured explicitly cannot be used.
    pub async fn open(
        broker: LocalBroker<'_>,
        config: &Config,
        settings: PortSettings<'_>,
        runtime: &Handle,
        handler: impl FnOnce(Site) -> Arc<dyn Handler>,
    ) -> io::Result<Option<Self>> {
        let Some(address) = settings.address(broker, config).map(|it| it.to_string()) else {
            return Ok(None);
        };
        // A socket belongs to the runtime on which it was created.
        let (mut binding, wanted) = (JoinSet::new(), address.clone());
        binding.spawn_on(async move { TokioNetwork.listen(&wanted).await }, runtime);
        let key = format!("{}.listen", settings.section);
        let listener = match binding.join_next().await.expect("one task was spawned")? {
            Ok(listener) => listener,
            Err(error) if *settings.listen == HttpListen::Auto => {
                tracing::warn!(address, %error, key, "a default HTTP port is not available and stays closed: set its key to another address, or to \"\"");
                return Ok(None);
            }
            Err(error) => {
                return Err(io::Error::other(format!(
                    "cannot listen on {address} ({key}): {error}"
                )));
            }
        };

        let address = listener.local_addr();
        let is_local = !listener.is_public() && address.ip().to_canonical().is_loopback();
        let site = Site::new(broker, config, address.port(), is_local, settings.has_tls);
        if !is_local && !settings.has_tls && site.knows_users {
            tracing::warn!(%address, key, "an HTTP port accepts passwords from other hosts without TLS: set tls = true in its section");
        }
        let (stop, stopping) = watch::channel(false);
        let acceptor = Acceptor {
            security: Arc::clone(&broker.context.security),
            tls: settings.has_tls.then(|| tls_listener(config)),
            handler: handler(site),
            metrics: settings.metrics,
            stopping,
        };
        let mut task = JoinSet::new();
        task.spawn_on(Arc::new(acceptor).run(listener), runtime);
        Ok(Some(Self {
            address,
            stop,
            task,
        }))
    }

    /// Stops accepting requests, and gives those in progress some time to finish.
    pub async fn close(mut self) {
        self.stop.send_replace(true);
        drop(timeout(STOP_GRACE, self.task.join_next()).await);
    }
}

/// Returns the Kafka listener whose certificate and CA the HTTP ports use. It is one that verifies
/// client certificates, if there is one.
#[must_use]
pub fn tls_listener(config: &Config) -> Option<ottla_config::Listener> {
    let with_tls = config
        .kafka
        .all_listeners()
        .into_iter()
        .filter(|it| it.protocol.has_tls());
    let mut chosen = with_tls.min_by_key(|it| {
        (
            it.client_certificates == ClientCertificates::None,
            it.protocol.has_sasl(),
        )
    })?;
    // Clients of the other listeners may have only a password.
    if chosen.client_certificates == ClientCertificates::Required {
        chosen.client_certificates = ClientCertificates::Wanted;
    }
    Some(chosen)
}

/// Performs the TLS handshake with the certificate of `listener`, or else that of `[tls]`. Returns the
/// subject of the client's certificate too.
pub async fn accept_tls(
    security: &Security,
    listener: Option<&ottla_config::Listener>,
    connection: Connection,
) -> Option<(Connection, Option<String>)> {
    let handshake = async {
        match listener {
            Some(listener) => security.accept_on(listener, connection).await,
            None => security.accept(connection, ClientCertificates::None).await,
        }
    };
    let secured = timeout(HANDSHAKE_TIMEOUT, handshake)
        .await
        .ok()
        .and_then(Result::ok);
    if secured.is_none() {
        security.metrics.handshakes_failed.inc();
    }
    secured
}

struct Acceptor {
    security: Arc<Security>,
    /// Set if the port uses HTTPS. Without a listener, the certificate is the one from `[tls]`.
    tls: Option<Option<ottla_config::Listener>>,
    handler: Arc<dyn Handler>,
    metrics: PortMetrics,
    stopping: watch::Receiver<bool>,
}

impl Acceptor {
    async fn run(self: Arc<Self>, listener: Box<dyn Listener>) {
        let (mut tasks, mut stopping, limit) =
            (JoinSet::new(), self.stopping.clone(), connections_max());
        // The open connections, each with a token that its requests in progress share.
        let mut open: BTreeMap<tokio::task::Id, (AbortHandle, Arc<()>)> = BTreeMap::new();
        loop {
            self.metrics
                .connections
                .set(open.len().try_into().unwrap_or(i64::MAX));
            let accepted = tokio::select! {
                biased;
                _ = stopping.wait_for(|stop| *stop) => break,
                Some(ended) = tasks.join_next_with_id() => {
                    open.remove(&ended.map_or_else(|error| error.id(), |it| it.0));
                    continue;
                }
                accepted = listener.accept() => accepted,
            };
            let Ok(connection) = accepted else {
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            };
            if open.len() >= limit {
                // Idle connections must not lock out new clients.
                let idle = open
                    .iter()
                    .find(|(_, it)| Arc::strong_count(&it.1) == 1)
                    .map(|it| *it.0);
                match idle.and_then(|id| open.remove(&id)) {
                    Some((task, _)) => task.abort(),
                    None => continue,
                }
            }
            let in_use = Arc::new(());
            let task = tasks.spawn(Arc::clone(&self).serve(connection, Arc::downgrade(&in_use)));
            open.insert(task.id(), (task, in_use));
        }
        drop(listener);
        while tasks.join_next().await.is_some() {}
    }

    async fn serve(self: Arc<Self>, mut connection: Connection, in_use: Weak<()>) {
        let mut peer = Peer {
            address: connection.peer,
            has_certificate: false,
            principal: None,
            stopping: self.stopping.clone(),
        };
        if let Some(listener) = &self.tls {
            let Some((secured, subject)) =
                accept_tls(&self.security, listener.as_ref(), connection).await
            else {
                return;
            };
            (connection, peer.has_certificate) = (secured, subject.is_some());
            let identifies = listener.as_ref().is_some_and(|it| !it.protocol.has_sasl());
            peer.principal = subject
                .filter(|_| identifies)
                .and_then(|it| self.security.principal_of_subject(&it));
        }
        connection::serve(
            connection,
            peer,
            Arc::clone(&self.handler),
            self.metrics.clone(),
            in_use,
        )
        .await;
    }
}
