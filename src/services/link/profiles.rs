//! Where a broker finds the addresses and credentials of a link's source.

use std::path::{Path, PathBuf};

use ottla_cli_common::connect::endpoints_of;
use ottla_cli_common::login::{Profile, RegistryProfile};
use ottla_client::Credentials;
use ottla_config::Config;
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

/// The files in `links.profiles_dir`.
pub struct ProfileDirectory(Option<PathBuf>);

impl From<&Config> for ProfileDirectory {
    fn from(config: &Config) -> Self {
        Self(config.links.profiles_dir.clone())
    }
}

impl Profiles for ProfileDirectory {
    fn load(&self, link: &str) -> BoxFuture<'static, Result<SourceProfile, String>> {
        let name = format!("{link}.properties");
        let file = self.0.as_ref().map(|it| it.join(&name));
        Box::pin(async move {
            let file = file.ok_or_else(|| {
                format!("links.profiles_dir is not set: set it to a directory with the source's client properties in {name}")
            })?;
            tokio::task::spawn_blocking(move || read(&file))
                .await
                .map_err(|it| it.to_string())?
        })
    }
}

fn read(file: &Path) -> Result<SourceProfile, String> {
    let profile = Profile::read(file)?;
    let (bootstrap, credentials) =
        endpoints_of(&profile).map_err(|why| format!("profile {}: {why}", file.display()))?;
    Ok(SourceProfile {
        bootstrap,
        credentials,
        registry: profile.registry,
    })
}
