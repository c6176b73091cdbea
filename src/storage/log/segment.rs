//! A log segment: its file, its visible end, its index, and the record of which bytes have been
//! verified.
//!
//! # Invariants
//! - Bytes before `end` never change while the segment belongs to a log, except when corrupt bytes
//!   are repaired.
//! - The state lock is held only briefly, and never during file I/O.

mod check;
pub(super) mod checked_chunks;
pub(super) mod entry_reader;
pub(super) mod resync;
pub(super) mod tail;

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use checked_chunks::{CheckedChunks, chunks};
use ottla_base::ids::{Offset, RaftIndex, Timestamp};
use ottla_base::sync::{Mutex, MutexGuard, order};
use ottla_protocol::batch::BatchHeader;
use tail::SegmentFile;

use crate::aborted_index::AbortedIndex;
use crate::cleaned::manifest::CleanedFile;
use crate::disk::{Disk, DiskFile, Open, Writeback, remove_if_exists};
use crate::entry::{EntryFault, SegmentPoint, StampedEntry, is_served};
use crate::error::CorruptRange;
use crate::index::{Index, NO_TIMESTAMP};
use crate::name::{ABORTED, INDEX, LOG, SegmentName};

/// The maximum number of entries to scan for a segment's first batch before falling back to loading
/// the index.
const ENTRIES_BEFORE_FIRST_BATCH: usize = 64;

pub(super) struct Segment {
    pub(crate) name: SegmentName,
    dir: String,
    pub(crate) file: SegmentFile,
    /// The segment's entry in the journal's manifest, if this is a cleaned segment.
    pub(crate) cleaned: Option<Box<CleanedFile>>,
    state: Mutex<State, order::Segment>,
}

/// The mutable state of a segment.
pub(super) struct State {
    /// The end of the data that is visible to readers.
    pub(crate) end: SegmentPoint,
    /// Whether the segment is closed for appends.
    pub(super) sealed: bool,
    /// The sparse index, or `None` if it is not loaded. It may cover only the tail of the segment.
    pub(super) index: Option<Index>,
    /// The index of aborted transactions, built only as far as readers have needed it.
    pub(super) aborted: Option<Box<AbortedIndex>>,
    pub(super) checked: CheckedChunks,
    /// The corrupt ranges, sorted by position. They do not overlap.
    bad: Vec<CorruptSpan>,
    /// The number of bytes known to be durable.
    pub(super) synced: u64,
    /// The number of bytes of disk space allocated for the file.
    pub(super) allocated: u64,
    /// The disk space that the file probably occupies, if that is more than `allocated`. Appends do
    /// not rely on this space.
    pub(super) occupied: u64,
    /// The end of the data when the segment was opened or its log was last shrunk.
    pub(super) idle_end: u64,
    /// The end of the data when space was last reserved for record batches.
    pub(super) reserved_at: Option<u64>,
    /// The number of bytes that the index file covers.
    pub(super) indexed: u64,
    /// Whether this process created the file and has not synced it while it was empty.
    pub(super) is_new: bool,
    /// The size limit in bytes. The segment is rolled before it grows past this size.
    pub(super) limit: u64,
    /// The max timestamp of the first batch, cached after it is read from the file.
    first_timestamp: Option<Timestamp>,
    /// The segment's max timestamp, cached when its index is unloaded.
    max_timestamp: Option<Timestamp>,
    /// Whether any batch lacks a timestamp, cached after the file is scanned.
    has_untimed: Option<bool>,
    /// The time of the first `Log::roll_due` call. Set only if the first batch has no timestamp.
    pub(super) first_age_check: Option<Timestamp>,
    /// Whether the segment file is removed or about to be removed. If so, its index file is not
    /// written.
    pub(super) removed: bool,
    /// Whether the removal is under way, so that recovery no longer needs any of the data.
    pub(super) is_unlinked: bool,
    /// The position up to which writeback was started. This says nothing about durability.
    written_back: u64,
    /// Incremented whenever a corrupt range is narrowed or repaired, so that a thread can detect
    /// that its earlier reads are stale.
    repair_generation: u64,
}

/// A corrupt range of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CorruptSpan {
    pub(crate) from: SegmentPoint,
    pub(super) to: SegmentPoint,
    pub(super) fault: EntryFault,
}

impl CorruptSpan {
    pub(super) fn in_file(self, dir: &str, segment: SegmentName) -> CorruptRange {
        CorruptRange {
            segment,
            path: path(dir, segment, LOG),
            position: self.from.pos..self.to.pos,
            indexes: self.from.index..self.to.index,
            offsets: self.from.offset..self.to.offset,
            fault: self.fault,
        }
    }
}

