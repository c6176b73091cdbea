//! A broker's certificates, secrets and keys, as its configuration names them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use subtle::ConstantTimeEq as _;

use super::audit::Audit;
use super::buckets::Buckets;
use super::certificates::PortCertificates;
use super::collector::Collector;
use super::jwks::Issuer;
use super::passwords::Passwords;
use super::peers::{Callers, SecureNetwork};
use super::principal::{ANONYMOUS, Principal};
use super::reloaded::{self, Reloaded};
use super::subject::subject;
use super::tls;
use crate::clock::Clock;
use crate::config::{CertificateFiles, ClientCertificates, Config, Listener, Mechanism, PeerTls, PrincipalRules};
use crate::metrics::SecurityMetrics;
use crate::net::{Connection, Network};

/// How often files are read again.
const RELOAD_EVERY: Duration = Duration::from_secs(1);
/// From how long before the certificate's end the log warns, once a day.
const WARN_WITHIN_SECONDS: i64 = 14 * DAY_SECONDS;
const DAY_SECONDS: i64 = 86_400;

/// What a broker needs to tell who a client or another broker is.
pub struct Security {
    certificates: PortCertificates,
    rules: PrincipalRules,
    pub(super) passwords: Passwords,
    pub(super) issuer: Option<Issuer>,
    admin_token: Option<Reloaded<String>>,
    clock: Arc<dyn Clock>,
    /// The network for other brokers.
    pub peer_network: Arc<dyn Network>,
    /// The network for the admin port.
    pub admin_network: Arc<dyn Network>,
    /// Where metrics are pushed, if anywhere.
    pub collector: Option<Arc<Collector>>,
    /// The principals that may do everything.
    pub super_users: Vec<String>,
    /// The mechanisms that SASL listeners offer.
    pub mechanisms: Vec<Mechanism>,
    /// After how long a client has to sign in again.
    pub session_max: Option<Duration>,
    /// Whether the configuration has any way to tell clients apart.
    pub is_configured: bool,
    /// The audit log, if there is one.
    pub audit: Option<Audit>,
    /// What clients have used of their quotas.
    pub quotas: Buckets,
    /// What is counted.
    pub metrics: SecurityMetrics,
}

impl Security {
    /// Reads the files that the configuration names. Blocks.
    ///
    /// # Errors
    /// Which key names what cannot be used, and why.
    pub fn open(config: &Config, network: &Arc<dyn Network>, clock: &Arc<dyn Clock>) -> Result<Self, String> {
        let (certificates, metrics) = (PortCertificates::open(config)?, SecurityMetrics::default());
        let secure = |callers: Option<Callers>, own: &CertificateFiles| {
            let Some(callers) = callers else { return Ok(Arc::clone(network)) };
            let certificates =
                certificates.of(own).cloned().ok_or("tls: TLS is asked for, and there is no certificate")?;
            let secure = SecureNetwork::new(Arc::clone(network), certificates, callers, metrics.clone());
            Ok::<Arc<dyn Network>, String>(Arc::new(secure))
        };
        let brokers = match config.peer_tls() {
            PeerTls::Off => None,
            how => Some(Callers::Brokers {
                name: tls::server_name(&config.cluster.tls_name)?,
                is_optional: how == PeerTls::Optional,
            }),
        };
        let issuer = Issuer::open(&config.oauth)?;
        let mut mechanisms = config.security.mechanisms.clone();
        mechanisms.retain(|mechanism| *mechanism != Mechanism::OauthBearer || issuer.is_some());
        let token = config.admin.token.as_ref().map(|place| reloaded::secret("admin.token", place, str::to_owned));
        let listeners = config.kafka.all_listeners();
        let knows_users =
            listeners.iter().any(|it| it.authenticates() || it.client_certificates != ClientCertificates::None);
        Ok(Self {
            peer_network: secure(brokers, &config.cluster.certificate)?,
            admin_network: secure(config.admin.tls.then_some(Callers::All), &config.admin.certificate)?,
            collector: Collector::open(config)?.map(Arc::new),
            certificates,
            rules: config.tls.principal_rules.clone(),
            passwords: Passwords::open(config.security.admin_password.as_ref())?,
            issuer,
            admin_token: token.transpose()?,
            clock: Arc::clone(clock),
            super_users: config.security.super_users.clone(),
            mechanisms,
            session_max: Some(Duration::from_secs(config.security.session_seconds.into())).filter(|it| !it.is_zero()),
            is_configured: knows_users || config.security.has_super_user(),
            audit: Audit::new(config, clock, &metrics),
            quotas: Buckets::default(),
            metrics,
        })
    }

    /// The principal of a user.
    #[must_use]
    pub fn principal(&self, user: &str) -> Principal {
        Principal::new(user, &self.super_users)
    }

    /// The principal of a client that has not said who it is.
    #[must_use]
    pub fn anonymous(&self) -> Principal {
        self.principal(ANONYMOUS)
    }

