//! The broker's certificates. Each listener, the inter-broker port and the admin port can have its
//! own certificate or share the default one.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_config::reloaded::Reloaded;
use ottla_config::{CertificateFiles, ClientCertificates, Config, PeerTls};
use ottla_net::tls_error::explain;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, NoServerSessionStorage};
use rustls::{ClientConfig, ServerConfig};

use crate::identity::Identity;
use crate::pem::{CLIENT_AUTH, SERVER_AUTH};
use crate::tls;
use crate::trust::{ClientVerifier, ServerCheck, ServerVerifier, TrustStore};
use crate::x509::CommonNameFallback;

/// The certificates of all ports. Ports that are configured with the same files share one entry.
pub(super) struct PortCertificates {
    defaults: ottla_config::Tls,
    kafka: ottla_config::Kafka,
    by_files: BTreeMap<CertificateFiles, Arc<Reloaded<Certificates>>>,
}

/// The combined requirements of the ports that share one set of certificate files.
struct PortRequirements {
    /// The name of the configuration section, for error messages.
    section: &'static str,
    verifies_clients: bool,
    broker_name: Option<ServerName<'static>>,
}

impl PortCertificates {
    /// Loads the configured certificate files, if any. Performs blocking I/O.
    pub(super) fn open(config: &Config) -> Result<Self, String> {
        let mut uses = BTreeMap::new();
        let mut add =
            |section, own: &CertificateFiles, verifies_clients, broker_name: Option<_>| {
                let unused = PortRequirements {
                    section,
                    verifies_clients: false,
                    broker_name: None,
                };
                let known = uses.entry(config.tls.files_of(own)).or_insert(unused);
                known.verifies_clients |= verifies_clients;
                known.broker_name = known.broker_name.take().or(broker_name);
            };
        add("tls", &CertificateFiles::default(), false, None);
        for listener in config
            .kafka
            .all_listeners()
            .iter()
            .filter(|it| it.protocol.has_tls())
        {
            add(
                "kafka",
                &config.kafka.certificate_of(listener),
                listener.client_certificates != ClientCertificates::None,
                None,
            );
        }
        if config.peer_tls() != PeerTls::Off {
            let name = tls::server_name(&config.cluster.tls_name)
                .map_err(|why| format!("cluster.tls_name: {why}"))?;
            add("cluster", &config.cluster.certificate, false, Some(name));
        }
        if config.admin.tls {
            add("admin", &config.admin.certificate, false, None);
        }

        let mut by_files = BTreeMap::new();
        for (files, used) in uses {
            let CertificateFiles {
                cert: Some(cert),
                key: Some(key),
                ca,
            } = files.clone()
            else {
                continue;
            };
            let ca = ca.filter(|_| used.verifies_clients || used.broker_name.is_some());
            let paths: Vec<PathBuf> = [cert, key].into_iter().chain(ca).collect();
            let opened = Reloaded::open(used.section, paths.clone(), move |contents| {
                Certificates::parse(&paths, contents, used.broker_name.as_ref())
            });
            by_files.insert(files, Arc::new(opened?));
        }
        Ok(Self {
            defaults: config.tls.clone(),
            kafka: config.kafka.clone(),
            by_files,
        })
    }

    pub(super) fn files_of(&self, listener: &ottla_config::Listener) -> CertificateFiles {
        self.kafka.certificate_of(listener)
    }

