//! The files in a log's directory when it is opened: which are live, which are superseded, which are put aside.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use crate::ids::{LogId, RaftIndex};
use crate::log::checkpoint::{Checkpoint, FlushedPoint};
use crate::log::disk::{Disk, DiskFile, Open};
use crate::log::journal::GroupState;
use crate::log::name::{CUT, INDEXES, LOG, SegmentName};
use crate::log::segment::path;

/// How many files with cut-off bytes are kept.
const CUT_FILES: usize = 4;
/// How much of one tail is kept.
const CUT_BYTES: u64 = 16 << 20;
const COPY_BYTES: usize = 1 << 20;

/// A live segment file.
pub(in crate::log) struct LiveFile {
    pub(in crate::log) name: SegmentName,
    pub(in crate::log) file: Arc<dyn DiskFile>,
    pub(in crate::log) len: u64,
    /// Entries from this index on are superseded by another file.
    pub(in crate::log) superseded_from: Option<RaftIndex>,
}

/// A log's files.
pub(in crate::log) struct Files {
    /// Oldest first.
    pub(in crate::log) live: Vec<LiveFile>,
    /// The highest generation of all names.
    pub(in crate::log) generation: u32,
    /// Whether names have changed, so that the directory must be synced.
    pub(in crate::log) changed: bool,
    /// Index files of live segments.
    indexes: BTreeSet<SegmentName>,
}

impl Files {
    /// Lists a log's directory and removes what is not part of the log: superseded segments, segments that lie wholly
    /// at or below the raft cut (an interrupted deletion), and indexes without a segment.
    pub(in crate::log) fn open(disk: &dyn Disk, dir: &str, cut: Option<LogId>) -> io::Result<Self> {
        let (files, gone) = Self::list(disk, dir, cut, Open::Existing)?;
        gone.iter().try_for_each(|path| remove(disk, path))?;
        Ok(files)
    }

    /// Lists a log's directory, and changes nothing.
    pub(in crate::log) fn look(disk: &dyn Disk, dir: &str, cut: Option<LogId>) -> io::Result<Self> {
        Self::list(disk, dir, cut, Open::ReadOnly).map(|(files, _)| files)
    }

    /// The files that are part of the log, and the paths of the others.
    fn list(disk: &dyn Disk, dir: &str, purged: Option<LogId>, how: Open) -> io::Result<(Self, Vec<String>)> {
        let (mut names, mut indexes) = (BTreeSet::new(), BTreeSet::new());
        for entry in disk.list(dir)?.into_iter().filter(|entry| !entry.is_dir) {
            if let Some(name) = entry.name.strip_suffix(LOG).and_then(SegmentName::parse) {
                names.insert(name);
            } else if let Some(name) =
                INDEXES.iter().find_map(|it| entry.name.strip_suffix(it)).and_then(SegmentName::parse)
            {
                indexes.insert(name);
            }
        }
        let generation = names.iter().map(|name| name.generation).max().unwrap_or(0);
        let mut gone: BTreeSet<SegmentName> = BTreeSet::new();
        let superseded_from = |name: &SegmentName| {
            names.iter().filter(|it| it.generation > name.generation).map(|it| it.first_index).min()
        };
        let mut live: Vec<(SegmentName, Option<RaftIndex>)> = Vec::new();
        for name in &names {
            match superseded_from(name) {
                Some(from) if from <= name.first_index => drop(gone.insert(*name)),
                from => live.push((*name, from)),
            }
        }
        // The raft cut is at or below log start or the cleaned end, so no reader needs a file below it. The last file
        // stays: it says where the log goes on.
        let below = |next: &SegmentName| purged.is_some_and(|purged| next.first_index.0 <= purged.index.0 + 1);
        let dropped = live.windows(2).take_while(|pair| below(&pair[1].0)).count();
        gone.extend(live.drain(..dropped).map(|(name, _)| name));
        let stray = indexes.iter().filter(|name| gone.contains(name) || !names.contains(name));
        let stray = stray.flat_map(|name| INDEXES.map(|suffix| path(dir, *name, suffix)));
        let removed: Vec<String> = gone.iter().map(|name| path(dir, *name, LOG)).chain(stray).collect();
        indexes.retain(|name| names.contains(name) && !gone.contains(name));
        let live = live.into_iter().map(|(name, superseded_from)| {
            let file = disk.open(&path(dir, name, LOG), how)?;
            let len = file.len()?;
            Ok(LiveFile { name, file, len, superseded_from })
        });
        let live = live.collect::<io::Result<_>>()?;
        Ok((Self { live, generation, changed: !gone.is_empty(), indexes }, removed))
    }

    /// The last entry that a mark proves to be durable, if any: later files may have superseded some.
    pub(in crate::log) fn durable_by(&self, mark: &FlushedPoint) -> Option<RaftIndex> {
        let index = mark.id.index;
        match self.superseded_from(mark.place.segment.generation) {
            Some(from) if from <= index => Some(RaftIndex(from.0.checked_sub(1)?)),
            Some(_) | None => Some(index),
        }
    }

