//! Opens and recovers a log, determining which bytes of its files are valid, which are corrupt, and
//! which are truncated.
//!
//! The journal's flushed marks and checkpoints record how far the files were durable. An invalid
//! entry below that position is corruption: it is reported but never truncated, and the rest of the
//! log stays usable. Above that position, unsynced sectors may have reached the disk in any order,
//! so the log ends at the first invalid entry, even if valid entries follow.
//!
//! After an unclean shutdown, the files are first synced and evicted from the page cache, so that
//! reads return what is actually on disk. All data and directory entries are durable before the log
//! opens, because Raft treats every recovered entry as flushed. Logs that end at their checkpoint
//! have nothing to read, and share one sync of the filesystem if there are many (`synced_dirs`).

pub(super) mod files;
pub(super) mod scan;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use ottla_base::ids::{LogId, Offset, PartitionId, RaftIndex};

use crate::append::allocate_slack;
use crate::checkpoint::{Checkpoint, FilePosition, FlushedPoint};
use crate::cleaned::set::CleanedSet;
use crate::contents::corrupt_ranges_of;
use crate::disk::{Disk, Open};
use crate::entry::{EntryFault, SegmentPoint};
use crate::epochs::EpochTable;
use crate::error::{CorruptRange, LogError};
use crate::journal::{GroupState, Journal};
use crate::name::{CLEANED, CUT, LOG, SegmentName, cleaned_directory, directory};
use crate::partition_log::{Log, LogConfig, PreviousShutdown, SharedLogState, Writer};
use crate::recovery::files::{LiveFile, SegmentFiles, prune_cuts};
use crate::recovery::scan::{Scan, ScanResult, ScanStart, ScannedFile, superseded_end};
use crate::segment::{CorruptSpan, Segment, State, path};

/// The outcome of recovering a log when it is opened.
#[derive(Debug, Default)]
pub struct LogRecoveryReport {
    /// The latest checkpoint at or before the end of the log. The state machine is restored from
    /// it.
    pub checkpoint: Option<Checkpoint>,
    /// An entry that is known to be committed, at or before the end of the log.
    pub committed: Option<LogId>,
    /// The tail that recovery truncated, if any.
    pub cut: Option<TruncatedTail>,
    /// The corrupt ranges in the part of the log that recovery scanned. Later reads may find more.
    pub damage: Vec<CorruptRange>,
    /// Whether durable entries are missing from the end of the log. If so, this replica must not
    /// vote as if its log were complete.
    pub forgotten: bool,
    /// The number of bytes that recovery scanned.
    pub read_bytes: u64,
}

/// Describes the tail that recovery truncated from a log. None of it was durable, unless the log
/// has lost acknowledged entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TruncatedTail {
    /// The path of the truncated file.
    pub path: String,
    /// The new length of the file.
    pub position: u64,
    /// The number of bytes removed: the file's tail up to its last non-zero byte, plus all later
    /// files.
    pub bytes: u64,
    /// The validation failure at which the scan stopped.
    pub fault: EntryFault,
    /// The path of the file that preserves the removed bytes, or `None` if there was no space for
    /// it.
    pub kept_as: Option<String>,
}

