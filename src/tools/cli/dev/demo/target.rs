//! Connects the clients of the demo.

use std::path::PathBuf;

use ottla_cli_common::connect::DEFAULT_TIMEOUT;
use ottla_cli_common::login::Login;
use ottla_client::{Client, ClientError, Credentials};

/// The cluster that the demo runs on.
pub struct DemoTarget {
    bootstrap: Vec<String>,
    credentials: Credentials,
}

impl DemoTarget {
    /// `profile` is the admin profile of a secured cluster. The user's own profile and environment
    /// are ignored, because they may be meant for another cluster.
    pub fn new(bootstrap: &str, profile: Option<PathBuf>) -> Result<Self, String> {
        let credentials = if profile.is_some() {
            let login = Login::for_other_cluster(profile);
            login.credentials(&login.profile()?, None)?
        } else {
            Credentials::default()
        };
        Ok(Self {
            bootstrap: bootstrap.split(',').map(str::to_owned).collect(),
            credentials,
        })
    }

    pub(super) async fn client(&self) -> Result<Client, ClientError> {
        Client::connect(&self.bootstrap, self.credentials.clone(), DEFAULT_TIMEOUT).await
    }
}
