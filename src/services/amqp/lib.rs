//! The AMQP 1.0 port, which gives JMS applications Ottla's queues and topics (decision 51).
//!
//! - `codec`, `protocol`, `message`, `selector` and `address` are pure.
//! - `driver` runs one connection, and `kafka` makes its requests with the caller's credentials.
//! - `service` and `callers` are what the connections of a broker share, and `port` accepts them.

mod access;
mod address;
mod callers;
mod codec;
mod driver;
mod fault;
mod inbox;
mod kafka;
mod memory;
mod message;
mod port;
mod protocol;
mod selector;
mod service;
#[cfg(any(test, feature = "test-kit"))]
pub mod test_kit;

use callers::Callers;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use access::Access;
use ottla_config::Config;
use ottla_http_server::site::{LocalBroker, Site};
use ottla_net::{Listener, Network, TokioNetwork};
use ottla_server::Context;
use ottla_server::amqp::AmqpApi;
use rand::SeedableRng;
use rand::rngs::StdRng;
use service::Service;
use tokio::task::JoinSet;

/// How long connections may take to finish when the broker stops.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// A broker's AMQP service. It stops when it is dropped.
pub struct Amqp {
    service: Arc<Service>,
    address: Option<SocketAddr>,
    port: JoinSet<()>,
}

impl Amqp {
    /// Starts the service. Without `amqp.listen`, it only serves the ports of other brokers.
    ///
    /// # Errors
    /// Fails if the configured address cannot be used.
    pub async fn start(broker: LocalBroker<'_>, config: &Config) -> io::Result<Self> {
        let mut listener = None;
        if let Some(address) = config.amqp.listen.as_ref().map(ToString::to_string) {
            let explain = |error| {
                io::Error::other(format!("cannot listen on {address} (amqp.listen): {error}"))
            };
            listener = Some(TokioNetwork.listen(&address).await.map_err(explain)?);
        }
        let is_public = |it: &dyn Listener| {
            it.is_public() || !it.local_addr().ip().to_canonical().is_loopback()
        };
        let is_local = !listener.as_deref().is_some_and(is_public);
        let site = Site::new(broker, config, 0, is_local, config.amqp.tls);
        if !is_local && !config.amqp.tls && site.knows_users {
            tracing::warn!(
                "the AMQP port accepts passwords from other hosts without TLS: set amqp.tls"
            );
        }
        let service = Service::new(
            broker.context,
            Access::of_site(site),
            config,
            rand::make_rng(),
        );
        Ok(Self::serve(service, listener, config))
    }

    /// Starts the service in a simulation. Every client is anonymous, and `kafka` is the broker's
    /// address on `network`.
    #[must_use]
    pub fn start_on(
        context: &Arc<Context>,
        listener: Box<dyn Listener>,
        (network, kafka): (Arc<dyn Network>, String),
        config: &Config,
    ) -> Self {
        let random = StdRng::from_rng(&mut *context.random.lock());
        let service = Service::new(context, Access::Simulated(network, kafka), config, random);
        Self::serve(service, Some(listener), config)
    }

    fn serve(service: Arc<Service>, listener: Option<Box<dyn Listener>>, config: &Config) -> Self {
        let api: Arc<dyn AmqpApi> = Arc::clone(&service) as _;
        service.context.amqp.get_or_init(|| Arc::downgrade(&api));
        let (address, mut port) = (listener.as_ref().map(|it| it.local_addr()), JoinSet::new());
        if let Some(listener) = listener {
            let tls = config
                .amqp
                .tls
                .then(|| ottla_http_server::port::tls_listener(config));
            let callers = Callers::new(&service);
            service.spawn(Arc::clone(&callers).sweep());
            port.spawn(port::accept(callers, listener, tls));
        }
        Self {
            service,
            address,
            port,
        }
    }

    /// Returns the bound address, if the port is open.
    #[must_use]
    pub const fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// Closes the port, and lets its connections finish their sends and acknowledgements.
    pub async fn close(mut self) {
        self.service.stopping.begin();
        drop(tokio::time::timeout(STOP_GRACE, self.port.join_next()).await);
    }
}

impl Drop for Amqp {
    fn drop(&mut self) {
        self.service.shut_down();
    }
}
