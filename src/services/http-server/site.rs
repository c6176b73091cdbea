//! An HTTP port's view of its broker: the broker's host names, and the listeners to connect to.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ottla_admin_client::AdminError;
use ottla_client::{Client, ClientError, Credentials, LocalRoute, Login};
use ottla_config::{CertificateFiles, ClientCertificates, Config, Mechanism};
use ottla_schema_budget::MemoryBudget;
use ottla_security::tls::local_config;
use ottla_server::Context;

use crate::auth::Authorization;

/// What the HTTP services need from the running broker.
#[derive(Clone, Copy)]
pub struct LocalBroker<'a> {
    /// The state that the broker's request handlers share.
    pub context: &'a Arc<Context>,
    /// The name and the bound address of each of the context's listeners.
    pub kafka_addresses: &'a [(String, SocketAddr)],
}

/// An HTTP port and the broker behind it.
#[derive(Clone, Debug, Default)]
pub struct Site {
    /// The cluster's name.
    pub cluster: String,
    /// The broker's id.
    pub broker: i32,
    /// The port number.
    pub port: u16,
    /// Whether the port uses HTTPS.
    pub has_tls: bool,
    /// Whether the port listens only on loopback.
    pub is_local: bool,
    /// Whether `admin.token` is set, which means that anonymous users get no access.
    pub has_token: bool,
    /// The hosts that the broker advertises, in lower case.
    pub own_hosts: Vec<String>,
    /// The additional host names from `admin.hosts`.
    pub named_hosts: Vec<String>,
    /// A listener that requires no authentication.
    pub open: Option<SiteListener>,
    /// A listener with SASL.
    pub closed: Option<SiteListener>,
    /// Whether any listener authenticates its clients, by SASL or by certificate.
    pub knows_users: bool,
    /// The SASL mechanisms that the broker offers.
    pub mechanisms: Vec<Mechanism>,
    /// The broker's configuration.
    pub config: Config,
    /// The broker's memory budget for schemas, decoding and encoding.
    pub budget: MemoryBudget,
}

/// A listener of this broker.
#[derive(Clone, Debug)]
pub struct SiteListener {
    pub(crate) shortcut: LocalRoute,
    pub(crate) has_tls: bool,
    /// Whether other hosts can connect to it.
    pub is_public: bool,
    pub(crate) certificate: CertificateFiles,
}

impl Site {
    /// Describes one of the broker's HTTP ports.
    #[must_use]
    pub fn new(
        broker: LocalBroker<'_>,
        config: &Config,
        port: u16,
        is_local: bool,
        has_tls: bool,
    ) -> Self {
        let listeners = || broker.context.listeners.iter().zip(broker.kafka_addresses);
        // Skip listeners that require a client certificate. A site never presents the broker's
        // certificate, which would give its users a broker's permissions.
        let entrance = |has_sasl: bool| {
            let usable = listeners()
                .filter(|(it, _)| it.config.client_certificates != ClientCertificates::Required);
            let (it, (_, bound)) = usable
                .filter(|(it, _)| it.config.protocol.has_sasl() == has_sasl)
                .min_by_key(|(it, _)| !it.proxies.is_empty())?;
            let shortcut = LocalRoute {
                advertised: it.advertised.to_string(),
                // If this host counts as a proxy, the site must go through the proxy as well.
                bound: match it.is_proxy(reachable(*bound).ip()) {
                    true => it.advertised.to_string(),
                    false => reachable(*bound).to_string(),
                },
            };
            let is_public = !bound.ip().to_canonical().is_loopback();
            Some(SiteListener {
                shortcut,
                has_tls: it.config.protocol.has_tls(),
                is_public,
                certificate: config.kafka.certificate_of(&it.config),
            })
        };

        let advertised = listeners().map(|(it, _)| &it.advertised);
        let own = advertised
            .chain(&config.cluster.advertise)
            .chain(&config.admin.listen)
            .chain(config.registry.listen.address())
            .chain(config.gateway.listen.address());
        Self {
            cluster: config.cluster.name.clone(),
            broker: config.broker.id.0,
            port,
            has_tls,
            is_local,
            has_token: config.admin.token.is_some(),
            own_hosts: own
                .map(|address| address.host.to_ascii_lowercase())
                .collect(),
            named_hosts: config.admin.hosts.clone(),
            open: entrance(false),
            closed: entrance(true),
            knows_users: listeners().any(|(it, _)| it.config.authenticates()),
            mechanisms: config.offered_mechanisms(),
            config: config.clone(),
            budget: broker.context.schemas.budget().clone(),
        }
    }

    /// Returns the mechanisms to try for a password. All enabled SCRAM mechanisms are tried,
    /// because a user may have credentials for only one. PLAIN sends the password itself, so it is
    /// used only if SCRAM is disabled.
    pub fn password_mechanisms(&self) -> Vec<Mechanism> {
        let offered = |some: &[Mechanism]| {
            some.iter()
                .filter(|it| self.mechanisms.contains(it))
                .copied()
                .collect()
        };
        let scram: Vec<_> = offered(&[Mechanism::ScramSha256, Mechanism::ScramSha512]);
        if scram.is_empty() {
            offered(&[Mechanism::Plain])
        } else {
            scram
        }
    }

    /// Connects to the broker with a caller's verified credentials, or anonymously.
    pub async fn connect_as(
        &self,
        caller: Option<&Authorization>,
        timeout: Duration,
    ) -> Result<Client, AdminError> {
        let Some(caller) = caller else {
            return self.connect(None, timeout).await;
        };
        let mechanisms = match caller.user {
            Some(_) => self.password_mechanisms(),
            None => vec![Mechanism::OauthBearer],
        };
        let mut failure = AdminError::Usage("This broker does not accept passwords.".to_owned());
        for mechanism in mechanisms {
            let login = Login {
                mechanism,
                user: caller.user.clone().unwrap_or_default(),
                secret: caller.secret.clone(),
                token_file: None,
            };
            match self.connect(Some(&login), timeout).await {
                Err(denied @ AdminError::Client(ClientError::Denied { .. })) => failure = denied,
                outcome => return outcome,
            }
        }
        Err(failure)
    }

    /// Connects to the broker as a signed-in user, or anonymously if `login` is `None`.
    pub async fn connect(
        &self,
        login: Option<&Login>,
        timeout: Duration,
    ) -> Result<Client, AdminError> {
        let entrance = if login.is_some() {
            &self.closed
        } else {
            &self.open
        };
        let entrance = entrance
            .as_ref()
            .ok_or_else(|| AdminError::Usage("this broker has no such listener".to_owned()))?;
        let tls = entrance
            .has_tls
            .then(|| local_config(&self.config, &entrance.certificate, false))
            .transpose();
        let tls = tls.map_err(|problem| AdminError::Data {
            what: "the brokers' CA".to_owned(),
            problem,
        })?;
        let (credentials, shortcut) = (
            Credentials {
                tls,
                login: login.cloned(),
            },
            entrance.shortcut.clone(),
        );
        let bootstrap = [shortcut.advertised.clone()];
        Ok(Box::pin(Client::connect_by(
            &bootstrap,
            Some(shortcut),
            credentials,
            timeout,
        ))
        .await?)
    }
}

fn reachable(bound: SocketAddr) -> SocketAddr {
    match bound {
        SocketAddr::V4(_) if bound.ip().is_unspecified() => {
            (Ipv4Addr::LOCALHOST, bound.port()).into()
        }
        SocketAddr::V6(_) if bound.ip().is_unspecified() => {
            (Ipv6Addr::LOCALHOST, bound.port()).into()
        }
        _ => bound,
    }
}
