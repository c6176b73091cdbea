//! TLS on the brokers' port and the admin port, behind the network seam: their servers do not know of it.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use rustls::pki_types::ServerName;
use tokio::time::{Instant, timeout};

use super::certificates::{BROKER_NAME_IN, Certificates};
use super::reloaded::Reloaded;
use super::{tls, tls_error, trust};
use crate::config::ClientCertificates;
use crate::metrics::SecurityMetrics;
use crate::net::{BoxFuture, Connection, Listener, Network};
use crate::sync::Mutex;

const HANDSHAKE_PATIENCE: Duration = Duration::from_secs(3);
/// Handshakes at a time on one port, each with one of the spare descriptors. A further caller ends the oldest, so that
/// silent strangers do not keep brokers out.
const HANDSHAKES_MAX: usize = 64;
/// Brokers call again several times a second.
const LOG_AGAIN_AFTER: Duration = Duration::from_secs(10);
const WHILE_CLOSING: &str = "while a running cluster is being closed, set cluster.tls = \"optional\"";

/// A network whose connections have TLS.
#[derive(Clone)]
pub struct SecureNetwork(Arc<Shared>);

/// Which callers a port takes.
pub(super) enum Callers {
    /// Brokers, with a certificate for this name. If `is_optional`, also all that speak no TLS.
    Brokers { name: ServerName<'static>, is_optional: bool },
    /// All that speak TLS.
    All,
}

struct Shared {
    network: Arc<dyn Network>,
    certificates: Arc<Reloaded<Certificates>>,
    callers: Callers,
    metrics: SecurityMetrics,
    logged: Mutex<Option<Instant>>,
}

impl SecureNetwork {
    pub(super) fn new(
        network: Arc<dyn Network>,
        certificates: Arc<Reloaded<Certificates>>,
        callers: Callers,
        metrics: SecurityMetrics,
    ) -> Self {
        Self(Arc::new(Shared { network, certificates, callers, metrics, logged: Mutex::default() }))
    }
}

impl Network for SecureNetwork {
    fn bind<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let (listener, shared) = (self.0.network.bind(address).await?, Arc::clone(&self.0));
            Ok(Box::new(SecureListener { listener, shared, handshakes: Default::default() }) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let Shared { network, certificates, callers, metrics, .. } = &*self.0;
            let Callers::Brokers { name, is_optional } = callers else { return Err(io::ErrorKind::Unsupported.into()) };
            let config = certificates.get().to_brokers()?;
            let error = match tls::connect(config, name.clone(), network.connect(address).await?).await {
                Ok(connection) => return Ok(connection),
                Err(error) => error,
            };
            match tls_error::cause(&error) {
                // The connection has ended, as when that broker stops: nothing is wrong with TLS.
                None => tracing::debug!(peer = address, %error, "a broker went away during a TLS handshake"),
                Some(cause @ rustls::Error::InvalidCertificate(_)) => {
                    self.0.failed(address, &tls_error::explain(cause))
                }
                Some(_) if *is_optional => {}
                // A broker without TLS answers with plain HTTP/2.
                Some(rustls::Error::InvalidMessage(_)) => {
                    self.0.failed(address, &format!("{error}: if that broker has no certificate yet, {WHILE_CLOSING}"));
                }
                Some(_) => self.0.failed(address, &error.to_string()),
            }
            if !is_optional {
                return Err(error);
            }
            let plain = network.connect(address).await?;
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
            Callers::All if is_tls => Ok(tls::accept(server(ClientCertificates::None)?, connection).await?.0),
            Callers::All => refused("plain bytes came, and the admin port speaks TLS: use https://".to_owned()),
            Callers::Brokers { name, .. } if is_tls => {
                let (connection, certificate) = tls::accept(self.certificates.get().for_brokers()?, connection).await?;
                match certificate.is_some_and(|it| trust::verify_name(&it, name, BROKER_NAME_IN).is_ok()) {
                    true => Ok(connection),
                    false => {
                        refused("the certificate is not a broker's: it lacks the name in cluster.tls_name".to_owned())
                    }
                }
            }
            Callers::Brokers { is_optional: true, .. } => {
                self.metrics.plain_peer_connections.inc();
                Ok(connection)
            }
            Callers::Brokers { .. } => {
                refused(format!("plain bytes came, and brokers speak TLS here: {WHILE_CLOSING}"))
            }
        }
    }

    fn failed(&self, peer: &str, why: &str) {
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

/// Makes several handshakes at a time, so that a caller who stops half way holds up no other.
struct SecureListener {
    listener: Box<dyn Listener>,
    shared: Arc<Shared>,
    handshakes: tokio::sync::Mutex<VecDeque<BoxFuture<'static, Option<Connection>>>>,
}

impl SecureListener {
    async fn next(&self, is_peer: bool) -> io::Result<Connection> {
        let mut handshakes = self.handshakes.lock().await;
        loop {
            let accepting = if is_peer { self.listener.accept_peer() } else { self.listener.accept() };
            let first_done = poll_fn(|task| {
                let mut polled =
                    handshakes.iter_mut().enumerate().map(|(at, it)| it.as_mut().poll(task).map(|it| (at, it)));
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
                    if handshakes.len() > HANDSHAKES_MAX {
                        handshakes.pop_front();
                    }
                }
            }
        }
    }
}

async fn handshake(shared: Arc<Shared>, connection: Connection) -> Option<Connection> {
    let peer = connection.peer;
    let done = timeout(HANDSHAKE_PATIENCE, shared.accept(connection)).await.ok()?;
    // Other errors are those of a caller that has gone.
    if let Some(error) = done.as_ref().err().filter(|error| error.kind() == io::ErrorKind::InvalidData) {
        shared.failed(&peer.to_string(), &error.to_string());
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
