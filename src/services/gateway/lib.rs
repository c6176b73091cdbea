//! The HTTP gateway: produces, consumes and works on queues for programs without a Kafka client.
//!
//! It is a Kafka client that uses each caller's own credentials (decision 29). It has its own
//! threads, so parsing a large body does not delay the broker's clients.

mod catalog;
mod convert;
mod dispatcher;
mod error;
mod groups;
mod pool;
mod produce;
mod producer;
mod queues;
mod read;
mod reader;
mod render;
mod request;
mod rest_proxy;
mod routes;
mod topics;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use dispatcher::Dispatcher;
use ottla_config::Config;
use ottla_http_server::port::{OpenPort, PortSettings};
use ottla_http_server::site::LocalBroker;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

/// A running gateway.
pub struct Gateway {
    port: OpenPort,
    _sweeper: JoinSet<()>,
    _threads: Threads,
}

/// A runtime that can be dropped from within another runtime.
struct Threads(Option<Runtime>);

impl Drop for Threads {
    fn drop(&mut self) {
        self.0
            .take()
            .into_iter()
            .for_each(Runtime::shutdown_background);
    }
}

impl Gateway {
    /// Starts the gateway. Returns `None` if its port stays closed.
    ///
    /// # Errors
    /// Fails if the configured address cannot be used.
    pub async fn start(broker: LocalBroker<'_>, config: &Config) -> io::Result<Option<Self>> {
        let settings = PortSettings {
            section: "gateway",
            listen: &config.gateway.listen,
            default_port: 8082,
            has_tls: config.gateway.tls,
            metrics: broker.context.metrics.http.gateway.clone(),
        };
        if settings.address(broker, config).is_none() {
            return Ok(None);
        }
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let runtime = Builder::new_multi_thread()
            .worker_threads((cores / 4).max(1))
            .thread_name("gateway")
            .enable_all()
            .build()?;
        let (handle, threads) = (runtime.handle().clone(), Threads(Some(runtime)));

        let mut sweeper = JoinSet::new();
        let handler = |site| {
            let dispatcher = Arc::new(Dispatcher::new(broker.context, site));
            sweeper.spawn_on(Arc::clone(&dispatcher.pool).sweep(), &handle);
            dispatcher as _
        };
        let port = OpenPort::open(broker, config, settings, &handle, handler).await?;
        Ok(port.map(|port| Self {
            port,
            _sweeper: sweeper,
            _threads: threads,
        }))
    }

    /// Returns the bound address.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.port.address
    }

    /// Stops accepting requests, and gives those in progress some time to finish.
    pub async fn close(self) {
        self.port.close().await;
    }
}
