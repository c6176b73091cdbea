//! Reads the profiles of cluster links from files, in the format of `--profile`.

use std::path::{Path, PathBuf};

use ottla_cli_common::connect::endpoints_of;
use ottla_cli_common::login::Profile;
use ottla_config::Config;
use ottla_link::{Profiles, SourceProfile};
use ottla_net::BoxFuture;

/// The files in `links.profiles_dir`.
pub(crate) struct ProfileDirectory(Option<PathBuf>);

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
