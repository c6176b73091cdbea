//! Manages the files that recovery and repair set aside for the operator. These files contain
//! record data, so they expire.

use std::io::{self, ErrorKind};

use ottla_base::ids::{Incarnation, PartitionId, RaftIndex, Timestamp};

use crate::disk::{DirEntry, Disk, Open};
use crate::name::{CUT, DAMAGED, LOG, SegmentName, TOPICS, UNLISTED, cleaned_directory, directory};

/// Sets a file aside by renaming it. Also sets its modification time to now, because expiry is
/// measured from that time.
pub(super) fn rename(disk: &dyn Disk, from: &str, to: &str) -> io::Result<()> {
    let file = disk.open(from, Open::Existing)?;
    file.set_len(file.len()?)?;
    disk.rename(from, to)
}

/// Empties the closed log of a replaced replica. Sets aside the segments that have entries from
/// `from` onward, and deletes the others. Blocks until that is durable.
pub fn empty_log(
    disk: &dyn Disk,
    id: PartitionId,
    replaced: Incarnation,
    from: RaftIndex,
) -> io::Result<()> {
    let segment = |entry: &DirEntry| SegmentName::parse(entry.name.strip_suffix(LOG)?);
    let entries = disk.list(&directory(id))?;
    // A later generation supersedes the others. If the entry was purged, all segments are kept,
    // because compacted ones may have its records.
    let first_kept = entries
        .iter()
        .filter_map(segment)
        .filter(|name| name.first_index <= from)
        .max_by_key(|name| (name.generation, name.first_index))
        .map(|name| name.first_index);
    for (dir, is_cleaned) in [(directory(id), false), (cleaned_directory(id), true)] {
        for entry in ignore_not_found(disk.list(&dir))?.unwrap_or_default() {
            let path = format!("{dir}/{}", entry.name);
            let is_kept = |name: SegmentName| {
                first_kept.is_none_or(|first| !is_cleaned && name.first_index >= first)
            };
            if segment(&entry).is_some_and(is_kept) {
                // With page-cache durability, the only copy may not be on the device yet.
                disk.open(&path, Open::Existing)?.sync()?;
                rename(disk, &path, &format!("{path}.{}{UNLISTED}", replaced.0))?;
            } else if !entry.is_dir && !is_set_aside(&path) {
                disk.remove_file(&path)?;
            }
        }
        // Otherwise, a power failure could bring the segments back under the new incarnation.
        ignore_not_found(disk.sync_dir(&dir))?;
    }
    Ok(())
}

/// Deletes the files of a closed log, except those that were set aside. Blocks.
pub fn delete_log(disk: &dyn Disk, id: PartitionId) -> io::Result<()> {
    for dir in [cleaned_directory(id), directory(id)] {
        for entry in ignore_not_found(disk.list(&dir))?.unwrap_or_default() {
            let path = format!("{dir}/{}", entry.name);
            if !entry.is_dir && !is_set_aside(&path) {
                disk.remove_file(&path)?;
            }
        }
    }
    Ok(())
}

fn is_set_aside(path: &str) -> bool {
    [CUT, DAMAGED, UNLISTED]
        .iter()
        .any(|suffix| path.ends_with(suffix))
}

/// Removes the files that were set aside before `before`, and returns their paths. Blocks.
pub fn remove_expired(disk: &dyn Disk, before: Timestamp) -> io::Result<Vec<String>> {
    let (mut directories, mut removed) = (vec![TOPICS.to_owned()], Vec::new());
    while let Some(directory) = directories.pop() {
        for entry in ignore_not_found(disk.list(&directory))?.unwrap_or_default() {
            let path = format!("{directory}/{}", entry.name);
            if entry.is_dir {
                directories.push(path);
            } else if is_set_aside(&path)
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

#[cfg(test)]
mod tests {
    use ottla_base::ids::{Offset, PartitionIndex, TopicId};

    use super::*;
    use crate::mem_disk::MemDisk;
    use crate::name::INDEX;
    use crate::segment::path;

    #[test]
    fn emptying_a_log_keeps_the_segments_that_have_the_given_entry_or_later_ones() {
        let id = PartitionId {
            topic: TopicId([1; 16]),
            partition: PartitionIndex(0),
        };
        let (dir, cleaned) = (directory(id), cleaned_directory(id));
        let name = |index| SegmentName {
            first_index: RaftIndex(index),
            first_offset: Offset(0),
            generation: 0,
        };
        let all = [(&cleaned, 0), (&dir, 10), (&dir, 20), (&dir, 30)];
        for (from, first_kept) in [(9, 0), (10, 1), (29, 2), (35, 3)] {
            let disk = MemDisk::inline();
            disk.create_dir_all(&cleaned).unwrap();
            let earlier = path(&dir, name(0), CUT);
            disk.open(&earlier, Open::New).unwrap();
            for (dir, index) in all {
                for suffix in [LOG, INDEX] {
                    disk.open(&path(dir, name(index), suffix), Open::New)
                        .unwrap();
                }
            }

            empty_log(&disk, id, Incarnation(7), RaftIndex(from)).unwrap();
            let kept = all[first_kept..].iter();
            let kept = kept.map(|(dir, index)| path(dir, name(*index), ".log.7.unlisted"));
            let expected: Vec<_> = kept.chain([earlier]).collect();
            let files = [&dir, &cleaned].map(|dir| disk.list(dir).unwrap()).concat();
            let count = files.iter().filter(|entry| !entry.is_dir).count();
            assert_eq!(count, expected.len(), "{files:?}");
            for path in expected {
                assert!(disk.modified(&path).is_ok(), "{path}");
            }
        }
    }
}
