//! The flags with which a command reaches another schema registry.

use std::path::PathBuf;
use std::time::Duration;

use ottla_admin_client::http_registry::{Authorization, HttpRegistry, Url};
use ottla_admin_client::registry_command::Retrying;
use ottla_client::read_secret;
use ottla_notation::value;

use crate::failure::Failure;

const HEADING: &str = "Another schema registry";

/// The credentials for the registry that a command's `registry_url` argument names.
#[derive(Clone, Debug, clap::Args)]
pub struct RegistryLogin {
    /// Authenticate to the registry as this user, or with this API key.
    #[arg(long, value_name = "NAME", value_parser = value::name, requires = "registry_url", help_heading = HEADING)]
    registry_user: Option<String>,
    /// A file with that user's password, or the API secret.
    #[arg(long, value_name = "FILE", requires = "registry_url", help_heading = HEADING)]
    registry_password_file: Option<PathBuf>,
    /// Authenticate to the registry with the bearer token in this file.
    #[arg(long, value_name = "FILE", requires = "registry_url", conflicts_with = "registry_user", help_heading = HEADING)]
    registry_token_file: Option<PathBuf>,
    /// Trust the CAs in this PEM file instead of the system's CAs.
    #[arg(long, value_name = "FILE", requires = "registry_url", help_heading = HEADING)]
    registry_ca: Option<PathBuf>,
    /// Present this client certificate (PEM) to the registry.
    #[arg(long, value_name = "FILE", requires = "registry_url", help_heading = HEADING)]
    registry_cert: Option<PathBuf>,
    /// That certificate's private key (PEM).
    #[arg(long, value_name = "FILE", requires = "registry_url", help_heading = HEADING)]
    registry_key: Option<PathBuf>,
}

impl RegistryLogin {
    /// Reads the credentials, and returns a client for the registry at `url`.
    pub fn open(&self, url: &Url, timeout: Duration) -> Result<Retrying<HttpRegistry>, Failure> {
        let inner = self.registry(url, timeout).map_err(Failure::Usage)?;
        Ok(Retrying { inner, timeout })
    }

    fn registry(&self, url: &Url, timeout: Duration) -> Result<HttpRegistry, String> {
        let authorization = match (
            &self.registry_user,
            &self.registry_password_file,
            &self.registry_token_file,
        ) {
            (Some(user), Some(file), _) => Authorization::Basic(user.clone(), read_secret(file)?),
            (None, None, Some(file)) => Authorization::Bearer(read_secret(file)?),
            (None, None, None) => Authorization::None,
            _ => {
                return Err(
                    "--registry-user and --registry-password-file need each other".to_owned(),
                );
            }
        };
        if self.registry_cert.is_some() != self.registry_key.is_some() {
            return Err("--registry-cert and --registry-key need each other".to_owned());
        }
        if url.scheme() != "https" && (self.registry_ca.is_some() || self.registry_cert.is_some()) {
            return Err(
                "--registry-ca and --registry-cert need a URL that starts with https://".to_owned(),
            );
        }

        let own = self
            .registry_cert
            .as_deref()
            .zip(self.registry_key.as_deref());
        HttpRegistry::new(
            url,
            authorization,
            self.registry_ca.as_deref(),
            own,
            timeout,
        )
    }
}