impl Log {
    /// Opens or creates a partition's log. The log's directory is durable on return. Blocks.
    ///
    /// # Errors
    /// [`LogError::PurgeWithoutCheckpoint`] if the log was purged past its end and there is no
    /// checkpoint to continue from, or a disk error.
    pub fn open(
        disk: Arc<dyn Disk>,
        journal: Arc<Journal>,
        id: PartitionId,
        config: LogConfig,
        how: PreviousShutdown,
    ) -> Result<(Self, LogRecoveryReport), LogError> {
        let dir = directory(id);
        let is_inherited = journal.parents().take_inherited(id);
        let (existed, entries) = match disk.list(&dir) {
            Ok(entries) => (true, entries),
            Err(error) if error.kind() == io::ErrorKind::NotFound => (false, Vec::new()),
            Err(error) => return Err(error.into()),
        };
        if !existed {
            journal.parents().will_create(disk.as_ref(), id);
            disk.create_dir_all(&dir)?;
        }

        journal.begin_group(id);
        let mut group = journal.group(id);
        if let Some(cut) = group.purge_point().filter(|cut| group.purged != Some(*cut)) {
            group.purged = Some(cut);
            journal.put_purged(id, cut);
        }

        let files =
            SegmentFiles::open(disk.as_ref(), &dir, &entries, group.purged, Open::Existing)?;
        let is_idle = is_inherited && group.checkpoint().is_some_and(|it| files.ends_at(it));
        let is_durable = how.clean || (is_idle && journal.parents().sync_inherited(disk.as_ref()));
        journal.parents().sync(disk.as_ref(), id, is_durable)?;
        if existed && !is_durable {
            // Sync the directory before removing superseded files. After kill -9, the directory
            // entry of the superseding file may exist only in the page cache.
            disk.sync_dir(&dir).map_err(LogError::Sync)?;
        }
        files.remove_obsolete(disk.as_ref())?;
        // Prune before this recovery adds its own `.cut` files, so that all of those are kept.
        prune_cuts(disk.as_ref(), &dir, &entries)?;

        let has_cleaned = entries.iter().any(|entry| entry.name == CLEANED);
        let has_raft_start = files.live.first().is_none_or(|first| match group.purged {
            Some(purged) => first.name.first_index <= purged.index.next(),
            None => first.name.first_offset.0 == 0,
        });
        let cleaned = match group
            .cleaned
            .clone()
            .or_else(|| has_cleaned.then(Arc::default))
        {
            Some(manifest) => CleanedSet::open(
                disk.as_ref(),
                &cleaned_directory(id),
                &manifest,
                has_raft_start,
            )?,
            None => CleanedSet::default(),
        };

        let (log, mut recovered) = Recovery {
            disk,
            journal,
            id,
            dir,
            config,
            clean: how.clean,
            is_durable,
            group,
        }
        .run(files)?;
        // If the cleaned segments end past the log, they were copied from another replica but the
        // matching snapshot was never installed. Without the group's majority, this log would then
        // assign offsets that the copied segments hide.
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
    /// Whether everything that earlier processes wrote to the log is already durable.
    is_durable: bool,
    group: GroupState,
}

impl Recovery {
    fn run(self, mut files: SegmentFiles) -> Result<(Log, LogRecoveryReport), LogError> {
        let durable = files.durable(&self.group);
        let marks = self
            .group
            .mark
            .into_iter()
            .chain(self.group.checkpoint().and_then(Checkpoint::mark));
        let marks: Vec<FlushedPoint> = marks
            .filter(|mark| files.durable_by(mark) == Some(mark.id.index))
            .collect();
        let headless = self.put_unsynced_aside(&mut files, durable.is_some())?;
        self.replace_missing_first_file(&mut files, durable)?;

        let (start, lost) = self.start(&files);
        let first = start.file;
        let mut names_changed = false;
        if !self.clean {
            names_changed =
                files.remove_indexes(self.disk.as_ref(), &self.dir, first, start.at.pos)?;
        }
        if !self.is_durable {
            for file in &files.live[first..] {
                // Sync before evicting. Data that exists only in the page cache could otherwise be
                // acknowledged and then lost in the next power failure.
                file.file.sync().map_err(LogError::Sync)?;
                file.file.evict()?;
            }
        }

        let scan = Scan {
            files: &files,
            durable,
            marks,
            terms: None,
            epochs: EpochTable::default(),
            last: None,
        };
        let outcome = scan.run(start)?;
        let end = outcome.files.last().map(|file| file.end.index);
        assert!(
            outcome.forgotten || end.is_none() || end > durable,
            "damage-never-cut: the log would end at {end:?}, but {durable:?} was durable"
        );
        let mut recovered = LogRecoveryReport {
            forgotten: outcome.forgotten || lost,
            read_bytes: outcome.read_bytes,
            ..LogRecoveryReport::default()
        };
        recovered.cut = self
            .truncate_tail(&mut files, first, &outcome)?
            .or(headless);
        if let Some(reset) = self.reset_checkpoint(&outcome, &recovered)? {
            return Ok(self.reset_to_checkpoint(files, &reset, recovered));
        }

        let known = self.group.mark.is_some()
            || self.group.purged.is_some()
            || !self.group.checkpoints.is_empty();
        if outcome.last.is_none() && outcome.files.len() == files.live.len() && !known {
            // No entry ever became durable, so remove the file to keep its name from determining
            // the first index. If the journal does know of durable entries, they were truncated,
            // and the file that supersedes them must stay.
            files.clear(self.disk.as_ref(), &self.dir)?;
        }
        if names_changed || files.changed || recovered.cut.is_some() {
            self.disk.sync_dir(&self.dir).map_err(LogError::Sync)?;
        }
        self.finish(files, first, outcome, recovered)
    }

