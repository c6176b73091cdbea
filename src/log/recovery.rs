//! Opening a log: which bytes of its files count, which are damaged, and which are cut off.
//!
//! The journal knows up to where the files were durable (marks, checkpoints). A bad entry below that point is damage:
//! it is reported, never cut, and the rest stays usable. Above it, unsynced sectors may have reached the device in any
//! order: the log ends at the first bad entry, whatever follows.
//!
//! After anything but a clean stop, files are first synced and dropped from the page cache, so that reads show what the
//! device holds. All of it, names too, is durable before the log opens: Raft takes the recovered end as flushed.

pub(super) mod files;
pub(super) mod scan;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use super::append::allocate_slack;
use super::checkpoint::{Checkpoint, FilePosition, FlushedPoint};
use super::cleaned::set::CleanedSet;
use super::contents::damage_of;
use super::disk::Disk;
use super::entry::{Fault, Point};
use super::epochs::EpochTable;
use super::error::{Damage, LogError};
use super::journal::{GroupState, Journal};
use super::name::{CLEANED, CUT, LOG, SegmentName, cleaned_directory, directory};
use super::partition_log::{Log, LogConfig, OpenAfter, Shared, Writer};
use super::recovery::files::{Files, LiveFile, prune_cuts};
use super::recovery::scan::{Scan, ScanResult, Scanned, Start, superseded_end};
use super::segment::{DamagedRange, Segment, State, path};
use crate::ids::{LogId, Offset, PartitionId, RaftIndex};

/// What was found when a log was opened.
#[derive(Debug, Default)]
pub struct Recovered {
    /// The newest checkpoint at or below the log's end: the machine starts from its state.
    pub checkpoint: Option<Checkpoint>,
    /// An entry known to be committed, at or below the log's end.
    pub committed: Option<LogId>,
    /// What was cut off, if anything was.
    pub cut: Option<CutReport>,
    /// What cannot be read of the part that was read back. Reads may find more later.
    pub damage: Vec<Damage>,
    /// Whether durable entries are missing at the log's end: this replica must not vote as if it had them.
    pub forgotten: bool,
    /// Bytes that were read back.
    pub read_bytes: u64,
}

/// What recovery cut off a log's end. Nothing of it was durable, unless the log has forgotten entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CutReport {
    /// The file.
    pub path: String,
    /// Where the file ends now.
    pub position: u64,
    /// How many bytes were cut: those behind the end, up to the last that is not zero, and those of later files.
    pub bytes: u64,
    /// Why reading stopped.
    pub fault: Fault,
    /// Where the bytes are kept, unless there was no space.
    pub kept_as: Option<String>,
}

