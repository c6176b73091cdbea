//! Locates the local broker's configuration and, if it is running, its process.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use ottla_cli_common::connect::Failure;
use ottla_client::read_secret;
use ottla_config::{Config, Flag, Problems, Secret};

use super::process::{Process, listening_on};
use super::user::User;
use crate::config::{LoadError, environment, load, paths};

/// The default configuration paths. The package installs the first.
const DEFAULT_CONFIG_FILES: [&str; 2] = ["/etc/ottla/ottla.toml", "/etc/ottla.toml"];

/// The arguments that select the local broker.
#[derive(Debug, clap::Args)]
pub(crate) struct BrokerSelector {
    /// The broker's configuration file. Without --config and --data-dir, /etc/ottla/ottla.toml or
    /// /etc/ottla.toml is used if it exists, or else the broker that listens on the Kafka port.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The broker's data directory (broker.data_dir).
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

/// A broker that is configured on this host, whether or not it is running.
pub(crate) struct LocalBroker {
    pub(crate) file: Option<PathBuf>,
    /// The environment of the broker's process if it is readable, or this command's environment
    /// otherwise.
    pub(crate) environment: Vec<(String, String)>,
    pub(crate) config: Result<Config, Problems>,
    /// The data directory, or `None` if the configuration is invalid and `--data-dir` is not given.
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) process: Option<Process>,
}

impl BrokerSelector {
    /// Loads the configuration the way `ottla serve` does. If the broker is running, its own flags
    /// and environment are applied.
    pub(crate) fn find(&self) -> Result<LocalBroker, Failure> {
        let usual = || {
            DEFAULT_CONFIG_FILES
                .iter()
                .map(PathBuf::from)
                .find(|file| self.data_dir.is_none() && file.exists())
        };
        let (file, environment) = (self.config.clone().or_else(usual), environment());
        // The file is read more than once, and a pipe would be empty on the second read.
        if let Some(file) = file
            .as_ref()
            .filter(|file| file.exists() && !file.is_file())
        {
            return Err(Failure::Usage(format!(
                "{} is not a regular file: specify the broker's configuration file",
                file.display()
            )));
        }
        let config = match load(
            file.as_deref(),
            environment.clone(),
            data_dir_flag(self.data_dir.as_deref()),
        ) {
            Ok(config) => Ok(config),
            Err(LoadError::Wrong(problems)) => Err(problems),
            Err(error) => return Err(Failure::Usage(error.to_string())),
        };

        let data_dir = self
            .data_dir
            .clone()
            .or_else(|| Some(config.as_ref().ok()?.broker.data_dir.clone()));
        // A relative path in the file is resolved against the broker's working directory, which may
        // differ from this command's.
        let homes = file
            .as_deref()
            .filter(|_| self.data_dir.is_none())
            .map(Process::working_dirs_for_config)
            .unwrap_or_default();
        let data_dir = data_dir.map(|dir| {
            let here = std::path::absolute(&dir).unwrap_or_else(|_| dir.clone());
            let mut places = [here.clone()]
                .into_iter()
                .chain(homes.iter().map(|home| home.join(&dir)));
            places
                .find(|place| Process::on(place).is_some())
                .unwrap_or(here)
        });

        // A broker without a file keeps its data in its working directory, which is rarely this one.
        let is_assumed = file.is_none()
            && self.data_dir.is_none()
            && !environment.iter().any(|it| it.0 == "OTTLA_BROKER_DATA_DIR");
        let data_dir = match (data_dir, &config) {
            (Some(dir), Ok(config)) if is_assumed && Process::on(&dir).is_none() => {
                data_dir_of_listener(config.kafka.listen.port).or(Some(dir))
            }
            (dir, _) => dir,
        };

        let process = data_dir.as_deref().and_then(Process::on);
        let mut broker = LocalBroker {
            file,
            environment,
            config,
            data_dir,
            process,
        };
        broker.read_as_started(self.config.is_some());
        Ok(broker)
    }
}

fn data_dir_of_listener(port: u16) -> Option<PathBuf> {
    Process::of(listening_on(port, None)?.0)?.data_dir()
}

fn data_dir_flag(data_dir: Option<&Path>) -> Vec<Flag> {
    let flag = |dir: &Path| Flag {
        name: "--data-dir",
        key: "broker.data_dir",
        value: dir.display().to_string(),
    };
    data_dir.map(flag).into_iter().collect()
}

impl LocalBroker {
    fn read_as_started(&mut self, is_file_named: bool) {
        let Some(process) = &self.process else { return };
        let home = fs::read_link(process.file("cwd")).unwrap_or_default();
        let file = if is_file_named {
            self.file.clone()
        } else {
            process.flag("--config").map(|file| home.join(file))
        };
        let environment = process
            .environment()
            .unwrap_or_else(|| self.environment.clone());
        let mut flags = data_dir_flag(self.data_dir.as_deref());
        flags.extend(process.flag("--listen").map(|value| Flag {
            name: "--listen",
            key: "kafka.listen",
            value,
        }));
        self.config = match load(file.as_deref(), environment.clone(), flags) {
            Ok(mut config) => {
                paths(&mut config).for_each(|path| *path = home.join(&path));
                Ok(config)
            }
            Err(LoadError::Wrong(problems)) => Err(problems),
            // The process may have a different view of the file system, for example in a container.
            Err(LoadError::Read { .. }) => return,
        };
        (self.file, self.environment) = (file, environment);
    }

    /// Returns the OS user that the broker runs as. For a stopped broker, this is the first that
    /// applies of: the non-root owner of the data directory, the `ottla` user if the packaged
    /// configuration file is used, and the current user.
    pub(crate) fn user(&self) -> User {
        let owner = || {
            fs::metadata(self.data_dir.as_ref()?)
                .ok()
                .map(|dir| User::of(dir.uid()))
        };
        let running = self.process.as_ref().map(|process| process.user.clone());
        let packaged = || {
            self.file
                .as_ref()
                .filter(|file| *file == DEFAULT_CONFIG_FILES[0])
                .and_then(|_| User::named("ottla"))
        };
        running
            .or_else(|| owner().filter(|owner| !owner.is_root()))
            .or_else(packaged)
            .unwrap_or_else(User::current)
    }

    /// Reads a secret that the broker's configuration refers to. Errors never contain any part of
    /// the secret.
    pub(crate) fn secret(&self, place: &Secret) -> Result<String, String> {
        match place {
            // Prevent privilege escalation: when run as root, do not read a file that the broker's
            // user could not read itself.
            Secret::File(file) if self.user().may_read(file) == Some(false) => {
                Err(format!("the broker's user may not read {}", file.display()))
            }
            Secret::File(file) if file.exists() && !file.is_file() => {
                Err(format!("{} is not a regular file", file.display()))
            }
            Secret::File(file) => read_secret(file),
            Secret::Env(name) => {
                let found = self
                    .environment
                    .iter()
                    .find(|(variable, _)| variable == name);
                let value = found.map(|(_, value)| value.trim_end_matches(['\r', '\n']).to_owned());
                value.ok_or_else(|| Secret::NOT_SET.to_owned())
            }
        }
    }
}
