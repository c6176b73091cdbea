//! TLS for the inter-broker port and the admin port. It wraps the `Network` trait, so the servers
//! on those ports are unaware of TLS.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use ottla_base::sync::Mutex;
use ottla_config::ClientCertificates;
use ottla_config::reloaded::Reloaded;
use ottla_metrics::SecurityMetrics;
use ottla_net::{BoxFuture, Connection, Listener, Network, descriptor_limit, tls_error};
use rustls::pki_types::ServerName;
use tokio::time::{Instant, timeout};

use crate::certificates::{BROKER_NAME_IN, Certificates};
use crate::{tls, trust};

/// An abandoned handshake still costs the server its CPU time. With a short limit, a busy broker
/// would do nothing but handshakes that its peers have already started again.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of concurrent handshakes per port. Each uses one of the spare file
/// descriptors. At the limit, a new connection evicts the oldest handshake, so that stalled
/// unauthenticated clients cannot lock out brokers.
const HANDSHAKES_MAX: usize = 64;
/// The limit on the inter-broker port, if there are enough file descriptors. All brokers connect to
/// a new controller leader at once, and must not evict each other.
const PEER_HANDSHAKES_MAX: usize = 1024;
/// The minimum interval between handshake failure warnings, because brokers reconnect several times
/// per second.
const LOG_AGAIN_AFTER: Duration = Duration::from_secs(10);
const TLS_MIGRATION_HINT: &str =
    "set cluster.tls = \"optional\" while enabling TLS on a running cluster";

/// A network that wraps its connections in TLS.
#[derive(Clone)]
pub struct SecureNetwork(Arc<Shared>);

/// The peers that a port accepts.
pub(super) enum AcceptedPeers {
    /// Brokers that present a certificate for `name`. If `is_optional` is set, plaintext
    /// connections are also accepted.
    Brokers {
        name: ServerName<'static>,
        is_optional: bool,
    },
    /// Any client that uses TLS.
    All,
}

struct Shared {
    network: Arc<dyn Network>,
    certificates: Arc<Reloaded<Certificates>>,
    callers: AcceptedPeers,
    metrics: SecurityMetrics,
    logged: Mutex<Option<Instant>>,
}

impl SecureNetwork {
    pub(super) fn new(
        network: Arc<dyn Network>,
        certificates: Arc<Reloaded<Certificates>>,
        callers: AcceptedPeers,
        metrics: SecurityMetrics,
    ) -> Self {
        Self(Arc::new(Shared {
            network,
            certificates,
            callers,
            metrics,
            logged: Mutex::default(),
        }))
    }
}

impl Network for SecureNetwork {
    fn bind<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let (listener, shared) = (self.0.network.bind(address).await?, Arc::clone(&self.0));
            let handshakes_max = match shared.callers {
                AcceptedPeers::Brokers { .. } => peer_handshakes_max(descriptor_limit()),
                AcceptedPeers::All => HANDSHAKES_MAX,
            };
            Ok(Box::new(SecureListener {
                listener,
                shared,
                handshakes: Default::default(),
                handshakes_max,
            }) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        self.connect_within(address, Duration::MAX)
    }

    fn hints(&self) -> Option<&ottla_net::hints::Hints> {
        self.0.network.hints()
    }

    fn connect_within<'a>(
        &'a self,
        address: &'a str,
        limit: Duration,
    ) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let Shared {
                network,
                certificates,
                callers,
                metrics,
                ..
            } = &*self.0;
            let AcceptedPeers::Brokers { name, is_optional } = callers else {
                return Err(io::ErrorKind::Unsupported.into());
            };
            let config = certificates.get().to_brokers()?;
            let connection = network.connect_within(address, limit).await?;
            let handshake = tls::connect(config, name.clone(), connection);
            let timed_out =
                |_| io::Error::new(io::ErrorKind::TimedOut, "the TLS handshake timed out");
            let error = match timeout(HANDSHAKE_TIMEOUT, handshake)
                .await
                .map_err(timed_out)?
            {
                Ok(connection) => return Ok(connection),
                Err(error) => error,
            };

            match tls_error::cause(&error) {
                // Not a TLS error: the connection closed, for example because the other broker is
                // shutting down.
                None => {
                    tracing::debug!(peer = address, %error, "a broker disconnected during a TLS handshake")
                }
                Some(cause @ rustls::Error::InvalidCertificate(_)) => self
                    .0
                    .report_handshake_failure(address, &tls_error::explain(cause)),
                Some(_) if *is_optional => {}
                // A broker without TLS responds with plaintext HTTP/2.
                Some(rustls::Error::InvalidMessage(_)) => {
                    self.0.report_handshake_failure(
                        address,
                        &format!(
                            "{error}: if that broker has no certificate yet, {TLS_MIGRATION_HINT}"
                        ),
                    );
                }
                Some(_) => self.0.report_handshake_failure(address, &error.to_string()),
            }

            if !is_optional {
                return Err(error);
            }
            let plain = network.connect_within(address, limit).await?;
            metrics.plain_peer_connections.inc();
            Ok(plain)
        })
    }
}

