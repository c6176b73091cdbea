//! Classifies the files in a log's directory during recovery as live, superseded, or to be set
//! aside.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use ottla_base::ids::{LogId, RaftIndex};

use crate::checkpoint::{Checkpoint, FlushedPoint};
use crate::disk::{DirEntry, Disk, DiskFile, Open, remove_if_exists};
use crate::index::Index;
use crate::journal::GroupState;
use crate::name::{ABORTED, CUT, INDEX, INDEXES, LOG, SegmentName};
use crate::segment::{path, read_index_file};

/// The number of `.cut` files, which hold truncated bytes, to keep.
const CUT_FILES: usize = 4;
/// The maximum number of bytes to save from one truncated tail.
const CUT_BYTES: u64 = 16 << 20;
const COPY_BYTES: usize = 1 << 20;

/// A live segment file.
pub(crate) struct LiveFile {
    pub(crate) name: SegmentName,
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) len: u64,
    /// The disk space that the file occupied when it was opened.
    pub(crate) allocated: u64,
    /// The number of bytes that the segment's index file covers. Unless the index file has been
    /// read, it is assumed to cover the whole segment.
    pub(crate) indexed: u64,
    /// The first index that a file of a later generation supersedes, if any.
    pub(crate) superseded_from: Option<RaftIndex>,
}

/// The segment files found in a log's directory.
pub(crate) struct SegmentFiles {
    /// The files that are part of the log, oldest first.
    pub(crate) live: Vec<LiveFile>,
    /// The highest generation of any segment file in the directory.
    pub(crate) generation: u32,
    /// Whether files were created, renamed or removed, so that the directory must be synced.
    pub(crate) changed: bool,
    /// The live segments that have index files.
    indexes: BTreeSet<SegmentName>,
    /// The live segments that have an index file of aborted transactions.
    aborted_indexes: BTreeSet<SegmentName>,
    /// The paths of the files that are not part of the log: superseded segments, fully purged
    /// segments left by an interrupted deletion, and index files without a segment.
    obsolete: Vec<String>,
}

impl SegmentFiles {
    /// Lists a log's directory and opens its live segments read-only.
    pub(crate) fn inspect(disk: &dyn Disk, dir: &str, cut: Option<LogId>) -> io::Result<Self> {
        Self::open(disk, dir, &disk.list(dir)?, cut, Open::ReadOnly)
    }

    /// Classifies the `entries` of a log's directory and opens the live segments. Modifies nothing.
    pub(crate) fn open(
        disk: &dyn Disk,
        dir: &str,
        entries: &[DirEntry],
        purged: Option<LogId>,
        how: Open,
    ) -> io::Result<Self> {
        let with_suffix = |suffix| -> BTreeSet<SegmentName> {
            let files = entries.iter().filter(|entry| !entry.is_dir);
            files
                .filter_map(|entry| SegmentName::parse(entry.name.strip_suffix(suffix)?))
                .collect()
        };
        let [names, offset_indexes, aborted_indexes] = [LOG, INDEX, ABORTED].map(with_suffix);
        let mut indexes = &offset_indexes | &aborted_indexes;

        let generation = names.iter().map(|name| name.generation).max().unwrap_or(0);
        let mut gone: BTreeSet<SegmentName> = BTreeSet::new();
        let superseded_from = |name: &SegmentName| {
            if name.generation == generation {
                return None;
            }
            names
                .iter()
                .filter(|it| it.generation > name.generation)
                .map(|it| it.first_index)
                .min()
        };
        let mut live: Vec<(SegmentName, Option<RaftIndex>)> = Vec::new();
        for name in &names {
            match superseded_from(name) {
                Some(from) if from <= name.first_index => drop(gone.insert(*name)),
                from => live.push((*name, from)),
            }
        }

        // The purge point is at or below the log start offset or the cleaned end offset, so no
        // reader needs a fully purged file. Always keep the last file, because it records where the
        // log continues.
        let below = |next: &SegmentName| {
            purged.is_some_and(|purged| next.first_index.0 <= purged.index.0 + 1)
        };
        let dropped = live.windows(2).take_while(|pair| below(&pair[1].0)).count();
        gone.extend(live.drain(..dropped).map(|(name, _)| name));
        let stray = indexes
            .iter()
            .filter(|name| gone.contains(name) || !names.contains(name));
        let stray = stray.flat_map(|name| INDEXES.map(|suffix| path(dir, *name, suffix)));
        let obsolete: Vec<String> = gone
            .iter()
            .map(|name| path(dir, *name, LOG))
            .chain(stray)
            .collect();
        indexes.retain(|name| names.contains(name) && !gone.contains(name));

        let live = live.into_iter().map(|(name, superseded_from)| {
            let file = disk.open(&path(dir, name, LOG), how)?;
            let size = file.size()?;
            let has_index = offset_indexes.contains(&name);
            Ok(LiveFile {
                name,
                file,
                len: size.len,
                allocated: size.allocated,
                indexed: if has_index { size.len } else { 0 },
                superseded_from,
            })
        });
        let live = live.collect::<io::Result<_>>()?;
        Ok(Self {
            live,
            generation,
            changed: !gone.is_empty(),
            indexes,
            aborted_indexes,
            obsolete,
        })
    }

