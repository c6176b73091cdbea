//! Checks the data directory: whether the broker can write to it, and which broker and cluster it
//! belongs to.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use ottla_broker::identity;
use ottla_broker::identity::{FORMAT_VERSION, Identity, IdentityError, LastRun, RunState};
use ottla_cli_common::host::volume::Volume;
use ottla_config::Config;
use ottla_log::disk::Disk;
use ottla_log::disk::mmap::{MmapDisk, MmapOptions};
use ottla_notation::value::shell_quote;
use rustix::fs::{Access, AtFlags, CWD};
use rustix::io::Errno;

use super::finding::{Check, Finding, Observation, abbreviated_list};
use crate::host::{LocalBroker, User};

/// The maximum number of files whose permissions are checked. A data directory may contain
/// millions.
const FILES_MAX: usize = 100_000;
/// A directory that a broker has used contains at least one of these files.
const OWN_FILES: [&str; 3] = ["LOCK", "identity.toml", "raft.journal"];

pub(super) struct Directory {
    path: PathBuf,
    exists: bool,
    /// Whether the directory contains files but no broker files, like `/var/lib`. A suggested fix
    /// must never change the owner of such a directory.
    is_shared: bool,
    /// The name of the broker's user.
    user: String,
    /// Whether the broker's user can write to the directory, or create it.
    writing: Observation<io::Result<()>>,
    /// The files that the broker's user cannot write.
    foreign: Observation<Vec<String>>,
    identity: Observation<Result<Option<Identity>, IdentityError>>,
    last_run: Observation<Option<RunState>>,
}

impl Directory {
    pub(super) fn cluster_id(&self) -> Option<String> {
        Some(
            self.identity
                .as_ref()
                .ok()?
                .as_ref()
                .ok()?
                .as_ref()?
                .cluster_id
                .clone(),
        )
    }
}

pub(super) fn gather(broker: &LocalBroker, path: &Path) -> Directory {
    let user = broker.user();
    let listing = fs::read_dir(path).map(drop);
    let exists = !listing
        .as_ref()
        .is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
    let readable = if exists {
        listing.map_err(|error| format!("{}: {error}", path.display()))
    } else {
        Ok(())
    };
    let is_shared = is_shared(path);
    Directory {
        // `chown -R` does not follow a link.
        path: fs::canonicalize(path).unwrap_or_else(|_| path.to_owned()),
        exists,
        is_shared,
        user: user.name(),
        writing: check_write_access(path, &user),
        foreign: readable.clone().map(|()| {
            if is_shared {
                Vec::new()
            } else {
                unwritable_files(path, &user)
            }
        }),
        identity: readable
            .clone()
            .and_then(|()| if exists { stored(path) } else { Ok(Ok(None)) }),
        last_run: readable.and_then(|()| last_run(path)),
    }
}

fn is_shared(path: &Path) -> bool {
    let mut names = fs::read_dir(path)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.file_name());
    names.any(|name| name != "lost+found") && !OWN_FILES.iter().any(|name| path.join(name).exists())
}

fn check_write_access(path: &Path, user: &User) -> Observation<io::Result<()>> {
    let this = User::current();
    let access = Volume::of(path).and_then(|volume| {
        rustix::fs::accessat(
            CWD,
            &volume.directory,
            Access::WRITE_OK | Access::EXEC_OK,
            AtFlags::EACCESS,
        )?;
        // `accessat` always succeeds for root, so also check the mode bits for the broker's user.
        let is_closed = user.may_write_in(&volume.directory) == Some(false);
        if is_closed {
            Err(Errno::ACCESS.into())
        } else {
            Ok(())
        }
    });
    match access {
        Err(error)
            if error.kind() == io::ErrorKind::PermissionDenied
                && this.id != user.id
                && !this.is_root() =>
        {
            Err(format!(
                "only root and {} can check this: run this command with sudo",
                user.name()
            ))
        }
        access => Ok(access),
    }
}

fn unwritable_files(path: &Path, user: &User) -> Vec<String> {
    let (mut found, mut directories, mut left) = (Vec::new(), vec![path.to_owned()], FILES_MAX);
    while let Some(directory) = directories.pop().filter(|_| !user.is_root()) {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        for entry in entries
            .filter(|entry| entry.file_name() != "lost+found")
            .take(left)
        {
            left -= 1;
            // A running broker may delete files during the scan.
            let Ok(about) = entry.metadata() else {
                continue;
            };
            let writers = if about.uid() == user.id {
                0o200
            } else {
                0o002 | group_bit(&about, user)
            };
            if about.mode() & writers == 0 {
                found.push(
                    entry
                        .path()
                        .strip_prefix(path)
                        .unwrap_or(path)
                        .display()
                        .to_string(),
                );
            }
            directories.extend(about.is_dir().then(|| entry.path()));
        }
    }
    found.sort();
    found
}

/// Returns the group write bit if the user might be a member of the file's group, or 0 otherwise.
fn group_bit(file: &fs::Metadata, user: &User) -> u32 {
    if user
        .groups
        .as_ref()
        .is_none_or(|groups| groups.contains(&file.gid()))
    {
        0o020
    } else {
        0
    }
}

