//! Where a broker finds the addresses and credentials of a link's source.

use ottla_admin_client::http_registry::RegistryProfile;
use ottla_client::Credentials;
use ottla_net::BoxFuture;

/// How to reach a source.
#[derive(Clone, Default)]
pub struct SourceProfile {
    /// The bootstrap brokers.
    pub bootstrap: Vec<String>,
    /// The TLS and SASL settings.
    pub credentials: Credentials,
    /// The source's schema registry.
    pub registry: Option<RegistryProfile>,
}

/// The profiles of all links. The simulation replaces the files.
pub trait Profiles: Send + Sync + 'static {
    /// Returns a link's current profile. It is called before each connection attempt.
    fn load(&self, link: &str) -> BoxFuture<'static, Result<SourceProfile, String>>;
}