    /// Whether the configuration has this user's password.
    #[must_use]
    pub fn has_password_of(&self, user: &str) -> bool {
        self.passwords.is_configured(user)
    }

    /// Whether a request to the admin port may read, with this `Authorization` header.
    #[must_use]
    pub fn admits_to_admin(&self, authorization: Option<&str>) -> bool {
        let Some(token) = &self.admin_token else { return true };
        let given =
            authorization.and_then(|it| it.split_once(' ')).filter(|(scheme, _)| scheme.eq_ignore_ascii_case("Bearer"));
        given.is_some_and(|(_, given)| given.as_bytes().ct_eq(token.get().as_bytes()).into())
    }

    /// Makes the TLS handshake with a client. Returns the subject of its certificate too, if it has shown one.
    ///
    /// # Errors
    /// Those of the connection; `InvalidData`, with the mistake, if the client is refused.
    pub async fn accept(
        &self,
        connection: Connection,
        clients: ClientCertificates,
    ) -> io::Result<(Connection, Option<String>)> {
        self.accept_with(&CertificateFiles::default(), connection, clients).await
    }

    /// As [`Security::accept`], for a listener that may have its own certificate.
    pub(crate) async fn accept_on(
        &self,
        listener: &Listener,
        connection: Connection,
    ) -> io::Result<(Connection, Option<String>)> {
        self.accept_with(&self.certificates.files_of(listener), connection, listener.client_certificates).await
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
                "plain bytes came, and this port speaks TLS: the client needs security.protocol=SSL or SASL_SSL",
            ));
        }
        let certificates = self.certificates.of(own).ok_or_else(|| refused("this broker has no certificate"))?;
        let (connection, certificate) = tls::accept(certificates.get().server(clients)?, connection).await?;
        let subject =
            certificate.map(|it| subject(&it).ok_or_else(|| refused("the certificate's subject cannot be read")));
        Ok((connection, subject.transpose()?))
    }

    /// The principal of a certificate's subject; `None` if no rule gives it a name.
    #[must_use]
    pub fn principal_of_subject(&self, subject: &str) -> Option<Principal> {
        // cert-manager issues certificates with an empty subject, which are `User:` in Kafka too.
        self.rules
            .name_of(subject)
            .filter(|name| (!name.is_empty() || subject.is_empty()) && crate::machine::access::is_plain_name(name))
            .map(|name| self.principal(&name))
    }

    /// Keeps certificates, secrets and keys current. Returns at once if there are none.
    pub async fn keep_current(self: Arc<Self>) {
        let has_secrets = self.passwords.admin.is_some()
            || self.admin_token.is_some()
            || self.collector.as_deref().is_some_and(Collector::has_secret);
        if self.certificates.all().next().is_none() && self.issuer.is_none() && !has_secrets {
            return;
        }
        let files = async {
            let mut warned_on = None;
            loop {
                let this = Arc::clone(&self);
                let Ok(unusable) = tokio::task::spawn_blocking(move || this.reload()).await else { return };
                self.metrics.files_unusable.set(unusable);
                self.note_expiry(&mut warned_on);
                tokio::time::sleep(RELOAD_EVERY).await;
            }
        };
        let keys = async {
            while let Some(issuer) = &self.issuer {
                self.metrics.keys_unreachable.set((!issuer.refresh().await).into());
                tokio::time::sleep(RELOAD_EVERY).await;
            }
        };
        tokio::join!(files, keys);
    }

    /// Returns how many sets of files cannot be used. Blocks.
    fn reload(&self) -> i64 {
        let reloaded = [
            self.passwords.admin.as_ref().map(Reloaded::reload),
            self.admin_token.as_ref().map(Reloaded::reload),
            self.issuer.as_ref().map(Issuer::reload),
            self.collector.as_deref().map(Collector::reload),
        ];
        let certificates = self.certificates.all().map(|it| Some(it.reload()));
        reloaded.into_iter().chain(certificates).map(|is_used| i64::from(is_used == Some(false))).sum()
    }

    fn note_expiry(&self, warned_on: &mut Option<i64>) {
        let Some(first) = self.certificates.all().map(Reloaded::get).min_by_key(|it| it.expiry) else { return };
        let (expiry, file) = (first.expiry, first.path.display());
        self.metrics.certificate_expiry.set(expiry);
        let left = expiry - self.clock.now().0 / 1000;
        let days = left.div_euclid(DAY_SECONDS);
        if left < WARN_WITHIN_SECONDS && warned_on.replace(days) != Some(days) {
            if left < 0 {
                tracing::warn!(
                    days_left = days, %file,
                    "this broker's certificate has expired, and clients refuse it: replace its files"
                );
            } else {
                tracing::warn!(days_left = days, %file, "this broker's certificate expires soon: replace its files");
            }
        }
    }
}