impl Log {
    /// Opens a partition's log, or creates it. Its directory is durable on return. Blocks.
    ///
    /// # Errors
    /// [`LogError::PurgeWithoutCheckpoint`] if the log was purged beyond its end and no checkpoint says what follows;
    /// errors of the disk.
    pub fn open(
        disk: Arc<dyn Disk>,
        journal: Arc<Journal>,
        id: PartitionId,
        config: LogConfig,
        how: OpenAfter,
    ) -> Result<(Self, Recovered), LogError> {
        let dir = directory(id);
        let (existed, has_cleaned) = match disk.list(&dir) {
            Ok(entries) => (true, entries.iter().any(|entry| entry.name == CLEANED)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => (false, false),
            Err(error) => return Err(error.into()),
        };
        if !existed {
            journal.parents().will_make(id);
            disk.create_dir_all(&dir)?;
        }
        journal.parents().sync(disk.as_ref(), id, how.clean)?;
        if existed && !how.clean {
            // Before files are removed because another one supersedes them: after kill -9 that one's name may be in the
            // page cache only.
            disk.sync_dir(&dir).map_err(LogError::Sync)?;
        }
        journal.begin_group(id);
        let mut group = journal.group(id);
        if let Some(cut) = group.cut().filter(|cut| group.purged != Some(*cut)) {
            group.purged = Some(cut);
            journal.put_purged(id, cut);
        }
        let files = Files::open(disk.as_ref(), &dir, group.purged)?;
        let has_raft_start = files.live.first().is_none_or(|first| match group.purged {
            Some(purged) => first.name.first_index <= purged.index.next(),
            None => first.name.first_offset.0 == 0,
        });
        let cleaned = match group.cleaned.clone().or_else(|| has_cleaned.then(Arc::default)) {
            Some(manifest) => CleanedSet::open(disk.as_ref(), &cleaned_directory(id), &manifest, has_raft_start)?,
            None => CleanedSet::default(),
        };
        let (log, mut recovered) = Recovery { disk, journal, id, dir, config, clean: how.clean, group }.run(files)?;
        // A copy was swapped in, and its snapshot was not installed. Were this log to go on without its group's
        // majority, it would give out offsets that the copy hides.
        recovered.forgotten |= cleaned.state.end > log.state().log_end_offset;
        log.shared_mut().cleaned = cleaned;
        Ok((log, recovered))
    }
}

struct Recovery {
    disk: Arc<dyn Disk>,
    journal: Arc<Journal>,
    id: PartitionId,
    dir: String,
    config: LogConfig,
    clean: bool,
    group: GroupState,
}

impl Recovery {
    fn run(self, mut files: Files) -> Result<(Log, Recovered), LogError> {
        let durable = files.durable(&self.group);
        let marks = self.group.mark.into_iter().chain(self.group.checkpoint().and_then(Checkpoint::mark));
        let marks: Vec<FlushedPoint> = marks.filter(|mark| files.durable_by(mark) == Some(mark.id.index)).collect();
        // Old files go before this recovery adds its own: the names do not say which are older.
        prune_cuts(self.disk.as_ref(), &self.dir)?;
        let headless = self.put_unsynced_aside(&mut files, durable.is_some())?;
        self.stand_in_for_first(&mut files, durable)?;
        let (start, lost) = self.start(&files);
        let first = start.file;
        let mut names_changed = false;
        if !self.clean {
            names_changed = files.remove_indexes(self.disk.as_ref(), &self.dir, first)?;
            for file in &files.live[first..] {
                // Sync first: what is in the page cache only would be lost at the next power cut, even if acknowledged
                // by then.
                file.file.sync().map_err(LogError::Sync)?;
                file.file.evict()?;
            }
        }
        let scan = Scan { files: &files, durable, marks, terms: None, epochs: EpochTable::default(), last: None };
        let outcome = scan.run(start)?;
        let mut recovered =
            Recovered { forgotten: outcome.forgotten || lost, read_bytes: outcome.read_bytes, ..Recovered::default() };
        recovered.cut = self.cut(&mut files, first, &outcome)?.or(headless);
        if let Some(reset) = self.reset(&outcome, &recovered)? {
            return Ok(self.begin_anew(files, &reset, recovered));
        }
        let known = self.group.mark.is_some() || self.group.purged.is_some() || !self.group.checkpoints.is_empty();
        if outcome.last.is_none() && outcome.files.len() == files.live.len() && !known {
            // No entry ever became durable: remove the file, so that its name does not decide the first index. If the
            // journal knows of durable entries, these were truncated, and the file that supersedes them stays.
            files.clear(self.disk.as_ref(), &self.dir)?;
        }
        if names_changed || files.changed || recovered.cut.is_some() {
            self.disk.sync_dir(&self.dir).map_err(LogError::Sync)?;
        }
        self.finish(files, first, outcome, recovered)
    }

    /// Puts aside what a power cut left of a log whose first file was not synced: files that begin neither at index 0
    /// nor behind the raft cut, though nothing was ever known to be durable. Flushes sync the oldest file first, so
    /// nothing in them was acknowledged.
    fn put_unsynced_aside(&self, files: &mut Files, has_durable: bool) -> Result<Option<CutReport>, LogError> {
        let Some(name) = files.live.first().map(|file| file.name) else { return Ok(None) };
        let known = has_durable || self.group.purged.is_some() || !self.group.checkpoints.is_empty();
        if known || name.first_index == RaftIndex(0) {
            return Ok(None);
        }
        let bytes = files.put_aside(self.disk.as_ref(), &self.dir, 0)?;
        self.disk.sync_dir(&self.dir).map_err(LogError::Sync)?;
        let kept_as = Some(path(&self.dir, name, CUT));
        Ok(Some(CutReport { path: path(&self.dir, name, LOG), position: 0, bytes, fault: Fault::Missing, kept_as }))
    }

    /// Puts an empty file where the log began, if its first files are gone although they were durable. Their entries
    /// are then missing behind a file, as elsewhere in a log: the rest is served, and they can be mended or repaired.
    fn stand_in_for_first(&self, files: &mut Files, durable: Option<RaftIndex>) -> Result<(), LogError> {
        let Some(kept) = files.live.first().map(|file| file.name) else { return Ok(()) };
        let cut = self.group.purged;
        let first_index = cut.map_or(RaftIndex(0), |cut| cut.index.next());
        if kept.first_index <= first_index || durable.is_none_or(|durable| durable < first_index) {
            return Ok(());
        }
        let first_offset = match cut {
            Some(cut) => self.group.checkpoints.iter().find(|it| it.id == cut).map(|it| it.next_offset),
            None => Some(Offset(0)),
        };
        let first_offset = first_offset.unwrap_or(kept.first_offset).min(kept.first_offset);
        files.begin_with(self.disk.as_ref(), &self.dir, SegmentName { first_index, first_offset, ..kept })?;
        Ok(())
    }

