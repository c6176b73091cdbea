//! Loads and reloads a broker's configured certificates, secrets and keys.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use ottla_base::clock::Clock;
use ottla_config::reloaded::Reloaded;
use ottla_config::{
    CertificateFiles, ClientCertificates, Config, Listener, Mechanism, PeerTls, PrincipalRules,
    reloaded,
};
use ottla_http_client::otlp::Collector;
use ottla_metrics::SecurityMetrics;
use ottla_net::{Connection, Network};
use subtle::ConstantTimeEq as _;

use crate::audit::Audit;
use crate::buckets::Buckets;
use crate::certificates::PortCertificates;
use crate::delegation::TokenIssuer;
use crate::jwks::Issuer;
use crate::kerberos::Acceptor;
use crate::passwords::Passwords;
use crate::peers::{AcceptedPeers, SecureNetwork};
use crate::principal::{ANONYMOUS, Principal};
use crate::subject::subject;
use crate::tls;

/// The interval at which certificate, key and secret files are reloaded.
const RELOAD_EVERY: Duration = Duration::from_secs(1);
/// How long before a certificate expires the broker starts to log a daily warning.
const WARN_WITHIN_SECONDS: i64 = 14 * DAY_SECONDS;
const DAY_SECONDS: i64 = 86_400;

/// The state that a broker needs to authenticate clients and other brokers.
pub struct Security {
    certificates: PortCertificates,
    rules: PrincipalRules,
    pub(super) passwords: Passwords,
    pub(super) issuer: Option<Issuer>,
    pub(super) kerberos: Option<Acceptor>,
    /// The issuer of delegation tokens, if they are enabled.
    pub tokens: Option<TokenIssuer>,
    admin_token: Option<Reloaded<String>>,
    clock: Arc<dyn Clock>,
    /// The network for inter-broker connections.
    pub peer_network: Arc<dyn Network>,
    /// The network for the admin port.
    pub admin_network: Arc<dyn Network>,
    /// The OTLP collector that metrics are pushed to, if configured.
    pub collector: Option<Arc<Collector>>,
    /// The principals that bypass all ACL checks.
    pub super_users: Vec<String>,
    /// The mechanisms that SASL listeners offer.
    pub mechanisms: Vec<Mechanism>,
    /// The maximum session lifetime, after which a client must re-authenticate.
    pub session_max: Option<Duration>,
    /// Whether any client authentication or a super user is configured.
    pub is_configured: bool,
    /// The audit log, if enabled.
    pub audit: Option<Audit>,
    /// The token buckets that track each client's quota usage.
    pub quotas: Buckets,
    /// The security metrics.
    pub metrics: SecurityMetrics,
}