    /// The last entry that the journal proves to be durable.
    pub(in crate::log) fn durable(&self, group: &GroupState) -> Option<RaftIndex> {
        let marks = group.mark.into_iter().chain(group.checkpoint().and_then(Checkpoint::mark));
        let durable = marks.filter_map(|mark| self.durable_by(&mark)).max();
        // If the log begins anew behind a snapshot, nothing before that point is needed, and all of it may be gone.
        durable.filter(|durable| Some(*durable) > group.received().map(|id| id.index))
    }

    /// Removes the indexes of the files from number `from` on, which may have lost indexed entries and may get others
    /// in their place. Returns whether there were any.
    pub(in crate::log) fn remove_indexes(&self, disk: &dyn Disk, dir: &str, from: usize) -> io::Result<bool> {
        let mut removed = false;
        for file in self.live[from..].iter().filter(|file| self.indexes.contains(&file.name)) {
            remove_indexes_of(disk, dir, file.name)?;
            removed = true;
        }
        Ok(removed)
    }

    /// The lowest index at which a file of a later generation begins: entries from there on are superseded.
    pub(in crate::log) fn superseded_from(&self, generation: u32) -> Option<RaftIndex> {
        self.live.iter().filter(|it| it.name.generation > generation).map(|it| it.name.first_index).min()
    }

    pub(in crate::log) fn clear(&mut self, disk: &dyn Disk, dir: &str) -> io::Result<()> {
        for file in self.live.drain(..) {
            disk.remove_file(&path(dir, file.name, LOG))?;
            remove_indexes_of(disk, dir, file.name)?;
            self.changed = true;
        }
        Ok(())
    }

    /// Adds an empty file before the first one.
    pub(in crate::log) fn begin_with(&mut self, disk: &dyn Disk, dir: &str, name: SegmentName) -> io::Result<()> {
        let file = disk.open(&path(dir, name, LOG), Open::New)?;
        let superseded_from = self.live.first().and_then(|first| first.superseded_from);
        self.live.insert(0, LiveFile { name, file, len: 0, superseded_from });
        self.changed = true;
        Ok(())
    }

    /// Takes the files from number `from` on out of the log by renaming them. Returns their bytes.
    pub(in crate::log) fn put_aside(&mut self, disk: &dyn Disk, dir: &str, from: usize) -> io::Result<u64> {
        let mut bytes = 0;
        for file in self.live.drain(from..) {
            bytes += file.len;
            crate::log::set_aside::rename(disk, &path(dir, file.name, LOG), &path(dir, file.name, CUT))?;
            remove_indexes_of(disk, dir, file.name)?;
            self.changed = true;
        }
        Ok(bytes)
    }
}

fn remove_indexes_of(disk: &dyn Disk, dir: &str, name: SegmentName) -> io::Result<()> {
    INDEXES.iter().try_for_each(|suffix| remove(disk, &path(dir, name, suffix)))
}

impl LiveFile {
    /// Copies the bytes from `pos` on to another file, unless they are all zeros. Returns their number, and the copy's
    /// path unless there was no space for it.
    pub(in crate::log) fn copy_tail(&self, disk: &dyn Disk, dir: &str, pos: u64) -> io::Result<(u64, Option<String>)> {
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
        let Some(end) = used else { return Ok((0, None)) };
        let to = format!("{dir}/{}-{pos:020}{CUT}", self.name);
        match self.copy(disk, &to, pos, end.min(pos + CUT_BYTES)) {
            Ok(()) => Ok((end - pos, Some(to))),
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok((end - pos, None)),
            Err(error) => Err(error),
        }
    }

    fn copy(&self, disk: &dyn Disk, to: &str, from: u64, end: u64) -> io::Result<()> {
        remove(disk, to)?;
        let copy = disk.open(to, Open::New)?;
        let mut buf = vec![0; COPY_BYTES];
        let (mut at, mut out) = (from, 0);
        while at < end {
            let want = usize::try_from(end - at).unwrap_or(usize::MAX).min(COPY_BYTES);
            let read = self.file.read_at(at, &mut buf[..want])?;
            if read == 0 {
                break;
            }
            copy.write_at(out, &[io::IoSlice::new(&buf[..read])])?;
            (at, out) = (at + u64::try_from(read).expect("a length"), out + u64::try_from(read).expect("a length"));
        }
        copy.sync()
    }
}

/// Removes all but the last [`CUT_FILES`] files with cut-off bytes.
pub(in crate::log) fn prune_cuts(disk: &dyn Disk, dir: &str) -> io::Result<()> {
    let entries = disk.list(dir)?;
    let cuts: Vec<_> = entries.iter().filter(|entry| entry.name.ends_with(CUT)).collect();
    for entry in &cuts[..cuts.len().saturating_sub(CUT_FILES)] {
        disk.remove_file(&format!("{dir}/{}", entry.name))?;
    }
    Ok(())
}

/// Removes a file, if it is there.
fn remove(disk: &dyn Disk, path: &str) -> io::Result<()> {
    match disk.remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}