    /// Where reading begins: at the checkpoint if its place exists, otherwise at the log's first byte. Also whether the
    /// checkpoint's place is gone.
    fn start(&self, files: &Files) -> (Start, bool) {
        let from_first = |last, epochs| {
            let at = files.live.first().map(|file| Point::start_of(file.name)).unwrap_or_default();
            Start { file: 0, at, last, epochs }
        };
        let purged = |at: &Start| self.group.purged.filter(|it| it.index.next() == at.at.index);
        let Some(checkpoint) = self.group.checkpoint() else {
            let start = from_first(None, EpochTable::default());
            return (Start { last: purged(&start), ..start }, false);
        };
        let epochs = EpochTable::new(checkpoint.epochs.clone()).unwrap_or_default();
        let at = Point { pos: 0, index: checkpoint.id.index.next(), offset: checkpoint.next_offset };
        let begins = |file: &LiveFile| file.name.first_index == at.index && file.name.first_offset == at.offset;
        if let Some(file) = files.live.iter().position(begins) {
            return (Start { file, at, last: Some(checkpoint.id), epochs }, false);
        }
        if let Some(place) = checkpoint.place
            && let Some(file) = files.live.iter().position(|file| file.name == place.segment)
            && place.position <= files.live[file].len
            && files.live[file].superseded_from.is_none_or(|from| from >= at.index)
        {
            let at = Point { pos: place.position, ..at };
            return (Start { file, at, last: Some(checkpoint.id), epochs }, false);
        }
        let start = from_first(None, EpochTable::default());
        (Start { last: purged(&start), ..start }, checkpoint.place.is_some())
    }

    /// Cuts off what lies behind the log's end, and keeps a copy.
    fn cut(&self, files: &mut Files, first: usize, outcome: &ScanResult) -> Result<Option<CutReport>, LogError> {
        let disk = self.disk.as_ref();
        let ends = first + outcome.files.len();
        let mut report = None;
        for (number, (scanned, file)) in outcome.files.iter().zip(&files.live[first..]).enumerate() {
            let end = scanned.end.pos;
            if file.len <= end {
                continue;
            }
            // No copy for other files: their rest is superseded by the next file, and was never committed.
            if let (Some(fault), true) = (outcome.cut, first + number + 1 == ends) {
                let (bytes, kept_as) = file.copy_tail(disk, &self.dir, end)?;
                if bytes > 0 {
                    let path = path(&self.dir, file.name, LOG);
                    report = Some(CutReport { path, position: end, bytes, fault, kept_as });
                }
            }
            file.file.set_len(end)?;
            file.file.sync().map_err(LogError::Sync)?;
        }
        if let (Some(fault), true) = (outcome.cut, ends < files.live.len()) {
            let name = files.live[ends].name;
            let behind = files.put_aside(disk, &self.dir, ends)?;
            let kept = path(&self.dir, name, CUT);
            let report = report.get_or_insert_with(|| CutReport {
                path: path(&self.dir, name, LOG),
                position: 0,
                bytes: 0,
                fault,
                kept_as: Some(kept),
            });
            report.bytes += behind;
        }
        Ok(report)
    }

    /// The checkpoint behind which the log begins anew, if a snapshot or a purge went beyond the log's end.
    fn reset(&self, outcome: &ScanResult, recovered: &Recovered) -> Result<Option<Checkpoint>, LogError> {
        let end = outcome.last;
        if let Some(received) = self.group.checkpoint().filter(|it| it.place.is_none())
            && end.is_none_or(|end| end.index < received.id.index)
        {
            return Ok(Some(received.clone()));
        }
        let Some(upto) = self.group.purged.filter(|purged| end.is_none_or(|end| end.index < purged.index)) else {
            return Ok(None);
        };
        match self.group.checkpoints.iter().find(|it| it.id == upto) {
            Some(checkpoint) => Ok(Some(checkpoint.clone())),
            None if recovered.forgotten => Ok(None),
            None => Err(LogError::PurgeWithoutCheckpoint { upto, last: end }),
        }
    }

    /// Begins the log anew behind a checkpoint. The old files stay until the journal has the cut and a new mark:
    /// without them, the old mark would mean that entries are forgotten.
    fn begin_anew(self, files: Files, at: &Checkpoint, recovered: Recovered) -> (Log, Recovered) {
        let generation = files.generation + 1;
        self.journal.put_purged(self.id, at.id);
        self.journal.put_mark(self.id, FlushedPoint::beginning(at, generation));
        let shared = Shared {
            purged: Some(at.id),
            last: Some(at.id),
            next_offset: at.next_offset,
            flushed: Some(at.id),
            epochs: EpochTable::new(at.epochs.clone()).unwrap_or_default(),
            ..Shared::empty()
        };
        let checkpoint = Some(at.clone());
        let writer = Writer { config: self.config, generation, last_durable_generation: files.generation };
        let committed = self.group.committed.filter(|it| it.index <= at.id.index);
        let gone =
            |file: LiveFile| Segment::new(&self.dir, file.name, file.file, State::at(Point::start_of(file.name)));
        let gone: Vec<_> = files.live.into_iter().map(gone).collect();
        let log = Log::new(self.disk, self.journal, self.id, writer, shared);
        log.remove_later(gone);
        (log, Recovered { checkpoint, committed, ..recovered })
    }