    /// Sets aside the files that remain after a power failure lost a log's unsynced first file.
    /// This is the case if the log has no purge point or known durable entry, and its files do not
    /// start at index 0. Flushes sync the oldest file first, so nothing in the remaining files was
    /// acknowledged.
    fn put_unsynced_aside(
        &self,
        files: &mut SegmentFiles,
        has_durable: bool,
    ) -> Result<Option<TruncatedTail>, LogError> {
        let Some(name) = files.live.first().map(|file| file.name) else {
            return Ok(None);
        };
        let known =
            has_durable || self.group.purged.is_some() || !self.group.checkpoints.is_empty();
        if known || name.first_index == RaftIndex(0) {
            return Ok(None);
        }
        let bytes = files.put_aside(self.disk.as_ref(), &self.dir, 0)?;
        self.disk.sync_dir(&self.dir).map_err(LogError::Sync)?;
        let kept_as = Some(path(&self.dir, name, CUT));
        Ok(Some(TruncatedTail {
            path: path(&self.dir, name, LOG),
            position: 0,
            bytes,
            fault: EntryFault::Missing,
            kept_as,
        }))
    }

    /// Creates an empty placeholder file at the start of the log if its first files were durable
    /// but are missing. Their entries then count as missing from that file, like any other corrupt
    /// range: the rest of the log is served, and the entries can be repaired online or offline.
    fn replace_missing_first_file(
        &self,
        files: &mut SegmentFiles,
        durable: Option<RaftIndex>,
    ) -> Result<(), LogError> {
        let Some(kept) = files.live.first().map(|file| file.name) else {
            return Ok(());
        };
        let cut = self.group.purged;
        let first_index = cut.map_or(RaftIndex(0), |cut| cut.index.next());
        if kept.first_index <= first_index || durable.is_none_or(|durable| durable < first_index) {
            return Ok(());
        }

        let first_offset = match cut {
            Some(cut) => self
                .group
                .checkpoints
                .iter()
                .find(|it| it.id == cut)
                .map(|it| it.next_offset),
            None => Some(Offset(0)),
        };
        let first_offset = first_offset
            .unwrap_or(kept.first_offset)
            .min(kept.first_offset);
        files.begin_with(
            self.disk.as_ref(),
            &self.dir,
            SegmentName {
                first_index,
                first_offset,
                ..kept
            },
        )?;
        Ok(())
    }

    /// Returns where the recovery scan starts: at the checkpoint if its file position still exists,
    /// otherwise at the start of the log. The flag is `true` if the checkpoint's file position is
    /// missing.
    fn start(&self, files: &SegmentFiles) -> (ScanStart, bool) {
        let from_first = |last, epochs| {
            let at = files
                .live
                .first()
                .map(|file| SegmentPoint::start_of(file.name))
                .unwrap_or_default();
            ScanStart {
                file: 0,
                at,
                last,
                epochs,
            }
        };
        let purged = |at: &ScanStart| {
            self.group
                .purged
                .filter(|it| it.index.next() == at.at.index)
        };
        let Some(checkpoint) = self.group.checkpoint() else {
            let start = from_first(None, EpochTable::default());
            return (
                ScanStart {
                    last: purged(&start),
                    ..start
                },
                false,
            );
        };

        let epochs = EpochTable::new(checkpoint.epochs.clone()).unwrap_or_default();
        let at = SegmentPoint {
            pos: 0,
            index: checkpoint.id.index.next(),
            offset: checkpoint.next_offset,
        };
        let begins = |file: &LiveFile| {
            file.name.first_index == at.index && file.name.first_offset == at.offset
        };
        if let Some(file) = files.live.iter().position(begins) {
            return (
                ScanStart {
                    file,
                    at,
                    last: Some(checkpoint.id),
                    epochs,
                },
                false,
            );
        }
        if let Some(place) = checkpoint.place
            && let Some(file) = files
                .live
                .iter()
                .position(|file| file.name == place.segment)
            && place.position <= files.live[file].len
            && files.live[file]
                .superseded_from
                .is_none_or(|from| from >= at.index)
        {
            let at = SegmentPoint {
                pos: place.position,
                ..at
            };
            return (
                ScanStart {
                    file,
                    at,
                    last: Some(checkpoint.id),
                    epochs,
                },
                false,
            );
        }

        let start = from_first(None, EpochTable::default());
        (
            ScanStart {
                last: purged(&start),
                ..start
            },
            checkpoint.place.is_some(),
        )
    }