    /// Removes the files that are not part of the log.
    pub(crate) fn remove_obsolete(&self, disk: &dyn Disk) -> io::Result<()> {
        self.obsolete
            .iter()
            .try_for_each(|path| remove_if_exists(disk, path))
    }

    /// Returns whether the log ends exactly at its own checkpoint, was not truncated since, and has
    /// no obsolete files. Recovery then has nothing to read or remove.
    pub(crate) fn ends_at(&self, checkpoint: &Checkpoint) -> bool {
        let (Some(place), Some(last)) = (checkpoint.place, self.live.last()) else {
            return false;
        };
        let follows = last.name.first_index == checkpoint.id.index.next()
            && last.name.first_offset == checkpoint.next_offset;
        let is_at_end = if follows {
            last.len == 0
        } else {
            last.name == place.segment && last.len == place.position
        };
        is_at_end && place.segment.generation == self.generation && self.obsolete.is_empty()
    }

    /// Returns the last entry that a flushed mark proves to be durable, excluding entries that
    /// later files have superseded.
    pub(crate) fn durable_by(&self, mark: &FlushedPoint) -> Option<RaftIndex> {
        let index = mark.id.index;
        match self.superseded_from(mark.place.segment.generation) {
            Some(from) if from <= index => Some(RaftIndex(from.0.checked_sub(1)?)),
            Some(_) | None => Some(index),
        }
    }

    /// Returns the last entry that the journal proves to be durable.
    pub(crate) fn durable(&self, group: &GroupState) -> Option<RaftIndex> {
        let marks = group
            .mark
            .into_iter()
            .chain(group.checkpoint().and_then(Checkpoint::mark));
        let durable = marks.filter_map(|mark| self.durable_by(&mark)).max();
        // If the log is reset to a received snapshot, earlier entries are not needed and may all be
        // missing.
        durable.filter(|durable| Some(*durable) > group.received().map(|id| id.index))
    }

    /// Removes the index files of the segments from `live[from]` onward, because their indexed
    /// entries may have been lost and may be replaced by different ones. An index file is kept if
    /// it only covers the first `checkpointed` bytes of `live[from]`. Returns whether any index file
    /// was removed.
    pub(crate) fn remove_indexes(
        &mut self,
        disk: &dyn Disk,
        dir: &str,
        from: usize,
        checkpointed: u64,
    ) -> io::Result<bool> {
        let mut removed = false;
        for (number, file) in self.live.iter_mut().enumerate().skip(from) {
            if !self.indexes.contains(&file.name) {
                continue;
            }
            let may_keep =
                number == from && checkpointed > 0 && !self.aborted_indexes.contains(&file.name);
            if may_keep
                && let Ok(Some(bytes)) = read_index_file(disk, &path(dir, file.name, INDEX))
                && let Ok((_, end)) = Index::decode(file.name, bytes)
                && end.pos <= checkpointed
            {
                file.indexed = end.pos;
                continue;
            }
            remove_indexes_of(disk, dir, file.name)?;
            (file.indexed, removed) = (0, true);
        }
        Ok(removed)
    }

    /// Returns the lowest first index of any file with a later generation. Entries of `generation`
    /// are superseded from that index onward.
    pub(crate) fn superseded_from(&self, generation: u32) -> Option<RaftIndex> {
        self.live
            .iter()
            .filter(|it| it.name.generation > generation)
            .map(|it| it.name.first_index)
            .min()
    }

