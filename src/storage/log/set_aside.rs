//! Manages the files that recovery and repair set aside for the operator. These files contain
//! record data, so they expire.

use std::io::{self, ErrorKind};

use ottla_base::ids::Timestamp;

use crate::disk::{Disk, Open};
use crate::name::{CUT, DAMAGED, TOPICS, UNLISTED};

/// Sets a file aside by renaming it. Also sets its modification time to now, because expiry is
/// measured from that time.
pub(super) fn rename(disk: &dyn Disk, from: &str, to: &str) -> io::Result<()> {
    let file = disk.open(from, Open::Existing)?;
    file.set_len(file.len()?)?;
    disk.rename(from, to)
}

/// Removes the files that were set aside before `before`, and returns their paths. Blocks.
pub fn remove_expired(disk: &dyn Disk, before: Timestamp) -> io::Result<Vec<String>> {
    let (mut directories, mut removed) = (vec![TOPICS.to_owned()], Vec::new());
    while let Some(directory) = directories.pop() {
        for entry in ignore_not_found(disk.list(&directory))?.unwrap_or_default() {
            let path = format!("{directory}/{}", entry.name);
            if entry.is_dir {
                directories.push(path);
            } else if [CUT, DAMAGED, UNLISTED]
                .iter()
                .any(|suffix| path.ends_with(suffix))
                && ignore_not_found(disk.modified(&path))?
                    .flatten()
                    .is_some_and(|at| at < before)
                && ignore_not_found(disk.remove_file(&path))?.is_some()
            {
                removed.push(path);
            }
        }
    }
    Ok(removed)
}

/// Maps `NotFound` to `None`, because a topic may be deleted during the directory walk.
fn ignore_not_found<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some),
    }
}
