//! The broker of this machine: its configuration, and its process if it runs.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::process::Process;
use super::user::User;
use crate::cli::client::read_secret;
use crate::cli::config::{LoadError, environment, load, paths};
use crate::cli::connect::Failure;
use crate::config::{Config, Flag, Problems, Secret};

/// Where the package puts the configuration, and where `docs/operations.md` does.
const USUAL_FILES: [&str; 2] = ["/etc/ottla/ottla.toml", "/etc/ottla.toml"];

/// Which broker is meant.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Which {
    /// The broker's configuration file. Without it and --data-dir: /etc/ottla/ottla.toml or /etc/ottla.toml, if there
    /// is one.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The broker's data directory (broker.data_dir).
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

/// A broker that runs on this machine, or is to.
pub(in crate::cli) struct LocalBroker {
    pub(in crate::cli) file: Option<PathBuf>,
    /// That of its process if this user may read it, and else this command's.
    pub(in crate::cli) environment: Vec<(String, String)>,
    pub(in crate::cli) config: Result<Config, Problems>,
    /// `None` if the configuration is wrong, and no flag names it.
    pub(in crate::cli) data_dir: Option<PathBuf>,
    pub(in crate::cli) process: Option<Process>,
}

impl Which {
    /// Reads the configuration as `ottla serve` would. If the broker runs, its own flags and environment count.
    pub(in crate::cli) fn find(&self) -> Result<LocalBroker, Failure> {
        let usual = || USUAL_FILES.iter().map(PathBuf::from).find(|file| self.data_dir.is_none() && file.exists());
        let (file, environment) = (self.config.clone().or_else(usual), environment());
        // It is read again, and a pipe would be empty then.
        if let Some(file) = file.as_ref().filter(|file| file.exists() && !file.is_file()) {
            return Err(Failure::Usage(format!("{} is no plain file: name the broker's own", file.display())));
        }
        let config = match load(file.as_deref(), environment.clone(), data_dir_flag(self.data_dir.as_deref())) {
            Ok(config) => Ok(config),
            Err(LoadError::Wrong(problems)) => Err(problems),
            Err(error) => return Err(Failure::Usage(error.to_string())),
        };
        let data_dir = self.data_dir.clone().or_else(|| Some(config.as_ref().ok()?.broker.data_dir.clone()));
        // A relative path in the file starts at the broker's working directory, which need not be this command's.
        let homes = file.as_deref().filter(|_| self.data_dir.is_none()).map(Process::homes_with).unwrap_or_default();
        let data_dir = data_dir.map(|dir| {
            let here = std::path::absolute(&dir).unwrap_or_else(|_| dir.clone());
            let mut places = [here.clone()].into_iter().chain(homes.iter().map(|home| home.join(&dir)));
            places.find(|place| Process::on(place).is_some()).unwrap_or(here)
        });
        let process = data_dir.as_deref().and_then(Process::on);
        let mut broker = LocalBroker { file, environment, config, data_dir, process };
        broker.read_as_started(self.config.is_some());
        Ok(broker)
    }
}

fn data_dir_flag(data_dir: Option<&Path>) -> Vec<Flag> {
    let flag = |dir: &Path| Flag { name: "--data-dir", key: "broker.data_dir", value: dir.display().to_string() };
    data_dir.map(flag).into_iter().collect()
}

impl LocalBroker {
    fn read_as_started(&mut self, is_file_named: bool) {
        let Some(process) = &self.process else { return };
        let home = fs::read_link(process.file("cwd")).unwrap_or_default();
        let file = if is_file_named { self.file.clone() } else { process.flag("--config").map(|file| home.join(file)) };
        let environment = process.environment().unwrap_or_else(|| self.environment.clone());
        let mut flags = data_dir_flag(self.data_dir.as_deref());
        flags.extend(process.flag("--listen").map(|value| Flag { name: "--listen", key: "kafka.listen", value }));
        self.config = match load(file.as_deref(), environment.clone(), flags) {
            Ok(mut config) => {
                paths(&mut config).for_each(|path| *path = home.join(&path));
                Ok(config)
            }
            Err(LoadError::Wrong(problems)) => Err(problems),
            // The process may see other files, as in a container.
            Err(LoadError::Read { .. }) => return,
        };
        (self.file, self.environment) = (file, environment);
    }

    /// The user that it runs as. Before its start: the owner of its directory unless that is root, the package's user
    /// for the package's file, or else this user.
    pub(in crate::cli) fn user(&self) -> User {
        let owner = || fs::metadata(self.data_dir.as_ref()?).ok().map(|dir| User::of(dir.uid()));
        let running = self.process.as_ref().map(|process| process.user.clone());
        let packaged = || self.file.as_ref().filter(|file| *file == USUAL_FILES[0]).and_then(|_| User::named("ottla"));
        running.or_else(|| owner().filter(|owner| !owner.is_root())).or_else(packaged).unwrap_or_else(User::this)
    }

    /// Reads a secret that its configuration names. No error has any of it.
    pub(in crate::cli) fn secret(&self, place: &Secret) -> Result<String, String> {
        match place {
            // A broker must not get at a file of root's by naming it to a command that root runs.
            Secret::File(file) if self.user().may_read(file) == Some(false) => {
                Err(format!("the broker's user may not read {}", file.display()))
            }
            Secret::File(file) if file.exists() && !file.is_file() => Err(format!("{} is no file", file.display())),
            Secret::File(file) => read_secret(file),
            Secret::Env(name) => {
                let found = self.environment.iter().find(|(variable, _)| variable == name);
                let value = found.map(|(_, value)| value.trim_end_matches(['\r', '\n']).to_owned());
                value.ok_or_else(|| Secret::NOT_SET.to_owned())
            }
        }
    }
}