impl Shared {
    async fn accept(&self, connection: Connection) -> io::Result<Connection> {
        let refused = |why: String| Err(io::Error::new(io::ErrorKind::InvalidData, why));
        let (connection, is_tls) = tls::begins_with_tls(connection).await?;
        let server = |clients| self.certificates.get().server(clients);
        match &self.callers {
            AcceptedPeers::All if is_tls => {
                Ok(tls::accept(server(ClientCertificates::None)?, connection)
                    .await?
                    .0)
            }
            AcceptedPeers::All => {
                refused("received plaintext, but the admin port uses TLS: use https://".to_owned())
            }
            AcceptedPeers::Brokers { name, .. } if is_tls => {
                let (connection, certificate) =
                    tls::accept(self.certificates.get().for_brokers()?, connection).await?;
                match certificate
                    .is_some_and(|it| trust::verify_name(&it, name, BROKER_NAME_IN).is_ok())
                {
                    true => Ok(connection),
                    false => refused(
                        "not a broker certificate: it does not contain the name in \
                         cluster.tls_name"
                            .to_owned(),
                    ),
                }
            }
            AcceptedPeers::Brokers {
                is_optional: true, ..
            } => {
                self.metrics.plain_peer_connections.inc();
                Ok(connection)
            }
            AcceptedPeers::Brokers { .. } => refused(format!(
                "received plaintext, but the inter-broker port requires TLS: {TLS_MIGRATION_HINT}"
            )),
        }
    }

    fn report_handshake_failure(&self, peer: &str, why: &str) {
        self.metrics.handshakes_failed.inc();
        let is_due = {
            let mut logged = self.logged.lock();
            let is_due = logged.is_none_or(|at| at.elapsed() > LOG_AGAIN_AFTER);
            if is_due {
                *logged = Some(Instant::now());
            }
            is_due
        };
        if is_due {
            tracing::warn!(peer, why, "a TLS handshake failed");
        }
    }
}

/// A listener that runs TLS handshakes concurrently, so that one stalled peer does not block the
/// others.
struct SecureListener {
    listener: Box<dyn Listener>,
    shared: Arc<Shared>,
    handshakes: tokio::sync::Mutex<VecDeque<BoxFuture<'static, Option<Connection>>>>,
    handshakes_max: usize,
}

/// Returns the handshake limit of the inter-broker port: a quarter of the file descriptors that are
/// reserved for inter-broker connections, which are an eighth of all.
fn peer_handshakes_max(descriptors: u64) -> usize {
    let share = usize::try_from(descriptors / 32).unwrap_or(usize::MAX);
    share.clamp(HANDSHAKES_MAX, PEER_HANDSHAKES_MAX)
}

impl SecureListener {
    async fn next(&self, is_peer: bool) -> io::Result<Connection> {
        let mut handshakes = self.handshakes.lock().await;
        loop {
            let accepting = if is_peer {
                self.listener.accept_peer()
            } else {
                self.listener.accept()
            };
            let first_done = poll_fn(|task| {
                let mut polled = handshakes
                    .iter_mut()
                    .enumerate()
                    .map(|(at, it)| it.as_mut().poll(task).map(|it| (at, it)));
                polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
            });
            tokio::select! {
                biased;
                (at, done) = first_done => {
                    handshakes.remove(at);
                    if let Some(connection) = done {
                        return Ok(connection);
                    }
                }
                accepted = accepting => {
                    handshakes.push_back(Box::pin(handshake(Arc::clone(&self.shared), accepted?)));
                    if handshakes.len() > self.handshakes_max {
                        handshakes.pop_front();
                    }
                }
            }
        }
    }
}

async fn handshake(shared: Arc<Shared>, connection: Connection) -> Option<Connection> {
    let peer = connection.peer;
    let done = timeout(HANDSHAKE_TIMEOUT, shared.accept(connection))
        .await
        .ok()?;
    // Report only `InvalidData` errors. Any other error means that the peer disconnected.
    if let Some(error) = done
        .as_ref()
        .err()
        .filter(|error| error.kind() == io::ErrorKind::InvalidData)
    {
        shared.report_handshake_failure(&peer.to_string(), &error.to_string());
    }
    done.ok()
}

impl Listener for SecureListener {
    fn open(&self) -> io::Result<()> {
        self.listener.open()
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(self.next(false))
    }

    fn accept_peer(&self) -> BoxFuture<'_, io::Result<Connection>> {
        Box::pin(self.next(true))
    }

    fn local_addr(&self) -> SocketAddr {
        self.listener.local_addr()
    }

    fn is_public(&self) -> bool {
        self.listener.is_public()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_inter_broker_handshake_limit_grows_with_the_open_file_limit() {
        let limits = [1024, 20_000, u64::MAX].map(peer_handshakes_max);
        assert_eq!(limits, [64, 625, 1024]);
    }
}
