//! Binds the client listeners, and detects ports that are exposed without authentication.

use std::net::SocketAddr;
use std::sync::Arc;

use ottla_base::ids::BrokerId;
use ottla_config::{Config, Listener, PeerTls, Protocol};
use ottla_net as net;
use ottla_net::Network;
use ottla_server::listener::OpenListener;
use ottla_state::access::{AccessChange, AdvertisedListener};
use ottla_state::metadata::{ClusterMetadata, Record};

use crate::error::BrokerError;

const HOW_TO_SECURE: &str = "\
Run `ottla cluster certs`, and secure the ports with
    in [kafka]:     protocol = \"SASL_SSL\"
    in [tls]:       dir = \"/etc/ottla/certs\"
    in [security]:  admin_password = \"file:/etc/ottla/admin.password\"
or explicitly allow unauthenticated access with
    in [security]:  open = true";

/// The bound client listeners, in configuration order.
pub(super) struct Listeners {
    pub(super) all: Vec<Arc<OpenListener>>,
    pub(super) sockets: Vec<Box<dyn net::Listener>>,
}

fn listen_error(listener: &Listener, source: std::io::Error) -> BrokerError {
    BrokerError::Listen {
        address: listener.listen.to_string(),
        what: "Kafka clients",
        source,
    }
}

impl Listeners {
    /// Binds all listener addresses. Connections are refused until [`Listeners::open`] is called.
    pub(super) async fn bind(config: &Config, network: &dyn Network) -> Result<Self, BrokerError> {
        let (mut all, mut sockets) = (Vec::new(), Vec::new());
        let kafka = &config.kafka;
        for config in kafka.all_listeners() {
            let socket = network
                .bind(&config.listen.to_string())
                .await
                .map_err(|error| listen_error(&config, error))?;
            let advertised = config.advertised(socket.local_addr().port());
            all.push(Arc::new(OpenListener {
                advertised,
                proxies: kafka.proxies_of(&config).to_vec(),
                config,
                strangers: 0.into(),
            }));
            sockets.push(socket);
        }
        Ok(Self { all, sockets })
    }

    pub(super) fn open(&self) -> Result<(), BrokerError> {
        self.each().try_for_each(|(listener, socket)| {
            socket.open().map_err(|error| listen_error(listener, error))
        })
    }

    pub(super) fn addresses(&self) -> Vec<(String, SocketAddr)> {
        self.each()
            .map(|(listener, socket)| (listener.name.clone(), socket.local_addr()))
            .collect()
    }

    fn each(&self) -> impl Iterator<Item = (&Listener, &dyn net::Listener)> {
        self.all
            .iter()
            .zip(&self.sockets)
            .map(|(listener, socket)| (&listener.config, &**socket))
    }

    /// Returns the controller record that registers this broker's advertised listeners, or `None`
    /// if they are already registered.
    pub(super) fn registration_record(
        &self,
        controller: &ClusterMetadata,
        broker: BrokerId,
    ) -> Option<Record> {
        let advertised = |it: &Arc<OpenListener>| AdvertisedListener {
            name: it.config.name.clone(),
            host: it.advertised.host.clone(),
            port: it.advertised.port,
        };
        let listeners = match &self.all[..] {
            [only] if only.config.name == Protocol::Plaintext.name() => Vec::new(),
            all => all.iter().map(advertised).collect(),
        };
        if controller
            .access()
            .listeners
            .get(&broker)
            .map_or(&[][..], Vec::as_slice)
            == listeners
        {
            return None;
        }
        Some(Record::Access(AccessChange::Listeners(broker, listeners)))
    }

    /// Lists the ports that give unauthenticated remote clients full access. Returns `None` if
    /// there are none, or if `security.open` allows them.
    fn unauthenticated_ports(
        &self,
        config: &Config,
        is_cluster_public: bool,
        is_enforced: bool,
    ) -> Option<String> {
        let is_enforced = is_enforced
            && !config
                .security
                .super_users
                .iter()
                .any(|user| user == "User:ANONYMOUS");
        let open = self.each().filter(|(listener, socket)| {
            let is_public = socket.is_public() || !config.kafka.proxies_of(listener).is_empty();
            is_public && !listener.authenticates() && !is_enforced
        });
        let mut open: Vec<String> = open
            .map(|(it, _)| format!("{} ({}, for clients)", it.listen, it.name))
            .collect();
        if is_cluster_public && config.peer_tls() != PeerTls::Required {
            open.push(format!("{} (for brokers)", config.cluster.listen));
        }
        (!open.is_empty() && !config.security.open).then(|| open.join(" and "))
    }

    /// Checks that a new cluster would not be exposed to unauthenticated remote clients.
    pub(super) fn check_can_bootstrap(
        &self,
        config: &Config,
        is_cluster_public: bool,
    ) -> Result<(), BrokerError> {
        let is_enforced = config.security.has_super_user();
        let Some(open) = self.unauthenticated_ports(config, is_cluster_public, is_enforced) else {
            return Ok(());
        };
        Err(BrokerError::Security(format!(
            "refusing to bootstrap a cluster with ports that accept unauthenticated remote \
             clients: {open}. {HOW_TO_SECURE}"
        )))
    }

    /// Logs a warning if an existing cluster has unauthenticated ports or does not enforce ACLs.
    pub(super) fn warn_if_unsecured(
        &self,
        config: &Config,
        is_cluster_public: bool,
        is_enforced: bool,
    ) {
        if let Some(open) = self.unauthenticated_ports(config, is_cluster_public, is_enforced) {
            tracing::warn!(
                "UNAUTHENTICATED ACCESS: any client that can reach {open} can read, change and \
                 delete all data. See docs/guides/security.md to secure a running cluster, or set \
                 security.open = true if this is intended"
            );
        }
        if !is_enforced && config.security.has_super_user() {
            tracing::warn!(
                "ACLs are not enforced yet, so every client that connects has full access: run \
                 `ottla acl enforce`"
            );
        }
    }
}