    /// Truncates everything past the recovered end of the log, and saves a copy of the removed
    /// bytes.
    fn truncate_tail(
        &self,
        files: &mut SegmentFiles,
        first: usize,
        outcome: &ScanResult,
    ) -> Result<Option<TruncatedTail>, LogError> {
        let disk = self.disk.as_ref();
        let ends = first + outcome.files.len();
        let mut report = None;
        for (number, (scanned, file)) in outcome.files.iter().zip(&files.live[first..]).enumerate()
        {
            let end = scanned.end.pos;
            if file.len <= end {
                continue;
            }
            // Only the last file's tail is saved. The tail of an earlier file is superseded by the
            // next file and was never committed.
            if let (Some(fault), true) = (outcome.cut, first + number + 1 == ends) {
                let (bytes, kept_as) = file.copy_tail(disk, &self.dir, end)?;
                if bytes > 0 {
                    let path = path(&self.dir, file.name, LOG);
                    report = Some(TruncatedTail {
                        path,
                        position: end,
                        bytes,
                        fault,
                        kept_as,
                    });
                }
            }
            file.file.set_len(end)?;
            file.file.sync().map_err(LogError::Sync)?;
        }

        if let (Some(fault), true) = (outcome.cut, ends < files.live.len()) {
            let name = files.live[ends].name;
            let behind = files.put_aside(disk, &self.dir, ends)?;
            let kept = path(&self.dir, name, CUT);
            let report = report.get_or_insert_with(|| TruncatedTail {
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

    /// Returns the checkpoint to reset the log to, if a snapshot or purge went past the end of the
    /// log.
    fn reset_checkpoint(
        &self,
        outcome: &ScanResult,
        recovered: &LogRecoveryReport,
    ) -> Result<Option<Checkpoint>, LogError> {
        let end = outcome.last;
        if let Some(received) = self.group.checkpoint().filter(|it| it.place.is_none())
            && end.is_none_or(|end| end.index < received.id.index)
        {
            return Ok(Some(received.clone()));
        }
        let Some(upto) = self
            .group
            .purged
            .filter(|purged| end.is_none_or(|end| end.index < purged.index))
        else {
            return Ok(None);
        };
        match self.group.checkpoints.iter().find(|it| it.id == upto) {
            Some(checkpoint) => Ok(Some(checkpoint.clone())),
            None if recovered.forgotten => Ok(None),
            None => Err(LogError::PurgeWithoutCheckpoint { upto, last: end }),
        }
    }

    /// Resets the log to start after a checkpoint. The old files are kept until the journal has
    /// recorded the purge and a new flushed mark. Otherwise the next recovery would see the old
    /// mark and conclude that durable entries were lost.
    fn reset_to_checkpoint(
        self,
        files: SegmentFiles,
        at: &Checkpoint,
        recovered: LogRecoveryReport,
    ) -> (Log, LogRecoveryReport) {
        let generation = files.generation + 1;
        self.journal.put_purged(self.id, at.id);
        self.journal
            .put_mark(self.id, FlushedPoint::beginning(at, generation));

        let shared = SharedLogState {
            purged: Some(at.id),
            last: Some(at.id),
            next_offset: at.next_offset,
            flushed: Some(at.id),
            epochs: EpochTable::new(at.epochs.clone()).unwrap_or_default(),
            ..SharedLogState::empty()
        };
        let checkpoint = Some(at.clone());
        let writer = Writer {
            config: self.config,
            generation,
            last_durable_generation: files.generation,
        };
        let committed = self.group.committed.filter(|it| it.index <= at.id.index);

        let gone = |file: LiveFile| {
            Segment::new(
                &self.dir,
                file.name,
                file.file,
                State::at(SegmentPoint::start_of(file.name)),
            )
        };
        let gone: Vec<_> = files.live.into_iter().map(gone).collect();
        let log = Log::new(self.disk, self.journal, self.id, writer, shared);
        log.remove_later(gone);
        (
            log,
            LogRecoveryReport {
                checkpoint,
                committed,
                ..recovered
            },
        )
    }

    fn finish(
        self,
        files: SegmentFiles,
        first: usize,
        outcome: ScanResult,
        mut recovered: LogRecoveryReport,
    ) -> Result<(Log, LogRecoveryReport), LogError> {
        let segments = self.segments(&files, first, outcome.files)?;
        let last = outcome.last;
        let next_offset = segments
            .last()
            .map_or(Offset(0), |segment| segment.lock().end.offset);
        let durable = last.zip(segments.last()).map(|(id, segment)| {
            let place = FilePosition {
                segment: segment.name,
                position: segment.lock().end.pos,
            };
            FlushedPoint {
                id,
                next_offset,
                place,
            }
        });

        recovered.damage = corrupt_ranges_of(&segments);
        let known = self.group.mark.is_some() || !self.group.checkpoints.is_empty();
        let first = self
            .group
            .purged
            .map(|cut| cut.index.next())
            .or(known.then_some(RaftIndex(0)));
        if let (Some(kept), Some(first)) = (segments.first(), first)
            && kept.name.first_index > first
        {
            let to = SegmentPoint::start_of(kept.name);
            recovered.damage.insert(
                0,
                kept.corrupt_range(CorruptSpan {
                    from: SegmentPoint { index: first, ..to },
                    to,
                    fault: EntryFault::Missing,
                }),
            );
        }

        recovered.committed = self
            .group
            .committed
            .map(|it| last.map_or(it, |last| last.min(it)))
            .filter(|_| last.is_some());
        let at_or_below = |it: &&Checkpoint| last.is_some_and(|last| it.id.index <= last.index);
        recovered.checkpoint = self
            .group
            .checkpoints
            .iter()
            .rev()
            .find(at_or_below)
            .cloned();

        if let (Some(active), Some(_), Some(file)) = (segments.last(), last, files.live.last()) {
            let end = active.lock().end.pos;
            // The slack space for entries that Raft appends without a reservation is still
            // allocated from the previous run, unless it was truncated with the tail. Most logs are
            // idle and need no more than that.
            if file.len > end {
                let allocated = allocate_slack(&active.file, end)?;
                active.lock().allocated = allocated;
            } else {
                active.lock().occupied = file.allocated;
            }
        }

        let changed = files.changed || recovered.cut.is_some();
        let shared = SharedLogState {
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
            ..SharedLogState::empty()
        };
        let generation = files.generation + u32::from(changed);
        let writer = Writer {
            config: self.config,
            generation,
            last_durable_generation: files.generation,
        };
        let log = Log::new(self.disk, self.journal, self.id, writer, shared);
        if !self.clean {
            log.mark_flushed();
        }
        Ok((log, recovered))
    }

    fn segments(
        &self,
        files: &SegmentFiles,
        first: usize,
        scanned: Vec<ScannedFile>,
    ) -> Result<Vec<Arc<Segment>>, LogError> {
        let mut scanned = scanned.into_iter();
        let count = files.live.len();
        let mut segments = Vec::with_capacity(count);
        for (number, file) in files.live.iter().enumerate() {
            let next = files
                .live
                .get(number + 1)
                .map(|next| SegmentPoint::start_of(next.name));
            let mut state = if number >= first {
                let scanned = scanned
                    .next()
                    .expect("every file from `first` on was scanned or set aside");
                state_of(scanned)
            } else {
                let next = next.expect("a file before `first` has a successor");
                let (end, bad) = match file.superseded_from {
                    Some(_) => superseded_end(file, next)?,
                    None => {
                        let (from, to) = (
                            SegmentPoint::start_of(file.name),
                            SegmentPoint {
                                pos: file.len,
                                ..next
                            },
                        );
                        let is_gone = file.len == 0 && from.index < to.index;
                        (
                            to,
                            is_gone.then_some(CorruptSpan {
                                from,
                                to,
                                fault: EntryFault::Missing,
                            }),
                        )
                    }
                };
                let mut state = State::at(end);
                if let Some(bad) = bad {
                    state.add_corruption(bad);
                }
                state
            };
            state.sealed = number + 1 < count;
            state.limit = self.config.segment_bytes;
            state.indexed = file.indexed.min(state.end.pos);
            segments.push(Segment::new(
                &self.dir,
                file.name,
                Arc::clone(&file.file),
                state,
            ));
        }
        Ok(segments)
    }
}

fn state_of(scanned: ScannedFile) -> State {
    let chunks = scanned.chunks();
    let mut state = State::at(scanned.end);
    chunks.for_each(|chunk| state.checked.set(chunk, true));
    state.index = Some(scanned.index);
    for bad in scanned.bad {
        state.add_corruption(bad);
    }
    state
}