    /// Returns the certificates of a port, given the port's own file settings `own`.
    pub(super) fn of(&self, own: &CertificateFiles) -> Option<&Arc<Reloaded<Certificates>>> {
        self.by_files.get(&self.defaults.files_of(own))
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Reloaded<Certificates>> {
        self.by_files.values().map(Arc::as_ref)
    }
}

/// The TLS configurations built from one set of certificate files.
pub(super) struct Certificates {
    anonymous: Arc<ServerConfig>,
    /// The mutual TLS configurations, or `None` if no port that uses these files verifies its
    /// peers.
    mutual: Option<MutualTlsConfigs>,
    pub(super) path: PathBuf,
    /// The earliest expiry in the chain, in seconds since the Unix epoch.
    pub(super) expiry: i64,
    validity: RangeInclusive<i64>,
}

struct MutualTlsConfigs {
    wanted: Arc<ServerConfig>,
    required: Arc<ServerConfig>,
    for_brokers: Arc<ServerConfig>,
    to_brokers: Arc<ClientConfig>,
}

impl Certificates {
    /// Builds the TLS configurations from `files`: the certificate, the private key and,
    /// optionally, the trust store.
    fn parse(
        paths: &[PathBuf],
        files: &[Vec<u8>],
        broker_name: Option<&ServerName<'_>>,
    ) -> Result<Self, String> {
        let identity = Identity::parse(
            (&paths[0], &files[0]),
            (&paths[1], &files[1]),
            &tls::provider(),
        )?;
        let (anonymous, path) = (server(&identity, NoClientAuth)?, paths[0].clone());
        let Some(ca) = files.get(2) else {
            return Ok(Self {
                anonymous,
                mutual: None,
                path,
                expiry: identity.expiry(&[]),
                validity: identity.validity(),
            });
        };

        let listed = tls::parse_trusted(&paths[2], ca, &[SERVER_AUTH, CLIENT_AUTH])?;
        let [trust, of_servers] = [CLIENT_AUTH, SERVER_AUTH].map(|usage| {
            tls::trust_store(tls::parse_trusted(&paths[2], ca, &[usage]).unwrap_or_default())
        });
        if let Some(name) = broker_name {
            check_as_broker(&identity, [&trust, &of_servers], name).map_err(|error| {
                format!(
                    "other brokers would reject {}: {}. The certificate must be signed by {}, be \
                     valid for both server and client authentication, and contain the name in \
                     cluster.tls_name; use cluster.cert to set a separate one",
                    path.display(),
                    explain(&error),
                    paths[2].display()
                )
            })?;
        }

        let mutual = MutualTlsConfigs {
            wanted: server(
                &identity,
                ClientVerifier::new(&trust, false, CommonNameFallback::Never),
            )?,
            required: server(
                &identity,
                ClientVerifier::new(&trust, true, CommonNameFallback::Never),
            )?,
            for_brokers: server(&identity, ClientVerifier::new(&trust, true, BROKER_NAME_IN))?,
            to_brokers: tls::client(broker_verifier(&of_servers), Some(&identity))?,
        };
        Ok(Self {
            anonymous,
            mutual: Some(mutual),
            path,
            expiry: identity.expiry(&listed),
            validity: identity.validity(),
        })
    }

    /// Refuses to give up a certificate that clients accept at `now` for one that they must refuse.
    pub(super) fn check_successor(&self, next: &Self, now: i64) -> Result<(), String> {
        if next.validity.contains(&now) || !self.validity.contains(&now) {
            return Ok(());
        }
        let why = match now < *next.validity.start() {
            true => "is not valid yet",
            false => "has expired",
        };
        Err(format!("the certificate in {} {why}", next.path.display()))
    }

    /// Returns the TLS configuration for accepting a client connection. Fails if clients must be
    /// verified and there is no trust store.
    pub(super) fn server(&self, clients: ClientCertificates) -> io::Result<Arc<ServerConfig>> {
        Ok(Arc::clone(match clients {
            ClientCertificates::None => &self.anonymous,
            ClientCertificates::Wanted => &self.mutual()?.wanted,
            ClientCertificates::Required => &self.mutual()?.required,
        }))
    }

    /// Returns the TLS configuration for accepting a connection from another broker. The caller
    /// must verify the name in the peer's certificate.
    pub(super) fn for_brokers(&self) -> io::Result<Arc<ServerConfig>> {
        Ok(Arc::clone(&self.mutual()?.for_brokers))
    }

    pub(super) fn to_brokers(&self) -> io::Result<Arc<ClientConfig>> {
        Ok(Arc::clone(&self.mutual()?.to_brokers))
    }

    fn mutual(&self) -> io::Result<&MutualTlsConfigs> {
        self.mutual
            .as_ref()
            .ok_or_else(|| io::Error::other("tls.ca is not set"))
    }
}

/// Broker names are matched against the CN only in X.509 v1 certificates. A client's CN is its user
/// name, so the CN of a v3 certificate must not identify that client as a broker.
pub(super) const BROKER_NAME_IN: CommonNameFallback = CommonNameFallback::InV1;

fn broker_verifier(trust: &Arc<TrustStore>) -> ServerVerifier {
    ServerVerifier {
        trust: Arc::clone(trust),
        check: ServerCheck::Full(BROKER_NAME_IN),
        own: None,
    }
}

fn server(
    identity: &Identity,
    clients: impl ClientCertVerifier + 'static,
) -> Result<Arc<ServerConfig>, String> {
    let builder =
        ServerConfig::builder_with_provider(tls::provider()).with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    let mut config = builder
        .with_client_cert_verifier(Arc::new(clients))
        .with_cert_resolver(identity.resolver());
    config.ignore_client_order = true;
    // Disable session resumption: a resumed session could outlive the client's certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

fn check_as_broker(
    identity: &Identity,
    [of_clients, of_servers]: [&Arc<TrustStore>; 2],
    name: &ServerName<'_>,
) -> Result<(), rustls::Error> {
    let (leaf, intermediates) = (&identity.chain()[0], &identity.chain()[1..]);
    let now = UnixTime::now();
    broker_verifier(of_servers).verify_server_cert(leaf, intermediates, name, &[], now)?;
    ClientVerifier::new(of_clients, true, BROKER_NAME_IN)
        .verify_client_cert(leaf, intermediates, now)
        .map(drop)
}
