//! Makes the directory entries of a data directory durable after a failed sync.
//!
//! A file system that keeps running after a failed directory sync, such as ext4 without a journal,
//! marks the directory as clean. Its new entries stay visible, and later syncs succeed without
//! writing them. Only a change makes an entry dirty again, so each one is renamed to a temporary
//! name and back. Unlike a copy, that takes no space and works for directories.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};

use ottla_base::ids::TopicId;
use ottla_log::disk::Disk;
use ottla_log::journal::JOURNAL;
use ottla_log::{TOPICS, wal};

use super::file_names;

const TEMPORARY: &str = ".renewing";

/// Rewrites and syncs the entries of all logs and top-level files, except for `identity.toml` and
/// `life.toml`. After an interruption, [`restore`] must run before any of them is read. Blocks.
pub(super) fn renew(disk: &dyn Disk) -> io::Result<()> {
    restore(disk)?;
    change_entries(disk, |path| {
        let temporary = format!("{path}{TEMPORARY}");
        match rename(disk, path, &temporary) {
            // The broker creates neither mount points nor the lower layers of an overlay.
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::ResourceBusy | ErrorKind::CrossesDevices
                ) =>
            {
                Ok(None)
            }
            moved => moved
                .and_then(|()| rename(disk, &temporary, path))
                .map(|()| Some(path.to_owned())),
        }
    })
}

/// Renames back the entries that an interrupted [`renew`] left under a temporary name. Blocks.
pub(super) fn restore(disk: &dyn Disk) -> io::Result<()> {
    change_entries(disk, |path| {
        let Some(original) = path.strip_suffix(TEMPORARY) else {
            return Ok(None);
        };
        // A power failure can bring back the file that this one replaced. That replacement was
        // never durable, so nothing depends on it.
        let to = match disk.modified(original) {
            Ok(_) => format!("{path}.unlisted"),
            Err(error) if error.kind() == ErrorKind::NotFound => original.to_owned(),
            Err(error) => return Err(error),
        };
        rename(disk, path, &to).map(|()| Some(to))
    })
}

/// Calls `change` with the path of each entry, and then syncs the directories that it changed.
/// `change` returns the entry's present path if it renamed the entry.
fn change_entries(
    disk: &dyn Disk,
    change: impl Fn(&str) -> io::Result<Option<String>>,
) -> io::Result<()> {
    let (mut pending, mut changed) = (vec![String::new()], BTreeSet::new());
    while let Some(dir) = pending.pop() {
        for entry in disk.list(&dir)? {
            let path = match dir.as_str() {
                "" if is_renewed(&entry.name) => entry.name,
                "" => continue,
                TOPICS if !is_topic(&entry.name) => continue,
                dir => format!("{dir}/{}", entry.name),
            };
            let renamed = change(&path)?;
            if renamed.is_some() {
                changed.insert(dir.clone());
            }
            let path = renamed.unwrap_or(path);
            // `topics` may be a symbolic link.
            if entry.is_dir || path == TOPICS {
                pending.push(path);
            }
        }
    }
    // Syncing last lets a journaling file system commit all renames at once.
    let changed = Vec::from_iter(changed);
    disk.run_each(changed.len(), &|nth| disk.sync_dir(&changed[nth]))
}

/// Returns whether to renew a top-level entry. The directory may also have the operator's files.
fn is_renewed(name: &str) -> bool {
    let name = name.strip_suffix(TEMPORARY).unwrap_or(name);
    [TOPICS, JOURNAL].contains(&name)
        || wal::FILES.contains(&name)
        || file_names::ALL.contains(&name)
}

/// If `topics` is the root of a volume, it also has `lost+found`.
fn is_topic(name: &str) -> bool {
    TopicId::parse(name.strip_suffix(TEMPORARY).unwrap_or(name)).is_some()
}

fn rename(disk: &dyn Disk, from: &str, to: &str) -> io::Result<()> {
    disk.rename(from, to)
        .map_err(|error| io::Error::new(error.kind(), format!("rename {from}: {error}")))
}