    pub(crate) fn clear(&mut self, disk: &dyn Disk, dir: &str) -> io::Result<()> {
        for file in self.live.drain(..) {
            disk.remove_file(&path(dir, file.name, LOG))?;
            remove_indexes_of(disk, dir, file.name)?;
            self.changed = true;
        }
        Ok(())
    }

    /// Adds an empty file before the first one.
    pub(crate) fn begin_with(
        &mut self,
        disk: &dyn Disk,
        dir: &str,
        name: SegmentName,
    ) -> io::Result<()> {
        let file = disk.open(&path(dir, name, LOG), Open::New)?;
        let superseded_from = self.live.first().and_then(|first| first.superseded_from);
        self.live.insert(
            0,
            LiveFile {
                name,
                file,
                len: 0,
                allocated: 0,
                indexed: 0,
                superseded_from,
            },
        );
        self.changed = true;
        Ok(())
    }

    /// Removes the files from `live[from]` onward from the log by renaming them. Returns their
    /// total size.
    pub(crate) fn put_aside(&mut self, disk: &dyn Disk, dir: &str, from: usize) -> io::Result<u64> {
        let mut bytes = 0;
        for file in self.live.drain(from..) {
            bytes += file.len;
            crate::set_aside::rename(disk, &path(dir, file.name, LOG), &path(dir, file.name, CUT))?;
            remove_indexes_of(disk, dir, file.name)?;
            self.changed = true;
        }
        Ok(bytes)
    }
}

fn remove_indexes_of(disk: &dyn Disk, dir: &str, name: SegmentName) -> io::Result<()> {
    INDEXES
        .iter()
        .try_for_each(|suffix| remove_if_exists(disk, &path(dir, name, suffix)))
}

impl LiveFile {
    /// Copies the bytes from `pos` onward to a `.cut` file, unless they are all zeros. Returns the
    /// number of bytes and the path of the copy, which is `None` if there was no space for it.
    pub(crate) fn copy_tail(
        &self,
        disk: &dyn Disk,
        dir: &str,
        pos: u64,
    ) -> io::Result<(u64, Option<String>)> {
        let (mut buf, mut used) = (vec![0; COPY_BYTES], None);
        let mut at = pos;
        while at < self.len {
            let read = self.file.read_at(at, &mut buf)?;
            if read == 0 {
                break;
            }
            if let Some(last) = buf[..read].iter().rposition(|byte| *byte != 0) {
                used = Some(at + u64::try_from(last).expect("an index") + 1);
            }
            at += u64::try_from(read).expect("a length");
        }

        let Some(end) = used else {
            return Ok((0, None));
        };
        let to = format!("{dir}/{}-{pos:020}{CUT}", self.name);
        match self.copy(disk, &to, pos, end.min(pos + CUT_BYTES)) {
            Ok(()) => Ok((end - pos, Some(to))),
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok((end - pos, None)),
            Err(error) => Err(error),
        }
    }

    fn copy(&self, disk: &dyn Disk, to: &str, from: u64, end: u64) -> io::Result<()> {
        remove_if_exists(disk, to)?;
        let copy = disk.open(to, Open::New)?;
        let mut buf = vec![0; COPY_BYTES];
        let (mut at, mut out) = (from, 0);
        while at < end {
            let want = usize::try_from(end - at)
                .unwrap_or(usize::MAX)
                .min(COPY_BYTES);
            let read = self.file.read_at(at, &mut buf[..want])?;
            if read == 0 {
                break;
            }
            copy.write_at(out, &[io::IoSlice::new(&buf[..read])])?;
            (at, out) = (
                at + u64::try_from(read).expect("a length"),
                out + u64::try_from(read).expect("a length"),
            );
        }
        copy.sync()
    }
}

/// Removes all but the [`CUT_FILES`] most recently modified `.cut` files among `entries`.
pub(crate) fn prune_cuts(disk: &dyn Disk, dir: &str, entries: &[DirEntry]) -> io::Result<()> {
    let mut cuts: Vec<String> = entries
        .iter()
        .filter(|entry| entry.name.ends_with(CUT))
        .map(|entry| format!("{dir}/{}", entry.name))
        .collect();
    // Names sort by position in the log, which decreases when the log is truncated.
    cuts.sort_by_cached_key(|path| disk.modified(path).ok().flatten());
    let excess = cuts.len().saturating_sub(CUT_FILES);
    cuts[..excess]
        .iter()
        .try_for_each(|path| remove_if_exists(disk, path))
}