fn stored(path: &Path) -> Observation<Result<Option<Identity>, IdentityError>> {
    let options = MmapOptions {
        flush_threads: 1,
        read_threads: 1,
        ..MmapOptions::default()
    };
    let disk = MmapDisk::open(path.to_owned(), options)
        .map_err(|error| format!("{}: {error}", path.display()))?;
    match identity::stored(&(Arc::new(disk) as Arc<dyn Disk>)) {
        Err(error @ IdentityError::Io { .. }) => Err(error.to_string()),
        stored => Ok(stored),
    }
}

fn last_run(path: &Path) -> Observation<Option<RunState>> {
    match fs::read_to_string(path.join("life.toml")) {
        Ok(text) => toml::from_str(&text)
            .map(|run: LastRun| Some(run.state))
            .map_err(|_| "life.toml is corrupt".into()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("life.toml: {error}")),
    }
}

pub(super) fn evaluate(directory: &Directory, config: Option<&Config>) -> Vec<Finding> {
    let (path, user) = (
        shell_quote(&directory.path.to_string_lossy()),
        &directory.user,
    );
    let owner = |foreign: &Vec<String>| match foreign[..] {
        [] => Check::DataOwner.ok(format!(
            "all files in the data directory are writable by {user}"
        )),
        _ => Check::DataOwner.problem(
            format!(
                "the broker's user, {user}, cannot write {}; this can happen after running a \
                 command with sudo",
                abbreviated_list(foreign)
            ),
            format!("sudo chown -R {user} {path} && sudo chmod -R u+rwX {path}"),
        ),
    };
    let last_run = |state: &Option<RunState>| match state {
        Some(RunState::Failed) => Check::LastRun.problem(
            "the broker's last run ended because the device failed a write or a sync",
            "before the next start, check `sudo dmesg --level=err,warn` and the disk's SMART \
             data, and replace the disk",
        ),
        _ => Check::LastRun.ok("no device failure was recorded"),
    };

    let mut found = vec![
        Check::DataWritable.of(&directory.writing, |writing| {
            writable(writing, directory, &path)
        }),
        Check::DataOwner.of(&directory.foreign, owner),
        Check::LastRun.of(&directory.last_run, last_run),
    ];
    found.extend(config.map(|config| {
        Check::DataIdentity.of(&directory.identity, |it| {
            check_identity(it, config, &path, user)
        })
    }));
    found
}

fn writable(writing: &io::Result<()>, directory: &Directory, path: &str) -> Finding {
    let (exists, user) = (directory.exists, &directory.user);
    let Err(error) = writing else {
        return Check::DataWritable.ok(format!(
            "{user} can {} {path}",
            if exists { "write to" } else { "create" }
        ));
    };
    let fix = match error.kind() {
        io::ErrorKind::ReadOnlyFilesystem => {
            format!(
                "check `sudo dmesg` for the cause, then run: sudo mount -o remount,rw \"$(findmnt \
                 -no TARGET -T {path})\""
            )
        }
        io::ErrorKind::PermissionDenied if directory.is_shared => {
            format!(
                "the directory contains other files: run sudo install -d -o {user} -m 750 \
                 {path}/ottla, and set broker.data_dir to that path"
            )
        }
        io::ErrorKind::PermissionDenied => format!("sudo install -d -o {user} -m 750 {path}"),
        _ => "in [broker]: data_dir = \"/var/lib/ottla\", or another directory".to_owned(),
    };
    Check::DataWritable.problem(format!("{user} cannot write to {path}: {error}"), fix)
}

fn check_identity(
    identity: &Result<Option<Identity>, IdentityError>,
    config: &Config,
    path: &str,
    user: &str,
) -> Finding {
    let identity = match identity {
        Ok(Some(identity)) => identity,
        Ok(None) => return Check::DataIdentity.ok("no broker has used the data directory yet"),
        Err(error @ IdentityError::Lost { .. }) => {
            let fix = "restore identity.toml from a backup; or, if other brokers have replicas \
                        of all its partitions, start this broker with an empty directory";
            return Check::DataIdentity.problem(error.to_string(), fix);
        }
        Err(error) => {
            return Check::DataIdentity.problem(
                error.to_string(),
                format!("sudo -u {user} ottla repair --data-dir {path}"),
            );
        }
    };

    let Identity {
        format_version: format,
        broker_id: id,
        cluster_name: name,
        ..
    } = identity;
    let message = format!("the data directory belongs to broker {id} of the cluster {name:?}");
    let (configured, named) = (config.broker.id.0, &config.cluster.name);
    if *format > FORMAT_VERSION {
        let message = format!(
            "the data directory has format {format}, but this version supports formats up to \
             {FORMAT_VERSION}"
        );
        Check::DataIdentity.problem(
            message,
            "install the version of Ottla that last used the directory",
        )
    } else if (configured, named) != (*id, name) {
        Check::DataIdentity.problem(
            format!("{message}, but the configuration is for broker {configured} of {named:?}"),
            format!(
                "in [broker]: id = {id}, and in [cluster]: name = {name:?}; or set a different \
                 broker.data_dir"
            ),
        )
    } else {
        Check::DataIdentity.ok(message)
    }
}