impl Security {
    /// Loads the configured certificates, secrets and keys. Performs blocking I/O.
    ///
    /// # Errors
    /// Returns a message with the config key whose value cannot be used, and the reason.
    pub fn open(
        config: &Config,
        network: &Arc<dyn Network>,
        clock: &Arc<dyn Clock>,
    ) -> Result<Self, String> {
        let (certificates, metrics) = (PortCertificates::open(config)?, SecurityMetrics::default());
        let secure = |callers: Option<AcceptedPeers>, own: &CertificateFiles| {
            let Some(callers) = callers else {
                return Ok(Arc::clone(network));
            };
            let certificates = certificates
                .of(own)
                .cloned()
                .ok_or("tls: TLS is enabled, but no certificate is configured")?;
            let secure =
                SecureNetwork::new(Arc::clone(network), certificates, callers, metrics.clone());
            Ok::<Arc<dyn Network>, String>(Arc::new(secure))
        };
        let brokers = match config.peer_tls() {
            PeerTls::Off => None,
            how => Some(AcceptedPeers::Brokers {
                name: tls::server_name(&config.cluster.tls_name)?,
                is_optional: how == PeerTls::Optional,
            }),
        };

        let issuer = Issuer::open(&config.oauth)?;
        let token = config
            .admin
            .token
            .as_ref()
            .map(|place| reloaded::secret("admin.token", place, str::to_owned));
        let listeners = config.kafka.all_listeners();
        let knows_users = listeners
            .iter()
            .any(|it| it.authenticates() || it.client_certificates != ClientCertificates::None);

        Ok(Self {
            peer_network: secure(brokers, &config.cluster.certificate)?,
            admin_network: secure(
                config.admin.tls.then_some(AcceptedPeers::All),
                &config.admin.certificate,
            )?,
            collector: Collector::open(config, || crate::tls::client_config(None, None))?
                .map(Arc::new),
            certificates,
            rules: config.tls.principal_rules.clone(),
            passwords: Passwords::open(config.security.admin_password.as_ref())?,
            issuer,
            kerberos: Acceptor::open(&config.kerberos, clock.now())?,
            tokens: TokenIssuer::open(&config.delegation_tokens)?,
            admin_token: token.transpose()?,
            clock: Arc::clone(clock),
            super_users: config.security.super_users.clone(),
            mechanisms: config.offered_mechanisms(),
            session_max: Some(Duration::from_secs(config.security.session_seconds.into()))
                .filter(|it| !it.is_zero()),
            is_configured: knows_users || config.security.has_super_user(),
            audit: Audit::new(config, clock, &metrics),
            quotas: Buckets::default(),
            metrics,
        })
    }

    /// Returns the principal for a user name.
    #[must_use]
    pub fn principal(&self, user: &str) -> Principal {
        Principal::new(user, &self.super_users)
    }

    /// Returns the principal for an unauthenticated client.
    #[must_use]
    pub fn anonymous(&self) -> Principal {
        self.principal(ANONYMOUS)
    }

    /// Returns whether this user's password is set in the broker configuration.
    #[must_use]
    pub fn has_password_of(&self, user: &str) -> bool {
        self.passwords.is_configured(user)
    }

    /// Returns whether tokens are accepted, but the issuer's keys have not been fetched yet.
    #[must_use]
    pub fn lacks_token_keys(&self) -> bool {
        self.issuer.as_ref().is_some_and(Issuer::lacks_keys)
    }

    /// Returns whether the admin port's metrics need a token.
    #[must_use]
    pub const fn has_admin_token(&self) -> bool {
        self.admin_token.is_some()
    }