    fn finish(
        self,
        files: Files,
        first: usize,
        outcome: ScanResult,
        mut recovered: Recovered,
    ) -> Result<(Log, Recovered), LogError> {
        let segments = self.segments(&files, first, outcome.files)?;
        let last = outcome.last;
        let next_offset = segments.last().map_or(Offset(0), |segment| segment.lock().end.offset);
        let durable = last.zip(segments.last()).map(|(id, segment)| {
            let place = FilePosition { segment: segment.name, position: segment.lock().end.pos };
            FlushedPoint { id, next_offset, place }
        });
        recovered.damage = damage_of(&segments);
        let known = self.group.mark.is_some() || !self.group.checkpoints.is_empty();
        let first = self.group.purged.map(|cut| cut.index.next()).or(known.then_some(RaftIndex(0)));
        if let (Some(kept), Some(first)) = (segments.first(), first)
            && kept.name.first_index > first
        {
            let to = Point::start_of(kept.name);
            recovered
                .damage
                .insert(0, kept.damage(DamagedRange { from: Point { index: first, ..to }, to, fault: Fault::Missing }));
        }
        recovered.committed =
            self.group.committed.map(|it| last.map_or(it, |last| last.min(it))).filter(|_| last.is_some());
        let at_or_below = |it: &&Checkpoint| last.is_some_and(|last| it.id.index <= last.index);
        recovered.checkpoint = self.group.checkpoints.iter().rev().find(at_or_below).cloned();
        if let (Some(active), Some(_), Some(file)) = (segments.last(), last, files.live.last()) {
            let end = active.lock().end.pos;
            // Space for what Raft appends without asking is left from the last process, unless it was cut off with the
            // tail. Most logs are idle, and need no more.
            if file.len > end {
                let allocated = allocate_slack(active.file.as_ref(), end)?;
                active.lock().allocated = allocated;
            }
        }
        let changed = files.changed || recovered.cut.is_some();
        let shared = Shared {
            has_active: !segments.is_empty(),
            segments,
            purged: self.group.purged,
            last,
            next_offset,
            flushed: last,
            committed: recovered.committed,
            epochs: outcome.epochs,
            durable,
            marked: self.group.mark,
            ..Shared::empty()
        };
        let generation = files.generation + u32::from(changed);
        let writer = Writer { config: self.config, generation, last_durable_generation: files.generation };
        let log = Log::new(self.disk, self.journal, self.id, writer, shared);
        if !self.clean {
            log.mark_flushed();
        }
        Ok((log, recovered))
    }

    fn segments(&self, files: &Files, first: usize, scanned: Vec<Scanned>) -> Result<Vec<Arc<Segment>>, LogError> {
        let mut scanned = scanned.into_iter();
        let count = files.live.len();
        let mut segments = Vec::with_capacity(count);
        for (number, file) in files.live.iter().enumerate() {
            let next = files.live.get(number + 1).map(|next| Point::start_of(next.name));
            let mut state = if number >= first {
                let scanned = scanned.next().expect("each file from the first on was read, or was put aside");
                state_of(scanned)
            } else {
                let next = next.expect("files before the last have one behind them");
                let (end, bad) = match file.superseded_from {
                    Some(_) => superseded_end(file, next)?,
                    None => {
                        let (from, to) = (Point::start_of(file.name), Point { pos: file.len, ..next });
                        let is_gone = file.len == 0 && from.index < to.index;
                        (to, is_gone.then_some(DamagedRange { from, to, fault: Fault::Missing }))
                    }
                };
                let mut state = State::at(end);
                if let Some(bad) = bad {
                    state.add_bad(bad);
                }
                state
            };
            state.sealed = number + 1 < count;
            state.limit = self.config.segment_bytes;
            segments.push(Segment::new(&self.dir, file.name, Arc::clone(&file.file), state));
        }
        Ok(segments)
    }
}

fn state_of(scanned: Scanned) -> State {
    let chunks = scanned.chunks();
    let mut state = State::at(scanned.end);
    chunks.for_each(|chunk| state.checked.set(chunk, true));
    state.index = Some(scanned.index);
    for bad in scanned.bad {
        state.add_bad(bad);
    }
    state
}
