//! The schema registry, with the REST API of Confluent's (decision 29).
//!
//! `routes` and the modules below it turn a request and a snapshot of the store into a response or
//! a change, without waiting for anything. `service` runs them and commits the changes, and `http`
//! serves the port.

mod access;
mod compatibility;
mod deletion;
mod error;
mod http;
mod identity;
mod queries;
mod registration;
mod request;
mod routes;
mod service;
mod settings;
mod views;
mod warnings;
mod wire;

use std::io;
use std::sync::Arc;

use ottla_config::Config;
use ottla_http_server::port::{OpenPort, PortSettings};
use ottla_http_server::site::LocalBroker;
use service::Registry;
use tokio::runtime::Handle;

/// Starts the registry on the broker's Kafka listeners, and on its own port unless that stays closed.
///
/// # Errors
/// Fails if the configured address cannot be used.
pub async fn start(broker: LocalBroker<'_>, config: &Config) -> io::Result<Option<OpenPort>> {
    let context = broker.context;
    let registry = Registry::new(context, config.registry.compatibility);
    context.schemas.api.get_or_init(|| Box::new(registry));

    let settings = PortSettings {
        section: "registry",
        listen: &config.registry.listen,
        default_port: 8081,
        has_tls: config.registry.tls,
        metrics: context.metrics.http.registry.clone(),
    };
    let handler = |site| Arc::new(http::RegistryPort::new(Arc::clone(context), site)) as _;
    OpenPort::open(broker, config, settings, &Handle::current(), handler).await
}