/// The start and end of a scan over entry headers.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScanRange {
    pub(crate) from: SegmentPoint,
    pub(crate) end: SegmentPoint,
}

impl std::fmt::Debug for Segment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Segment")
            .field("path", &self.path())
            .finish_non_exhaustive()
    }
}

impl Segment {
    pub(super) fn new(
        dir: &str,
        name: SegmentName,
        file: Arc<dyn DiskFile>,
        state: State,
    ) -> Arc<Self> {
        if state.sealed {
            file.close_when_idle();
        }
        Arc::new(Self {
            name,
            dir: dir.to_owned(),
            file: SegmentFile::new(file),
            cleaned: None,
            state: Mutex::new(state),
        })
    }

    pub(super) fn cleaned(dir: &str, listed: CleanedFile, file: Arc<dyn DiskFile>) -> Arc<Self> {
        file.close_when_idle();
        let state = Mutex::new(State {
            sealed: true,
            ..State::at(listed.end)
        });
        Arc::new(Self {
            name: listed.name,
            dir: dir.to_owned(),
            file: SegmentFile::new(file),
            cleaned: Some(Box::new(listed)),
            state,
        })
    }

    /// Creates an empty segment and preallocates `allocate` bytes.
    pub(super) fn create(
        disk: &dyn Disk,
        dir: &str,
        name: SegmentName,
        allocate: u64,
        limit: u64,
    ) -> io::Result<Arc<Self>> {
        let path = path(dir, name, LOG);
        let file = disk.open(&path, Open::New)?;
        if allocate > 0
            && let Err(error) = file.allocate(0, allocate)
        {
            // The removal is best effort. A leftover empty file is harmless to recovery, which
            // treats it as the log's last segment, but it makes the next attempt to create this
            // segment fail.
            drop(disk.remove_file(&path));
            return Err(error);
        }

        let mut state = State::at(SegmentPoint::start_of(name));
        (state.allocated, state.limit, state.is_new) = (allocate, limit, true);
        state.index = Some(Index::new(state.end));
        Ok(Self::new(dir, name, file, state))
    }

