//! Authenticates clients, and connects to the broker with their credentials.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ottla_admin_client::AdminError;
use ottla_client::{Client, Credentials, RemoteCluster};
use ottla_http_server::auth::{AuthError, Authenticator, Authorization};
use ottla_http_server::guard;
use ottla_http_server::site::Site;
use ottla_net::Network;
use ottla_server::Context;
use ring::digest::{SHA256, digest};

use crate::fault::{Fault, Result, condition};
use crate::protocol::SaslCode;

/// The timeout of a request that is not multiplexed. It outlasts a failover.
pub(crate) const KAFKA_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) enum Access {
    Site(Box<Site>, Authenticator),
    /// The network of a simulation, and the broker's address on it.
    Simulated(Arc<dyn Network>, String),
}

/// Hashes texts that may contain anything.
pub(crate) fn sha256(parts: &[&str]) -> [u8; 32] {
    let text: String = parts
        .iter()
        .map(|it| format!("{}:{it}", it.len()))
        .collect();
    digest(&SHA256, text.as_bytes())
        .as_ref()
        .try_into()
        .expect("SHA-256 has 32 bytes")
}

/// Returns a hash that is the same on every broker, and never 0.
pub(crate) fn stable_hash(text: &str) -> u64 {
    u64::from_be_bytes(*sha256(&[text]).first_chunk().expect("SHA-256 has 32 bytes")).max(1)
}

impl From<AdminError> for Fault {
    fn from(failure: AdminError) -> Self {
        match failure {
            AdminError::Client(error) => error.into(),
            other => Self::new(condition::PRECONDITION_FAILED, other.to_string()),
        }
    }
}

impl Access {
    pub(crate) fn of_site(site: Site) -> Self {
        Self::Site(site.into(), Authenticator::for_protocol("amqp", "AMQP"))
    }

    /// Returns `None` if the broker has no SASL listener, so that every client is anonymous.
    pub(crate) async fn authenticate(
        &self,
        context: &Context,
        peer: SocketAddr,
        (user, secret): (String, String),
    ) -> Result<Option<Authorization>, SaslCode> {
        let authenticator = match self {
            Self::Site(site, authenticator) if site.closed.is_some() => authenticator,
            _ => return Ok(None),
        };
        let mut credentials = Authorization {
            digest: sha256(&[&user, &secret]),
            user: Some(user),
            secret,
            namespace: String::new(),
        };
        let principal = authenticator.verify(context, peer, &credentials).await;
        let principal = principal.map_err(|error| match error {
            AuthError::Rejected => SaslCode::Denied,
            AuthError::Busy | AuthError::Unchecked => SaslCode::TryAgain,
        })?;
        principal.namespace().clone_into(&mut credentials.namespace);
        Ok(Some(credentials))
    }

    /// Applies the gateway's rule for callers without credentials.
    pub(crate) fn check_anonymous(&self) -> Result<()> {
        let why = match self {
            Self::Site(site, _)
                if guard::anonymous_access(site, site.is_local) < guard::Access::Full =>
            {
                match site.closed {
                    Some(_) => "The connection needs the name and the password of a Kafka user.",
                    None => {
                        "The connection needs a Kafka user, but the broker has no SASL listener. Add one, or \
                     set amqp.listen to a loopback address on a broker without admin.token."
                    }
                }
            }
            _ => return Ok(()),
        };
        Err(Fault::new(condition::UNAUTHORIZED, why))
    }

    pub(crate) async fn connect(&self, caller: Option<&Authorization>) -> Result<Client> {
        match self {
            Self::Site(site, _) => Ok(Box::pin(site.connect_as(caller, KAFKA_TIMEOUT)).await?),
            Self::Simulated(network, address) => {
                let remote = RemoteCluster {
                    network: Arc::clone(network),
                    cluster_id: None,
                };
                let bootstrap = std::slice::from_ref(address);
                Ok(Box::pin(Client::connect_remote(
                    bootstrap,
                    remote,
                    Credentials::default(),
                    KAFKA_TIMEOUT,
                ))
                .await?)
            }
        }
    }
}
