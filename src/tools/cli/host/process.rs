//! Finds a broker's process and the owners of TCP ports through `/proc`. No lock is taken, so a
//! starting broker is not disturbed.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::user::User;

/// The state of a listening socket in `/proc/net/tcp`.
const LISTEN: &str = "0A";

/// A running `ottla serve` process.
pub(crate) struct Process {
    pub(crate) id: u32,
    pub(crate) user: User,
    arguments: Vec<String>,
}

impl Process {
    /// Returns the broker that holds the lock of a data directory.
    pub(super) fn on(data_dir: &Path) -> Option<Self> {
        let lock = fs::metadata(data_dir.join("LOCK")).ok()?;
        let device = format!(
            "{:02x}:{:02x}",
            rustix::fs::major(lock.dev() as rustix::fs::Dev),
            rustix::fs::minor(lock.dev() as rustix::fs::Dev)
        );
        let is_lock = |file: fs::Metadata| (file.dev(), file.ino()) == (lock.dev(), lock.ino());
        let locks = fs::read_to_string("/proc/locks").ok()?;
        locks.lines().find_map(|line| {
            let [_, "FLOCK", _, _, id, file, ..] = line.split_whitespace().collect::<Vec<_>>()[..]
            else {
                return None;
            };
            let (id, (its_device, inode)) = (id.parse().ok()?, file.rsplit_once(':')?);
            // On btrfs and overlayfs, `stat` and `/proc/locks` report different devices, so also
            // check the process's open files.
            let has_it =
                || its_device == device || descriptors(id).flat_map(fs::metadata).any(is_lock);
            (inode.parse() == Ok(lock.ino()) && has_it()).then(|| Self::of(id))?
        })
    }

    /// Returns the working directories of the brokers that were started with this configuration
    /// file.
    pub(super) fn working_dirs_for_config(config: &Path) -> Vec<PathBuf> {
        let Ok(config) = fs::canonicalize(config) else {
            return Vec::new();
        };
        let home = |process: Self| {
            let home = fs::read_link(process.file("cwd")).ok()?;
            (fs::canonicalize(home.join(process.flag("--config")?)).ok()? == config).then_some(home)
        };
        ids().filter_map(Self::of).filter_map(home).collect()
    }

    pub(crate) fn of(id: u32) -> Option<Self> {
        let arguments = words(id, "cmdline")?;
        let status = fs::read_to_string(format!("/proc/{id}/status")).ok()?;
        let numbers = |name: &str| -> Vec<u32> {
            let line = status
                .lines()
                .find_map(|line| line.strip_prefix(name))
                .unwrap_or_default();
            line.split_whitespace().flat_map(str::parse).collect()
        };
        let user = User {
            id: *numbers("Uid:").get(1)?,
            groups: Some([numbers("Gid:"), numbers("Groups:")].concat()),
        };
        arguments
            .iter()
            .any(|word| word == "serve")
            .then_some(Self {
                id,
                user,
                arguments,
            })
    }

    /// Returns the directory whose lock the process holds.
    pub(crate) fn data_dir(&self) -> Option<PathBuf> {
        let mut files = descriptors(self.id).flat_map(fs::read_link);
        let lock = files.find(|it| it.ends_with("LOCK"))?;
        lock.parent().map(Path::to_owned)
    }

    /// Returns the path of a file in the process's `/proc` directory.
    pub(crate) fn file(&self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.id).into()
    }

    /// Returns the value of a command-line flag of the process.
    pub(super) fn flag(&self, name: &str) -> Option<String> {
        self.arguments
            .iter()
            .enumerate()
            .find_map(|(at, word)| match word.strip_prefix(name)? {
                "" => self.arguments.get(at + 1).cloned(),
                rest => rest.strip_prefix('=').map(str::to_owned),
            })
    }

    /// Returns the process's environment, which only its own user and root can read.
    pub(super) fn environment(&self) -> Option<Vec<(String, String)>> {
        let pair = |word: &String| {
            word.split_once('=')
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
        };
        Some(words(self.id, "environ")?.iter().filter_map(pair).collect())
    }
}

fn ids() -> impl Iterator<Item = u32> {
    fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

fn words(id: u32, file: &str) -> Option<Vec<String>> {
    let bytes = fs::read(format!("/proc/{id}/{file}")).ok()?;
    Some(
        String::from_utf8_lossy(&bytes)
            .split_terminator('\0')
            .map(str::to_owned)
            .collect(),
    )
}

fn descriptors(id: u32) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(format!("/proc/{id}/fd"))
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
}

/// Returns the pid and name of a process that listens on a TCP port, if one is visible to the
/// current user. The pid `likely` is checked first.
pub(crate) fn listening_on(port: u16, likely: Option<u32>) -> Option<(u32, String)> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"]
        .map(|table| fs::read_to_string(table).unwrap_or_default());
    let socket = |line: &str| {
        let [_, local, _, LISTEN, _, _, _, _, _, inode, ..] =
            line.split_whitespace().collect::<Vec<_>>()[..]
        else {
            return None;
        };
        local
            .ends_with(&format!(":{port:04X}"))
            .then(|| PathBuf::from(format!("socket:[{inode}]")))
    };
    let sockets: Vec<PathBuf> = tables
        .iter()
        .flat_map(|table| table.lines())
        .filter_map(socket)
        .collect();
    let holds = |id: &u32| {
        descriptors(*id)
            .flat_map(fs::read_link)
            .any(|target| sockets.contains(&target))
    };
    let id = likely.into_iter().chain(ids()).find(holds)?;
    Some((
        id,
        fs::read_to_string(format!("/proc/{id}/comm"))
            .ok()?
            .trim_end()
            .to_owned(),
    ))
}