    pub(super) fn path(&self) -> String {
        path(&self.dir, self.name, LOG)
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State, order::Segment> {
        self.state.lock()
    }

    /// Records that the bytes before `end` are durable in this file.
    pub(super) fn set_synced(&self, end: u64) {
        let mut state = self.lock();
        state.synced = state.synced.max(end).min(state.end.pos);
        self.assert_written(state.synced);
    }

    /// Writes a range to the device, without making it durable. Blocks.
    pub(super) fn write_back(&self, range: Range<u64>, phase: Writeback) -> io::Result<()> {
        self.file.write_back(range.clone(), phase)?;
        let mut state = self.lock();
        state.written_back = state.written_back.max(range.end);
        self.assert_written(state.written_back);
        Ok(())
    }

    fn assert_written(&self, end: u64) {
        assert!(
            end <= self.file.written() || self.file.skips_tail(),
            "synced-is-written: byte {end} of {} is only in memory",
            self.path()
        );
    }

    pub(super) fn corrupt_range(&self, bad: CorruptSpan) -> CorruptRange {
        bad.in_file(&self.dir, self.name)
    }

    /// Returns the corrupt range to report when the entries between `from` and `to` are missing
    /// from the file.
    pub(super) fn missing(&self, from: SegmentPoint, to: SegmentPoint) -> CorruptRange {
        self.corrupt_range(CorruptSpan {
            from,
            to,
            fault: EntryFault::Missing,
        })
    }

    /// Loads the complete index from the index file, or rebuilds it from the entry headers if the
    /// file is missing or invalid. Returns newly found corrupt ranges. Blocks.
    pub(super) fn load_index(&self, disk: &dyn Disk) -> io::Result<Vec<CorruptRange>> {
        let start = SegmentPoint::start_of(self.name);
        let (upto, partial, repair_generation) = {
            let state = self.lock();
            match &state.index {
                Some(index) if index.from() == start => return Ok(Vec::new()),
                Some(index) => (index.from(), true, state.repair_generation),
                None => (state.end, false, state.repair_generation),
            }
        };

        let from_file = self
            .read_index_file(disk, INDEX)?
            .and_then(|bytes| Index::decode(self.name, bytes).ok());
        let from_file = from_file.filter(|(_, end)| end.pos <= upto.pos);
        let (mut index, mut at) = from_file.unwrap_or_else(|| (Index::new(start), start));
        self.lock().indexed = at.pos;

        let mut found = Vec::new();
        let mut walker = self.headers(upto.pos);
        while at.pos < upto.pos {
            let known = self.lock().corruption_at(at.pos);
            if let Some(bad) = known {
                index.skip(bad.to);
                at = bad.to;
                continue;
            }
            match walker.confirmed_header(at, upto)? {
                Ok((header, next)) => {
                    index.add(at, &header, next);
                    at = next;
                }
                Err(fault) => {
                    found.push(CorruptSpan {
                        from: at,
                        to: upto,
                        fault,
                    });
                    index.skip(upto);
                    at = upto;
                }
            }
        }
        if at != upto {
            found.push(CorruptSpan {
                from: at,
                to: upto,
                fault: EntryFault::Missing,
            });
        }

        let mut state = self.lock();
        if state.repair_generation != repair_generation {
            return Ok(Vec::new());
        }
        found.retain(|bad| state.add_corruption(*bad));
        // Install the index, unless the segment was truncated or another thread loaded the index in
        // the meantime.
        if partial {
            if let Some(later) = state.index.take_if(|later| later.from() == upto) {
                state.index = Some(later.append_to(index));
            }
        } else if state.index.is_none() && state.end == upto {
            state.index = Some(index);
        }
        Ok(found
            .into_iter()
            .map(|bad| self.corrupt_range(bad))
            .collect())
    }

    /// Returns the max timestamp of the first batch that has a timestamp, or -1. Blocks only
    /// briefly, because that batch is almost always at the start of the file.
    pub(super) fn first_timestamp(
        &self,
        load: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<Timestamp> {
        let (known, end) = {
            let state = self.lock();
            (state.first_timestamp(), state.end)
        };
        if let Some(known) = known {
            return Ok(known);
        }

        let mut walker = self.headers(end.pos);
        let mut at = SegmentPoint::start_of(self.name);
        for _ in 0..ENTRIES_BEFORE_FIRST_BATCH {
            if at.pos >= end.pos {
                break;
            }
            match walker.header(at)? {
                Ok((header, next)) if !is_served(&header) || is_untimed(&header) => at = next,
                Ok((header, _)) => {
                    let first = Timestamp(header.max_timestamp);
                    self.lock().first_timestamp = Some(first);
                    return Ok(first);
                }
                // Loading the index below handles the corruption.
                Err(_) => break,
            }
        }

        load()?;
        Ok(self.lock().first_timestamp().unwrap_or(NO_TIMESTAMP))
    }

    /// Returns the max timestamp of all batches, or -1 if there is none. Blocks if the index has to
    /// be loaded.
    pub(super) fn max_timestamp(&self, load: impl Fn() -> io::Result<()>) -> io::Result<Timestamp> {
        // A concurrent shrink can keep the loaded index from being installed.
        const ATTEMPTS: u32 = 3;
        for _ in 0..ATTEMPTS {
            let known = self.lock().max_timestamp();
            if let Some(known) = known {
                return Ok(known);
            }
            load()?;
        }
        Ok(self.lock().max_timestamp().unwrap_or(NO_TIMESTAMP))
    }

    /// Returns whether any batch has no timestamp (-1), as sent by some clients and stored by older
    /// brokers. The index does not record this, so the entry headers are scanned. Blocks.
    pub(super) fn has_untimed(&self) -> io::Result<bool> {
        let (known, end) = {
            let state = self.lock();
            (state.has_untimed, state.end)
        };
        if let Some(known) = known {
            return Ok(known);
        }

        let mut walker = self.headers(end.pos);
        let mut at = SegmentPoint::start_of(self.name);
        let mut found = false;
        while at.pos < end.pos && !found {
            let known = self.lock().corruption_at(at.pos);
            if let Some(bad) = known {
                at = bad.to;
                continue;
            }
            // Corruption must not prevent retention from deleting the segment.
            let Ok((header, next)) = walker.header(at)? else {
                break;
            };
            found = is_untimed(&header);
            at = next;
        }

        let mut state = self.lock();
        state.has_untimed = (state.sealed && state.end == end).then_some(found);
        Ok(found)
    }

    /// Reads the index file with the given suffix, or returns `None` if it does not exist.
    pub(super) fn read_index_file(
        &self,
        disk: &dyn Disk,
        suffix: &str,
    ) -> io::Result<Option<Bytes>> {
        read_index_file(disk, &path(&self.dir, self.name, suffix))
    }

    /// Writes the index file. The file is only a cache, so it is not synced and the log works
    /// without it.
    pub(super) fn write_index(&self, disk: &dyn Disk) -> io::Result<()> {
        self.load_index(disk)?;
        let (bytes, end) = {
            let state = self.lock();
            match &state.index {
                Some(index) if !state.removed && index.from().pos == 0 && state.bad.is_empty() => {
                    (index.encode(self.name, state.end), state.end.pos)
                }
                _ => return Ok(()),
            }
        };
        self.write_index_file(disk, INDEX, &bytes)?;
        self.lock().indexed = end;
        Ok(())
    }

    /// Writes the index file with the given suffix, replacing any existing one.
    pub(super) fn write_index_file(
        &self,
        disk: &dyn Disk,
        suffix: &str,
        bytes: &[u8],
    ) -> io::Result<()> {
        let path = path(&self.dir, self.name, suffix);
        remove_if_exists(disk, &path)?;
        disk.open(&path, Open::New)?
            .write_at(0, &[io::IoSlice::new(bytes)])
    }

    /// Returns whether the segment's files are removed or about to be removed.
    pub(super) fn is_removed(&self) -> bool {
        self.lock().removed
    }

    /// Removes the files of a segment that is no longer in its log.
    pub(super) fn remove(&self, disk: &dyn Disk) -> io::Result<()> {
        {
            let mut state = self.lock();
            (state.removed, state.is_unlinked) = (true, true);
        }
        // A reader must not write it later, when another file may have this name.
        drop(self.file.write_tail());
        for suffix in [LOG, INDEX, ABORTED] {
            remove_if_exists(disk, &path(&self.dir, self.name, suffix))?;
        }
        Ok(())
    }
}

impl State {
    pub(super) fn dirty_bytes(&self) -> u64 {
        self.end.pos - self.clean_until()
    }

    /// Returns the position of the first byte that has not been sent to the device.
    pub(super) fn clean_until(&self) -> u64 {
        self.synced.max(self.written_back).min(self.end.pos)
    }

    /// Creates the state of a segment whose data ends at `end`. All data counts as durable but not
    /// yet verified.
    pub(crate) fn at(end: SegmentPoint) -> Self {
        Self {
            end,
            sealed: false,
            index: None,
            aborted: None,
            checked: CheckedChunks::default(),
            bad: Vec::new(),
            synced: end.pos,
            allocated: end.pos,
            occupied: 0,
            idle_end: end.pos,
            reserved_at: None,
            indexed: 0,
            is_new: false,
            limit: 0,
            first_timestamp: None,
            max_timestamp: None,
            has_untimed: None,
            first_age_check: None,
            removed: false,
            is_unlinked: false,
            written_back: 0,
            repair_generation: 0,
        }
    }

    /// Makes entries that were just written at the end of the segment visible to readers.
    pub(super) fn publish(
        &mut self,
        entries: &[StampedEntry],
        mut each: impl FnMut(&StampedEntry, SegmentPoint, SegmentPoint),
    ) {
        let from = self.end;
        let index = self.index.get_or_insert_with(|| Index::new(from));
        for entry in entries {
            let at = self.end;
            let next = at
                .step(&entry.header, u64::MAX)
                .expect("a stamped entry is valid at the end of the segment");
            index.add(at, &entry.header, next);
            if let Some(max) = &mut self.max_timestamp
                && is_served(&entry.header)
            {
                *max = Timestamp(entry.header.max_timestamp).max(*max);
            }
            each(entry, at, next);
            self.end = next;
        }
        self.checked.appended(from.pos, self.end.pos);
    }

    /// Returns the known corrupt range that contains `pos`.
    pub(super) fn corruption_at(&self, pos: u64) -> Option<CorruptSpan> {
        self.bad
            .iter()
            .copied()
            .find(|bad| bad.from.pos <= pos && pos < bad.to.pos)
    }

    /// Returns the first known corrupt range that overlaps `from..to`.
    pub(super) fn first_corruption(&self, from: u64, to: u64) -> Option<CorruptSpan> {
        self.bad
            .iter()
            .copied()
            .find(|bad| bad.from.pos < to && from < bad.to.pos)
    }

    /// Records a corrupt range. Returns `false` if the range was already known.
    pub(super) fn add_corruption(&mut self, bad: CorruptSpan) -> bool {
        let known = self
            .bad
            .iter()
            .any(|it| it.from.pos <= bad.from.pos && bad.to.pos <= it.to.pos);
        if !known {
            self.bad.push(bad);
            self.bad.sort_by_key(|it| it.from);
        }
        !known
    }

    /// Replaces a corrupt range that was narrowed or repaired with the parts that are still
    /// corrupt.
    pub(super) fn replace_corruption(&mut self, bad: CorruptSpan, by: &[CorruptSpan]) {
        self.bad.retain(|it| *it != bad);
        self.bad.extend(by);
        self.bad.sort_by_key(|it| it.from);
        self.repair_generation += 1;
        // Drop the index, because it does not cover the corrupt range. In particular, it lacks the
        // positions of Raft-internal entries, which Fetch must skip.
        (self.index, self.first_timestamp, self.max_timestamp) = (None, None, None);
        chunks(bad.from.pos, bad.to.pos).for_each(|chunk| self.checked.set(chunk, false));
    }

    /// Returns all known corrupt ranges.
    pub(super) fn corrupt_spans(&self) -> &[CorruptSpan] {
        &self.bad
    }

    /// Truncates the visible data at `end` and seals the segment.
    pub(super) fn truncate(&mut self, end: SegmentPoint) {
        self.end = end;
        self.sealed = true;
        self.synced = self.synced.min(end.pos);
        self.bad.retain(|bad| bad.from.pos < end.pos);
        // The index cannot provide the max timestamp between its last entry and the truncation
        // point, so it is dropped and rebuilt on demand.
        (self.index, self.first_timestamp, self.max_timestamp) = (None, None, None);
    }

    /// Unloads the segment's indexes. The first and max timestamps are kept, because every retention
    /// check needs them.
    pub(super) fn drop_index(&mut self) {
        self.first_timestamp = self.first_batch_time();
        self.max_timestamp = self.max_timestamp();
        if self.sealed {
            (self.index, self.aborted) = (None, None);
        } else {
            // The aborted transaction index stays, because only sealed segments store it in a file.
            self.index = Some(Index::new(self.end));
        }
    }

    /// Returns the timestamp of the first batch that has one, if it is known without reading the
    /// file.
    pub(super) fn first_batch_time(&self) -> Option<Timestamp> {
        self.first_timestamp().filter(|first| *first > NO_TIMESTAMP)
    }

    /// Returns the max timestamp of the first batch, or -1 if there is none. Returns `None` if the
    /// file would have to be read.
    fn first_timestamp(&self) -> Option<Timestamp> {
        match self.whole_index() {
            Some(index) => Some(index.first_timestamp()),
            None if self.end.pos == 0 => Some(NO_TIMESTAMP),
            None => self.first_timestamp,
        }
    }

    /// Returns the max timestamp of all batches, or -1 if there is none. Returns `None` if the
    /// index would have to be loaded.
    fn max_timestamp(&self) -> Option<Timestamp> {
        match self.whole_index() {
            Some(index) => Some(index.max_timestamp()),
            None if self.end.pos == 0 => Some(NO_TIMESTAMP),
            None => self.max_timestamp,
        }
    }

    fn whole_index(&self) -> Option<&Index> {
        self.index.as_ref().filter(|index| index.from().pos == 0)
    }

    /// Returns where to start scanning for the entry at `index`, or `None` if the segment index
    /// must be loaded first.
    pub(crate) fn seek_index(&self, index: RaftIndex) -> Option<ScanRange> {
        let from = self.index.as_ref()?.seek_index(index)?;
        Some(ScanRange {
            from,
            end: self.end,
        })
    }

    /// Returns where to start scanning for the batch that contains `offset`, or `None` if the
    /// segment index must be loaded first.
    pub(super) fn seek_offset(&self, offset: Offset) -> Option<ScanRange> {
        let from = self.index.as_ref()?.seek_offset(offset)?;
        Some(ScanRange {
            from,
            end: self.end,
        })
    }
}

/// Reads an index file, or returns `None` if it does not exist.
pub(super) fn read_index_file(disk: &dyn Disk, path: &str) -> io::Result<Option<Bytes>> {
    let file = match disk.open(path, Open::ReadOnly) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other?,
    };
    let len = usize::try_from(file.len()?).unwrap_or(usize::MAX);
    // No segment's index is this large.
    if len > 1 << 30 {
        return Ok(None);
    }
    let mut bytes = vec![0; len];
    let read = file.read_at(0, &mut bytes)?;
    bytes.truncate(read);
    Ok(Some(bytes.into()))
}

/// Returns whether the entry is a record batch without a timestamp.
fn is_untimed(header: &BatchHeader) -> bool {
    is_served(header) && header.max_timestamp <= NO_TIMESTAMP.0
}

/// Returns the path of the segment's file with the given suffix.
pub(super) fn path(dir: &str, name: SegmentName, suffix: &str) -> String {
    format!("{dir}/{name}{suffix}")
}