    /// Returns whether the given `Authorization` header grants read access to the admin port.
    #[must_use]
    pub fn admits_to_admin(&self, authorization: Option<&str>) -> bool {
        let Some(token) = &self.admin_token else {
            return true;
        };
        let given = authorization
            .and_then(|it| it.split_once(' '))
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("Bearer"));
        given.is_some_and(|(_, given)| given.as_bytes().ct_eq(token.get().as_bytes()).into())
    }

    /// Performs the TLS handshake with a client. Returns the connection and the subject of the
    /// client certificate, if the client presented one.
    ///
    /// # Errors
    /// Returns the connection's I/O errors, or `InvalidData` with the reason if the client is
    /// rejected.
    pub async fn accept(
        &self,
        connection: Connection,
        clients: ClientCertificates,
    ) -> io::Result<(Connection, Option<String>)> {
        self.accept_with(&CertificateFiles::default(), connection, clients)
            .await
    }

    /// Performs the handshake like [`Security::accept`], using the listener's own certificate if it
    /// has one.
    pub async fn accept_on(
        &self,
        listener: &Listener,
        connection: Connection,
    ) -> io::Result<(Connection, Option<String>)> {
        self.accept_with(
            &self.certificates.files_of(listener),
            connection,
            listener.client_certificates,
        )
        .await
    }

    async fn accept_with(
        &self,
        own: &CertificateFiles,
        connection: Connection,
        clients: ClientCertificates,
    ) -> io::Result<(Connection, Option<String>)> {
        let refused = |why: &str| io::Error::new(io::ErrorKind::InvalidData, why);
        let (connection, is_tls) = tls::begins_with_tls(connection).await?;
        if !is_tls {
            return Err(refused(
                "received plaintext on a TLS port: the client needs \
                 security.protocol=SSL or SASL_SSL",
            ));
        }
        let certificates = self
            .certificates
            .of(own)
            .ok_or_else(|| refused("this broker has no certificate"))?;
        let (connection, certificate) =
            tls::accept(certificates.get().server(clients)?, connection).await?;
        let subject = certificate.map(|it| {
            subject(&it).ok_or_else(|| refused("the certificate's subject cannot be read"))
        });
        Ok((connection, subject.transpose()?))
    }

    /// Maps a certificate subject to a principal. Returns `None` if no principal rule produces a
    /// valid name.
    #[must_use]
    pub fn principal_of_subject(&self, subject: &str) -> Option<Principal> {
        // cert-manager issues certificates with an empty subject. As in Kafka, they map to the
        // principal `User:`.
        self.rules
            .name_of(subject)
            .filter(|name| {
                (!name.is_empty() || subject.is_empty()) && ottla_state::access::is_plain_name(name)
            })
            .map(|name| self.principal(&name))
    }

    /// Periodically reloads certificates, secrets and keys. Returns immediately if none are
    /// configured.
    pub async fn keep_current(self: Arc<Self>) {
        let has_secrets = self.passwords.admin.is_some()
            || self.admin_token.is_some()
            || self.kerberos.is_some()
            || self.tokens.is_some()
            || self.collector.as_deref().is_some_and(Collector::has_secret);
        if self.certificates.all().next().is_none() && self.issuer.is_none() && !has_secrets {
            return;
        }

        let files = async {
            let mut warned_on = None;
            loop {
                let this = Arc::clone(&self);
                let Ok(unusable) = tokio::task::spawn_blocking(move || this.reload()).await else {
                    return;
                };
                self.metrics.files_unusable.set(unusable);
                self.report_certificate_expiry(&mut warned_on);
                tokio::time::sleep(RELOAD_EVERY).await;
            }
        };
        let keys = async {
            while let Some(issuer) = &self.issuer {
                self.metrics
                    .keys_unreachable
                    .set((!issuer.refresh().await).into());
                tokio::time::sleep(RELOAD_EVERY).await;
            }
        };
        tokio::join!(files, keys);
    }

    /// Reloads all files and returns the number of file sets that cannot be used. Performs blocking
    /// I/O.
    fn reload(&self) -> i64 {
        let reloaded = [
            self.passwords.admin.as_ref().map(Reloaded::reload),
            self.admin_token.as_ref().map(Reloaded::reload),
            self.issuer.as_ref().map(Issuer::reload),
            self.kerberos.as_ref().map(Acceptor::reload),
            self.tokens.as_ref().map(TokenIssuer::reload),
            self.collector.as_deref().map(Collector::reload),
        ];
        let now = self.clock.now().0 / 1000;
        let certificates = self.certificates.all();
        let certificates =
            certificates.map(|it| Some(it.reload_if(|old, new| old.check_successor(new, now))));
        reloaded
            .into_iter()
            .chain(certificates)
            .map(|is_used| i64::from(is_used == Some(false)))
            .sum()
    }

    fn report_certificate_expiry(&self, warned_on: &mut Option<i64>) {
        let Some(first) = self
            .certificates
            .all()
            .map(Reloaded::get)
            .min_by_key(|it| it.expiry)
        else {
            return;
        };
        let (expiry, file) = (first.expiry, first.path.display());
        self.metrics.certificate_expiry.set(expiry);
        let left = expiry - self.clock.now().0 / 1000;
        let days = left.div_euclid(DAY_SECONDS);
        if left < WARN_WITHIN_SECONDS && warned_on.replace(days) != Some(days) {
            if left < 0 {
                tracing::warn!(
                    days_left = days, %file,
                    "this broker's certificate has expired and clients reject it: replace the certificate files"
                );
            } else {
                tracing::warn!(days_left = days, %file, "this broker's certificate expires soon: replace the certificate files");
            }
        }
    }
}
