//! Connects to the cluster with the rights of a broker, and nothing but its configuration (decision 47).

use std::sync::Arc;
use std::time::Duration;

use ottla_broker::discovery::Tunnel;
use ottla_cli_common::connect::Failure;
use ottla_client::{Client, Credentials, RemoteCluster, read_secret};
use ottla_config::{Config, Secret};
use ottla_net::Network;

use crate::host::{admin_login, connect_to_listener};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Connects through the inter-broker port at one of `addresses`.
pub(crate) async fn through_tunnel(
    network: &Arc<dyn Network>,
    addresses: &[String],
    cluster_id: Option<&str>,
) -> Result<Client, Failure> {
    let remote = RemoteCluster {
        network: Arc::new(Tunnel(Arc::clone(network))),
        cluster_id: cluster_id.map(str::to_owned),
    };
    let connecting = Client::connect_remote(addresses, remote, Credentials::default(), TIMEOUT);
    Ok(Box::pin(connecting).await?)
}

/// Connects to the configured Kafka listener as the admin user, for brokers that have no tunnel.
pub(crate) async fn as_admin(config: &Config) -> Result<Client, Failure> {
    let password = match &config.security.admin_password {
        Some(Secret::File(file)) => read_secret(file).ok(),
        Some(Secret::Env(name)) => std::env::var(name).ok(),
        None => None,
    };
    let credentials = Credentials {
        tls: None,
        login: password.and_then(|it| admin_login(config, it, config.kafka.protocol.has_tls())),
    };
    let connected = Box::pin(connect_to_listener(config, credentials, TIMEOUT)).await;
    connected.map_err(|why| Failure::Unavailable(why.to_string()))
}
